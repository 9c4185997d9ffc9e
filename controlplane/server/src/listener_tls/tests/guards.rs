//! `http_config` applies to every HTTP port of servers and client agents, and gRPC ports serve only xDS.

use axum::body::Body;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::BodyExt;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use weft_settings::Flags;

use super::support::{BOTH, Operator};
use crate::app::Agent;
use crate::listeners::Addresses;

const GUARDS: &str = r#"http_config { block_endpoints = ["/v1/agent/self"] allow_write_http_from = ["10.0.0.0/8"] }"#;

/// Sends a request over HTTP/2, which all ports support.
async fn ask(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    (method, path): (&str, &str),
) -> (StatusCode, HeaderMap, String) {
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    let connection = tokio::spawn(connection);
    let request = Request::builder().method(method).uri(format!("http://localhost{path}")).body(Body::empty()).unwrap();
    let (head, body) = sender.send_request(request).await.unwrap().into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    connection.abort();
    (head.status, head.headers, String::from_utf8_lossy(&body).into_owned())
}

async fn assert_guards(operator: &Operator, addresses: &Addresses) {
    let [self_, write, read] = [("GET", "/v1/agent/self"), ("PUT", "/v1/agent/leave"), ("GET", "/v1/agent/services")];
    let said = |(status, _, text): (StatusCode, HeaderMap, String)| (status.as_u16(), text);
    let https = async || operator.dial(addresses.https.unwrap(), None, BOTH, b"h2").await.unwrap();
    let blocked = (403, "Endpoint is blocked by agent configuration".to_owned());
    let restricted = (403, "Access is restricted".to_owned());
    assert_eq!(said(ask(https().await, self_).await), blocked);
    assert_eq!(said(ask(https().await, write).await), restricted);
    assert_eq!(said(ask(https().await, read).await).0, 200);
    if let Some(http) = addresses.http {
        assert_eq!(said(ask(TcpStream::connect(http).await.unwrap(), self_).await), blocked);
        assert_eq!(said(ask(TcpStream::connect(http).await.unwrap(), write).await), restricted);
        assert_eq!(said(ask(TcpStream::connect(http).await.unwrap(), read).await).0, 200);
    }
    for asked in
        [self_, write, read, ("GET", "/v1/kv/a"), ("PUT", "/v1/kv/a"), ("POST", "/v1/agent/self"), ("GET", "/")]
    {
        let plain = ask(TcpStream::connect(addresses.grpc.unwrap()).await.unwrap(), asked).await;
        let connection = operator.dial(addresses.grpc_tls.unwrap(), None, BOTH, b"h2").await.unwrap();
        for (_, headers, text) in [plain, ask(connection, asked).await] {
            assert_eq!((headers["grpc-status"].as_bytes(), text.as_str()), (&b"12"[..], ""), "{asked:?}");
        }
    }
}

#[tokio::test]
async fn http_config_applies_to_every_port_of_servers_and_client_agents() {
    let operator = Operator::new();
    for http_port in [0, -1] {
        let server = Flags { http_port: Some(http_port), hcl: vec![GUARDS.to_owned()], ..operator.flags("") };
        let client = Flags {
            dev: false,
            data_dir: Some(operator.path(&format!("client{http_port}"))),
            retry_join: vec!["127.0.0.1:1".to_owned()],
            encrypt: Some("BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=".into()),
            ..server.clone()
        };
        let server = Agent::start(weft_settings::load(&server).unwrap()).await.unwrap();
        assert_eq!(server.addresses().http.is_some(), http_port == 0);
        assert_guards(&operator, server.addresses()).await;
        server.shutdown().await;
        let client = Agent::start(weft_settings::load(&client).unwrap()).await.unwrap();
        assert_guards(&operator, client.addresses()).await;
        client.shutdown().await;
    }
}
