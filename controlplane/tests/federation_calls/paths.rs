//! Callers choose among the instances behind mesh gateways. The gateway of dc1 is an Envoy, and that of dc2 the built-in proxy.

use std::collections::BTreeSet;

use serde_json::json;
use weft_testkit::{Datacenter, Federation, Protocol, ProxyKind, SECOND, Upstream, until_ok};

const INSTANCES: [&str; 3] = ["dc-one", "dc-two", "dc-three"];

/// Waits until exactly these instances answer a series of calls.
async fn until_answered_by(upstream: &Upstream, wanted: &[&str]) {
    until_ok("the right instances answer", 30 * SECOND, async || {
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

    let upstreams = ["local", "remote"].map(|mode| Upstream::new("api", Protocol::Http2, far_name, mode).patient());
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
