//! The limits for the clients of a gateway with the built-in proxy: who exceeds one is refused, and the others are served.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::select_all;
use http::{Request, Response};
use http_body_util::Full;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use weft_testkit::{
    Agent, Backend, ProxyKind, SECOND, Scratch, Sidecar, any_server, callee, exchange, free_port, until, until_ok,
};

use super::containing;

const GET: &[u8] = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";
/// The last bytes of the clients' addresses.
const MODEST: u8 = 2;
const GREEDY: u8 = 3;

struct World {
    gateway: Sidecar,
    plain: u16,
    tls: u16,
    _parts: (Sidecar, Backend, Agent, Scratch),
}

impl World {
    async fn start(flags: &str, has_proxy_protocol: bool) -> Self {
        Self::behind(ProxyKind::Own, flags, has_proxy_protocol).await
    }

    async fn behind(sidecar: ProxyKind, flags: &str, has_proxy_protocol: bool) -> Self {
        let scratch = Scratch::new();
        let agent = Agent::dev(&scratch).await;
        let plain = free_port();
        let tls = free_port();
        let large = Bytes::from(vec![0; 8 << 20]);
        let answer = move |head: http::request::Parts, _| {
            Response::new(Full::new(if head.uri.path() == "/large" { large.clone() } else { "served".into() }))
        };
        let backend = Backend::answering(answer).await;
        agent.register(&callee("web", "web", backend.port, free_port())).await;
        let config = json!({ "protocol": "http", "proxy_protocol": has_proxy_protocol });
        agent.write_config(&json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config })).await;
        let listener = |port| json!({ "Port": port, "Protocol": "http", "TLS": { "Enabled": port == tls }, "Services": [{ "Name": "web" }] });
        agent
            .write_config(
                &json!({ "Kind": "ingress-gateway", "Name": "in", "Listeners": ([plain, tls].map(listener)) }),
            )
            .await;
        let sidecar = sidecar.sidecar_for(&scratch, &agent, "web").await;
        let flags = Vec::from_iter(flags.split(' '));
        let gateway = ProxyKind::Own.gateway(&scratch, &agent, "ingress", "in", free_port(), &flags).await;
        // The connections of the health check would count for the limits.
        assert_eq!(agent.send("PUT", "/v1/agent/check/deregister/service:in", String::new()).await.status, 200);
        let header: &[u8] = if has_proxy_protocol { b"PROXY UNKNOWN\r\n" } else { b"" };
        until_ok("the gateway answers", 5 * SECOND, async || call(&mut connect(1, plain, header).await).await).await;
        Self { gateway, plain, tls, _parts: (sidecar, backend, agent, scratch) }
    }

    async fn until_counted(&self, statistic: &str) {
        until(statistic, 10 * SECOND, async || self.gateway.sum_of_stats(statistic).await > 0).await;
    }

    /// Opens connections until one is refused, and returns those before it.
    async fn fill(&self, client: u8, first: &[u8]) -> Vec<TcpStream> {
        let mut open = Vec::new();
        for _ in 0..50 {
            let mut stream = connect(client, self.plain, first).await;
            if call(&mut stream).await.is_err() {
                break;
            }
            open.push(stream);
        }
        open
    }
}

/// A connection from `127.0.0.{client}` that has sent its `first` bytes.
async fn connect(client: u8, port: u16, first: &[u8]) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, client], 0).into()).unwrap();
    let mut stream = socket.connect(([127, 0, 0, 1], port).into()).await.unwrap();
    stream.write_all(first).await.unwrap();
    stream
}

async fn call(stream: &mut TcpStream) -> Result<String, String> {
    containing(exchange(stream, GET).await?, "served")
}

#[tokio::test]
async fn a_full_gateway_takes_connections_from_the_address_with_the_most() {
    let world = World::start("--max-connections 12", false).await;
    // The connections with which the test has begun may not be closed yet.
    let greedy = world.fill(GREEDY, b"").await;
    assert!((8..=12).contains(&greedy.len()), "{}", greedy.len());
    let modest = world.fill(MODEST, b"").await;
    assert!((5..=6).contains(&modest.len()), "{}", modest.len());
    world.until_counted("downstream_global_cx_overflow").await;
    world.until_counted("downstream_cx_evicted").await;
}

#[tokio::test]
async fn each_address_has_its_own_limit_also_behind_a_load_balancer() {
    let world = World::start("--max-connections-per-address 3", true).await;
    let first = world.fill(GREEDY, b"PROXY TCP4 192.0.2.1 192.0.2.9 1 2\r\n").await;
    let second = world.fill(GREEDY, b"PROXY TCP4 192.0.2.2 192.0.2.9 1 2\r\n").await;
    assert_eq!((first.len(), second.len(), world.fill(MODEST, b"").await.len()), (3, 3, 0));
    world.until_counted("downstream_cx_overflow").await;
}

#[tokio::test]
async fn an_address_with_too_many_handshakes_is_refused_alone() {
    let world = World::start("--max-handshake-rate 1", false).await;
    let shakes_hands = async |client| {
        let connector = TlsConnector::from(Arc::new(any_server(None)));
        connector.connect("a.test".try_into().unwrap(), connect(client, world.tls, b"").await).await.is_ok()
    };
    assert!(shakes_hands(GREEDY).await);
    until("a handshake is refused", 5 * SECOND, async || !shakes_hands(GREEDY).await).await;
    assert!(shakes_hands(MODEST).await);
    world.until_counted("ssl.rate_limited").await;
}

#[tokio::test]
async fn slow_handshakes_heads_and_bodies_are_ended() {
    let world = World::start("--handshake-timeout 1s --header-timeout 1s", false).await;
    let mut idle = until_ok("a client is served", SECOND, async || {
        let mut stream = connect(MODEST, world.plain, b"").await;
        call(&mut stream).await.map(|_| stream)
    })
    .await
    .0;
    let mut slow = Vec::new();
    for (port, first, answer) in [
        (world.tls, &b"\x16\x03\x01\x02"[..], ""),
        (world.plain, b"", ""),
        (world.plain, b"GET / HTTP/1.1\r\nhost", "HTTP/1.1 408"),
        (world.plain, b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\na", "HTTP/1.1 408"),
        // SETTINGS, and HEADERS without their end.
        (world.plain, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x01\x01\0\0\0\0\x01\x82", ""),
    ] {
        slow.push((connect(GREEDY, port, first).await, first, answer));
    }
    for (mut stream, first, answer) in slow {
        let mut received = Vec::new();
        let ended = timeout(25 * SECOND, stream.read_to_end(&mut received)).await;
        assert!(ended.is_ok() && received.starts_with(answer.as_bytes()), "{}", first.escape_ascii());
    }
    call(&mut idle).await.unwrap();
}

#[tokio::test]
async fn clients_that_do_not_read_lose_their_connections_at_the_limit_of_memory() {
    let world = World::start("--max-client-memory 4", false).await;
    let mut modest = connect(MODEST, world.plain, b"").await;
    call(&mut modest).await.unwrap();
    let (mut client, connection) = h2::client::handshake(connect(GREEDY, world.plain, b"").await).await.unwrap();
    let request = || Request::get("http://a/large").body(()).unwrap();
    let _unread = Vec::from_iter((0..50).map(|_| client.send_request(request(), true).unwrap()));
    drop(timeout(50 * SECOND, connection).await.expect("the gateway closes the connection"));
    world.until_counted("downstream_cx_evicted").await;
    call(&mut modest).await.unwrap();
    assert_eq!(world.fill(GREEDY, b"").await.len(), 50, "the memory is free again");
}

#[tokio::test]
async fn streams_that_occupy_connections_to_the_service_count_for_their_address() {
    // The gateway calls an Envoy over HTTP/1.1.
    let world = World::behind(ProxyKind::Envoy, "--max-connections-per-address 4", false).await;
    let (mut client, connection) = h2::client::handshake(connect(GREEDY, world.plain, b"").await).await.unwrap();
    tokio::spawn(connection);
    let request = || Request::post("http://a/").body(()).unwrap();
    let (responses, _unfinished): (Vec<_>, Vec<_>) =
        (0..4).map(|_| client.send_request(request(), false).unwrap()).unzip();
    let (first, _, _waiting) = select_all(responses).await;
    assert_eq!(first.unwrap().status(), 503);
    assert_eq!(world.fill(MODEST, b"").await.len(), 4);
}
