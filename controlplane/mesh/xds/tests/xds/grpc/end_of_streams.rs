//! An ADS stream ends at its maximum age, when the resource source refuses the client, and when the service is closed.

use std::time::{Duration, Instant};

use tonic::Code;
use weft_testkit::{SECOND, until};
use weft_xds::ads::Config;
use weft_xds::source::StreamRefused;

use super::client::{BOTH, Client};
use super::server::Server;
use crate::support::set;

#[tokio::test]
async fn a_stream_ends_with_ok_at_about_its_maximum_age() {
    let server = Server::with_config(Config { age_max: Some(Duration::from_millis(500)), ..Config::default() });
    server.source.set(set("cds/a=1"));
    for protocol in BOTH {
        let began = Instant::now();
        let mut client = Client::connect(server.address, protocol, "web").await;
        client.subscribe_all("cds").await;
        client.expect("cds a=1").await;
        client.expect_end(Code::Ok).await;
        let age = began.elapsed().as_millis();
        assert!((440..1500).contains(&age), "{age} ms");
    }
}

#[tokio::test]
async fn a_refused_client_loses_its_open_stream() {
    let server = Server::start();
    server.source.set(set("cds/a=1"));
    for protocol in BOTH {
        let mut revoked = Client::connect(server.address, protocol, "web").await;
        revoked.subscribe_all("cds").await;
        revoked.expect("cds a=1").await;
        let mut other = Client::connect(server.address, protocol, "api").await;
        other.subscribe_all("cds").await;
        other.expect("cds a=1").await;
        let refusal = StreamRefused::Denied("the token was deleted".into());
        server.source.refuse("web", refusal);
        let text = revoked.expect_end(Code::PermissionDenied).await;
        assert!(text.contains("the token was deleted"), "{text}");
        other.expect_silence().await;
        server.source.allow("web");
    }
}

#[tokio::test]
async fn closing_the_service_ends_all_streams() {
    let server = Server::start();
    let mut clients = Vec::new();
    for protocol in BOTH {
        let mut client = Client::connect(server.address, protocol, "web").await;
        client.subscribe_all("cds").await;
        client.expect("cds").await;
        clients.push(client);
    }
    server.ads.close().await;
    assert_eq!(server.ads.streams(), 0);
    for client in &mut clients {
        client.expect_end(Code::Unavailable).await;
    }
    let mut late = Client::connect(server.address, BOTH[0], "web").await;
    late.subscribe_all("cds").await;
    late.expect_end(Code::Unavailable).await;
    until("no subscription is open", SECOND, async || server.source.subscribers() == 0).await;
}
