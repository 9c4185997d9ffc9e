//! A change counts as enforced only when the gRPC server has accepted it.

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use futures::channel::mpsc::{UnboundedSender, unbounded};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use tonic::Streaming;
use weft_proto::envoy::core::Node;
use weft_proto::envoy::discovery::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use weft_proto::envoy::discovery::{DiscoveryRequest, DiscoveryResponse};
use weft_proto::google::rpc::Status;
use weft_testkit::{Agent, SECOND, Scratch, free_port, until};
use weft_xds::set::ResourceType;

use super::{ROOT, assert_enforced, connect_grpc, until_state, weft};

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
        let subscription = DiscoveryRequest {
            node: Some(Node { id: text("/node/id"), ..Node::default() }),
            type_url: ResourceType::RouteConfiguration.kind().type_url.to_owned(),
            resource_names: vec![format!("public_listener:127.0.0.1:{port}")],
            ..DiscoveryRequest::default()
        };
        let (requests, sent) = unbounded();
        requests.unbounded_send(subscription.clone()).unwrap();
        Self { subscription, requests, responses: client.stream_aggregated_resources(sent).await.unwrap().into_inner() }
    }

    /// Accepts the next response, or rejects it with `error`.
    async fn answer(&mut self, error: Option<&str>) {
        let response_nonce = self.responses.message().await.unwrap().unwrap().nonce;
        let error_detail = error.map(|message| Status { message: message.to_owned(), ..Status::default() });
        self.requests
            .unbounded_send(DiscoveryRequest { response_nonce, error_detail, ..self.subscription.clone() })
            .unwrap();
    }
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
    let (scratch, port) = (Scratch::new(), free_port());
    let agent = Agent::dev(&scratch).await;
    agent.write_config(&json!({"Kind": "service-defaults", "Name": "api", "Protocol": "grpc"})).await;
    agent
        .register(&json!({"Name": "api", "Port": free_port(), "Address": "127.0.0.1", "Connect": {"SidecarService": {"Port": port}}}))
        .await;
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
