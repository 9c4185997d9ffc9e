//! Calls to sidecars without TLS: to exposed paths, and during the migration to the mesh.

use serde_json::json;
use weft_testkit::{Backend, BuiltInProxy, Http1, Mesh, Plan, Protocol, SECOND, free_port, until_ok};

/// Waits until a request without TLS has this result: the status, or `None` if the connection fails.
async fn until_answered(port: u16, path: &str, wanted: Option<u16>) {
    until_ok(&format!("{path} gives {wanted:?}"), 5 * SECOND, async || {
        let found = Http1::to(port).get(path).await.ok().map(|reply| reply.status);
        if found == wanted { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}

async fn a_path_is_exposed(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).denying().with_built_in(own).start().await;
    let port = free_port();
    let exporter = Backend::http("exporter").await;
    let paths = json!([
        { "Path": "/health", "ListenerPort": port },
        { "Path": "/metrics", "ListenerPort": port, "LocalPathPort": exporter.port, "Protocol": "http2" },
    ]);
    let defaults =
        json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http", "Expose": { "Paths": paths } });
    mesh.agent.write_config(&defaults).await;
    until_answered(port, "/health", Some(200)).await;
    assert_eq!(Http1::to(port).get("/health?verbose").await.unwrap().text(), "api-1 GET /health?verbose");
    until_answered(port, "/metrics", Some(200)).await;
    assert_eq!(Http1::to(port).get("/metrics").await.unwrap().text(), "exporter GET /metrics");
    for other in ["/", "/health/", "/healthy", "/admin"] {
        assert_eq!(Http1::to(port).get(other).await.unwrap().status, 404, "{other}");
    }
}

#[tokio::test]
async fn envoy_exposes_a_path() {
    a_path_is_exposed(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_exposes_a_path() {
    a_path_is_exposed(BuiltInProxy::Both).await;
}

async fn set_mode(mesh: &Mesh, mode: &str) {
    let defaults = json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http", "MutualTLSMode": mode });
    mesh.agent.write_config(&defaults).await;
}

async fn a_migration_needs_no_tls(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).denying().with_built_in(own).start().await;
    let public = mesh.api.public;
    set_mode(&mesh, "permissive").await;
    until_answered(public, "/", None).await;
    mesh.agent.write_config(&json!({ "Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true })).await;
    until_answered(public, "/", Some(200)).await;
    assert!(mesh.call().await.unwrap().starts_with("api-1"));
    set_mode(&mesh, "strict").await;
    until_answered(public, "/", None).await;
    assert!(mesh.call().await.unwrap().starts_with("api-1"));
}

#[tokio::test]
async fn envoy_accepts_calls_without_tls_during_a_migration() {
    a_migration_needs_no_tls(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_accepts_calls_without_tls_during_a_migration() {
    a_migration_needs_no_tls(BuiltInProxy::Both).await;
}
