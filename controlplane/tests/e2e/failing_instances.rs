//! Instances that fail get no more calls, unless all fail.

use serde_json::json;

use http::Response;
use weft_testkit::{
    Backend, BackgroundCalls, BuiltInProxy, Failure, Http1, Mesh, Plan, Protocol, SECOND, Sidecar, callee, free_port,
    grpc_message, until, until_ok,
};

/// The number of failures in a row after which an instance gets no more calls.
const FAILURES_MAX: usize = 5;

async fn failures(mesh: &Mesh, calls: usize) -> usize {
    let mut failed = 0;
    for _ in 0..calls {
        failed += usize::from(mesh.call().await.is_err());
    }
    failed
}

/// Like [`failures`], but an ejection takes effect before the next call. Envoy's main thread ejects an instance while
/// the worker goes on; it answers a request for statistics only after that.
async fn failures_with_ejection(mesh: &Mesh, calls: usize) -> usize {
    let mut failed = 0;
    for _ in 0..calls {
        if mesh.call().await.is_err() {
            failed += 1;
            mesh.web.stats("ejections_active$").await;
        }
    }
    failed
}

/// Outlier detection on its own, as in an upgraded cluster. `bad_days.rs` has the defaults of a new one.
async fn failing_instances_are_left_out(own: BuiltInProxy) {
    for failure in [Failure::Status, Failure::Reset, Failure::Silence] {
        let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
        let config = json!({ "adaptive_resilience": false });
        let defaults = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config });
        mesh.agent.write_config(&defaults).await;
        let route = json!({ "Destination": { "RequestTimeout": "300ms" } });
        mesh.agent.write_config(&json!({ "Kind": "service-router", "Name": "api", "Routes": [route] })).await;
        let second = mesh.add_instance("api-2").await;
        second.backend.fail(failure);
        // The default policy avoids an instance for some seconds if its last responses were slow.
        until("the failing instance is called", 10 * SECOND, async || failures_with_ejection(&mesh, 1).await == 1)
            .await;
        let failed = 1 + failures_with_ejection(&mesh, 200).await;
        assert!(failed <= FAILURES_MAX, "{failure:?}: {failed}");

        mesh.api.backend.fail(failure);
        assert!(failures(&mesh, FAILURES_MAX).await > 0);
        let seen = || [mesh.api.backend.seen(), second.backend.seen()];
        let before = seen();
        until(&format!("both are called after {failure:?}"), 10 * SECOND, async || {
            failures(&mesh, 5).await;
            seen().iter().zip(before).all(|(now, before)| *now > before)
        })
        .await;
    }
}

#[tokio::test]
async fn envoy_leaves_failing_instances_out() {
    failing_instances_are_left_out(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_leaves_failing_instances_out() {
    failing_instances_are_left_out(BuiltInProxy::Both).await;
}

/// While an instance does not respond, requests that may be repeated are answered by the other one, and no other request
/// is sent twice.
async fn slow_requests_are_also_sent_to_another_instance(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    let second = mesh.add_instance("api-2").await;
    let never_ejects = json!({ "Defaults": { "PassiveHealthCheck": { "EnforcingConsecutive5xx": 0 } } });
    let defaults = json!({ "Kind": "service-defaults", "Name": "web", "UpstreamConfig": never_ejects });
    mesh.agent.write_config(&defaults).await;
    // The default policy would avoid an instance whose responses were slow.
    let in_turn = json!({ "Kind": "service-resolver", "Name": "api", "LoadBalancer": { "Policy": "round_robin" } });
    mesh.agent.write_config(&in_turn).await;
    let route = json!({ "Destination": { "HedgeAfter": "50ms", "RequestTimeout": "2s" } });
    mesh.agent.write_config(&json!({ "Kind": "service-router", "Name": "api", "Routes": [route] })).await;
    second.backend.fail(Failure::Silence);
    until("all calls are answered", 3 * SECOND, async || failures(&mesh, 20).await == 0).await;

    let seen = || mesh.api.backend.seen() + second.backend.seen();
    let before = seen();
    let silent = second.backend.seen();
    assert_eq!(failures(&mesh, 40).await, 0);
    let repeated = second.backend.seen() - silent;
    assert!(repeated > 0 && seen() - before == 40 + repeated, "{repeated} of {}", seen() - before);

    let before = seen();
    let posts = (0..10).map(|_| async { Http1::to(mesh.upstream).send("POST", "/", &[]).await.unwrap().status });
    let statuses = futures::future::join_all(posts).await;
    assert!(statuses.contains(&200) && statuses.contains(&504), "{statuses:?}");
    assert_eq!(seen() - before, 10);
}

#[tokio::test]
async fn envoy_sends_slow_requests_also_to_another_instance() {
    slow_requests_are_also_sent_to_another_instance(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_sends_slow_requests_also_to_another_instance() {
    slow_requests_are_also_sent_to_another_instance(BuiltInProxy::Both).await;
}

/// Lets the sidecar of `web` check the instances of its upstreams, and switches its outlier detection off.
async fn check_instances(mesh: &Mesh, mut check: serde_json::Value) {
    check["Interval"] = json!("100ms");
    check["Timeout"] = json!("500ms");
    let settings = json!({ "PassiveHealthCheck": { "EnforcingConsecutive5xx": 0 }, "ActiveHealthCheck": check });
    let defaults = json!({ "Kind": "service-defaults", "Name": "web", "UpstreamConfig": { "Defaults": settings } });
    mesh.agent.write_config(&defaults).await;
}

async fn unhealthy_instances_are_left_out(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    let second = mesh.add_instance("api-2").await;
    check_instances(&mesh, json!({ "HTTP": "/health" })).await;
    // A new cluster with health checks answers at once.
    let calls = BackgroundCalls::http(mesh.upstream);
    for subset in ["one", "two", "three"] {
        let subsets = json!({ subset: { "Filter": "Service.ID != none" } });
        let resolver =
            json!({ "Kind": "service-resolver", "Name": "api", "DefaultSubset": subset, "Subsets": subsets });
        mesh.agent.write_config(&resolver).await;
        let requests = format!("^cluster\\..*{subset}\\.api\\..*upstream_rq_total$");
        until(&format!("the subset {subset} is called"), 3 * SECOND, async || {
            mesh.web.stats(&requests).await.into_values().sum::<u64>() >= 30
        })
        .await;
    }
    calls.end_after(50).await.assert_none_failed();
    second.backend.fail(Failure::Status);
    until("only the healthy instance is called", 5 * SECOND, async || failures(&mesh, 30).await == 0).await;
}

#[tokio::test]
async fn envoy_checks_instances() {
    unhealthy_instances_are_left_out(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_checks_instances() {
    unhealthy_instances_are_left_out(BuiltInProxy::Both).await;
}

/// One instance does not answer gRPC's health service as it should, the other one does.
async fn instances_are_asked_by_grpc(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Grpc).with_built_in(own).start().await;
    let serving = Backend::answering(|_, _| {
        let response = Response::builder().header("content-type", "application/grpc");
        response.body(grpc_message(vec![8, 1])).unwrap()
    })
    .await;
    mesh.agent.register(&callee("api", "api-2", serving.port, free_port())).await;
    let _sidecar = own.sidecar_for(&mesh.scratch, &mesh.agent, "api-2").await;
    check_instances(&mesh, json!({ "GRPC": "test.Echo" })).await;
    until_ok("only the healthy instance is called", 5 * SECOND, async || {
        for _ in 0..20 {
            let text = mesh.call().await?;
            if text.contains("api-1") {
                return Err(text);
            }
        }
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn envoy_asks_instances_by_grpc() {
    instances_are_asked_by_grpc(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_asks_instances_by_grpc() {
    instances_are_asked_by_grpc(BuiltInProxy::Both).await;
}

/// An HTTP server that refuses the requests above a number per second.
async fn limited(per_second: u32) -> Backend {
    let second = std::sync::Arc::new(std::sync::Mutex::new((std::time::Instant::now(), 0)));
    Backend::answering(move |_, _| {
        let mut second = second.lock().unwrap();
        if second.0.elapsed() >= SECOND {
            *second = (std::time::Instant::now(), 0);
        }
        second.1 += 1;
        let status = if second.1 <= per_second { 200 } else { 503 };
        Response::builder().status(status).body(http_body_util::Full::<bytes::Bytes>::default()).unwrap()
    })
    .await
}

/// The number of answered calls of 2,800 in four seconds to five instances, which can answer 2,000. `enforced` is the
/// probability that an instance is ejected after five failures.
async fn answered_above_capacity(own: BuiltInProxy, enforced: u32) -> usize {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    let check = json!({ "EnforcingConsecutive5xx": enforced, "BaseEjectionTime": "1s", "Interval": "1s" });
    let settings = json!({ "Defaults": { "PassiveHealthCheck": check } });
    let defaults = json!({ "Kind": "service-defaults", "Name": "web", "UpstreamConfig": settings });
    mesh.agent.write_config(&defaults).await;
    let subsets = json!({ "limited": { "Filter": "Service.ID matches \"limited.*\"" } });
    let resolver = json!({ "Kind": "service-resolver", "Name": "api", "DefaultSubset": "limited", "Subsets": subsets });
    let mut running = Vec::new();
    for number in 0..5 {
        let backend = limited(100).await;
        let id = format!("limited-{number}");
        mesh.agent.register(&callee("api", &id, backend.port, free_port())).await;
        running.push((Sidecar::built_in_sidecar_for(&mesh.scratch, &mesh.agent, &id).await, backend));
    }
    mesh.agent.write_config(&resolver).await;
    // The instance outside the subset answers with a text.
    until("all instances of the subset answer, and no other", 5 * SECOND, async || {
        for _ in 0..20 {
            if !Http1::to(mesh.upstream).get("/").await.is_ok_and(|reply| reply.text().is_empty()) {
                return false;
            }
        }
        running.iter().all(|(_, backend)| backend.seen() > 0)
    })
    .await;
    let mut ticks = tokio::time::interval(SECOND / 700);
    let mut calls = Vec::new();
    for _ in 0..2800 {
        ticks.tick().await;
        let port = mesh.upstream;
        calls.push(tokio::spawn(async move { Http1::to(port).get("/").await.is_ok_and(|reply| reply.status == 200) }));
    }
    let answered = futures::future::join_all(calls).await;
    answered.into_iter().filter(|answered| matches!(answered, Ok(true))).count()
}

mod alone {
    use super::*;

    #[tokio::test]
    #[ignore = "measures a rate: make nightly"]
    async fn overloaded_instances_answer_as_much_as_without_ejection() {
        for own in [BuiltInProxy::Neither, BuiltInProxy::Both] {
            let with = answered_above_capacity(own, 100).await;
            let without = answered_above_capacity(own, 0).await;
            println!("{own:?}: {with} of 2800 calls with ejection, {without} without");
            assert!(without >= 1000, "{own:?}: {without} answers, although the instances can answer 2000");
            assert!(with * 10 >= without * 9, "{own:?}: {with} with ejection, {without} without");
        }
    }
}
