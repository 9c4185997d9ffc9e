//! `EnvoyExtensions` in real proxies. Each extension sets the header `x-user`, which the backend reports.

use bytes::Bytes;
use http::Response;
use http::request::Parts;
use serde_json::{Value, json};
use weft_proto::Message as _;
use weft_proto::envoy::core::{HeaderValue, HeaderValueOption};
use weft_proto::envoy::external_processing::{
    CommonResponse, HeaderMutation, HeadersResponse, ProcessingRequest, ProcessingResponse, processing_request,
    processing_response,
};
use weft_proto::message;
use weft_testkit::{
    Backend, Body, BuiltInProxy, Http1, Mesh, Plan, Protocol, SECOND, Sidecar, callee, free_port, grpc_message,
    until_ok,
};

/// A module that adds the header `x-user: wasm` to requests.
const MODULE: &str = r#"(module
    (import "env" "proxy_add_header_map_value"
        (func $add_header (param i32 i32 i32 i32 i32) (result i32)))
    (memory (export "memory") 1)
    (data (i32.const 16) "x-userwasm")
    (func (export "proxy_abi_version_0_2_1"))
    (func (export "proxy_on_memory_allocate") (param i32) (result i32) (i32.const 1024))
    (func (export "proxy_on_request_headers") (param i32 i32 i32) (result i32)
        (drop (call $add_header (i32.const 0) (i32.const 16) (i32.const 6) (i32.const 22) (i32.const 4)))
        (i32.const 0)))"#;

async fn extend(mesh: &Mesh, extensions: &Value) {
    let entry = json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http", "EnvoyExtensions": extensions });
    mesh.agent.write_config(&entry).await;
}

fn lua(script: &str) -> Value {
    json!({ "Name": "builtin/lua", "Arguments": { "Script": script } })
}

fn sets_user(name: &str) -> Value {
    lua(&format!("function envoy_on_request(handle) handle:headers():replace('x-user', '{name}') end"))
}

/// Waits until the backend reports this user.
async fn until_user(client: &mut Http1, wanted: Option<&str>) {
    until_ok(&format!("the user {wanted:?}"), 3 * SECOND, async || {
        let reply = client.send("GET", "/", &[]).await?;
        let is_wanted = reply.status == 200 && reply.header("x-seen-user") == wanted;
        if is_wanted { Ok(()) } else { Err(format!("{reply:?}")) }
    })
    .await;
}

/// Answers the message that Envoy sends for the head of a request.
fn process(head: Parts, body: Bytes) -> Response<Body> {
    assert_eq!(head.uri.path(), "/envoy.service.ext_proc.v3.ExternalProcessor/Process");
    let request = ProcessingRequest::decode(&body[5..]).unwrap().request;
    assert!(matches!(request, Some(processing_request::Request::RequestHeaders(_))), "{request:?}");
    let user = message!(HeaderValue { key: "x-user".into(), raw_value: b"processor".to_vec() });
    let set = message!(HeaderValueOption { header: Some(user) });
    let mutation = message!(HeaderMutation { set_headers: vec![set] });
    let response = message!(CommonResponse { header_mutation: Some(mutation) });
    let answer = message!(ProcessingResponse {
        response: Some(processing_response::Response::RequestHeaders(message!(HeadersResponse {
            response: Some(response),
        }))),
    });
    let response = Response::builder().header("content-type", "application/grpc");
    response.body(grpc_message(answer.encode_to_vec())).unwrap()
}

#[tokio::test]
async fn envoy_runs_extensions() {
    let mut mesh = Plan::of(Protocol::Http).start().await;
    extend(&mesh, &json!([sets_user("first")])).await;
    let mut client = Http1::to(mesh.upstream);
    until_user(&mut client, Some("first")).await;
    extend(&mesh, &json!([sets_user("second")])).await;
    until_user(&mut client, Some("second")).await;

    // A script with an error does not replace the script that runs.
    mesh.api.envoy.process.expect_complaint("script load error");
    extend(&mesh, &json!([lua("function envoy_on_request(")])).await;
    until_ok("the proxy reports the error", 3 * SECOND, async || {
        let proxies: Value = mesh.agent.get("/v1/weft/proxies").await;
        if proxies.to_string().contains("script load error") { Ok(()) } else { Err(proxies.to_string()) }
    })
    .await;
    until_user(&mut client, Some("second")).await;

    let path = mesh.scratch.path().join("user.wasm");
    std::fs::write(&path, wat::parse_str(MODULE).unwrap()).unwrap();
    let plugin = json!({ "VmConfig": { "Runtime": "v8", "Code": { "Local": { "Filename": path } } } });
    let arguments = json!({ "Protocol": "http", "ListenerType": "inbound", "PluginConfig": plugin });
    extend(&mesh, &json!([{ "Name": "builtin/wasm", "Arguments": arguments }])).await;
    until_user(&mut client, Some("wasm")).await;

    mesh.agent.write_config(&json!({ "Kind": "service-defaults", "Name": "editor", "Protocol": "grpc" })).await;
    let editor = Backend::answering(process).await;
    mesh.agent.register(&callee("editor", "editor", editor.port, free_port())).await;
    let sidecar = Sidecar::sidecar_for(&mesh.scratch, &mesh.agent, "editor", mesh.plan.xds).await;
    let processor = json!({ "Service": "editor", "Timeout": "5s", "FailOpen": true });
    extend(&mesh, &json!([{ "Name": "builtin/ext-proc", "Required": true, "Arguments": processor }])).await;
    until_user(&mut client, Some("processor")).await;
    drop(sidecar);
    until_user(&mut client, None).await;
}

#[tokio::test]
async fn a_broken_script_fails_requests_once_it_is_required() {
    let mut mesh = Plan::of(Protocol::Http).start().await;
    mesh.api.envoy.process.expect_complaint("script load error");
    let mut item = lua("function envoy_on_request(");
    for (is_required, status) in [(false, 200), (true, 500)] {
        item["Required"] = json!(is_required);
        extend(&mesh, &json!([item])).await;
        until_ok(&format!("{item} leads to {status}"), 5 * SECOND, async || {
            let proxies: Value = mesh.agent.get("/v1/weft/proxies").await;
            let reply = Http1::to(mesh.upstream).send("GET", "/", &[]).await?;
            let is_wanted = reply.status == status && proxies.to_string().contains("script load error");
            if is_wanted { Ok(()) } else { Err(format!("{reply:?}, {proxies}")) }
        })
        .await;
    }
}

/// A module that puts `wasm` before the data of clients.
const TCP_MODULE: &str = r#"(module
    (import "env" "proxy_set_buffer_bytes" (func $set (param i32 i32 i32 i32 i32) (result i32)))
    (memory (export "memory") 1)
    (data (i32.const 16) "wasm")
    (func (export "proxy_abi_version_0_2_1"))
    (func (export "proxy_on_memory_allocate") (param i32) (result i32) (i32.const 1024))
    (func (export "proxy_on_downstream_data") (param i32 i32 i32) (result i32)
        (drop (call $set (i32.const 2) (i32.const 0) (i32.const 0) (i32.const 16) (i32.const 4)))
        (i32.const 0)))"#;

#[tokio::test]
async fn envoy_runs_a_module_for_tcp_unless_it_is_for_other_versions() {
    let mut mesh = Plan::of(Protocol::Tcp).start().await;
    mesh.api.envoy.process.expect_complaint("Invalid path: /missing");
    let path = mesh.scratch.path().join("tcp.wasm");
    std::fs::write(&path, wat::parse_str(TCP_MODULE).unwrap()).unwrap();
    for (file, versions, is_required, runs) in [
        (json!(path), ">= 1.20", false, Some(true)),
        (json!(path), "< 1.20", false, Some(false)),
        (json!("/missing"), "", true, None),
    ] {
        let plugin = json!({ "VmConfig": { "Code": { "Local": { "Filename": file } } } });
        let arguments = json!({ "Protocol": "tcp", "ListenerType": "inbound", "PluginConfig": plugin });
        let item = json!({ "Name": "builtin/wasm", "Required": is_required, "EnvoyVersion": versions, "Arguments": arguments });
        mesh.agent.write_config(&json!({ "Kind": "service-defaults", "Name": "api", "EnvoyExtensions": [item] })).await;
        let found = async || weft_testkit::tcp(mesh.upstream).await.ok().map(|line| line.contains("wasm"));
        weft_testkit::until(&format!("{item} runs: {runs:?}"), 3 * SECOND, async || found().await == runs).await;
        mesh.api.envoy.wait_drained().await;
    }
}

#[tokio::test]
async fn no_request_passes_without_a_required_module_for_tcp() {
    for own in [BuiltInProxy::Neither, BuiltInProxy::Both] {
        let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
        let path = mesh.scratch.path().join("tcp.wasm");
        // This module replaces the method.
        let module = TCP_MODULE.replace("\"wasm\"", "\"PUT \"").replace("0) (i32.const 16)", "4) (i32.const 16)");
        std::fs::write(&path, wat::parse_str(module).unwrap()).unwrap();
        let plugin = json!({ "VmConfig": { "Code": { "Local": { "Filename": path } } } });
        for (service, direction) in [("api", "inbound"), ("web", "outbound")] {
            for is_required in [true, false] {
                let arguments = json!({ "Protocol": "tcp", "ListenerType": direction, "PluginConfig": plugin });
                let item = json!({ "Name": "builtin/wasm", "Required": is_required, "Arguments": arguments });
                let entry = json!({ "Kind": "service-defaults", "Name": service, "Protocol": "http", "EnvoyExtensions": [item] });
                mesh.agent.write_config(&entry).await;
                let wanted =
                    if is_required { matches!(own, BuiltInProxy::Neither).then_some("PUT") } else { Some("GET") };
                until_ok(&format!("{item} leads to {wanted:?}"), 5 * SECOND, async || {
                    let reply = Http1::to(mesh.upstream).get("/").await.ok().filter(|reply| reply.status == 200);
                    let text = reply.map(|reply| reply.text()).unwrap_or_default();
                    if text.split(' ').nth(1) == wanted { Ok(()) } else { Err(text) }
                })
                .await;
            }
        }
    }
}

#[tokio::test]
async fn wefts_proxy_skips_extensions_unless_they_are_required() {
    let mesh = Plan::of(Protocol::Http).with_built_in(BuiltInProxy::Both).start().await;
    let mut client = Http1::to(mesh.upstream);
    let limits = json!({ "InstanceLevel": { "RequestsPerSecond": 1 } });
    let mut required = sets_user("first");
    // The limit shows that the proxy has the version with the extension.
    let entry = json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http", "EnvoyExtensions": [required],
        "RateLimits": limits });
    mesh.agent.write_config(&entry).await;
    until_ok("a request is refused", 3 * SECOND, async || match client.send("GET", "/", &[]).await?.status {
        429 => Ok(()),
        other => Err(other.to_string()),
    })
    .await;

    required["Required"] = true.into();
    extend(&mesh, &json!([required])).await;
    until_ok("the proxy refuses the extension by name", 3 * SECOND, async || {
        let proxies: Value = mesh.agent.get("/v1/weft/proxies").await;
        if proxies.to_string().contains("does not support builtin/lua") { Ok(()) } else { Err(proxies.to_string()) }
    })
    .await;
    crate::restrictions::expect(mesh.upstream, "/", &[], 503).await;
    extend(&mesh, &json!([])).await;
    until_user(&mut client, None).await;
}

/// An HTTP listener in the JSON form of Envoy's types, whose responses have the header `x-listener`.
pub(crate) fn listener(name: &str, cluster: &str) -> String {
    let manager = json!({
        "@type": "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": name,
        "route_config": {
            "response_headers_to_add": [{ "header": { "key": "x-listener", "value": name } }],
            "virtual_hosts": [{ "name": "all", "domains": ["*"],
                "routes": [{ "match": { "prefix": "/" }, "route": { "cluster": cluster } }] }],
        },
        "http_filters": [{ "name": "envoy.filters.http.router", "typed_config": {
            "@type": "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router" } }],
    });
    let filters = json!([{ "name": "envoy.filters.network.http_connection_manager", "typed_config": manager }]);
    json!({ "@type": "type.googleapis.com/envoy.config.listener.v3.Listener", "name": "any",
        "filter_chains": [{ "filters": filters }] })
    .to_string()
}

/// Listeners and clusters of the user keep mutual TLS and the intentions.
#[tokio::test]
async fn envoy_uses_the_json_of_the_user() {
    let mesh = Plan::of(Protocol::Http).start().await;
    let names = |reply: &weft_testkit::Reply| reply.header("x-listener").map(str::to_owned);
    let mut sidecar = callee("api", "api-1", mesh.api.backend.port, mesh.api.public);
    sidecar["Connect"]["SidecarService"]["Proxy"] =
        json!({ "Config": { "envoy_public_listener_json": listener("public", "local_app") } });
    mesh.agent.register(&sidecar).await;
    let answered = async |wanted: &str| {
        until_ok(&format!("the listener {wanted} answers"), 3 * SECOND, async || {
            let reply = Http1::to(mesh.upstream).get("/").await?;
            let is_wanted = reply.status == 200 && names(&reply).as_deref() == Some(wanted);
            if is_wanted { Ok(()) } else { Err(format!("{reply:?}")) }
        })
        .await;
    };
    answered("public").await;
    mesh.agent.intend("web", "api", "deny").await;
    until_ok("the intention holds", 3 * SECOND, async || match Http1::to(mesh.upstream).get("/").await?.status {
        403 => Ok(()),
        status => Err(status.to_string()),
    })
    .await;
    mesh.agent.intend("web", "api", "allow").await;

    // Without a listener of the user, the header comes from the listener of the upstream.
    mesh.agent.register(&callee("api", "api-1", mesh.api.backend.port, mesh.api.public)).await;
    let dump = mesh.web.config_dump().await.to_string();
    let cluster = dump.split('"').find(|text| text.starts_with("api.default.dc1")).unwrap().to_owned();
    let config = json!({ "envoy_listener_json": listener("outbound", &cluster),
        "envoy_cluster_json": json!({ "connect_timeout": "1.234s" }).to_string() });
    let upstreams = json!([{ "DestinationName": "api", "LocalBindPort": mesh.upstream, "Config": config }]);
    mesh.agent.register(&weft_testkit::caller("web", mesh.web_public, &upstreams)).await;
    answered("outbound").await;
    assert!(mesh.web.config_dump().await.to_string().contains("1.234s"));
}
