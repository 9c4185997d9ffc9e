//! The built-in proxy on the caller's side, on the called service's side (with Envoy on the other), and on both.

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use weft_testkit::{
    BuiltInProxy, Http1, Line, Mesh, Plan, Protocol, SECOND, grpc, http2_at_once, raw, until_ok, websocket,
};

const SIDES: [BuiltInProxy; 3] = [BuiltInProxy::Caller, BuiltInProxy::Callee, BuiltInProxy::Both];

/// Checks that a deny and an allow intention take effect within a second.
async fn follows_intentions(mesh: &Mesh) {
    for action in ["deny", "allow"] {
        mesh.agent.intend("web", "api", action).await;
        until_ok(&format!("{action} takes effect"), SECOND, async || {
            let answer = mesh.call().await;
            if answer.is_ok() == (action == "allow") { Ok(()) } else { Err(format!("{answer:?}")) }
        })
        .await;
    }
}

#[tokio::test]
async fn tcp_connections_work_and_are_closed_when_their_caller_is_denied() {
    for own in SIDES {
        let mesh = Plan::of(Protocol::Tcp).with_built_in(own).start().await;
        let mut open = TcpStream::connect(("127.0.0.1", mesh.upstream)).await.unwrap();
        open.write_all(b"hello\n").await.unwrap();
        let mut answer = [0; 12];
        open.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"api-1 hello\n");
        mesh.agent.intend("web", "api", "deny").await;
        let ended = tokio::time::timeout(SECOND * 3, open.read(&mut answer)).await;
        assert!(matches!(ended, Ok(Ok(0) | Err(_))), "{own:?}: {ended:?}");
        mesh.agent.intend("web", "api", "allow").await;
        until_ok("the caller is allowed again", SECOND, async || mesh.call().await).await;
        follows_intentions(&mesh).await;
    }
}

#[tokio::test]
async fn http1_requests_work_with_keep_alive_and_large_bodies() {
    for own in SIDES {
        let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
        let mut kept = Http1::to(mesh.upstream);
        for _ in 0..3 {
            assert_eq!(kept.get("/a?b").await.unwrap().text(), "api-1 GET /a?b", "{own:?}");
        }
        // The request body is larger than all buffers between client and backend.
        let body = "x".repeat(3 << 20);
        let long = format!(
            "POST /long HTTP/1.1\r\nhost: api\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        let chunked = format!(
            "POST /chunks HTTP/1.1\r\nhost: api\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n",
            body.len()
        );
        for request in [long, chunked] {
            let answer = raw(mesh.upstream, request.as_bytes()).await.unwrap();
            assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("api-1 POST /"), "{own:?}: {answer}");
        }
        follows_intentions(&mesh).await;
    }
}

/// Opens an HTTP connection to a sidecar's local port, and upgrades it to `websocket`. The backend then answers lines.
pub(crate) async fn upgraded(port: u16) -> Result<TcpStream, String> {
    let lines = websocket::HEADERS.map(|(name, value)| format!("{name}: {value}\r\n")).concat();
    let asked = format!("GET /ws HTTP/1.1\r\nhost: api\r\n{lines}\r\n");
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.map_err(|error| error.to_string())?;
    stream.write_all(asked.as_bytes()).await.map_err(|error| error.to_string())?;
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        answer.push(stream.read_u8().await.map_err(|error| format!("{error} after {answer:?}"))?);
    }
    let answer = String::from_utf8_lossy(&answer);
    let is_accepted = answer.starts_with("HTTP/1.1 101") && answer.matches(websocket::ACCEPT).count() == 1;
    if is_accepted { Ok(stream) } else { Err(answer.into_owned()) }
}

/// Sends a line through an upgraded connection, and reads the backend's answer.
pub(crate) async fn echo(stream: &mut TcpStream) {
    let mut answer = [0; 12];
    stream.write_all(b"hello\n").await.unwrap();
    stream.read_exact(&mut answer).await.unwrap();
    assert_eq!(&answer, b"api-1 hello\n");
}

#[tokio::test]
async fn websockets_work_and_are_closed_when_their_caller_is_denied() {
    for own in SIDES {
        let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
        let mut open = upgraded(mesh.upstream).await.unwrap();
        for _ in 0..3 {
            echo(&mut open).await;
        }
        if own != BuiltInProxy::Caller {
            mesh.agent.intend("web", "api", "deny").await;
            let ended = tokio::time::timeout(SECOND * 3, open.read(&mut [0; 12])).await;
            assert!(matches!(ended, Ok(Ok(0) | Err(_))), "{own:?}: {ended:?}");
        }
    }
}

#[tokio::test]
async fn requests_and_websockets_work_with_http2_between_sidecars() {
    for own in [BuiltInProxy::Neither, BuiltInProxy::Caller, BuiltInProxy::Callee, BuiltInProxy::Both] {
        let mesh = Plan::of(Protocol::Http).with_built_in(own).with_all_stats().start().await;
        let entry =
            json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http", "HTTP2BetweenSidecars": true });
        mesh.agent.write_config(&entry).await;
        // The called service's sidecar counts HTTP/2 connections, if it is Envoy; otherwise that of the caller does.
        let (proxy, filter) = match own {
            BuiltInProxy::Neither | BuiltInProxy::Caller => {
                (&mesh.api.envoy, "public_listener.downstream_cx_http2_total")
            }
            BuiltInProxy::Callee | BuiltInProxy::Both => (&mesh.web, "cluster.api.*upstream_cx_http2_total"),
        };
        until_ok(&format!("{own:?}: HTTP/2"), 3 * SECOND, async || {
            mesh.call().await?;
            let counts = proxy.stats(filter).await;
            if own == BuiltInProxy::Both || counts.values().any(|count| *count > 0) {
                Ok(())
            } else {
                Err(format!("{counts:?}"))
            }
        })
        .await;
        let mut open = upgraded(mesh.upstream).await.unwrap();
        for _ in 0..3 {
            echo(&mut open).await;
        }
        drop(open);
        follows_intentions(&mesh).await;
    }
}

#[tokio::test]
async fn concurrent_http2_streams_work_with_bodies_and_trailers() {
    for own in SIDES {
        let mesh = Plan::of(Protocol::Grpc).with_built_in(own).start().await;
        let reply = grpc(mesh.upstream, "/test.Echo/Say").await.unwrap();
        assert_eq!(
            (reply.trailers["grpc-status"].as_bytes(), reply.header("x-version")),
            (&b"0"[..], Some("HTTP/2.0"))
        );
        let old = "POST /test.Echo/Say HTTP/1.1\r\nhost: api\r\nconnection: close\r\ncontent-type: application/grpc\r\n\
                   content-length: 5\r\n\r\n\0\0\0\0\0";
        let old = raw(mesh.upstream, old.as_bytes()).await.unwrap();
        assert!(old.starts_with("HTTP/1.1 200") && old.contains("grpc-status: 0\r\n"), "{own:?}: {old}");
        let nothing = grpc(mesh.upstream, "/test.Echo/Nothing").await.unwrap();
        assert_eq!((nothing.trailers["grpc-status"].as_bytes(), nothing.text().as_str()), (&b"0"[..], ""), "{own:?}");
        // More streams than the concurrency limit, with bodies larger than the flow-control window.
        let replies = http2_at_once(mesh.upstream, 400, vec![b'x'; 300_000]).await.unwrap();
        for (call, reply) in replies.iter().enumerate() {
            assert_eq!((reply.status, reply.text()), (200, format!("api-1 POST /{call}")), "{own:?}");
        }
        mesh.agent.intend("web", "api", "deny").await;
        until_ok("a denied call gets the gRPC status PERMISSION_DENIED", SECOND, async || {
            match grpc(mesh.upstream, "/test.Echo/Say").await {
                // gRPC status 7 is PERMISSION_DENIED.
                Ok(reply) if reply.header("grpc-status") == Some("7") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }
}

#[tokio::test]
async fn a_drained_proxy_refuses_new_connections_and_keeps_open_ones() {
    for own in [BuiltInProxy::Callee, BuiltInProxy::Caller] {
        let mesh = Plan::of(Protocol::Tcp).with_built_in(own).start().await;
        let mut open = Line::open(mesh.upstream).await.unwrap();
        assert_eq!(open.exchange("first").await.unwrap(), "api-1 first", "{own:?}");
        mesh.web.post("/drain_listeners").await;
        until_ok("the proxy's listeners are closed", SECOND * 5, async || {
            match TcpStream::connect(("127.0.0.1", mesh.upstream)).await {
                Ok(_) => Err("a new connection is accepted".to_owned()),
                Err(_) => Ok(()),
            }
        })
        .await;
        assert_eq!(open.exchange("still").await.unwrap(), "api-1 still", "{own:?}");
    }
}

#[tokio::test]
async fn idle_connections_are_closed_after_the_idle_timeout() {
    for own in [BuiltInProxy::Neither, BuiltInProxy::Both] {
        let mesh = Plan::of(Protocol::Tcp).with_built_in(own).start().await;
        let config = json!({ "local_idle_timeout_ms": 300 });
        mesh.agent.write_config(&json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config })).await;
        until_ok("an idle connection is closed", SECOND * 10, async || {
            let mut idle = TcpStream::connect(("127.0.0.1", mesh.upstream)).await.map_err(|error| error.to_string())?;
            match tokio::time::timeout(SECOND, idle.read_u8()).await {
                Ok(_) => Ok(()),
                Err(_) => Err(format!("{own:?}: the connection is still open")),
            }
        })
        .await;
    }
}
