//! A name stands for the same service in all datacenters, and for no other service.

use std::time::Instant;

use serde_json::json;
use weft_testkit::{Federation, Protocol, ProxyKind, SECOND, Upstream, until_ok};

#[tokio::test(flavor = "multi_thread")]
async fn limits_of_callers_cover_other_datacenters() {
    const BURST: u64 = 20;
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    let services = [("api", ProxyKind::Envoy), ("pay", ProxyKind::Own)];
    for (service, sidecar) in services {
        dc1.define(service, Protocol::Http).await;
        dc2.start_service_with(service, Protocol::Http, sidecar, "dc2").await;
    }
    let upstreams = || services.map(|(service, _)| Upstream::new(service, Protocol::Http, "dc2", "none").patient());
    let far = upstreams();
    let near = upstreams();
    dc1.start_caller("web", ProxyKind::Own, &far).await;
    dc2.start_caller("web", ProxyKind::Own, &near).await;

    for (((service, _), far), near) in services.iter().zip(&far).zip(&near) {
        far.until_answered_by("dc2").await;
        near.until_answered_by("dc2").await;
        for (strict, generous) in [("web", "*"), ("*", "other")] {
            let callers = json!([
                {"Name": strict, "RequestsPerSecond": 1, "RequestsMaxBurst": BURST},
                {"Name": generous, "RequestsPerSecond": 100_000},
            ]);
            let mut entry = json!({"Kind": "service-defaults", "Name": service, "Protocol": "http", "RateLimits": {"Callers": callers}});
            dc1.write_config(&entry).await;
            until_ok("the calls from dc1 are limited", 20 * SECOND, async || match far.call().await {
                Err(text) if text == "local_rate_limited" => Ok(()),
                other => Err(format!("{other:?}")),
            })
            .await;
            // The calls from dc1 have emptied the bucket for both datacenters.
            let begun = Instant::now();
            let mut allowed = 0;
            for _ in 0..BURST {
                allowed += u64::from(near.call().await.is_ok());
            }
            assert!(allowed <= begun.elapsed().as_secs() + 2, "{service}, {strict}: {allowed} calls from dc2");

            // The limit for all other services does not apply to `web` of dc1.
            entry["RateLimits"]["Callers"] =
                json!([{"Name": "web", "RequestsPerSecond": 100_000}, {"Name": "*", "RequestsPerSecond": 2}]);
            dc1.write_config(&entry).await;
            until_ok("30 calls in a row are allowed", 20 * SECOND, async || {
                for _ in 0..30 {
                    far.call().await?;
                }
                Ok(())
            })
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subset_and_a_service_with_its_name_get_their_own_calls() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    let services = [("api", "dc2-subset"), ("v1.api", "dc2-service")];
    for (service, answer) in services {
        dc1.define(service, Protocol::Tcp).await;
        dc2.start_service_with(service, Protocol::Tcp, ProxyKind::Own, answer).await;
    }
    let resolver = json!({"Kind": "service-resolver", "Name": "api", "DefaultSubset": "v1", "Subsets": {"v1": {}}});
    dc1.write_config(&resolver).await;
    dc2.start_gateway("");
    let mut calls = Vec::new();
    for (datacenter, caller, sidecar) in [(&mut dc1, "web", ProxyKind::Own), (&mut dc2, "shop", ProxyKind::Envoy)] {
        let upstreams = services.map(|(service, _)| Upstream::new(service, Protocol::Tcp, "dc2", "remote").patient());
        datacenter.start_caller(caller, sidecar, &upstreams).await;
        calls.extend(upstreams.into_iter().zip(services));
    }
    for (upstream, (_, answer)) in calls {
        upstream.until_answered_by(answer).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_proxies_call_services_whose_names_dns_does_not_allow() {
    let federation = Federation::new().await;
    let long = "A".repeat(64);
    let [mut dc1, mut dc2] = federation.start().await;
    let services = [long.as_str(), "api-"];
    for service in services {
        dc1.define(service, Protocol::Tcp).await;
        dc2.start_service_with(service, Protocol::Tcp, ProxyKind::Own, "dc2").await;
    }
    dc2.start_gateway("");
    let mut calls = Vec::new();
    for (caller, sidecar) in [("web", ProxyKind::Own), ("shop", ProxyKind::Envoy)] {
        let upstreams = services.map(|service| Upstream::new(service, Protocol::Tcp, "dc2", "remote").patient());
        dc1.start_caller(caller, sidecar, &upstreams).await;
        calls.extend(upstreams);
    }
    for upstream in calls {
        upstream.until_answered_by("dc2").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_names_of_two_namespaces_get_their_own_calls() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    let services = [("api", "dc2-default"), ("shop/api", "dc2-shop")];
    for (service, answer) in services {
        dc2.start_service_with(service, Protocol::Tcp, ProxyKind::Own, answer).await;
        let sources = json!([{"Name": "bank/*", "Action": "allow"}]);
        dc1.write_config(&json!({"Kind": "service-intentions", "Name": service, "Sources": sources})).await;
    }
    dc2.start_gateway("");
    let upstreams =
        ["default/api", "shop/api"].map(|name| Upstream::new(name, Protocol::Tcp, "dc2", "remote").patient());
    dc1.start_caller("bank/web", ProxyKind::Own, &upstreams).await;
    for (upstream, (_, answer)) in upstreams.iter().zip(services) {
        upstream.until_answered_by(answer).await;
    }
}
