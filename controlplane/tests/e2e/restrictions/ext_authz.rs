//! The extension `builtin/ext-authz`.

use bytes::Bytes;
use futures::future::join_all;
use http::Response;
use http::request::Parts;
use http_body_util::{BodyExt, Full};
use weft_proto::Message as _;
use weft_proto::envoy::authorization::CheckRequest;
use weft_proto::envoy::authorization::check_response::HttpResponse;
use weft_testkit::{Backend, Body, BuiltInProxy, Scratch, caller, grpc_message, raw, tcp};

use super::*;
use crate::authorization::verdict;

/// Allows requests with the header `x-key`, and the connections of the row `open`. A refusal describes the check.
pub(crate) fn decide(head: Parts, body: Bytes) -> Response<Body> {
    let row = head.headers.get("x-row").map_or("", |row| row.to_str().unwrap());
    if head.headers.get("content-type").is_some_and(|kind| kind == "application/grpc") {
        let check = CheckRequest::decode(&body[5..]).unwrap().attributes.unwrap();
        let source = check.source.unwrap();
        let destination = check.destination.unwrap();
        let request = check.request.and_then(|request| request.http).unwrap_or_default();
        let is_open = row == "open" && source.principal.ends_with("/svc/web");
        let mut response = verdict(request.headers.get("x-key").or(is_open.then_some(&source.principal)));
        if let Some(HttpResponse::DeniedResponse(denied)) = &mut response.http_response {
            let host = head.uri.host().unwrap_or_default();
            denied.body = format!(
                "row {row} at {host} to {} body {} {}",
                destination.principal, request.body, source.certificate
            );
        }
        let response = grpc_message(response.encode_to_vec());
        return Response::builder().header("content-type", "application/grpc").body(response).unwrap();
    }
    let response =
        Response::builder().header("x-reason", "given").header("x-secret", "kept").header("x-group", "staff");
    let (response, text) = match head.headers.get("x-key").filter(|key| row != "picky" || *key == "ann") {
        Some(user) => (response.header("x-user", user), String::new()),
        None => (response.status(401), format!("row {row} at {} with {:?}", head.uri, head.headers)),
    };
    response.body(Full::new(Bytes::from(text)).boxed()).unwrap()
}

/// A required extension that calls a target with gRPC, and names its row in each check.
pub(super) fn by_grpc(row: &str, mut target: Value) -> Value {
    target["Timeout"] = "5s".into();
    let service = json!({ "Target": target, "InitialMetadata": [{ "Key": "x-row", "Value": row }] });
    json!({ "Name": "builtin/ext-authz", "Required": true, "Arguments": { "Config": { "GrpcService": service } } })
}

/// The same with HTTP.
fn by_http(row: &str, mut target: Value) -> Value {
    target["Timeout"] = "5s".into();
    let request = json!({ "HeadersToAdd": [{ "Key": "x-row", "Value": row }] });
    let service = json!({ "Target": target, "AuthorizationRequest": request });
    json!({ "Name": "builtin/ext-authz", "Required": true, "Arguments": { "Config": { "HttpService": service } } })
}

/// An extension with another value at a path below `Arguments`.
fn with(mut extension: Value, path: &str, value: Value) -> Value {
    *path.split('.').fold(&mut extension["Arguments"], |place, key| &mut place[key]) = value;
    extension
}

async fn the_extension_decides(own: BuiltInProxy) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let app = Backend::of_heads().await;
    let database = Backend::tcp("db").await;
    let guard = Backend::answering(decide).await;
    let extend = async |service: &str, items: Value| {
        let protocol = if service == "db" { "tcp" } else { "http" };
        agent.write_config(&defaults(service, json!({ "Protocol": protocol, "EnvoyExtensions": items }))).await;
    };
    let public = free_port();
    let register_api = async |proxy: Value| agent.register(&with_proxy("api", "api", (app.port, public), proxy)).await;
    extend("api", json!([])).await;
    agent.write_config(&defaults("guard", json!({ "Protocol": "grpc" }))).await;
    register_api(json!({})).await;
    agent.register(&callee("db", "db", database.port, free_port())).await;
    agent.register(&callee("guard", "guard", guard.port, free_port())).await;
    let (all, [api, db]) = upstreams(["api", "db"]);
    agent.register(&caller("web", free_port(), &all)).await;
    let _proxies = join_all(["web", "api", "db", "guard"].map(|id| own.sidecar_for(&scratch, &agent, id))).await;
    let local = json!({ "URI": format!("localhost:{}", guard.port) });
    let service = json!({ "Service": { "Name": "guard" } });
    let refused =
        async |text: &str| expect_text(api, "/a?b", &[("x-private", "1"), ("x-shown", "1")], (401, text)).await;
    let allowed = async || expect(api, "/a?b", &[("x-key", "ann"), ("x-user", "root")], 200).await;

    // Both protocols, with both kinds of targets.
    for (row, item) in [
        ("row 1", by_grpc("1", local.clone())),
        ("row 2", by_http("2", local.clone())),
        ("row 3", by_grpc("3", service.clone())),
        ("row 4", by_http("4", service.clone())),
    ] {
        extend("api", json!([item])).await;
        refused(row).await;
        allowed().await;
    }

    let item = with(by_grpc("5", local.clone()), "Config.GrpcService.Authority", "guard.test".into());
    extend("api", json!([with(item, "Config.IncludePeerCertificate", true.into())])).await;
    let text = refused("row 5 at guard.test").await.text();
    assert!(text.contains("/svc/api body  -----BEGIN%20CERTIFICATE-----%0AMII"), "{text}");

    let item = with(by_http("6", local.clone()), "Config.HttpService.PathPrefix", "/check".into());
    let sent = json!([{ "Exact": "X-Key" }, { "Prefix": "x-sh" }, { "Suffix": "-a" }, { "Contains": "-b-" }, { "SafeRegex": "x-c+" }]);
    let item = with(item, "Config.HttpService.AuthorizationRequest.AllowedHeaders", sent);
    let passed = json!({
        "AllowedUpstreamHeaders": [{ "Exact": "x-user" }], "AllowedUpstreamHeadersToAppend": [{ "Suffix": "group" }],
        "AllowedClientHeaders": [{ "Contains": "reason" }], "AllowedClientHeadersOnSuccess": [{ "SafeRegex": "x-r.*" }],
    });
    extend("api", json!([with(item, "Config.HttpService.AuthorizationResponse", passed)])).await;
    let reply = refused("row 6 at /check/a?b").await;
    assert!(reply.text().contains("x-shown") && !reply.text().contains("x-private"), "{reply:?}");
    assert_eq!((reply.header("x-reason"), reply.header("x-secret")), (Some("given"), None));
    let reply = allowed().await;
    let head = reply.text();
    assert!(head.contains("x-user: ann") && head.contains("x-group: staff") && !head.contains("root"), "{head}");
    assert_eq!((reply.header("x-reason"), reply.header("x-secret")), (Some("given"), None));
    expect(api, "/", &[("x-key", "ann"), ("x_user", "root")], 400).await;

    // Without a decision, only an extension that is not required allows requests.
    let (_silent, silent) = silent_port();
    let target = json!({ "URI": format!("127.0.0.1:{silent}"), "Timeout": "50ms" });
    let mut item = with(by_grpc("7", local.clone()), "Config.GrpcService.Target", target.clone());
    extend("api", json!([item])).await;
    expect(api, "/", &[], 403).await;
    let other = with(by_http("8", local.clone()), "Config.HttpService.Target", target);
    extend("api", json!([with(other, "Config.StatusOnError", 409.into())])).await;
    expect(api, "/", &[], 409).await;

    // A proxy reports the failure of a check with gRPC's content type as status 200.
    let grpc = "POST /a HTTP/1.1\r\nhost: api\r\ncontent-type: application/grpc\r\ncontent-length: 0\r\n\r\n";
    let answer = raw(api, grpc.as_bytes()).await.unwrap();
    assert!(answer.contains("grpc-status") && !answer.contains("POST /a"), "{answer}");
    item["Required"] = false.into();
    extend("api", json!([item])).await;
    expect(api, "/", &[], 200).await;

    // Only Envoy sends bodies. The built-in proxy does not ask without the body.
    let body = json!({ "MaxRequestBytes": 4 });
    extend("api", json!([with(by_grpc("9", local.clone()), "Config.WithRequestBody", body)])).await;
    if own == BuiltInProxy::Both {
        expect_notice(&agent, "does not support WithRequestBody").await;
        expect(api, "/", &[("x-key", "ann")], 503).await;
    } else {
        refused("row 9").await;
        for (body, wanted) in [("1234", "body 1234"), ("12345", "413")] {
            let request = format!("POST / HTTP/1.1\r\nhost: api\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            let answer = raw(api, request.as_bytes()).await.unwrap();
            assert!(answer.contains(wanted), "{answer}");
        }
    }

    // The extensions of a registration do not replace those of entries, and all of them have to allow a request. The
    // service that `proxy-defaults` names does not ask itself.
    extend("api", json!([])).await;
    let general = |items: Value| entry("proxy-defaults", "global", json!({ "EnvoyExtensions": items }));
    agent.write_config(&general(json!([by_grpc("10", service.clone())]))).await;
    register_api(json!({ "EnvoyExtensions": [by_http("picky", local.clone())] })).await;
    expect_text(api, "/", &[("x-key", "bob")], (401, "row picky")).await;
    refused("row 10").await;
    allowed().await;

    // A TCP service asks about each connection.
    until_ok("the connection is refused", 5 * SECOND, async || closing_tcp(db).await).await;
    extend("db", json!([by_grpc("open", local.clone())])).await;
    agent.write_config(&general(json!([]))).await;
    until_ok("the connection is allowed", 5 * SECOND, async || tcp(db).await).await;
    let authorizer = json!({ "Service": "guard", "Timeout": "5s" });
    agent.write_config(&defaults("db", json!({ "ExtAuthz": authorizer }))).await;
    until_ok("ExtAuthz refuses the connection", 5 * SECOND, async || closing_tcp(db).await).await;

    register_api(json!({})).await;
    extend("web", json!([with(by_http("11", local.clone()), "ListenerType", "outbound".into())])).await;
    refused("row 11").await;
    allowed().await;
    extend("web", json!([])).await;

    // A listener of the user runs the extensions, and its own filter with the name of one of weft's.
    if own == BuiltInProxy::Neither {
        let mut custom: Value = serde_json::from_str(&crate::extensions::listener("public", "local_app")).unwrap();
        let nobody = json!({ "name": "envoy.filters.http.rbac", "typed_config": {
            "@type": "type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC", "rules": {} } });
        custom["filter_chains"][0]["filters"][0]["typed_config"]["http_filters"]
            .as_array_mut()
            .unwrap()
            .insert(0, nobody);
        register_api(json!({ "Config": { "envoy_public_listener_json": custom.to_string() } })).await;
        extend("api", json!([by_grpc("12", local.clone()), by_http("picky", local.clone())])).await;
        expect(api, "/", &[("x-key", "ann")], 403).await;
        expect_text(api, "/", &[("x-key", "bob")], (401, "row picky")).await;
    }
}

#[tokio::test]
async fn envoy_runs_the_extension_ext_authz() {
    the_extension_decides(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_runs_the_extension_ext_authz() {
    the_extension_decides(BuiltInProxy::Both).await;
}
