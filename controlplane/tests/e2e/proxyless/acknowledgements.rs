//! A change counts as enforced only when the gRPC server has accepted it.

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use futures::channel::mpsc::{UnboundedSender, unbounded};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tonic::Streaming;
use weft_proto::envoy::core::Node;
use weft_proto::envoy::discovery::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use weft_proto::envoy::discovery::{DiscoveryRequest, DiscoveryResponse};
use weft_proto::google::rpc::Status;
use weft_proto::message;
use weft_testkit::{Agent, SECOND, Scratch, free_port, until};
use weft_xds::set::ResourceType;

use super::{ROOT, assert_enforced, connect_grpc, until_state, weft};

/// The type of an HTTP/2 frame.
const HEADERS: u8 = 1;

/// The xDS stream of a gRPC server that subscribes to its routes.
struct Server {
    subscription: DiscoveryRequest,
    requests: UnboundedSender<DiscoveryRequest>,
    responses: Streaming<DiscoveryResponse>,
}

impl Server {
    async fn connect(dir: &Path, port: u16) -> Self {
        let bootstrap: Value = serde_json::from_slice(&fs::read(dir.join("bootstrap.json")).unwrap()).unwrap();
        let text = |path| bootstrap.pointer(path).unwrap().as_str().unwrap().to_owned();
        let uri = percent_decode_str(&text("/xds_servers/0/server_uri")).decode_utf8_lossy().into_owned();
        let mut client = AggregatedDiscoveryServiceClient::connect(uri).await.unwrap();
        let subscription = message!(DiscoveryRequest {
            node: Some(message!(Node { id: text("/node/id") })),
            type_url: ResourceType::RouteConfiguration.kind().type_url.to_owned(),
            resource_names: vec![format!("public_listener:127.0.0.1:{port}")],
        });
        let (requests, sent) = unbounded();
        requests.unbounded_send(subscription.clone()).unwrap();
        Self { subscription, requests, responses: client.stream_aggregated_resources(sent).await.unwrap().into_inner() }
    }

    /// Accepts the next response, or rejects it with `error`.
    async fn answer(&mut self, error: Option<&str>) {
        let response_nonce = self.responses.message().await.unwrap().unwrap().nonce;
        let error_detail = error.map(|message| message!(Status { message: message.to_owned() }));
        self.requests
            .unbounded_send(message!(DiscoveryRequest { response_nonce, error_detail, ..self.subscription.clone() }))
            .unwrap();
    }
}

/// An agent with an instance of `api`, whose sidecar has this port.
async fn agent_with_api(scratch: &Scratch, port: u16) -> Agent {
    let agent = Agent::dev(scratch).await;
    agent.write_config(&json!({"Kind": "service-defaults", "Name": "api", "Protocol": "grpc"})).await;
    agent
        .register(&json!({"Name": "api", "Port": free_port(), "Address": "127.0.0.1", "Connect": {"SidecarService": {"Port": port}}}))
        .await;
    agent
}

async fn assert_not_enforced(agent: &Agent, source: &str) {
    let output = weft(agent, &format!("intention create --deny {source} api --wait --timeout 500ms")).await;
    let text = output.stdout + &output.stderr;
    assert!(output.code != 0 && text.contains("Enforced by 0 of 1"), "{source}: {text}");
}

async fn a_cut_is_refused_until_the_server_ends(agent: &Agent, mut server: Server) {
    server.answer(None).await;
    let running = tokio::spawn(async move {
        loop {
            server.answer(None).await;
        }
    });
    for write in ["cut-off api --cut", "later api --wait"] {
        let output = weft(agent, &format!("intention create --deny {write}")).await;
        let text = output.stdout + &output.stderr;
        assert!(output.code != 0 && text.contains("cannot end running calls"), "{write}: {text}");
    }
    running.abort();
    until_state(agent, "in-step").await;
}

#[tokio::test]
async fn a_change_is_enforced_only_when_the_grpc_server_has_it() {
    let scratch = Scratch::new();
    let port = free_port();
    let agent = agent_with_api(&scratch, port).await;
    let (mut command, dir) = connect_grpc(&scratch, &agent, "api", ROOT).await;
    assert!(fs::read_to_string(dir.join("leaf.pem")).unwrap().contains("PRIVATE KEY"));
    assert_enforced(&agent, "intention create --deny before-the-server api").await;

    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    assert_not_enforced(&agent, "server-without-xds").await;
    drop(listener);
    assert_enforced(&agent, "intention create --deny after-that-server api").await;

    a_cut_is_refused_until_the_server_ends(&agent, Server::connect(&dir, port).await).await;

    let mut server = Server::connect(&dir, port).await;
    server.answer(None).await;
    tokio::join!(assert_enforced(&agent, "intention create --deny accepted api"), server.answer(None));
    assert_not_enforced(&agent, "unanswered").await;
    server.answer(Some("no such matcher")).await;
    until("the rejection is shown", SECOND, async || weft(&agent, "proxies").await.stdout.contains("no such matcher"))
        .await;

    until("the stream is saved", SECOND, async || fs::read(dir.join("streams")).is_ok_and(|count| count == b"1")).await;
    command.restart();
    until_state(&agent, "waiting").await;
    assert_not_enforced(&agent, "after-a-restart").await;
}

/// Opens an xDS stream as grpc-java does, with the socket's path as the authority. Returns the type of the first frame of
/// the answer.
async fn request_like_java(connection: &mut UnixStream, path: &str) -> u8 {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&u32::try_from(payload.len()).unwrap().to_be_bytes()[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
    };
    let method = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
    let mut block = Vec::new();
    for (name, value) in [(":authority", path), (":path", method), (":method", "POST"), (":scheme", "http")] {
        block.push(0);
        for text in [name, value] {
            block.push(u8::try_from(text.len()).unwrap());
            block.extend(text.bytes());
        }
    }
    let start = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(4, 0, 0, &[]), frame(HEADERS, 5, 1, &block)];
    connection.write_all(&start.concat()).await.unwrap();
    loop {
        let mut head = [0; 9];
        connection.read_exact(&mut head).await.unwrap();
        if head[8] == 1 {
            return head[3];
        }
        connection.read_exact(&mut vec![0; head[2].into()]).await.unwrap();
    }
}

#[tokio::test]
async fn an_instance_is_not_in_step_while_its_program_cannot_use_the_socket_or_the_certificate() {
    let scratch = Scratch::new();
    let port = free_port();
    let agent = agent_with_api(&scratch, port).await;
    let (_command, dir) = connect_grpc(&scratch, &agent, "api", ROOT).await;
    let bootstrap: Value = serde_json::from_slice(&fs::read(dir.join("bootstrap.json")).unwrap()).unwrap();
    let file =
        |key: &str| fs::read_to_string(bootstrap["certificate_providers"]["weft"]["config"][key].as_str().unwrap());
    // grpc-java reads no other forms.
    assert!(file("private_key_file").unwrap().starts_with("-----BEGIN PRIVATE KEY-----"));
    assert!(!file("certificate_file").unwrap().contains("KEY-----"));
    until_state(&agent, "in-step").await;

    let mut connection = UnixStream::connect(dir.join("xds@localhost")).await.unwrap();
    until_state(&agent, "waiting").await;
    assert_eq!(request_like_java(&mut connection, "/run/web/xds@localhost").await, HEADERS);
    until_state(&agent, "in-step").await;

    let mut server = Server::connect(&dir, port).await;
    server.answer(None).await;
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    let without_tls = tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    let is_shown = async || weft(&agent, "proxies").await.stdout.contains("does not present the current certificate");
    until("the server is named", 6 * SECOND, is_shown).await;
    without_tls.abort();
    until_state(&agent, "in-step").await;
}
