//! The scenarios of the public xDS conformance suite, implemented with [`StaticSource`], which an adapter for that
//! suite would use. Each scenario also checks that no further response follows.

use weft_xds::session::Protocol;

use super::client::{BOTH, Client};
use super::server::Server;
use crate::support::{kind, resource, set};

/// The resource types of the scenarios, with and without wildcard subscriptions.
const WILDCARD_TYPES: [&str; 2] = ["cds", "lds"];
const NAMED_TYPES: [&str; 4] = ["cds", "lds", "eds", "rds"];

fn of_type(of: &str, names: &str) -> String {
    let names = names.split_whitespace().map(|name| format!("{of}/{name}"));
    names.collect::<Vec<_>>().join(" ")
}

fn start(resources: &str) -> Server<weft_xds::StaticSource> {
    let server = Server::start();
    server.source.set(set(resources));
    server
}

#[tokio::test]
async fn a_wildcard_subscription_receives_all_resources_in_one_response() {
    for (protocol, of) in each(&WILDCARD_TYPES) {
        let server = start(&of_type(of, "a=1 b=1 c=1"));
        let mut client = Client::connect(server.address, protocol, "test").await;
        client.subscribe_all(of).await;
        client.expect(&format!("{of} a=1 b=1 c=1")).await;
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn a_wildcard_subscription_receives_updates() {
    for (protocol, of) in each(&WILDCARD_TYPES) {
        let server = start(&of_type(of, "a=1 b=1 c=1"));
        let mut client = Client::connect(server.address, protocol, "test").await;
        client.subscribe_all(of).await;
        let first = client.expect(&format!("{of} a=1 b=1 c=1")).await;
        server.source.put(resource(&format!("{of}/b=2")));
        let expected = match protocol {
            Protocol::Delta => format!("{of} b=2"),
            Protocol::Sotw => format!("{of} a=1 b=2 c=1"),
        };
        let second = client.expect(&expected).await;
        assert_ne!(first.version, second.version);
        assert_ne!(first.nonce, second.nonce);
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn a_wildcard_subscription_receives_additions_and_removals() {
    for (protocol, of) in each(&WILDCARD_TYPES) {
        let server = start(&of_type(of, "a=1"));
        let mut client = Client::connect(server.address, protocol, "test").await;
        client.subscribe_all(of).await;
        client.expect(&format!("{of} a=1")).await;
        server.source.put(resource(&format!("{of}/b=1")));
        let (added, removed) = match protocol {
            Protocol::Delta => (format!("{of} b=1"), format!("{of} -a")),
            Protocol::Sotw => (format!("{of} a=1 b=1"), format!("{of} b=1")),
        };
        client.expect(&added).await;
        server.source.remove(kind(of), "a");
        client.expect(&removed).await;
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn a_subscription_to_names_receives_only_these() {
    for (protocol, of) in each(&NAMED_TYPES) {
        let server = start(&of_type(of, "a=1 b=1 c=1 d=1"));
        let mut client = Client::connect(server.address, protocol, "test").await;
        client.subscribe(of, &["b", "d"]).await;
        client.expect(&format!("{of} b=1 d=1")).await;
        server.source.put(resource(&format!("{of}/a=2")));
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn a_subscription_to_names_receives_updates() {
    for (protocol, of) in each(&NAMED_TYPES) {
        let server = start(&of_type(of, "a=1 b=1 c=1"));
        let mut client = Client::connect(server.address, protocol, "test").await;
        client.subscribe(of, &["a", "b"]).await;
        client.expect(&format!("{of} a=1 b=1")).await;
        server.source.put(resource(&format!("{of}/b=2")));
        let whole = protocol == Protocol::Sotw && kind(of).kind().wildcard;
        let expected = if whole { "a=1 b=2" } else { "b=2" };
        client.expect(&format!("{of} {expected}")).await;
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn a_missing_resource_is_sent_once_it_exists() {
    for (protocol, of) in each(&NAMED_TYPES) {
        let server = start(&of_type(of, "a=1"));
        let mut client = Client::connect(server.address, protocol, "test").await;
        client.subscribe(of, &["a", "later"]).await;
        let missing = match protocol {
            Protocol::Delta => " -later",
            Protocol::Sotw => "",
        };
        client.expect(&format!("{of} a=1{missing}")).await;
        server.source.put(resource(&format!("{of}/later=1")));
        let whole = protocol == Protocol::Sotw && kind(of).kind().wildcard;
        let expected = if whole { "a=1 later=1" } else { "later=1" };
        client.expect(&format!("{of} {expected}")).await;
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn one_stream_can_subscribe_to_two_types() {
    for protocol in BOTH {
        let server = start("cds/a=1 lds/a=1");
        let mut client = Client::connect(server.address, protocol, "test").await;
        client.subscribe("cds", &["a"]).await;
        let cds = client.expect("cds a=1").await;
        client.subscribe("lds", &["a"]).await;
        let lds = client.expect("lds a=1").await;
        assert_ne!(cds.nonce, lds.nonce);
        server.source.put(resource("lds/a=2"));
        client.expect("lds a=2").await;
        server.source.put(resource("cds/a=2"));
        client.expect("cds a=2").await;
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn unsubscribing_from_some_names_keeps_the_others() {
    for (protocol, of) in each(&NAMED_TYPES) {
        let server = start(&of_type(of, "a=1 b=1 c=1"));
        let mut client = Client::connect(server.address, protocol, "test").await;
        client.subscribe(of, &["a", "b", "c"]).await;
        client.expect(&format!("{of} a=1 b=1 c=1")).await;
        client.unsubscribe(of, &["a", "c"]).await;
        client.expect_silence().await;
        server.source.set(set(&of_type(of, "a=2 b=1 c=2")));
        client.expect_silence().await;
        server.source.put(resource(&format!("{of}/b=2")));
        client.expect(&format!("{of} b=2")).await;
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn unsubscribing_from_all_names_ends_updates() {
    for (protocol, of) in each(&NAMED_TYPES) {
        let server = start(&of_type(of, "a=1 b=1"));
        let mut client = Client::connect(server.address, protocol, "test").await;
        client.subscribe(of, &["a", "b"]).await;
        client.expect(&format!("{of} a=1 b=1")).await;
        client.unsubscribe(of, &["a", "b"]).await;
        server.source.set(set(&of_type(of, "a=2 b=2 c=2")));
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn unsubscribing_from_the_wildcard_ends_updates() {
    for (protocol, of) in each(&WILDCARD_TYPES) {
        let server = start(&of_type(of, "a=1 b=1"));
        let mut client = Client::connect(server.address, protocol, "test").await;
        client.subscribe(of, &["*"]).await;
        client.expect(&format!("{of} a=1 b=1")).await;
        client.unsubscribe(of, &["*"]).await;
        server.source.put(resource(&format!("{of}/b=2")));
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn delta_names_can_be_subscribed_one_by_one() {
    for of in NAMED_TYPES {
        let server = start(&of_type(of, "a=1 b=1 c=1"));
        let mut client = Client::connect(server.address, Protocol::Delta, "test").await;
        let mut nonces = Vec::new();
        for name in ["a", "b", "c"] {
            client.subscribe(of, &[name]).await;
            let got = client.expect(&format!("{of} {name}=1")).await;
            assert!(!nonces.contains(&got.nonce));
            nonces.push(got.nonce);
        }
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn delta_a_changed_resource_is_sent_alone_with_a_new_version() {
    for of in NAMED_TYPES {
        let server = start(&of_type(of, "a=1 b=1"));
        let mut client = Client::connect(server.address, Protocol::Delta, "test").await;
        client.subscribe(of, &["a", "b"]).await;
        let first = client.expect(&format!("{of} a=1 b=1")).await;
        server.source.put(resource(&format!("{of}/a=2")));
        let second = client.expect(&format!("{of} a=2")).await;
        assert_ne!(first.versions["a"], second.versions["a"]);
        assert_ne!(first.nonce, second.nonce);
        server.source.put(resource(&format!("{of}/a=1")));
        let third = client.expect(&format!("{of} a=1")).await;
        assert_eq!(first.versions["a"], third.versions["a"]);
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn delta_a_resource_can_be_removed_and_added_again() {
    for of in NAMED_TYPES {
        let server = start(&of_type(of, "a=1 b=1"));
        let mut client = Client::connect(server.address, Protocol::Delta, "test").await;
        client.subscribe(of, &["a", "b"]).await;
        client.expect(&format!("{of} a=1 b=1")).await;
        server.source.remove(kind(of), "a");
        client.expect(&format!("{of} -a")).await;
        server.source.put(resource(&format!("{of}/a=1")));
        client.expect(&format!("{of} a=1")).await;
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn clearing_the_set_removes_all_resources() {
    for (protocol, of) in each(&WILDCARD_TYPES) {
        let server = start(&of_type(of, "a=1 b=1"));
        let mut client = Client::connect(server.address, protocol, "test").await;
        client.subscribe_all(of).await;
        client.expect(&format!("{of} a=1 b=1")).await;
        server.source.clear();
        let expected = match protocol {
            Protocol::Delta => format!("{of} -a -b"),
            Protocol::Sotw => of.to_owned(),
        };
        client.expect(&expected).await;
        client.expect_silence().await;
    }
}

fn each<'a>(types: &'a [&'a str]) -> impl Iterator<Item = (Protocol, &'a str)> {
    let pairs = BOTH.into_iter();
    pairs.flat_map(move |protocol| types.iter().map(move |of| (protocol, *of)))
}
