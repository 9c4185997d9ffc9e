//! An xDS client that does not read responses or does not acknowledge them is disconnected, and does not delay other
//! clients.

use std::time::Duration;

use tonic::Code;
use weft_testkit::{SECOND, until};
use weft_xds::ads::Config;

use super::client::{BOTH, Client};
use super::server::Server;
use crate::support::{resource, set};

fn short_timeouts() -> Config {
    Config { send_timeout: Duration::from_millis(300), ack_timeout: Duration::from_secs(2), ..Config::default() }
}

#[tokio::test]
async fn a_client_that_does_not_read_is_disconnected_and_delays_no_other() {
    let server = Server::with_config(short_timeouts());
    let large = "x".repeat(1 << 20);
    server.source.set(set(&format!("cds/a={large} lds/l={large} eds/e={large}")));
    for protocol in BOTH {
        let mut stuck = Client::connect(server.address, protocol, "stuck").await;
        stuck.subscribe_all("cds").await;
        stuck.subscribe_all("lds").await;
        stuck.subscribe("eds", &["e"]).await;
        until("the client is connected", SECOND, async || server.ledger.totals().connected == 1).await;

        let mut quick = Client::connect(server.address, protocol, "quick").await;
        quick.subscribe("sds", &["leaf"]).await;
        if protocol == weft_xds::session::Protocol::Delta {
            quick.expect("sds -leaf").await;
        }
        for n in 0..50 {
            server.source.put(resource(&format!("sds/leaf={protocol:?}{n}")));
            quick.expect(&format!("sds leaf={protocol:?}{n}")).await;
        }
        until("the client that does not read is disconnected", SECOND, async || server.ledger.totals().connected == 1)
            .await;
        assert_eq!(server.ledger.list()[0].identity.node, "quick");
        drop((stuck, quick));
        server.source.change(|set| {
            set.remove(crate::support::kind("sds"), "leaf");
        });
        until("all clients are disconnected", SECOND, async || server.ledger.totals().connected == 0).await;
    }
}

#[tokio::test]
async fn a_client_that_does_not_acknowledge_is_disconnected() {
    let server = Server::with_config(Config { ack_timeout: Duration::from_millis(200), ..Config::default() });
    server.source.set(set("cds/a=1"));
    for protocol in BOTH {
        let mut client = Client::connect(server.address, protocol, "web").await;
        client.subscribe_all("cds").await;
        client.take().await.unwrap();
        let text = client.expect_end(Code::DeadlineExceeded).await;
        assert!(text.contains("ACK or NACK"), "{text}");
    }
}

#[tokio::test]
async fn changes_before_an_ack_are_sent_as_one_response() {
    let server = Server::start();
    server.source.set(set("cds/a=0"));
    for protocol in BOTH {
        let mut client = Client::connect(server.address, protocol, "web").await;
        client.subscribe_all("cds").await;
        let first = client.take().await.unwrap();
        for n in 1..=1000 {
            server.source.put(resource(&format!("cds/a={n}")));
        }
        client.ack(&first).await;
        client.expect("cds a=1000").await;
        client.expect_silence().await;
        server.source.put(resource("cds/a=0"));
    }
}
