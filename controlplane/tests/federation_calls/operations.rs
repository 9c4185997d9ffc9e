//! Calls between datacenters while servers restart and the CA root is rotated.

use rcgen::KeyPair;
use serde_json::{Value, json};
use weft_testkit::{BackgroundCalls, Datacenter, Federation, Protocol, ProxyKind, SECOND, Upstream, until_ok};

/// The certificate of a sidecar, by its serial number.
async fn leaf(datacenter: &Datacenter, service: &str) -> Value {
    let certificates = datacenter.proxy(service).certificates().await;
    certificates["certificates"][0]["cert_chain"][0]["serial_number"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_while_the_primary_rotates_its_root() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    dc1.define("db", Protocol::Tcp).await;
    // Each TCP call through Envoy has a TLS handshake of its own. The calls go in both directions.
    let upstreams = ["dc2", "dc1"].map(|to| Upstream::new("db", Protocol::Tcp, to, "local").patient());
    for (datacenter, upstream) in [&mut dc1, &mut dc2].into_iter().zip(upstreams.chunks(1)) {
        datacenter.start_service("db", Protocol::Tcp).await;
        datacenter.start_gateway("");
        datacenter.start_caller("web", ProxyKind::Envoy, upstream).await;
    }
    upstreams[0].until_answered_by("dc2").await;
    upstreams[1].until_answered_by("dc1").await;

    let sidecars = [(&dc1, "web"), (&dc1, "db"), (&dc2, "web"), (&dc2, "db")];
    let before = futures::future::join_all(sidecars.map(|(datacenter, service)| leaf(datacenter, service))).await;
    let background = upstreams.each_ref().map(|upstream| BackgroundCalls::tcp(upstream.port));
    let config = json!({"PrivateKey": KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem(), "LeafCertTTL": "1h"});
    dc1.put("/v1/connect/ca/configuration", &json!({"Provider": "consul", "Config": config})).await;
    for ((datacenter, service), before) in sidecars.into_iter().zip(before) {
        until_ok("the sidecar has a new certificate", 40 * SECOND, async || {
            if leaf(datacenter, service).await == before { Err(before.to_string()) } else { Ok(()) }
        })
        .await;
    }
    for _ in 0..20 {
        for upstream in &upstreams {
            upstream.call().await.unwrap();
        }
    }
    for calls in background {
        calls.end_after(20).await.assert_none_failed();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_serves_calls_after_a_restart_without_the_primary() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2, mut dc3] = federation.start().await;
    dc1.define("api", Protocol::Http).await;
    for datacenter in [&mut dc2, &mut dc3] {
        datacenter.start_service("api", Protocol::Http).await;
        datacenter.start_gateway("");
    }
    let upstreams = ["dc2", "dc3"].map(|to| (to, Upstream::new("api", Protocol::Http, to, "local")));
    dc2.start_caller("web", ProxyKind::Envoy, &upstreams.clone().map(|(_, upstream)| upstream)).await;
    for (to, upstream) in &upstreams {
        upstream.until_answered_by(to).await;
    }

    dc1.kill();
    dc2.kill();
    dc2.restart().await;
    // A new service needs a new certificate.
    let new = Upstream::new("api", Protocol::Http, "dc3", "remote");
    dc2.start_caller("shop", ProxyKind::Own, std::slice::from_ref(&new)).await;
    new.until_answered_by("dc3").await;
    for (to, upstream) in &upstreams {
        upstream.until_answered_by(to).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn proxies_get_no_update_when_the_servers_reconnect() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    dc1.write_config(&json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"weft_stats": "all"}})).await;
    let upstreams = ["api", "probe"].map(|service| Upstream::new(service, Protocol::Http, "dc2", "none").patient());
    for (service, caller, upstream) in [("api", "web", &upstreams[..1]), ("probe", "prober", &upstreams[1..])] {
        dc1.define(service, Protocol::Http).await;
        dc2.start_service(service, Protocol::Http).await;
        dc1.start_caller(caller, ProxyKind::Envoy, upstream).await;
        upstream[0].until_answered_by("dc2").await;
    }
    let [api, probe] = &upstreams;
    // The runtime comes from Envoy's advisor, which changes it whenever calls are slow.
    let updates = async || {
        let stats = dc1.proxy("web").stats_text("update_(attempt|success)$").await;
        stats.split_inclusive('\n').filter(|line| !line.starts_with("runtime.")).collect::<String>()
    };
    let before = updates().await;
    assert!(before.contains("cluster.api.default.dc2"), "{before}");

    for _ in 0..10 {
        dc2.restart_server().await;
        // A change of another service shows that the datacenters are connected again.
        dc2.set_health("probe", "fail").await;
        until_ok("probe has no endpoint", 20 * SECOND, async || match probe.call().await {
            Err(error) if error.contains("no healthy upstream") => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
        dc2.set_health("probe", "pass").await;
        probe.until_answered_by("dc2").await;
        assert_eq!(api.call().await.unwrap(), "dc2");
    }
    assert_eq!(updates().await, before);
}
