#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use tokio::time::Instant;
use weft_proto::envoy::cluster::cluster::LbPolicy;
use weft_proto::envoy::core::Node;

use super::Threads;
use crate::address::NetAddr;
use crate::config::{ConnectionSource, Protocol};
use crate::listener::{Opened, TestConfig, open};
use crate::stats::Server;

/// Starts an HTTP server that responds to all requests with this status, and returns its port.
fn backend(status: u16) -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    let serve = move |mut client: TcpStream| {
        while !head(&mut client).is_empty() {
            client.write_all(format!("HTTP/1.1 {status} -\r\ncontent-length: 0\r\n\r\n").as_bytes()).unwrap();
        }
    };
    std::thread::spawn(move || {
        listener.incoming().for_each(|client| drop(std::thread::spawn(move || serve(client.unwrap()))))
    });
    port
}

/// A port that refuses connections.
fn closed_port() -> u16 {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap().port()
}

/// Reads the head of a request or response; empty: the connection has ended.
fn head(stream: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        match stream.read(&mut byte) {
            Ok(1..) => head.extend(byte),
            Ok(0) | Err(_) => return String::new(),
        }
    }
    String::from_utf8(head).unwrap()
}

/// A proxy with one worker thread, and the address of its listener.
fn start(proxy: &TestConfig) -> (Threads, SocketAddr) {
    let opened = open(&NetAddr::Ip((Ipv4Addr::LOCALHOST, 0).into()), None, &ConnectionSource::Address, 1).unwrap();
    let [Opened::Tcp(listener, None)] = opened.as_slice() else { panic!("expected one TCP socket") };
    let threads =
        Threads::start(1, &Node::default(), &crate::stats::Stats::default(), &std::sync::Arc::default(), None).unwrap();
    let address = listener.local_addr().unwrap();
    let config = Arc::new(proxy.config.clone());
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(threads.update(&config, BTreeMap::from([("web".to_owned(), opened)])));
    (threads, address)
}

/// Sends requests over one connection, and returns the statuses of the responses.
fn statuses(address: SocketAddr, requests: usize) -> Vec<u16> {
    let mut stream = TcpStream::connect(address).unwrap();
    let request = |_| {
        stream.write_all(b"GET / HTTP/1.1\r\nhost: api\r\n\r\n").unwrap();
        head(&mut stream).get(9..12).unwrap().parse().unwrap()
    };
    (0..requests).map(request).collect()
}

#[test]
fn requests_go_to_the_next_member_after_the_endpoint_of_the_first_one_is_ejected() {
    let mut proxy = TestConfig::default();
    proxy.listen_http();
    proxy.route("all");
    proxy.aggregate("all", &["first", "second"]);
    for (name, status) in [("first", 500), ("second", 204)] {
        proxy.cluster(name, Protocol::Http1, LbPolicy::LeastRequest);
        proxy.endpoints(name, &[backend(status)]);
    }
    proxy.assemble(None);
    let (threads, address) = start(&proxy);
    assert_eq!(statuses(address, 7), [500, 500, 500, 500, 500, 204, 204]);
    threads.end(Instant::now());
}

#[test]
fn round_robin_uses_all_endpoints_in_turn() {
    let mut proxy = TestConfig::default();
    proxy.listen_http();
    proxy.route("api");
    proxy.cluster("api", Protocol::Http1, LbPolicy::RoundRobin);
    proxy.endpoints("api", &[backend(200), backend(201), backend(202)]);
    proxy.assemble(None);
    let (threads, address) = start(&proxy);
    for round in statuses(address, 12).chunks_mut(3) {
        round.sort_unstable();
        assert_eq!(round, [200, 201, 202]);
    }
    threads.end(Instant::now());
}

#[test]
fn connections_go_to_an_endpoint_that_accepts_them() {
    let mut proxy = TestConfig::default();
    proxy.listen_tcp(&[("api", 1)]);
    proxy.cluster("api", Protocol::Tcp, LbPolicy::RingHash);
    proxy.endpoints("api", &[closed_port(), backend(200), closed_port()]);
    proxy.assemble(None);
    let (threads, address) = start(&proxy);
    assert!((0..20).all(|_| statuses(address, 1) == [200]));
    threads.end(Instant::now());
}

#[test]
fn a_connection_carries_no_more_requests_than_allowed() {
    let filter = regex::Regex::new("^cluster.api.upstream_cx_total$").unwrap();
    for protocol in [Protocol::Http1, Protocol::Http2] {
        // The endpoint is another proxy, which accepts both protocols.
        let mut endpoint = TestConfig::default();
        endpoint.listen_http();
        endpoint.route("app");
        endpoint.cluster("app", Protocol::Http1, LbPolicy::Random);
        endpoint.endpoints("app", &[backend(200)]);
        endpoint.assemble(None);
        let (endpoint_threads, endpoint_address) = start(&endpoint);

        let mut proxy = TestConfig::default();
        proxy.listen_http();
        proxy.route("api");
        proxy.cluster("api", protocol, LbPolicy::Random);
        let clusters = Arc::make_mut(&mut proxy.resources.clusters);
        Arc::make_mut(clusters.get_mut("api").unwrap()).connections.requests_max = Some(2);
        proxy.endpoints("api", &[endpoint_address.port()]);
        proxy.assemble(None);
        let (threads, address) = start(&proxy);
        assert_eq!(statuses(address, 5), [200; 5]);
        let opened = proxy.stats.metrics(&Server::default()).filtered(&filter).text();
        assert_eq!(opened, "cluster.api.upstream_cx_total: 3\n", "{protocol:?}");
        threads.end(Instant::now());
        endpoint_threads.end(Instant::now());
    }
}
