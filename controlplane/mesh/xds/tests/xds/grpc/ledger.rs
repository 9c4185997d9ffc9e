//! The ledger records sent, acknowledged and rejected xDS resources, and how far a change has reached the proxies.

use std::time::Duration;

use tokio::time::timeout;
use weft_testkit::{SECOND, until};
use weft_xds::ledger::{ChangeStatus, Ledger, PendingProxy};

use super::client::{BOTH, Client};
use super::server::Server;
use crate::support::{resource, set};

/// Waits until each proxy has acknowledged or rejected the change at this Raft index, and returns the status of the
/// change.
async fn decided(ledger: &Ledger, index: u64) -> ChangeStatus {
    timeout(Duration::from_secs(30), ledger.wait_decided(index)).await.expect("each proxy decides");
    ledger.change_status(index)
}

fn enforced_by(enforcing: u64) -> ChangeStatus {
    ChangeStatus { enforcing, pending: vec![] }
}

fn refused(error: &str) -> ChangeStatus {
    let proxy = PendingProxy { node: String::new(), proxy: "web".to_owned(), refusal: Some(error.to_owned()) };
    ChangeStatus { enforcing: 0, pending: vec![proxy] }
}

#[tokio::test]
async fn wait_decided_returns_when_all_proxies_have_acknowledged_a_change() {
    let server = Server::start();
    let first = server.source.set(set("cds/a=1 lds/l=1"));
    assert_eq!(server.ledger.change_status(first), enforced_by(0), "no proxy is connected");
    let mut clients = Vec::new();
    for protocol in BOTH {
        let mut client = Client::connect(server.address, protocol, "web").await;
        client.subscribe_all("cds").await;
        client.expect("cds a=1").await;
        client.subscribe_all("lds").await;
        client.expect("lds l=1").await;
        clients.push(client);
    }
    assert_eq!(decided(&server.ledger, first).await, enforced_by(2));

    let second = server.source.put(resource("lds/l=2"));
    let quick = clients[0].expect("lds l=2").await;
    let slow = clients[1].take().await.unwrap();
    assert_eq!(quick.shown, slow.shown);
    until("one proxy enforces the change", SECOND, async || server.ledger.change_status(second).enforcing == 1).await;
    assert_eq!(server.ledger.change_status(second).pending.len(), 1);
    assert_eq!(server.ledger.change_status(first), enforced_by(2));

    let ledger = server.ledger.clone();
    let waiting = tokio::spawn(async move { ledger.wait_decided(second).await });
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(!waiting.is_finished());
    clients[1].ack(&slow).await;
    timeout(Duration::from_secs(30), waiting).await.unwrap().unwrap();
}

#[tokio::test]
async fn wait_decided_does_not_wait_for_disconnected_proxies() {
    let server = Server::start();
    let index = server.source.set(set("cds/a=1"));
    let mut client = Client::connect(server.address, BOTH[0], "web").await;
    client.subscribe_all("cds").await;
    client.take().await.unwrap();
    let ledger = server.ledger.clone();
    let waiting = tokio::spawn(async move { ledger.wait_decided(index).await });
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(!waiting.is_finished());
    drop(client);
    timeout(Duration::from_secs(30), waiting).await.unwrap().unwrap();
}

#[tokio::test]
async fn wait_decided_returns_for_a_change_that_affects_no_proxy() {
    let server = Server::start();
    server.source.set(set("cds/a=1"));
    let mut client = Client::connect(server.address, BOTH[0], "web").await;
    client.subscribe_all("cds").await;
    client.expect("cds a=1").await;
    let index = server.source.put(resource("rds/unasked=1"));
    assert_eq!(decided(&server.ledger, index).await, enforced_by(1));
}

#[tokio::test]
async fn a_refused_listener_does_not_delay_another_change() {
    for protocol in BOTH {
        let server = Server::start();
        let first = server.source.set(set("cds/a=1 lds/odd=1"));
        let mut client = Client::connect(server.address, protocol, "web").await;
        client.subscribe_all("cds").await;
        client.expect("cds a=1").await;
        client.subscribe_all("lds").await;
        let got = client.take().await.unwrap();
        client.nack(&got, "Error adding/updating listener(s) odd: no").await;
        let refused = refused("Error adding/updating listener(s) odd: no");
        assert_eq!(decided(&server.ledger, first).await, refused);

        let cluster = server.source.put(resource("cds/a=2"));
        client.expect("cds a=2").await;
        assert_eq!(decided(&server.ledger, cluster).await, enforced_by(1));
        let listener = server.source.put(resource("lds/good=1"));
        client.expect("lds good=1").await;
        assert_eq!(decided(&server.ledger, listener).await, enforced_by(1));
        assert_eq!(server.ledger.change_status(first), refused);
    }
}

#[tokio::test]
async fn nacks_are_recorded() {
    let server = Server::start();
    for protocol in BOTH {
        let before = server.ledger.totals();
        let index = server.source.set(set("cds/good=1 cds/bad=1"));
        let mut client = Client::connect(server.address, protocol, "web").await;
        client.subscribe_all("cds").await;
        let got = client.take().await.unwrap();
        client.nack(&got, "Error adding/updating cluster(s) bad: no").await;
        until("the NACK is counted", SECOND, async || server.ledger.totals().nacks == before.nacks + 1).await;
        assert_eq!(decided(&server.ledger, index).await, refused("Error adding/updating cluster(s) bad: no"));

        let record = server.ledger.list().pop().unwrap();
        assert_eq!(record.identity.node, "web");
        let cds = &record.types["cds"];
        let nack = cds.last_nack.as_ref().unwrap();
        assert_eq!(nack.names, ["bad"]);
        assert_eq!(nack.message, "Error adding/updating cluster(s) bad: no");
        assert_eq!((nack.code, &nack.nonce), (3, &got.nonce));
        assert_eq!((cds.nacks, cds.acked_index), (1, 0));
        assert_eq!((cds.sent_index, &cds.sent_nonce), (index, &got.nonce));

        let index = server.source.put(resource("cds/bad=2"));
        let got = client.take().await.unwrap();
        assert_eq!(got.shown, "cds bad=2 good=1");
        client.ack(&got).await;
        assert_eq!(decided(&server.ledger, index).await, enforced_by(1));
        let record = server.ledger.list().pop().unwrap();
        assert_eq!(record.types["cds"].acked_index, index);
        assert!(record.types["cds"].last_nack.is_some(), "the last NACK remains in the record");
        drop(client);
        until("the client is disconnected", SECOND, async || server.ledger.totals().connected == 0).await;
    }
}

#[tokio::test]
async fn records_are_serialized_as_json() {
    let server = Server::start();
    server.source.set(set("cds/a=1"));
    let mut client = Client::connect(server.address, BOTH[0], "web").await;
    client.subscribe_all("cds").await;
    client.expect("cds a=1").await;
    until("the response is acknowledged", SECOND, async || server.ledger.totals().acks == 1).await;
    let shown = serde_json::to_value(server.ledger.list()).unwrap();
    assert_eq!(shown[0]["node"], "web");
    assert_eq!(shown[0]["protocol"], "delta");
    assert_eq!(shown[0]["types"]["cds"]["acked_index"], 2);
}
