//! The setting `tracing` of proxies.

use serde_json::{Value, json};
use weft_testkit::{
    Agent, BuiltInProxy, ProxyKind, SECOND, Scratch, envoy_version, free_port, until, until_ok, with_both_proxies,
};

use super::collector::Collector;
use super::{CALLER, Pair, TRACE, assert_all_accepted, call, echo_headers, traceparent, when_ready, write_defaults};

/// The span that the `traceparent` among these headers names, which must belong to the caller's trace.
fn parent(headers: &Value) -> &str {
    let header = headers["traceparent"].as_str().unwrap();
    header.strip_prefix(&format!("00-{TRACE}-")).and_then(|rest| rest.strip_suffix("-01")).unwrap()
}

#[tokio::test]
async fn sidecars_continue_w3c_traces_and_begin_a_share_of_their_own() {
    w3c(BuiltInProxy::Caller).await;
    w3c(BuiltInProxy::Callee).await;
}

#[tokio::test]
async fn with_b3_sidecars_continue_traces_of_both_kinds_of_headers() {
    b3(BuiltInProxy::Caller).await;
    b3(BuiltInProxy::Callee).await;
}

async fn w3c(own: BuiltInProxy) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let collector = Collector::start().await;
    write_defaults(&agent, "tracing", json!({ "endpoint": collector.address(), "sampling": 0 })).await;
    let mut pair = Pair::start(&scratch, &agent, own).await;
    call(&mut pair.web, &[]).await;
    let seen = call(&mut pair.web, &[("traceparent", &traceparent(CALLER))]).await;
    assert_eq!(collector.path(CALLER, parent(&seen)).await, ["web", "api"]);
    assert!(collector.all().iter().all(|span| span.trace == TRACE), "{:#?}", collector.all());
    for span in collector.all() {
        let found = ["http.method", "http.status_code", "response_flags"].map(|name| span.attributes[name].as_str());
        assert_eq!(found, ["GET", "200", "-"]);
        assert!(span.attributes["http.url"].ends_with("/orders") && !span.has_failed, "{span:?}");
        assert!(span.name.starts_with(if span.service == "web" { "egress" } else { "ingress" }), "{span:?}");
    }

    write_defaults(&agent, "tracing", json!({ "endpoint": collector.address(), "sampling": 100 })).await;
    until_ok("web begins traces, and api continues them", 20 * SECOND, async || {
        pair.web.close();
        pair.web.get("/").await?;
        let spans = collector.all();
        let is_root = |id: &str| spans.iter().any(|span| span.id == id && span.parent.is_empty());
        let found = spans.iter().any(|span| span.service == "api" && is_root(&span.parent));
        if found { Ok(()) } else { Err(format!("{} spans", spans.len())) }
    })
    .await;
    assert_all_accepted(&agent).await;
}

async fn b3(own: BuiltInProxy) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let collector = Collector::start().await;
    let tracing = json!({ "endpoint": collector.address(), "sampling": 0, "propagation": "b3" });
    write_defaults(&agent, "tracing", tracing).await;
    let mut pair = Pair::start(&scratch, &agent, own).await;
    let b3 = [("x-b3-traceid", TRACE), ("x-b3-spanid", CALLER), ("x-b3-sampled", "1")];
    let w3c = traceparent(CALLER);
    for headers in [&b3[..], &[("traceparent", &w3c)]] {
        let seen = call(&mut pair.web, headers).await;
        assert_eq!((&seen["x-b3-traceid"], &seen["x-b3-spanid"]), (&json!(TRACE), &json!(parent(&seen))));
        assert_eq!(collector.path(CALLER, parent(&seen)).await, ["web", "api"]);
    }
    assert!(collector.all().iter().all(|span| span.trace == TRACE), "{:#?}", collector.all());
}

with_both_proxies!(gateways_make_two_spans_and_a_terminating_gateway_writes_no_headers);
async fn gateways_make_two_spans_and_a_terminating_gateway_writes_no_headers(proxy: ProxyKind, _: ProxyKind) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let collector = Collector::start().await;
    let backend = echo_headers().await;
    let port = free_port();
    write_defaults(&agent, "tracing", json!({ "endpoint": collector.address(), "sampling": 0 })).await;
    let service = json!({ "Service": "legacy", "Port": backend.port });
    agent.put("/v1/catalog/register", &json!({ "Node": "outside", "Address": "127.0.0.1", "Service": service })).await;
    let services = json!([{ "Name": "legacy" }]);
    agent.write_config(&json!({ "Kind": "terminating-gateway", "Name": "out", "Services": services })).await;
    let listeners = json!([{ "Port": port, "Protocol": "http", "Services": services }]);
    agent.write_config(&json!({ "Kind": "ingress-gateway", "Name": "in", "Listeners": listeners })).await;
    let _gateways = tokio::join!(
        proxy.gateway(&scratch, &agent, "terminating", "out", free_port(), &[]),
        proxy.gateway(&scratch, &agent, "ingress", "in", free_port(), &[]),
    );
    let mut client = when_ready(port).await;
    let seen = call(&mut client, &[("traceparent", &traceparent(CALLER))]).await;
    // The application gets the header as the ingress gateway has written it.
    assert_eq!(collector.path(CALLER, parent(&seen)).await, ["in", "in"]);

    let proxies = agent.get("/v1/weft/proxies").await.to_string();
    let records_spans = proxy == ProxyKind::Own || envoy_version() != "1.37";
    assert_eq!(proxies.contains("the gateway records no spans"), !records_spans, "{proxies}");
    if !records_spans {
        return;
    }
    let server = collector.find(|span| span.parent == parent(&seen)).await;
    let client = collector.find(|span| span.parent == server.id).await;
    assert_eq!([server.service, client.service], ["out", "out"]);
}

#[tokio::test]
async fn the_built_in_proxy_serves_without_its_collector_and_passes_the_headers_of_other_tracers() {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    write_defaults(&agent, "envoy_tracing_json", json!("{}")).await;
    let mut pair = Pair::start(&scratch, &agent, BuiltInProxy::Both).await;
    let w3c = traceparent(CALLER);
    let headers = [("traceparent", w3c.as_str()), ("tracestate", "a=b"), ("x-b3-traceid", TRACE), ("b3", "0")];
    let seen = call(&mut pair.web, &headers).await;
    for (name, value) in headers {
        assert_eq!(seen[name], value);
    }

    write_defaults(&agent, "tracing", json!({ "endpoint": format!("localhost:{}", free_port()) })).await;
    until("the proxies trace", 10 * SECOND, async || parent(&call(&mut pair.web, &headers).await) != CALLER).await;
    assert_eq!(call(&mut pair.web, &headers).await["tracestate"], "a=b");
    assert_all_accepted(&agent).await;
}
