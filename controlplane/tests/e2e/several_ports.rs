//! A service with several ports behind one sidecar. Each port has its own protocol.

use serde_json::json;
use weft_testkit::{
    Agent, Backend, BuiltInProxy, Http1, SECOND, Scratch, caller, closing_tcp, free_port, grpc, tcp, until_ok,
};

async fn each_port_is_called(own: BuiltInProxy) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let http = Backend::http("http").await;
    let calls = Backend::http("grpc").await;
    let raw = Backend::tcp("raw").await;
    agent
        .write_config(&json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http",
            "PortProtocols": { "grpc": "grpc", "raw": "tcp" } }))
        .await;
    agent
        .register(&json!({
            "Name": "api",
            "Ports": [
                { "Name": "http", "Port": http.port, "Default": true },
                { "Name": "grpc", "Port": calls.port },
                { "Name": "raw", "Port": raw.port },
            ],
            "Connect": { "SidecarService": { "Port": free_port(), "Ports": [
                { "Name": "grpc", "Port": free_port() },
                { "Name": "raw", "Port": free_port() },
            ] } },
        }))
        .await;
    let [plain, named, to_grpc, to_raw] = std::array::from_fn(|_| free_port());
    let upstreams = json!([
        { "DestinationName": "api", "LocalBindPort": plain },
        { "DestinationName": "api", "DestinationPort": "http", "LocalBindPort": named },
        { "DestinationName": "api", "DestinationPort": "grpc", "LocalBindPort": to_grpc },
        { "DestinationName": "api", "DestinationPort": "raw", "LocalBindPort": to_raw },
    ]);
    agent.register(&caller("web", free_port(), &upstreams)).await;
    let _sidecars = (own.sidecar_for(&scratch, &agent, "api").await, own.sidecar_for(&scratch, &agent, "web").await);
    for port in [plain, named] {
        until_ok("the port http is called", SECOND, async || {
            let reply = Http1::to(port).get("/").await?;
            if reply.text() == "http GET /" { Ok(()) } else { Err(format!("{reply:?}")) }
        })
        .await;
    }
    until_ok("the port grpc is called", SECOND, async || {
        let reply = grpc(to_grpc, "/test.Echo/Say").await?;
        if reply.text().contains("grpc POST /test.Echo/Say") { Ok(()) } else { Err(format!("{reply:?}")) }
    })
    .await;
    until_ok("the port raw is called", SECOND, async || tcp(to_raw).await.map(|line| assert_eq!(line, "raw hello")))
        .await;
    agent.intend("web", "api", "deny").await;
    until_ok("the intention holds for the port raw", SECOND, async || closing_tcp(to_raw).await).await;
    until_ok("the intention holds for the port grpc", SECOND, async || {
        let reply = grpc(to_grpc, "/test.Echo/Say").await?;
        if reply.header("grpc-status") == Some("7") { Ok(()) } else { Err(format!("{reply:?}")) }
    })
    .await;
}

#[tokio::test]
async fn envoy_serves_several_ports() {
    each_port_is_called(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_serves_several_ports() {
    each_port_is_called(BuiltInProxy::Both).await;
}
