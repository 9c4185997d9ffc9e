//! The limit of a gateway's route on the size of request bodies.

use serde_json::json;
use tokio::net::TcpStream;
use weft_testkit::{Agent, ProxyKind, Scratch, envoy_version, exchange, free_port, with_both_proxies};

use super::api::rule;
use super::{Client, Service};

with_both_proxies!(large_request_bodies_are_refused);
async fn large_request_bodies_are_refused(proxy: ProxyKind, _: ProxyKind) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let _web = Service::start(&scratch, &agent, "web", "http").await;

    let port = free_port();
    let mut of_rule = rule("prefix", "/rule", "web");
    of_rule["Filters"] = json!({ "MaxRequestBodyBytes": 10 });
    let mut of_service = rule("prefix", "/service", "web");
    of_service["Services"][0]["Filters"] = json!({ "MaxRequestBodyBytes": 20 });
    for entry in [
        json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": [{ "Name": "http", "Port": port, "Protocol": "http" }] }),
        json!({ "Kind": "http-route", "Name": "web", "Parents": [{ "Name": "edge" }],
            "Rules": [of_rule, of_service, rule("prefix", "/", "web")] }),
    ] {
        agent.write_config(&entry).await;
    }
    let mut gateway = proxy.gateway(&scratch, &agent, "api", "edge", free_port(), &[]).await;
    let client = Client { port, host: "a.test", ca: None };

    // An older Envoy lacks the filter, so it fails the limited routes and serves the others.
    if proxy == ProxyKind::Envoy && envoy_version().as_str() < "1.40" {
        gateway.process.expect_complaint("body_size_limit");
        client.expect("/", "", " 200 ").await;
        client.expect("/rule", "", " 500 ").await;
        return;
    }
    client.expect("/rule", "", " 200 ").await;

    for (path, length, status) in
        [("/rule", 10, 200), ("/rule", 11, 413), ("/service", 20, 200), ("/service", 21, 413), ("/", 99, 200)]
    {
        let body = "a".repeat(length);
        let chunks = format!("transfer-encoding: chunked\r\n\r\n{}0\r\n\r\n", "1\r\na\r\n".repeat(length));
        // Without `connection: upgrade`, the last request opens no WebSocket.
        for rest in [
            format!("content-length: {length}\r\n\r\n{body}"),
            chunks.clone(),
            format!("upgrade: websocket\r\n{chunks}"),
        ] {
            let request = format!("POST {path} HTTP/1.1\r\nhost: a.test\r\n{rest}");
            let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            let response = exchange(&mut stream, request.as_bytes()).await.unwrap();
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{request}\n{response}");
        }
    }
}
