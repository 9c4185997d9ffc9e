//! The built-in proxy does not go on with the former version of a resource that it rejects.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use weft_jwt::Signer;
use weft_testkit::{BuiltInProxy, Mesh, Plan, Protocol, SECOND, until, until_ok};

/// Writes an entry that the proxy cannot obey, and takes the change back.
async fn refuses_until_undone(mesh: &Mesh, entry: &Value, reason: &str, former: &Value) {
    mesh.agent.write_config(entry).await;
    until_ok(&format!("the proxy reports {reason}"), 3 * SECOND, async || {
        let proxies = mesh.agent.get("/v1/weft/proxies").await.to_string();
        if proxies.contains(reason) { Ok(()) } else { Err(proxies) }
    })
    .await;
    assert!(mesh.call().await.is_err(), "{reason}");
    mesh.agent.write_config(former).await;
    until_ok(&format!("calls succeed without {reason}"), 3 * SECOND, async || mesh.call().await).await;
}

#[tokio::test]
async fn calls_are_refused_until_a_rejected_change_is_taken_back() {
    let mesh = Plan::of(Protocol::Http).with_built_in(BuiltInProxy::Both).start().await;
    let extended = |service: &str, extensions: Value| json!({ "Kind": "service-defaults", "Name": service, "Protocol": "http", "EnvoyExtensions": extensions });
    for (service, resource, direction, field, value) in [
        ("web", "cluster", "outbound", "per_connection_buffer_high_watermark_timeout", json!("1s")),
        ("web", "route", "outbound", "ignore_path_parameters_in_path_matching", json!(true)),
        ("web", "listener", "outbound", "bind_to_port", json!(false)),
        ("api", "cluster", "inbound", "connection_pool_per_downstream_connection", json!(true)),
    ] {
        let filter = json!({ "ResourceType": resource, "TrafficDirection": direction });
        let patch = json!({ "ResourceFilter": filter, "Op": "add", "Path": format!("/{field}"), "Value": value });
        let extension = json!({ "Name": "builtin/property-override", "Arguments": { "Patches": [patch] } });
        let entry = extended(service, json!([extension]));
        let former = extended(service, json!([]));
        refuses_until_undone(&mesh, &entry, &format!("{field} is not supported"), &former).await;
    }
    for (service, listener) in [("web", "outbound"), ("api", "inbound")] {
        let arguments = json!({ "Listener": listener, "Script": "function envoy_on_request(request) end" });
        let extension = json!({ "Name": "builtin/lua", "Required": true, "Arguments": arguments });
        mesh.agent.write_config(&extended(service, json!([extension]))).await;
        until("a required extension refuses calls", 3 * SECOND, async || mesh.call().await.is_err()).await;
        mesh.agent.write_config(&extended(service, json!([]))).await;
        until_ok("calls succeed without the extension", 3 * SECOND, async || mesh.call().await).await;
    }

    let provider =
        |local: Value| json!({ "Kind": "jwt-provider", "Name": "users", "JSONWebKeySet": { "Local": local } });
    let former = provider(json!({ "JWKS": STANDARD.encode(Signer::new("one").key_set().to_string()) }));
    mesh.agent.write_config(&former).await;
    let jwt = json!({ "Providers": [{ "Name": "users" }] });
    let permissions = json!([
        { "Action": "allow", "HTTP": { "PathPrefix": "/admin" }, "JWT": jwt },
        { "Action": "allow", "HTTP": { "PathExact": "/" } },
    ]);
    mesh.agent.permit("web", "api", &permissions).await;
    until("the proxy has the keys", 3 * SECOND, async || {
        mesh.api.envoy.config_dump().await.to_string().contains("jwt_authn")
    })
    .await;
    let missing = mesh.scratch.path().join("missing.json");
    refuses_until_undone(&mesh, &provider(json!({ "Filename": missing })), "missing.json", &former).await;
}
