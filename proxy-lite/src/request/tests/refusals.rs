//! Requests that an HTTP/2 endpoint refuses without processing them.

use std::net::SocketAddr;

use tokio::net::TcpListener;
use tokio::task::spawn_local;
use weft_proto::envoy::route::route::Action;

use super::harness::{Proxy, route, run, table, to};

/// An endpoint that refuses this number of streams, and sends the bodies of the others back.
async fn endpoint(refusals: usize) -> SocketAddr {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    spawn_local(async move {
        let mut connection = h2::server::handshake(socket.accept().await.unwrap().0).await.unwrap();
        let mut seen = 0;
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            seen += 1;
            if seen <= refusals {
                respond.send_reset(h2::Reason::REFUSED_STREAM);
                continue;
            }
            spawn_local(async move {
                let mut body = request.into_body();
                let mut received = Vec::new();
                while let Some(data) = body.data().await.transpose().unwrap() {
                    body.flow_control().release_capacity(data.len()).unwrap();
                    received.extend_from_slice(&data);
                }
                let head = http::Response::builder().header("content-length", received.len()).body(()).unwrap();
                respond.send_response(head, false).unwrap().send_data(received.into(), true).unwrap();
            });
        }
    });
    address
}

#[test]
fn a_refused_request_is_sent_again_twice_with_its_body() {
    run(async {
        let long = "0123456789".repeat(10_000);
        for (framing, sent, body) in [
            ("content-length: 2", "ab", "ab"),
            ("transfer-encoding: chunked", "1\r\na\r\n1\r\nb\r\n0\r\n\r\n", "ab"),
            ("content-length: 100000", &long, &long),
        ] {
            for (refusals, status) in [(2, "200"), (3, "503")] {
                let routes = table(vec![route(Action::Route(to("http2")))]);
                let proxy = Proxy::new(&routes, &[("http2", &[endpoint(refusals).await])]);
                let response = proxy.ask(&format!("POST /a HTTP/1.1\r\nhost: a\r\n{framing}\r\n\r\n{sent}")).await;
                assert_eq!(&response[9..12], status, "{framing}");
                assert_eq!(response.split_once("\r\n\r\n").unwrap().1 == body, status == "200", "{framing}");
            }
        }
    });
}
