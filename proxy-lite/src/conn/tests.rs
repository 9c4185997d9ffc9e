//! HTTP/2 connections with the crate `h2` on the other side, with drawn windows and buffers. The server echoes each body,
//! and the client cancels some calls.

use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::runtime::{Builder, LocalOptions};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::timeout;
use weft_testkit::seeded;

use super::{Conn, Connection, Event, HalfClose, Stream, prepare, tunnel};
use crate::address::NetAddr;

const CALLS: usize = 30;

fn run(test: impl AsyncFn(&mut SmallRng, Conn, UnixStream)) {
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
    let mut rng = seeded();
    runtime.unwrap().block_on(async {
        for _ in 0..4 {
            let (own, other) = UnixStream::pair().unwrap();
            for socket in [&own, &other] {
                SockRef::from(socket).set_send_buffer_size(1 << rng.random_range(12..18)).unwrap();
            }
            let calls = test(&mut rng, Conn::new(Stream::Unix(own)), other);
            timeout(Duration::from_secs(120), calls).await.expect("some calls make no progress");
        }
    });
}

/// A body, and after how many received bytes the client cancels the call.
fn drawn_call(rng: &mut SmallRng) -> (Vec<u8>, usize) {
    let mut pattern = vec![0; 251];
    rng.fill(pattern.as_mut_slice());
    let body = pattern.repeat([0, 1, 70, 1500][rng.random_range(0..4)]);
    let cancels_at = if rng.random_bool(0.2) { rng.random_range(0..=body.len()) } else { usize::MAX };
    (body, cancels_at)
}

#[test]
fn a_client_of_h2_gets_its_bodies_back() {
    async fn echo(mut conn: Conn) -> std::io::Result<()> {
        conn.fill().await?;
        conn.consume(memchr::memmem::find(&conn.input, b"\r\n\r\n").unwrap() + 4);
        conn.write_head(b"HTTP/1.1 200 OK\r\n\r\n", false);
        while !conn.input.is_empty() || conn.fill().await? > 0 {
            conn.output = std::mem::take(&mut conn.input);
            conn.flush().await?;
        }
        conn.trailers = Some(b"x-end: yes\r\n".to_vec());
        conn.end().await
    }
    run(async |rng, own, other| {
        let serve = |stream| drop(spawn_local(echo(Conn::of_stream(stream))));
        spawn_local(Connection::accept(own, 1, std::future::pending(), serve));
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(1 << rng.random_range(10..21)).header_table_size(rng.random_range(0..5000));
        builder.initial_connection_window_size(1 << rng.random_range(16..24));
        let (client, connection) = builder.handshake::<_, Bytes>(other).await.unwrap();
        spawn_local(connection);
        let mut calls = JoinSet::new();
        for (body, cancels_at) in (0..CALLS).map(|_| drawn_call(rng)) {
            let mut client = client.clone().ready().await.unwrap();
            calls.spawn_local(async move {
                let request = http::Request::post("http://a/").body(()).unwrap();
                let (response, mut sending) = client.send_request(request, false).unwrap();
                sending.send_data(body.clone().into(), true).unwrap();
                let mut response = response.await.unwrap().into_body();
                let mut received = Vec::new();
                while let Some(data) = response.data().await.transpose().unwrap() {
                    response.flow_control().release_capacity(data.len()).unwrap();
                    received.extend_from_slice(&data);
                    if received.len() >= cancels_at {
                        return sending.send_reset(h2::Reason::CANCEL);
                    }
                }
                assert!(received == body && response.trailers().await.unwrap().unwrap()["x-end"] == "yes");
            });
        }
        calls.join_all().await;
    });
}

#[test]
fn a_server_of_h2_sends_the_bodies_back() {
    type Call = (http::Request<h2::RecvStream>, h2::server::SendResponse<Bytes>);
    async fn echo((request, mut respond): Call) -> Result<(), h2::Error> {
        let mut body = request.into_body();
        let mut sending = respond.send_response(http::Response::new(()), false)?;
        while let Some(data) = body.data().await.transpose()? {
            body.flow_control().release_capacity(data.len())?;
            sending.send_data(data, false)?;
        }
        sending.send_data(Bytes::new(), true)
    }
    run(async |rng, own, other| {
        let mut builder = h2::server::Builder::new();
        builder.initial_window_size(1 << rng.random_range(10..21));
        builder.initial_connection_window_size(1 << rng.random_range(16..24));
        spawn_local(async move {
            let mut connection = builder.handshake(other).await.unwrap();
            while let Some(Ok(call)) = connection.accept().await {
                spawn_local(echo(call));
            }
        });
        let (connection, running) = Connection::open(own, None, |event| assert!(matches!(event, Event::Ready)));
        spawn_local(running);
        // `h2` may send no WINDOW_UPDATE for a stream whose window its own settings have made negative.
        while connection.peer_threads().is_none() {
            tokio::task::yield_now().await;
        }
        let mut calls = JoinSet::new();
        for (body, cancels_at) in (0..CALLS).map(|_| drawn_call(rng)) {
            let mut conn = Conn::of_stream(connection.stream().unwrap());
            conn.write_head(b"POST / HTTP/1.1\r\nhost: a\r\n\r\n", false);
            calls.spawn_local(async move {
                conn.output.clone_from(&body);
                conn.end().await.unwrap();
                while conn.fill().await.unwrap() > 0 {
                    if conn.input.len() >= cancels_at {
                        return;
                    }
                }
                assert!(conn.input.strip_prefix(b"HTTP/1.1 200 OK\r\n\r\n") == Some(&body));
            });
        }
        calls.join_all().await;
        assert!(connection.has_room());
    });
}

#[tokio::test]
async fn accepted_connections_inherit_the_options_of_their_listener() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    prepare(&SockRef::from(&listener), &NetAddr::Ip(listener.local_addr().unwrap()), None).unwrap();
    let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (accepted, _) = listener.accept().await.unwrap();
    let socket = SockRef::from(&accepted);
    assert!(socket.tcp_nodelay().unwrap() && socket.keepalive().unwrap());
    assert!(socket.tcp_congestion().unwrap().starts_with(b"reno"));
    assert_eq!((socket.tcp_notsent_lowat().unwrap(), socket.tcp_keepalive_time().unwrap().as_secs()), (128 << 10, 60));
}

#[tokio::test]
async fn a_connection_is_only_idle_without_streams() {
    let (own, _other) = UnixStream::pair().unwrap();
    let (connection, _running) = Connection::open(Conn::new(Stream::Unix(own)), None, drop);
    let stream = connection.stream();
    let limit = Duration::from_millis(10);
    assert!(timeout(limit * 10, connection.until_idle(limit)).await.is_err());
    drop(stream);
    timeout(Duration::from_secs(60), connection.until_idle(limit)).await.unwrap();
}

#[tokio::test]
async fn a_websocket_ends_with_its_client_and_a_tcp_connection_goes_on() {
    let run = async |half_close, patience| {
        let (down, client) = UnixStream::pair().unwrap();
        let (up, _server) = UnixStream::pair().unwrap();
        drop(client);
        let [mut down, mut up] = [down, up].map(|stream| Conn::new(Stream::Unix(stream)));
        timeout(Duration::from_secs(patience), tunnel(&mut down, &mut up, None, half_close, &mut ())).await.is_ok()
    };
    assert_eq!(tokio::join!(run(HalfClose::Ends, 60), run(HalfClose::Allowed, 3)), (true, false));
}
