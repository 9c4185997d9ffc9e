//! Requests whose body the endpoint does not read.

use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use weft_proto::envoy::route::route::Action;
use weft_proto::envoy::route::{RetryPolicy, RouteAction};
use weft_proto::google::protobuf;
use weft_proto::message;

use super::harness::{Proxy, message, route, run, table, to, until};

/// Begins a request with a body of this length, and sends more than the first window of HTTP/2.
async fn upload(action: RouteAction, length: usize) -> (Proxy, TcpStream, TcpListener) {
    let frozen = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = Proxy::new(&table(vec![route(Action::Route(action))]), &[("http2", &[frozen.local_addr().unwrap()])]);
    let mut client = proxy.send(&format!("POST /a HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n")).await;
    client.write_all(&vec![b'x'; 70_000]).await.unwrap();
    (proxy, client, frozen)
}

#[test]
fn timeouts_end_a_request_that_the_endpoint_does_not_read() {
    run(async {
        let [short, long] =
            [(0, 50_000_000), (2, 0)].map(|(seconds, nanos)| Some(message!(protobuf::Duration { seconds, nanos })));
        let per_try = Some(message!(RetryPolicy { per_try_timeout: short }));
        for (action, length, text) in [
            (message!(RouteAction { timeout: short, ..to("http2") }), 70_000, "upstream request timeout"),
            (message!(RouteAction { retry_policy: per_try, ..to("http2") }), 500_000, "upstream request timeout"),
            // Envoy would not have received this request either.
            (
                message!(RouteAction {
                    timeout: Some(message!(protobuf::Duration { seconds: 1, nanos: 0 })),
                    idle_timeout: long,
                    ..to("http2")
                }),
                1 << 30,
                "stream timeout",
            ),
        ] {
            let (_proxy, mut client, _frozen) = upload(action, length).await;
            let response = timeout(Duration::from_secs(60), message(&mut client)).await.unwrap().unwrap();
            assert!(response.starts_with("HTTP/1.1 504") && response.ends_with(text), "{length}: {response}");
        }
    });
}

#[test]
fn the_reset_of_a_client_ends_a_request_that_the_endpoint_does_not_read() {
    run(async {
        let (proxy, client, frozen) = upload(to("http2"), 1 << 30).await;
        let endpoint = frozen.accept().await.unwrap().0;
        let mut window = vec![0; 60_000];
        until(async || endpoint.peek(&mut window).await.unwrap() == window.len()).await;
        let is_active = || proxy.stats("upstream_rq_active$").trim_end().ends_with('1');
        assert!(is_active());
        client.set_zero_linger().unwrap();
        drop(client);
        until(async || !is_active()).await;
    });
}

#[test]
fn an_http2_client_may_finish_its_upload_after_an_early_response() {
    run(async {
        let proxy = Proxy::new(&table(Vec::new()), &[]);
        let (mut client, connection) = h2::client::handshake(proxy.connect_http2().await).await.unwrap();
        tokio::task::spawn_local(connection);
        let request = http::Request::post("http://a/a").body(()).unwrap();
        let (response, mut body) = client.send_request(request, false).unwrap();
        assert_eq!(response.await.unwrap().status(), 404);
        for part in 0..=100 {
            body.send_data("x".into(), part == 100).expect("the stream is not reset");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
}
