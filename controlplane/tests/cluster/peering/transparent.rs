//! Transparent proxies call another datacenter, a peer and a linked service by the addresses that DNS gives.

use serde_json::json;
use weft_testkit::{
    Backend, Cluster, Federation, Host, Protocol, ProxyKind, Sidecar, free_port, in_own_network, until_ok,
};

use super::calls::{configure, envoy, gateway, register};
use super::catalog::dig;
use super::routes::terminating;
use super::{WAIT, export, independent, peer, put, until_ready, weft};

#[tokio::test(flavor = "multi_thread")]
async fn virtual_addresses_lead_across_borders() {
    if !in_own_network() {
        return;
    }
    Host::OWN.neighbour(77);
    Host::OWN.sh("ip route add default via 10.77.0.2");
    let federation = Federation::new().await;
    let mut cluster = Cluster::start(0);
    cluster.add(independent(cluster.alone(1), "default_intention_policy = \"allow\"").await);
    let [mut dc1, mut dc2] = federation.start().await;
    for datacenter in [&mut dc1, &mut dc2] {
        let answer = datacenter.address.clone();
        datacenter.start_service_with("api", Protocol::Http, ProxyKind::Own, &answer).await;
    }
    let here = &dc1.server;
    let east = &cluster.servers[0];
    let dir = cluster.path();
    until_ready(east).await;
    let of_peer = Backend::http("peer").await;
    let linked = Backend::http("linked").await;
    register(east, "api", of_peer.port, json!([])).await;
    export(east, "customer", &["api"]).await;
    peer(east, here).await;
    for name in ["api", "billing"] {
        dc1.define(name, Protocol::Tcp).await;
    }
    for name in ["web", "cron"] {
        let proxy = json!({"Mode": "transparent", "TransparentProxy": {"OutboundListenerPort": free_port()}});
        let sidecar = json!({"SidecarService": {"Port": free_port(), "Proxy": proxy}});
        put(here, "/v1/agent/service/register", json!({"Name": name, "Port": 9, "Connect": sidecar})).await;
    }
    let linked = [("billing", "billing", &linked)];
    let _proxies = tokio::join!(
        gateway(ProxyKind::Envoy, dir, east, "gateway"),
        terminating(dir, here, &linked),
        Sidecar::start_built_in(dir, "api", &east.setup.address),
        envoy(dir, here, "web"),
        Sidecar::start_built_in(dir, "cron", &here.setup.address),
    );
    let expect = async |name: &str, wanted: &str| {
        until_ok(&format!("{name} leads to {wanted}"), WAIT, async || {
            let address = dig(here, &format!("{name}.consul"), "A").await;
            let answer = Host::OWN.as_user(65_534).curl(&format!("--max-time 2 http://{address}/")).await;
            if answer == format!("{wanted} GET /") { Ok(()) } else { Err(answer) }
        })
        .await;
    };
    for caller in ["web", "cron"] {
        weft(here, &format!("connect redirect-traffic --proxy-id {caller}-sidecar-proxy --proxy-uid 0")).await.unwrap();
        // No resolver names the other datacenter yet.
        expect("api.virtual.dc2", &dc2.address).await;
        for (name, field, place) in [("Far", "Datacenter", "dc2"), ("partner", "Peer", "supplier")] {
            configure(here, "service-resolver", name, json!({"Redirect": {"Service": "api", field: place}})).await;
        }
        for (name, wanted) in [
            ("api.virtual", dc1.address.as_str()),
            ("api.virtual.default.ns.dc2.dc", &dc2.address),
            ("far.virtual", &dc2.address),
            ("API.virtual.supplier", "peer"),
            ("api.virtual.supplier.peer", "peer"),
            ("partner.virtual", "peer"),
            ("billing.virtual", "linked"),
        ] {
            expect(name, wanted).await;
        }
    }
    for name in ["billing.virtual.supplier", "api.virtual.supplier.dc", "api.virtual.dc2.peer", "api.virtual.dc3"] {
        assert_eq!(dig(here, &format!("{name}.consul"), "A").await, "", "{name}");
    }
    // With an intention for all services, the datacenter copies those that no entry names.
    dc2.start_service_with("new", Protocol::Http, ProxyKind::Own, "new").await;
    configure(here, "service-intentions", "*", json!({"Sources": [{"Name": "cron", "Action": "allow"}]})).await;
    expect("new.virtual.dc2", "new").await;
}
