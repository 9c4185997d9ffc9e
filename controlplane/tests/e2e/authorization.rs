//! A service that decides about the requests to another service, asked by real proxies.

use bytes::Bytes;
use http::Response;
use http::request::Parts;
use http_body_util::{BodyExt, Full};
use serde_json::{Value, json};
use weft_proto::Message as _;
use weft_proto::envoy::authorization::check_response::HttpResponse;
use weft_proto::envoy::authorization::{CheckRequest, CheckResponse, DeniedHttpResponse, OkHttpResponse};
use weft_proto::envoy::core::{HeaderValue, HeaderValueOption};
use weft_proto::envoy::kind::HttpStatus;
use weft_proto::google::rpc::Status;
use weft_proto::message;
use weft_testkit::{
    Backend, Body, BuiltInProxy, Http1, Mesh, Plan, Protocol, Reply, SECOND, Sidecar, callee, free_port, grpc_message,
    until_ok,
};

/// Allows the requests with the header `x-key`, whose value becomes the user. Callers cannot choose the user.
fn decide(head: Parts, body: Bytes) -> Response<Body> {
    if head.headers.get("content-type").is_some_and(|kind| kind == "application/grpc") {
        assert_eq!(head.uri.path(), "/envoy.service.auth.v3.Authorization/Check");
        let request = CheckRequest::decode(&body[5..]).unwrap().attributes.unwrap();
        assert!(request.source.unwrap().principal.ends_with("/svc/web"));
        let http = request.request.unwrap().http.unwrap();
        assert_eq!((http.method.as_str(), http.path.as_str()), ("GET", "/a?b"));
        return Response::builder()
            .header("content-type", "application/grpc")
            .body(grpc_message(verdict(http.headers.get("x-key")).encode_to_vec()))
            .unwrap();
    }
    assert_eq!((head.method.as_str(), head.uri.path(), body.len()), ("GET", "/a", 0));
    let (response, text) = match head.headers.get("x-key") {
        Some(user) => (Response::builder().header("x-user", user), ""),
        None => (Response::builder().status(401).header("www-authenticate", "Key"), "who are you?"),
    };
    response.body(Full::new(Bytes::from(text)).boxed()).unwrap()
}

pub(crate) fn verdict(key: Option<&String>) -> CheckResponse {
    let header = |key: &str, value: &str| {
        message!(HeaderValueOption { header: Some(message!(HeaderValue { key: key.into(), value: value.into() })) })
    };
    let (code, response) = match key {
        Some(user) => {
            let headers = vec![header("x-user", user)];
            (0, HttpResponse::OkResponse(message!(OkHttpResponse { headers })))
        }
        None => (
            7,
            HttpResponse::DeniedResponse(message!(DeniedHttpResponse {
                status: Some(message!(HttpStatus { code: 401 })),
                headers: vec![header("www-authenticate", "Key")],
                body: "who are you?".into(),
            })),
        ),
    };
    let status = Some(message!(Status { code }));
    message!(CheckResponse { status, http_response: Some(response) })
}

async fn write_defaults(mesh: &Mesh, fail_open: bool) {
    let authorizer = json!({ "Service": "guard", "Timeout": "5s", "FailOpen": fail_open, "Headers": ["X-User"] });
    let entry = json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http", "ExtAuthz": authorizer });
    mesh.agent.write_config(&entry).await;
}

async fn call(mesh: &Mesh, headers: &[(&str, &str)]) -> Result<Reply, String> {
    Http1::to(mesh.upstream).send("GET", "/a?b", headers).await
}

async fn until_status(mesh: &Mesh, wanted: u16) -> Reply {
    let mut last = None;
    until_ok(&format!("status {wanted}"), 3 * SECOND, async || {
        let reply = call(mesh, &[]).await?;
        if reply.status != wanted {
            return Err(format!("{reply:?}"));
        }
        last = Some(reply);
        Ok(())
    })
    .await;
    last.unwrap()
}

async fn a_service_decides(own: BuiltInProxy, protocol: &str) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    mesh.agent.write_config(&json!({ "Kind": "service-defaults", "Name": "guard", "Protocol": protocol })).await;
    let guard = Backend::answering(decide).await;
    mesh.agent.register(&callee("guard", "guard", guard.port, free_port())).await;
    let sidecar = match own {
        BuiltInProxy::Neither | BuiltInProxy::Caller => {
            Sidecar::sidecar_for(&mesh.scratch, &mesh.agent, "guard", mesh.plan.xds).await
        }
        BuiltInProxy::Callee | BuiltInProxy::Both => {
            Sidecar::built_in_sidecar_for(&mesh.scratch, &mesh.agent, "guard").await
        }
    };
    write_defaults(&mesh, false).await;
    let refused = until_status(&mesh, 401).await;
    assert_eq!(
        (refused.text().as_str(), refused.header("www-authenticate")),
        ("who are you?", Some("Key")),
        "{refused:?}"
    );
    let allowed = call(&mesh, &[("x-key", "ann"), ("x-user", "root")]).await.unwrap();
    assert_eq!((allowed.status, allowed.header("x-seen-user")), (200, Some("ann")), "{allowed:?}");

    drop(sidecar);
    until_status(&mesh, 503).await;
    write_defaults(&mesh, true).await;
    until_status(&mesh, 200).await;
    let notices: Value = mesh.agent.get("/v1/weft/proxies").await;
    assert!(!notices.to_string().contains("ExtAuthz"), "{notices}");
}

#[tokio::test]
async fn envoy_asks_an_http_service() {
    a_service_decides(BuiltInProxy::Neither, "http").await;
}

#[tokio::test]
async fn envoy_asks_a_grpc_service() {
    a_service_decides(BuiltInProxy::Neither, "grpc").await;
}

#[tokio::test]
async fn wefts_proxy_asks_an_http_service() {
    a_service_decides(BuiltInProxy::Both, "http").await;
}

#[tokio::test]
async fn wefts_proxy_asks_a_grpc_service() {
    a_service_decides(BuiltInProxy::Both, "grpc").await;
}
