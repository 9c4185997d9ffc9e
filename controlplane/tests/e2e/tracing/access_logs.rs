//! The extension `builtin/otel-access-logging`.

use serde_json::{Value, json};
use weft_testkit::{Agent, BuiltInProxy, SECOND, Scratch, Sidecar, callee, free_port, until};

use super::collector::Collector;
use super::{CALLER, Pair, TRACE, assert_all_accepted, call, traceparent, write_defaults};

async fn log_to(agent: &Agent, service: &str, arguments: Value) {
    let extensions = json!([{ "Name": "builtin/otel-access-logging", "Arguments": arguments }]);
    agent.write_config(&json!({ "Kind": "service-defaults", "Name": service, "EnvoyExtensions": extensions })).await;
}

#[tokio::test]
async fn access_logs_reach_a_collector_by_its_address_and_as_a_service() {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let by_address = Collector::start().await;
    let in_mesh = Collector::start().await;
    write_defaults(&agent, "tracing", json!({ "endpoint": by_address.address(), "sampling": 0 })).await;
    agent.write_config(&json!({ "Kind": "service-defaults", "Name": "otel", "Protocol": "grpc" })).await;
    agent.register(&callee("otel", "otel", in_mesh.backend.port, free_port())).await;
    let _sidecar = Sidecar::built_in_sidecar_for(&scratch, &agent, "otel").await;
    log_to(&agent, "api", json!({ "Config": { "GrpcService": { "Target": { "URI": by_address.address() } } } })).await;
    let config = json!({
        "LogName": "calls",
        "GrpcService": {
            "Target": { "Service": { "Name": "otel" }, "Timeout": "2s" },
            "InitialMetadata": [{ "Key": "X-Tenant", "Value": "shop" }],
        },
        "BufferFlushInterval": "100ms",
        "RetryPolicy": { "NumRetries": 2, "RetryBackOff": { "BaseInterval": "1m" } },
        "Body": "%REQ(:METHOD)% %REQ(:PATH)%",
        "Attributes": { "Status_Code": "%RESPONSE_CODE%", "version": 2 },
        "ResourceAttributes": { "team": "a" },
    });
    log_to(&agent, "web", json!({ "ListenerType": "outbound", "Config": config })).await;
    let mut pair = Pair::start(&scratch, &agent, BuiltInProxy::Neither).await;
    until("web reaches the collector in the mesh", 20 * SECOND, async || {
        pair.web.get("/first").await.is_ok() && !in_mesh.all().is_empty()
    })
    .await;
    call(&mut pair.web, &[("traceparent", &traceparent(CALLER))]).await;

    let log = by_address.find(|log| log.attributes.get("path").is_some_and(|path| path == "/orders")).await;
    let found = ["log_name", "response_code_details", "trace_id"].map(|name| log.attributes[name].as_str());
    assert_eq!((log.service.as_str(), found), ("api", ["inbound", "via_upstream", TRACE]));
    assert!(log.attributes["caller"].ends_with("/svc/web"), "{log:?}");
    let log = in_mesh.find(|log| log.name == "GET /orders").await;
    let found = ["log_name", "Status_Code", "version", "team", "x-tenant"].map(|name| log.attributes[name].as_str());
    assert_eq!((log.service.as_str(), log.trace.as_str()), ("web", TRACE));
    assert_eq!(found, ["calls", "200", "2", "a", "shop"]);
    assert_all_accepted(&agent).await;
}
