//! Callers choose among the instances behind mesh gateways. The gateway of dc1 is an Envoy, and that of dc2 the built-in proxy.

use std::collections::BTreeSet;

use serde_json::json;
use weft_testkit::{Datacenter, Federation, Protocol, ProxyKind, SECOND, Upstream, free_port, until_ok};

const INSTANCES: [&str; 3] = ["dc-one", "dc-two", "dc-three"];

/// Waits until exactly these instances answer a series of calls.
async fn until_answered_by(upstream: &Upstream, wanted: &[&str]) {
    until_ok("the right instances answer", 45 * SECOND, async || {
        let mut answers = BTreeSet::new();
        for _ in 0..30 {
            answers.insert(upstream.call().await?);
        }
        if answers == wanted.iter().map(|id| (*id).to_owned()).collect() { Ok(()) } else { Err(format!("{answers:?}")) }
    })
    .await;
}

async fn calls_follow_the_instances(near: &mut Datacenter, far: &mut Datacenter, far_name: &str) {
    near.define("api", Protocol::Http2).await;
    near.write_config(&json!({"Kind": "service-resolver", "Name": "api", "LoadBalancer": {"Policy": "round_robin"}}))
        .await;
    for id in INSTANCES {
        far.start_instance(["api", id], Protocol::Http2, ProxyKind::Own, id).await;
    }
    near.start_gateway("");
    far.start_gateway("");

    let upstreams = ["local", "remote"].map(|mode| {
        let mut upstream = Upstream::new("api", Protocol::Http2, far_name, mode).patient();
        // A caller that learns of an instance before the gateway does reaches another one for this long.
        upstream.registration["Config"]["pool"] = json!({"max_age": "25s"});
        upstream
    });
    near.start_caller("web", ProxyKind::Envoy, &upstreams[..1]).await;
    near.start_caller("shop", ProxyKind::Own, &upstreams[1..]).await;

    // Each path has one connection, so all instances answer only if each selector finds its own.
    for (health, answering) in [("pass", &INSTANCES[..]), ("fail", &INSTANCES[1..]), ("pass", &INSTANCES[..])] {
        far.set_health(INSTANCES[0], health).await;
        for upstream in &upstreams {
            until_answered_by(upstream, answering).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_built_in_gateway_leads_to_all_healthy_instances() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    calls_follow_the_instances(&mut dc1, &mut dc2, "dc2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_envoy_gateway_leads_to_all_healthy_instances() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    calls_follow_the_instances(&mut dc2, &mut dc1, "dc1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gateways_with_a_connection_limit_serve_callers_with_and_without_paths() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    dc1.write_config(&json!({"Kind": "service-defaults", "Name": "mesh-gateway", "MaxInboundConnections": 100})).await;
    calls_follow_the_instances(&mut dc2, &mut dc1, "dc1").await;

    dc1.define("db", Protocol::Tcp).await;
    dc2.start_service_with("db", Protocol::Tcp, ProxyKind::Own, "dc2").await;
    for (near, service, protocol, far) in
        [(&mut dc1, "db", Protocol::Tcp, "dc2"), (&mut dc2, "api", Protocol::Http2, "dc1")]
    {
        let upstream = Upstream::new(service, protocol, far, "local").patient();
        let config = json!({"adaptive_resilience": false, "bind_address": near.address});
        let sidecar = json!({"Port": free_port(), "Proxy": {"Upstreams": [upstream.registration], "Config": config}});
        let caller = json!({"Name": "plain", "Port": 9, "Connect": {"SidecarService": sidecar}});
        near.put("/v1/agent/service/register", &caller).await;
        near.start_proxy("plain", ProxyKind::Own, "--sidecar-for plain");

        until_ok("the caller without paths is answered", 30 * SECOND, async || upstream.call().await).await;
    }

    // The Envoy gateway is now the first hop of a path.
    let upstream = [Upstream::new("db", Protocol::Tcp, "dc2", "local").patient()];
    dc1.start_caller("with-paths", ProxyKind::Own, &upstream).await;
    upstream[0].until_answered_by("dc2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unhealthy_instance_sends_away_a_caller_that_knows_only_the_gateway() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    dc1.define("api", Protocol::Http2).await;
    dc1.define("db", Protocol::Tcp).await;

    let instances = [("api", Protocol::Http2, ProxyKind::Envoy), ("db", Protocol::Tcp, ProxyKind::Own)];
    for (service, protocol, second) in instances {
        dc2.start_instance([service, &format!("{service}-dc-one")], protocol, ProxyKind::Own, "dc-one").await;
        dc2.start_instance([service, &format!("{service}-dc-two")], protocol, second, "dc-two").await;
    }

    // Like a gateway of version 0.4.0, this one offers no paths.
    let gateway = json!({"Kind": "mesh-gateway", "Name": "gateway", "Address": dc2.address, "Port": 8443,
        "Proxy": {"Config": {"adaptive_resilience": false}}});
    dc2.put("/v1/agent/service/register", &gateway).await;
    dc2.start_proxy("gateway", ProxyKind::Own, "--gateway mesh --proxy-id gateway");
    let upstreams = instances.map(|(service, protocol, _)| Upstream::new(service, protocol, "dc2", "remote").patient());
    dc1.start_caller("web", ProxyKind::Own, &upstreams).await;

    for ((service, ..), upstream) in instances.iter().zip(&upstreams) {
        for [healthy, unhealthy] in [["dc-one", "dc-two"], ["dc-two", "dc-one"], ["dc-one", "dc-two"]] {
            dc2.set_health(&format!("{service}-{healthy}"), "pass").await;
            dc2.set_health(&format!("{service}-{unhealthy}"), "fail").await;
            until_answered_by(upstream, &[healthy]).await;
        }
    }
}
