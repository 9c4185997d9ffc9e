//! The identity of a client that Envoy sends to the application, and the headers that a client cannot set.

use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use weft_model::config_entry::{ConfigEntry, Protocol, ServiceIntentions, Source};
use weft_model::intention::{Action, DefaultPolicy, HeaderPermission, HttpPermission};
use weft_testkit::{Backend, free_port};

use super::caller::{Answer, Caller, Connection};
use super::paths::intentions;
use super::proxy::Envoy;
use crate::resources::authority;
use crate::resources::world::Single;

#[tokio::test]
async fn the_application_receives_only_the_verified_identity_of_the_client() {
    let ca = authority::real();
    let backend = Backend::of_heads().await;
    let envoy = Envoy::start();
    let app = backend.port;
    let port = free_port();
    let single = Single { default: DefaultPolicy::Allow, protocol: Protocol::Http, entries: vec![], port, app };
    envoy.take(single.resources(&ca)).await.unwrap();
    let mut connection = Caller::new(&authority::real_leaf(&ca, "web")).connect(port).await;
    let answer = connection
        .send_raw(
            b"GET / HTTP/1.1\r\nhost: api\r\nx-forwarded-client-cert: URI=spiffe://forged\r\n\
              x-forwarded-for: 10.0.0.1\r\nx-envoy-original-path: /forged\r\nx-envoy-retry-on: 5xx\r\n\
              x-envoy-max-retries: 99\r\nx-envoy-decorator-operation: forged\r\n\
              x-envoy-upstream-rq-timeout-ms: 1\r\nx-request-id: kept\r\n\r\n",
        )
        .await;
    let Answer::Http { status: 200, body } = answer else { panic!("{answer:?}") };
    let seen = body.to_ascii_lowercase();
    assert!(seen.contains(&format!("uri=spiffe://{}.consul/ns/default/dc/dc1/svc/web", authority::CLUSTER)), "{seen}");
    for gone in ["forged", "x-envoy-retry-on", "x-envoy-max-retries", "x-envoy-upstream-rq-timeout-ms"] {
        assert!(!seen.contains(gone), "{gone}: {seen}");
    }
    assert!(!seen.contains("x-envoy-expected-rq-timeout-ms"), "the client must not set the timeout: {seen}");
}

/// Applications may read `x_admin` as `x-admin`. If an intention matches `x-admin`, a request with `x_admin` is
/// therefore rejected.
#[tokio::test]
async fn a_header_with_an_underscore_cannot_replace_one_with_a_hyphen() {
    let ca = authority::real();
    let backend = Backend::of_heads().await;
    let envoy = Envoy::start();
    let app = backend.port;
    let header = |name: &str| HttpPermission {
        header: vec![HeaderPermission { name: name.into(), present: true, ..HeaderPermission::default() }],
        ..HttpPermission::default()
    };
    for (judged, expected) in [("x-admin", 400), ("x_other", 200)] {
        let port = free_port();
        let entries = vec![intentions(&[(Action::Deny, header(judged))])];
        let single = Single { default: DefaultPolicy::Allow, protocol: Protocol::Http, entries, port, app };
        envoy.take(single.resources(&ca)).await.unwrap();
        let mut connection = Caller::new(&authority::real_leaf(&ca, "web")).connect(port).await;
        let answer = connection.send_raw(b"GET / HTTP/1.1\r\nhost: api\r\nx_admin: yes\r\n\r\n").await;
        assert_eq!(answer.status(), expected, "{judged}: {answer:?}");
    }
}

/// With some protocols, the server sends first. A denied client must not receive these bytes, so it is refused during
/// the TLS handshake: Envoy's network filter decides only after the first byte from the client.
#[tokio::test]
async fn a_denied_client_receives_nothing_from_a_server_that_sends_first() {
    let ca = authority::real();
    let envoy = Envoy::start();
    let port = free_port();
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let app = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        loop {
            let (mut connection, _) = listener.accept().await.unwrap();
            connection.write_all(b"welcome").await.unwrap();
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_secs(60)).await;
                drop(connection);
            });
        }
    });
    let deny = |name: &str| Source { name: name.into(), action: Some(Action::Deny), ..Source::default() };
    let mut entry =
        ServiceIntentions { name: "api".into(), sources: vec![deny("b+"), deny("web.2")], ..Default::default() };
    entry.normalize();
    let entries = vec![ConfigEntry::from(entry)];
    let single = Single { default: DefaultPolicy::Allow, protocol: Protocol::Tcp, entries, port, app };
    envoy.take(single.resources(&ca)).await.unwrap();
    for (name, hears) in [("web", true), ("webx2", true), ("web.2", false), ("b+", false)] {
        let mut connection: Connection = Caller::new(&authority::real_leaf(&ca, name)).connect(port).await;
        assert_eq!(connection.first_bytes().await == b"welcome", hears, "{name}");
    }
}
