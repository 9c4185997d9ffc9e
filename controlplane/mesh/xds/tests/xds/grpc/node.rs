//! The first request of an ADS stream must have a node ID, and later requests cannot change it.

use tonic::Code;
use weft_proto::envoy::core::node::UserAgentVersionType;
use weft_proto::message;
use weft_testkit::grpc_channel;

use super::client::{BOTH, Client, node};
use super::server::Server;
use crate::support::set;

#[tokio::test]
async fn the_first_request_must_have_a_node_id() {
    let server = Server::start();
    for protocol in BOTH {
        for missing in [None, Some(node(""))] {
            let channel = grpc_channel(server.address).await;
            let mut client = Client::open(channel, protocol, missing, None).await;
            client.subscribe_all("cds").await;
            let text = client.expect_end(Code::InvalidArgument).await;
            assert!(text.contains("node"), "{text}");
        }
    }
}

#[tokio::test]
async fn later_requests_can_omit_the_node_but_not_change_it() {
    let server = Server::start();
    server.source.set(set("cds/a=1 lds/l=1"));
    for protocol in BOTH {
        let mut client = Client::connect(server.address, protocol, "web").await;
        client.subscribe_all("cds").await;
        client.expect("cds a=1").await;
        client.ads.node = Some(node("web"));
        client.subscribe_all("lds").await;
        client.expect("lds l=1").await;
        client.ads.node = Some(node("api"));
        client.subscribe("eds", &["a"]).await;
        client.expect_end(Code::InvalidArgument).await;
    }
}

#[tokio::test]
async fn an_unsupported_envoy_version_is_refused() {
    let server = Server::start();
    for protocol in BOTH {
        let old = message!(weft_proto::envoy::core::Node {
            user_agent_name: "envoy".into(),
            user_agent_version_type: Some(UserAgentVersionType::UserAgentVersion("1.30.0".into())),
            ..node("web")
        });
        let channel = grpc_channel(server.address).await;
        let mut client = Client::open(channel, protocol, Some(old), None).await;
        client.subscribe_all("cds").await;
        let text = client.expect_end(Code::FailedPrecondition).await;
        assert!(text.contains("1.30 is not supported"), "{text}");
    }
}
