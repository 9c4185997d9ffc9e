//! Consul's settings `envoy_tracing_json` and `envoy_listener_tracing_json`.

use serde_json::{Value, json};
use weft_testkit::{
    Agent, Backend, BuiltInProxy, Handshake, Identity, SECOND, Scratch, Sidecar, Xds, callee, free_port, until_ok,
};

use super::collector::Collector;
use super::{Pair, SPANS, call};

/// `envoy_extra_static_clusters_json` for a collector on this port.
fn cluster(port: u16) -> String {
    let address = json!({ "socket_address": { "address": "127.0.0.1", "port_value": port } });
    let endpoints = json!([{ "lb_endpoints": [{ "endpoint": { "address": address } }] }]);
    let assignment = json!({ "cluster_name": "collector", "endpoints": endpoints });
    json!({ "name": "collector", "type": "STATIC", "load_assignment": assignment }).to_string()
}

fn zipkin() -> Value {
    json!({
        "name": "envoy.tracers.zipkin",
        "typed_config": {
            "@type": "type.googleapis.com/envoy.config.trace.v3.ZipkinConfig",
            "collector_cluster": "collector",
            "collector_endpoint": "/api/v2/spans",
            "collector_endpoint_version": "HTTP_JSON",
        },
    })
}

#[tokio::test]
async fn the_collector_receives_only_spans_of_traced_requests() {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let collector = Backend::http("collector").await;
    let backend = Backend::http("api").await;
    let public = free_port();
    let config = json!({
        "protocol": "http",
        "envoy_tracing_json": json!({ "http": zipkin() }).to_string(),
        "envoy_extra_static_clusters_json": cluster(collector.port),
    });
    agent.write_config(&json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config })).await;
    agent.register(&callee("api", "api", backend.port, public)).await;
    let envoy = Sidecar::sidecar_for(&scratch, &agent, "api", Xds::Delta).await;
    let web = Identity::of_service(&agent, "web").await;
    let mut caller = Handshake::dial_13(public, Some(&web)).await.unwrap();
    let traced = "x-b3-traceid: 463ac35c9f6413ad\r\nx-b3-spanid: 463ac35c9f6413ad\r\nx-b3-sampled: 1\r\n";
    for (headers, requests) in [("", 2 * SPANS), (traced, SPANS)] {
        for _ in 0..requests {
            let request = format!("GET / HTTP/1.1\r\nhost: api\r\n{headers}\r\n");
            let answer = caller.request(request.as_bytes()).await.unwrap();
            assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
        }
    }
    until_ok("the collector has the spans", 10 * SECOND, async || {
        let sent = envoy.stat("tracing.zipkin.spans_sent").await;
        if collector.seen() > 0 && sent == SPANS { Ok(()) } else { Err(format!("{sent} spans")) }
    })
    .await;
}

#[tokio::test]
async fn the_json_of_listeners_sets_the_tracer_and_invalid_json_gives_a_notice() {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let collector = Collector::start().await;
    let write = async |tracing: Value| {
        let config = json!({
            "protocol": "http",
            "envoy_listener_tracing_json": tracing.to_string(),
            "envoy_extra_static_clusters_json": cluster(collector.backend.port),
        });
        agent.write_config(&json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config })).await;
    };
    let manager = "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";
    write(json!({ "@type": format!("type.googleapis.com/{manager}.Tracing"), "provider": zipkin() })).await;
    let mut pair = Pair::start(&scratch, &agent, BuiltInProxy::Neither).await;
    // Envoy's default is to trace all requests.
    let seen = call(&mut pair.web, &[]).await;
    for service in ["web", "api"] {
        collector.find(|span| span.service == service && seen["x-b3-traceid"] == span.trace).await;
    }

    write(json!({ "provder": zipkin() })).await;
    until_ok("calls go on without traces", 10 * SECOND, async || {
        pair.web.close();
        let seen = pair.web.get("/").await?;
        let proxies = agent.get("/v1/weft/proxies").await;
        let reason = proxies[0]["notices"][0]["reason"].as_str().unwrap_or_default();
        let is_off = seen.status == 200 && !seen.text().contains("x-b3-traceid");
        if is_off && reason.contains("provder") { Ok(()) } else { Err(format!("{} {reason}", seen.text())) }
    })
    .await;
}
