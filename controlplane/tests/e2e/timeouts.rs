//! The time limits of gRPC calls. The called application never responds, so only a proxy can end a call.

use serde_json::{Value, json};
use weft_testkit::{BuiltInProxy, Failure, Mesh, Plan, Protocol, ProxyKind, SECOND, free_port, grpc_with, until_ok};

/// Headers with which a caller asks for more time.
const MORE_TIME: [(&str, &str); 3] = [
    ("grpc-timeout", "1H"),
    ("x-envoy-upstream-rq-timeout-ms", "3600000"),
    ("x-envoy-expected-rq-timeout-ms", "3600000"),
];

/// Writes a config entry, and waits until the proxies have it.
async fn enforce(mesh: &Mesh, entry: Value) {
    let reply = mesh.agent.send("PUT", "/v1/config?enforced=9s", entry.to_string()).await;
    assert_eq!(reply.status, 200, "{entry}: {}", reply.text());
}

/// Expects that a call ends with the status `DEADLINE_EXCEEDED`.
async fn exceeds(port: u16, headers: &[(&str, &str)]) -> Result<(), String> {
    let reply = grpc_with(port, "/test.Echo/Say", headers).await?;
    if reply.header("grpc-status") == Some("4") { Ok(()) } else { Err(format!("{reply:?}")) }
}

async fn is_limited(port: u16, what: &str) {
    for headers in [&[][..], &MORE_TIME] {
        assert_eq!(exceeds(port, headers).await, Ok(()), "{what}, {headers:?}");
    }
}

/// Starts a gateway whose listener is on `port`, and expects that it limits calls.
async fn gateway_limits(mesh: &Mesh, kind: &str, name: &str, port: u16) {
    let proxy = if mesh.plan.own == BuiltInProxy::Both { ProxyKind::Envoy } else { ProxyKind::Own };
    let _gateway = proxy.varied().gateway(&mesh.scratch, &mesh.agent, kind, name, free_port(), &[]).await;
    until_ok(&format!("the {kind} gateway ends a call"), 5 * SECOND, async || exceeds(port, &[]).await).await;
    is_limited(port, kind).await;
}

#[tokio::test]
async fn request_timeouts_end_grpc_calls() {
    let local =
        |ms: u32| json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "grpc", "LocalRequestTimeoutMs": ms });
    let resolver = |limit: &str| json!({ "Kind": "service-resolver", "Name": "api", "RequestTimeout": limit });
    let router = |limit: &str| json!({ "Kind": "service-router", "Name": "api", "Routes": [{ "Destination": { "RequestTimeout": limit } }] });
    for own in [BuiltInProxy::Both, BuiltInProxy::Neither] {
        let mesh = Plan::of(Protocol::Grpc).with_built_in(own).start().await;
        mesh.api.backend.fail(Failure::Silence);
        let shorter = [("grpc-timeout", "50m")];
        assert_eq!(exceeds(mesh.upstream, &shorter).await, Ok(()), "{own:?}: the caller's deadline alone");
        enforce(&mesh, local(50)).await;
        is_limited(mesh.upstream, &format!("{own:?}: LocalRequestTimeoutMs")).await;
        enforce(&mesh, local(0)).await;
        enforce(&mesh, router("50ms")).await;
        is_limited(mesh.upstream, &format!("{own:?}: the route")).await;
        enforce(&mesh, router("1h")).await;
        assert_eq!(exceeds(mesh.upstream, &shorter).await, Ok(()), "{own:?}: a deadline before the limit");
        enforce(&mesh, router("0s")).await;
        enforce(&mesh, resolver("50ms")).await;
        is_limited(mesh.upstream, &format!("{own:?}: the resolver")).await;

        let [ingress, api] = std::array::from_fn(|_| free_port());
        let listener = json!({ "Port": ingress, "Protocol": "grpc", "Services": [{ "Name": "api" }] });
        mesh.agent.write_config(&json!({ "Kind": "ingress-gateway", "Name": "in", "Listeners": [listener] })).await;
        gateway_limits(&mesh, "ingress", "in", ingress).await;
        let listener = json!({ "Name": "http", "Port": api, "Protocol": "http" });
        let rule =
            json!({ "Services": [{ "Name": "api" }], "Filters": { "TimeoutFilter": { "RequestTimeout": "50ms" } } });
        for entry in [
            resolver("0s"),
            json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": [listener] }),
            json!({ "Kind": "http-route", "Name": "all", "Parents": [{ "Name": "edge" }], "Rules": [rule] }),
        ] {
            mesh.agent.write_config(&entry).await;
        }
        gateway_limits(&mesh, "api", "edge", api).await;
    }
}
