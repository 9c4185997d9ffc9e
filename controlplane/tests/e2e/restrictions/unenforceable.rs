//! Settings that a write accepts, and that a proxy then cannot enforce.

use weft_testkit::{Plan, Protocol};

use super::*;

#[tokio::test]
async fn settings_that_a_proxy_cannot_enforce_close_its_listener() {
    let mesh = Plan::of(Protocol::Http).start().await;
    let api = |proxy: Value| with_proxy("api", "api-1", (mesh.api.backend.port, mesh.api.public), proxy);
    let web = |config: Value| {
        let upstreams = json!([{ "DestinationName": "api", "LocalBindPort": mesh.upstream, "Config": config }]);
        weft_testkit::caller("web", mesh.web_public, &upstreams)
    };
    let unknown = json!({ "no_such_field": 1 }).to_string();
    let filter = json!({ "ResourceType": "route", "TrafficDirection": "inbound" });
    let patches = json!([{ "ResourceFilter": filter, "Op": "add", "Path": "/no_such_field", "Value": 1 }]);
    let patch = json!({ "Name": "builtin/property-override", "Required": true, "Arguments": { "Patches": patches } });
    let lua = json!({ "Name": "builtin/lua", "Required": true, "Arguments": { "Script": "function a() end" } });
    for (service, notice) in [
        (api(json!({ "Config": { "envoy_public_listener_json": unknown } })), "envoy_public_listener_json for"),
        (api(json!({ "Config": { "envoy_local_cluster_json": unknown } })), "envoy_local_cluster_json for"),
        (api(json!({ "EnvoyExtensions": [patch] })), "builtin/property-override of /no_such_field"),
        (api(json!({ "Config": { "protocol": "tcp" }, "EnvoyExtensions": [lua] })), "is Required, but needs an HTTP"),
        (web(json!({ "envoy_listener_json": unknown })), "envoy_listener_json for"),
        (web(json!({ "envoy_cluster_json": unknown })), "envoy_cluster_json for"),
    ] {
        mesh.agent.register(&service).await;
        expect_notice(&mesh.agent, notice).await;
        until_ok(notice, 5 * SECOND, async || mesh.call().await.map_or(Ok(()), Err)).await;
        mesh.agent.register(&api(json!({}))).await;
        mesh.agent.register(&web(json!({}))).await;
        until_ok("calls pass again", 5 * SECOND, async || mesh.call().await).await;
    }

    // What no proxy could enforce is refused on each way into the catalog.
    let proxy = json!({ "DestinationServiceName": "api", "Config": { "max_inbound_connections": "ten" } });
    let sidecar = json!({ "Kind": "connect-proxy", "Service": "p", "Port": 9, "Proxy": proxy });
    let general = entry("proxy-defaults", "global", json!({ "Config": proxy["Config"] }));
    for (path, body) in [
        ("/v1/agent/service/register", api(proxy.clone())),
        ("/v1/catalog/register", json!({ "Node": "other", "Address": "127.0.0.1", "Service": sidecar })),
        ("/v1/txn", json!([{ "Service": { "Verb": "set", "Node": "n1", "Service": sidecar } }])),
        ("/v1/config", general),
    ] {
        let reply = mesh.agent.send("PUT", path, body.to_string()).await;
        let is_named = reply.text().contains("Config.max_inbound_connections must be a whole number");
        assert!(reply.status >= 400 && is_named, "{path}: {reply:?}");
    }
}
