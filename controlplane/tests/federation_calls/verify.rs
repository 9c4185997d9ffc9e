//! `weft verify` follows a call through the mesh gateways of two datacenters.

use serde_json::json;
use weft_testkit::{Datacenter, Federation, Protocol, ProxyKind, SECOND, Upstream, until_ok};

async fn until_printed(datacenter: &Datacenter, command: &str, code: i32, text: &str) {
    until_ok(text, 10 * SECOND, async || {
        let (ended, printed) = datacenter.weft(command).await;
        if ended == code && printed.contains(text) { Ok(()) } else { Err(printed) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_between_datacenters_names_its_hop() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    dc1.define("db", Protocol::Tcp).await;
    dc2.start_service("db", Protocol::Tcp).await;
    dc1.start_gateway("");
    dc2.start_gateway("");
    dc1.start_caller("web", ProxyKind::Own, &[Upstream::new("db", Protocol::Tcp, "dc2", "")]).await;

    for (mode, text) in [("none", "db in dc2 ("), ("remote", "db in dc2 ("), ("local", "db in dc2 through")] {
        dc1.write_config(&json!({"Kind": "proxy-defaults", "Name": "global", "MeshGateway": {"Mode": mode}})).await;
        until_printed(&dc1, "verify db --handshakes", 0, text).await;
        until_printed(&dc1, "verify db", 3, "which is Envoy\n  Add --handshakes").await;
    }

    let as_json = "verify db --format json";
    dc2.kill_proxy("db");
    until_printed(&dc1, as_json, 2, r#""Hop": "sidecar""#).await;
    dc2.kill_proxy("gateway");
    until_printed(&dc1, as_json, 2, r#""Hop": "remote-gateway""#).await;
    dc1.kill_proxy("gateway");
    until_printed(&dc1, as_json, 2, r#""Hop": "local-gateway""#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn built_in_gateways_pass_a_probe_without_counting_it() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    dc1.define("db", Protocol::Tcp).await;
    dc1.write_config(&json!({"Kind": "proxy-defaults", "Name": "global", "MeshGateway": {"Mode": "local"}})).await;
    dc2.start_service_with("db", Protocol::Tcp, ProxyKind::Own, "db").await;
    for datacenter in [&mut dc1, &mut dc2] {
        let flags = format!("--gateway mesh --register --proxy-id gateway --address {}:8443", datacenter.address);
        datacenter.start_proxy("gateway", ProxyKind::Own, &flags);
    }
    dc1.start_caller("web", ProxyKind::Own, &[Upstream::new("db", Protocol::Tcp, "dc2", "")]).await;

    until_printed(&dc1, "verify db", 0, "db in dc2 through").await;
    for datacenter in [&dc1, &dc2] {
        let counters = "^cluster.*internal.*upstream_cx_total$|^tcp.*downstream_cx_total$";
        assert_eq!(datacenter.proxy("gateway").sum_of_stats(counters).await, 0);
    }
}
