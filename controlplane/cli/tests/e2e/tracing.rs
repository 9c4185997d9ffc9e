//! `envoy_tracing_json`: the collector receives the spans of requests that have tracing headers.

use serde_json::json;

use crate::harness::{
    Agent, Backend, Envoy, Handshake, Identity, Parallelism, SECOND, Scratch, Xds, callee, free_port, until_ok,
};

/// The number of tracing spans after which Envoy sends them. Fewer spans wait for a timer.
const SPANS: u64 = 5;

#[tokio::test]
async fn the_collector_receives_only_spans_of_traced_requests() {
    let scratch = Scratch::new(Parallelism::Shared).await;
    let agent = Agent::dev(&scratch).await;
    let (collector, backend, public) = (Backend::http("collector").await, Backend::http("api").await, free_port());
    let address = json!({ "socket_address": { "address": "127.0.0.1", "port_value": collector.port } });
    let cluster = json!({
        "name": "collector",
        "type": "STATIC",
        "load_assignment": {
            "cluster_name": "collector",
            "endpoints": [{ "lb_endpoints": [{ "endpoint": { "address": address } }] }],
        },
    });
    let tracing = json!({ "http": {
        "name": "envoy.tracers.zipkin",
        "typed_config": {
            "@type": "type.googleapis.com/envoy.config.trace.v3.ZipkinConfig",
            "collector_cluster": "collector",
            "collector_endpoint": "/api/v2/spans",
            "collector_endpoint_version": "HTTP_JSON",
        },
    } });
    let config = json!({
        "protocol": "http",
        "envoy_tracing_json": tracing.to_string(),
        "envoy_extra_static_clusters_json": cluster.to_string(),
    });
    agent.write_config(&json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config })).await;
    agent.register(&callee("api", "api", backend.port, public)).await;
    let envoy = Envoy::sidecar_for(&scratch, &agent, "api", Xds::Delta).await;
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
