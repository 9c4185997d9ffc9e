//! `web` in dc1 calls services in dc2.

use serde_json::{Value, json};
use weft_testkit::{
    BackgroundCalls, Datacenter, Federation, Protocol, ProxyKind, SECOND, Upstream, print_times, until, until_ok,
};

/// The number of connections that a mesh gateway has forwarded to the clusters whose names begin like this.
async fn forwarded(datacenter: &Datacenter, cluster: &str) -> u64 {
    datacenter.proxy("gateway").sum_of_stats(&format!("^cluster.{cluster}.*upstream_cx_total$")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_mode_takes_its_gateways_and_intentions_apply() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    dc1.define("db", Protocol::Tcp).await;
    dc2.start_service("db", Protocol::Tcp).await;
    dc1.start_gateway("");
    dc2.start_gateway("");
    let upstreams = [(); 2].map(|()| Upstream::new("db", Protocol::Tcp, "dc2", "").patient());
    dc1.start_caller("web", ProxyKind::Envoy, &upstreams[..1]).await;
    dc1.start_caller("shop", ProxyKind::Own, &upstreams[1..]).await;

    for (mode, passes) in [("none", [false, false]), ("remote", [false, true]), ("local", [true, true])] {
        dc1.write_config(&json!({"Kind": "proxy-defaults", "Name": "global", "MeshGateway": {"Mode": mode}})).await;
        for upstream in &upstreams {
            until_ok(&format!("a call takes the gateways of mode {mode}"), 20 * SECOND, async || {
                let before = [forwarded(&dc1, "dc2").await, forwarded(&dc2, "db").await];
                assert_eq!(upstream.call().await?, "dc2");
                let passed = [forwarded(&dc1, "dc2").await > before[0], forwarded(&dc2, "db").await > before[1]];
                if passed == passes { Ok(()) } else { Err(format!("{passed:?}")) }
            })
            .await;
        }
    }

    // The sidecar in dc2 enforces the intentions that were written in dc1.
    let sources = json!([{"Name": "shop", "Action": "allow"}]);
    dc1.write_config(&json!({"Kind": "service-intentions", "Name": "db", "Sources": sources})).await;
    let [web, shop] = &upstreams;
    until_ok("web is denied", 5 * SECOND, async || web.call().await.err().ok_or_else(|| "answered".to_owned())).await;
    shop.until_answered_by("dc2").await;

    // Another gateway with other addresses replaces that of dc2.
    dc2.kill_proxy("gateway");
    dc2.put("/v1/agent/service/deregister/gateway", &Value::Null).await;
    until_ok("no call arrives", 5 * SECOND, async || shop.call().await.err().ok_or_else(|| "answered".to_owned()))
        .await;
    dc2.start_gateway_at("successor", 9443, "");
    shop.until_answered_by("dc2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_and_sidecars_reach_the_primary_through_its_gateway() {
    let federation = Federation::new().await;
    let through_gateways = "connect { enable_mesh_gateway_wan_federation = true }";
    let mut dc1 = federation.datacenter(1, through_gateways);
    dc1.wait_federated(1).await;
    dc1.start_gateway("--expose-servers");
    dc1.define("db", Protocol::Tcp).await;
    dc1.start_service("db", Protocol::Tcp).await;
    dc1.wait_live().await;
    let mut dc2 =
        federation.datacenter(2, &format!("{through_gateways}\nprimary_gateways = [\"{}:8444\"]", dc1.wan_address));
    dc2.wait_federated(2).await;
    dc2.start_gateway("--expose-servers");
    let upstream = Upstream::new("db", Protocol::Tcp, "dc1", "local");
    dc2.start_caller("web", ProxyKind::Envoy, std::slice::from_ref(&upstream)).await;
    upstream.until_answered_by("dc1").await;
    assert!(forwarded(&dc1, "server.dc1").await > 0);
    // dc1 has connected to the server of dc2 before that datacenter had a gateway.
    until_ok("dc1 knows the gateway of dc2", 20 * SECOND, async || {
        let known = dc1.server.api().ok("GET", "/v1/weft/datacenters", "").await?;
        if known.contains(&dc2.wan_address) { Ok(()) } else { Err(known) }
    })
    .await;
    dc2.restart_server().await;
    until_ok("dc1 calls the server of dc2 through its gateway", 20 * SECOND, async || {
        dc1.server.api().ok("GET", "/v1/catalog/nodes?dc=dc2", "").await?;
        if forwarded(&dc2, "server.dc2").await > 0 { Ok(()) } else { Err("no connection".to_owned()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_follow_the_health_of_a_far_service() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2, mut dc3] = federation.start().await;
    dc1.define("api", Protocol::Http).await;
    let failover = json!({"v1": {"Datacenters": ["dc2", "dc3"]}});
    let subsets = json!({"v1": {"Filter": "Service.Proxy.DestinationServiceName == api"}});
    dc1.write_config(&json!({
        "Kind": "service-resolver", "Name": "api", "DefaultSubset": "v1", "Subsets": subsets, "Failover": failover,
    }))
    .await;
    for datacenter in [&mut dc2, &mut dc3] {
        datacenter.start_service("api", Protocol::Http).await;
        datacenter.start_gateway("");
    }
    let upstream = Upstream::new("api", Protocol::Http, "", "remote").patient();
    dc1.start_caller("web", ProxyKind::Envoy, std::slice::from_ref(&upstream)).await;
    upstream.until_answered_by("dc2").await;
    dc2.set_health("api", "fail").await;
    upstream.until_answered_by("dc3").await;

    // The sidecar in dc2 accepts connections all the time, so only the control plane can move the calls.
    let mut times = Vec::new();
    for _ in 0..10 {
        for (health, datacenter) in [("pass", "dc2"), ("fail", "dc3")] {
            dc2.set_health("api", health).await;
            times.push(upstream.until_answered_by(datacenter).await);
        }
    }
    print_times("the health of a service in another datacenter", times);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mesh_gateway_enforces_the_limits_of_its_service_defaults() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    dc1.define("db", Protocol::Tcp).await;
    dc2.start_service_with("db", Protocol::Tcp, ProxyKind::Own, "dc2").await;
    dc2.start_gateway("");
    let upstream = Upstream::new("db", Protocol::Tcp, "dc2", "remote").patient();
    dc1.start_caller("web", ProxyKind::Envoy, std::slice::from_ref(&upstream)).await;
    upstream.until_answered_by("dc2").await;

    let limits = json!({"InstanceLevel": {"RequestsPerSecond": 1}});
    dc1.write_config(&json!({"Kind": "service-defaults", "Name": "mesh-gateway", "RateLimits": limits})).await;
    until_ok("the gateway refuses connections above the limit", 20 * SECOND, async || {
        let result = upstream.call().await;
        let refused = dc2.proxy("gateway").sum_of_stats("rate_limited$").await;
        if result.is_err() && refused > 0 { Ok(()) } else { Err(format!("{result:?}, {refused} refused")) }
    })
    .await;
    upstream.until_answered_by("dc2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_during_the_hot_restart_of_a_mesh_gateway() {
    if ProxyKind::Own.varied() == ProxyKind::Envoy {
        return;
    }
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    dc1.define("db", Protocol::Tcp).await;
    dc2.start_service_with("db", Protocol::Tcp, ProxyKind::Own, "dc2").await;
    dc2.start_gateway("");
    let upstream = Upstream::new("db", Protocol::Tcp, "dc2", "remote").patient();
    // Envoy opens a connection through the gateway for each call.
    dc1.start_caller("web", ProxyKind::Envoy, std::slice::from_ref(&upstream)).await;
    upstream.until_steady("dc2", 10).await;

    let calls = BackgroundCalls::tcp(upstream.port);
    dc2.start_gateway("--hot-restart");
    let is_replaced = async || dc2.proxy("gateway").log().contains("another process has taken over");
    until("the new process has taken over", 5 * SECOND, is_replaced).await;
    upstream.until_steady("dc2", 10).await;
    calls.end().await.assert_none_failed();
}
