//! Upgrades to WebSocket.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use weft_proto::envoy::route::RouteAction;
use weft_proto::envoy::route::route::Action;
use weft_proto::envoy::route::route_action::UpgradeConfig;
use weft_proto::google::protobuf::{BoolValue, Duration};
use weft_proto::message;

use super::harness::{Endpoint, Proxy, message, route, run, table, to};

const SWITCHING: &str = "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
const REQUEST: &str = "GET /a HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";

#[test]
fn an_upgrade_is_forwarded_or_refused() {
    run(async {
        let endpoint = Endpoint::start(|_| Some(SWITCHING.to_owned())).await;
        let switch = |value| {
            message!(UpgradeConfig {
                upgrade_type: "WebSocket".to_owned(),
                enabled: Some(message!(BoolValue { value })),
            })
        };
        for (cluster, upgrade_configs, status) in [
            ("up", vec![], 101),
            ("up", vec![switch(true)], 101),
            ("up", vec![switch(false)], 403),
            ("http2", vec![], 503),
        ] {
            let action = Action::Route(message!(RouteAction { upgrade_configs, ..to(cluster) }));
            let clusters = [("up", [endpoint.address]), ("http2", [endpoint.address])];
            let clusters = clusters.each_ref().map(|(name, endpoints)| (*name, endpoints.as_slice()));
            let proxy = Proxy::new(&table(vec![route(action)]), &clusters);
            let response = proxy.ask(REQUEST).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{response}");
            let sent = endpoint.requests();
            assert_eq!(sent.iter().any(|sent| sent.contains("upgrade: websocket")), status == 101, "{sent:?}");
        }
    });
}

#[test]
fn an_idle_websocket_is_closed() {
    run(async {
        let endpoint = Endpoint::start(|_| Some(SWITCHING.to_owned())).await;
        let idle_timeout = Some(message!(Duration { seconds: 0, nanos: 50_000_000 }));
        let action = Action::Route(message!(RouteAction { idle_timeout, ..to("up") }));
        let proxy = Proxy::new(&table(vec![route(action)]), &[("up", &[endpoint.address])]);
        let mut client = proxy.send(REQUEST).await;
        assert_eq!(message(&mut client).await.unwrap(), SWITCHING);
        let next = tokio::time::timeout(std::time::Duration::from_secs(5), message(&mut client));
        assert_eq!(next.await.unwrap(), None);
    });
}

#[test]
fn asking_for_an_upgrade_does_not_lift_the_timeout_of_the_route() {
    run(async {
        let silent = Endpoint::start(|_| Some(String::new())).await;
        let timeout = Some(message!(Duration { seconds: 0, nanos: 50_000_000 }));
        let action = Action::Route(message!(RouteAction { timeout, ..to("up") }));
        let proxy = Proxy::new(&table(vec![route(action)]), &[("up", &[silent.address])]);
        let response = tokio::time::timeout(std::time::Duration::from_secs(60), proxy.ask(REQUEST)).await.unwrap();
        assert!(response.ends_with("upstream request timeout"), "{response}");
    });
}

#[test]
fn the_reset_of_a_websocket_reaches_its_other_end() {
    run(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy =
            Proxy::new(&table(vec![route(Action::Route(to("up")))]), &[("up", &[listener.local_addr().unwrap()])]);
        for client_resets in [true, false] {
            let mut client = proxy.send(REQUEST).await;
            let (mut server, _) = listener.accept().await.unwrap();
            message(&mut server).await.unwrap();
            server.write_all(SWITCHING.as_bytes()).await.unwrap();
            message(&mut client).await.unwrap();
            let (gone, mut other) = if client_resets { (client, server) } else { (server, client) };
            gone.set_zero_linger().unwrap();
            drop(gone);
            assert_eq!(other.read_u8().await.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
        }
    });
}
