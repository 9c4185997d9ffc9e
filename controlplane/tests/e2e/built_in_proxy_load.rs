//! What one call does never harms another, although weft's own proxies share a connection for all of them. The tests run
//! with the built-in proxy on both sides, and beside an Envoy.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use weft_testkit::Program::{Envoy, Own};
use weft_testkit::{
    Backend, Failure, Http1, Line, Paths, Program, Protocol, SECOND, grpc_with, in_own_process, raw, serve, until,
};

const PAIRS: [[Program; 2]; 3] = [[Own(1), Own(1)], [Own(1), Envoy], [Envoy, Own(1)]];
const PATIENCE: Duration = Duration::from_secs(60);

type Client = h2::client::SendRequest<Bytes>;

async fn http2(port: u16) -> Client {
    let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let (client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    client
}

async fn post(client: &Client, path: &str) -> (h2::client::ResponseFuture, h2::SendStream<Bytes>) {
    let request = http::Request::post(format!("http://api{path}")).body(()).unwrap();
    client.clone().ready().await.unwrap().send_request(request, false).unwrap()
}

/// An HTTP/2 application. `/echo` sends the body back, `/huge` has a head of 200 KiB, and other paths neither read nor
/// answer. The receiver gets an item when such a call has begun, and when it is cancelled.
async fn application() -> (u16, mpsc::Receiver<()>) {
    let (events, seen) = mpsc::channel(10_000);
    let answer = move |request: http::Request<h2::RecvStream>, mut respond: h2::server::SendResponse<Bytes>| {
        let events = events.clone();
        async move {
            let (head, mut body) = request.into_parts();
            match head.uri.path() {
                "/huge" => {
                    let response = http::Response::builder().header("x-huge", "~".repeat(200 << 10));
                    respond.send_response(response.body(()).unwrap(), true)?;
                }
                "/echo" => {
                    let mut sending = respond.send_response(http::Response::new(()), false)?;
                    while let Some(data) = body.data().await.transpose()? {
                        body.flow_control().release_capacity(data.len())?;
                        sending.send_data(data, false)?;
                    }
                }
                _ => {
                    events.send(()).await.unwrap();
                    let _ = std::future::poll_fn(|cx| respond.poll_reset(cx)).await;
                    events.send(()).await.unwrap();
                }
            }
            Ok::<_, h2::Error>(())
        }
    };
    let port = serve(move |stream| {
        let answer = answer.clone();
        async move {
            let mut builder = h2::server::Builder::new();
            let mut connection = builder.initial_connection_window_size(16 << 20).handshake(stream).await?;
            while let Some((request, respond)) = connection.accept().await.transpose()? {
                tokio::spawn(answer(request, respond));
            }
            Ok::<_, h2::Error>(())
        }
    });
    (port.await, seen)
}

/// A long call of another client, which has to go on.
struct Bystander(h2::SendStream<Bytes>, h2::RecvStream);

impl Bystander {
    async fn begin(port: u16) -> Self {
        let (response, sending) = post(&http2(port).await, "/echo").await;
        Self(sending, response.await.unwrap().into_body())
    }

    async fn goes_on(&mut self, what: &str) {
        self.0.send_data("alive".into(), false).expect(what);
        assert_eq!(timeout(PATIENCE, self.1.data()).await.expect(what).expect(what).expect(what), "alive");
    }
}

async fn cancellations_harm_nobody(paths: &Paths, pair: &[Program; 2]) {
    let (application, mut seen) = application().await;
    let path = paths.to(application, Protocol::Http2, pair).await;
    let mut bystander = Bystander::begin(path.port).await;
    // An Envoy that calls would end a client's connection for this, and cannot spare its own.
    for _ in 0..if matches!(pair[0], Own(_)) { 6 } else { 1 } {
        let client = http2(path.port).await;
        let calls = join_all((0..100).map(|_| post(&client, "/hang"))).await;
        let mut all_seen = async || {
            for _ in 0..100 {
                timeout(PATIENCE, seen.recv()).await.unwrap();
            }
        };
        all_seen().await;
        drop(calls);
        all_seen().await;
    }
    bystander.goes_on(&format!("{pair:?}: cancellations")).await;

    let (_response, mut sending) = post(&http2(path.port).await, "/hang").await;
    sending.send_data(vec![0; 8 << 20].into(), false).unwrap();
    seen.recv().await;
    // The other call overtakes the body, which fills all windows meanwhile.
    for _ in 0..50 {
        bystander.goes_on(&format!("{pair:?}: a body that is not read")).await;
    }
    sending.send_reset(h2::Reason::CANCEL);
    timeout(PATIENCE, seen.recv()).await.unwrap_or_else(|_| panic!("{pair:?}: the server does not see the cancel"));

    let invalid = raw(path.port, b"GET /echo HTTP/1.1\r\nhost: a\"b\r\nconnection: close\r\n\r\n").await.unwrap();
    assert!(invalid.starts_with("HTTP/1.1 400"), "{pair:?}: {invalid}");
    bystander.goes_on(&format!("{pair:?}: an invalid host")).await;

    // An Envoy itself ends its connection to an application that sends such a header.
    if !matches!(pair[1], Envoy) {
        let (response, _sending) = post(&http2(path.port).await, "/huge").await;
        assert_eq!(response.await.unwrap().status(), 502, "{pair:?}");
        bystander.goes_on(&format!("{pair:?}: a huge head")).await;
    }
}

#[tokio::test]
async fn cancellations_unread_bodies_and_huge_heads_only_fail_their_own_calls() {
    let paths = Paths::start().await;
    for pair in &PAIRS {
        cancellations_harm_nobody(&paths, pair).await;
    }
}

/// Answers a line, and closes the connection after the line `bye`.
async fn lines(stream: TcpStream) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    while line != "bye\n" {
        line.clear();
        if stream.read_line(&mut line).await? == 0 {
            break;
        }
        stream.write_all(line.as_bytes()).await?;
    }
    Ok(())
}

async fn connections_work_beside_idle_ones(paths: &Paths, pair: &[Program; 2]) {
    let path = paths.to(serve(lines).await, Protocol::Tcp, pair).await;
    let mut idle = Vec::new();
    for count in 1..=251 {
        idle.push(Line::open(path.port).await.unwrap());
        assert_eq!(idle[count - 1].exchange("hello").await.unwrap(), "hello");
        for _ in 0..if matches!(count, 239 | 249) { 60 } else { 0 } {
            let mut stream = TcpStream::connect(("127.0.0.1", path.port)).await.unwrap();
            let mut answer = String::new();
            stream.write_all(b"bye\n").await.unwrap();
            stream.read_to_string(&mut answer).await.unwrap();
            assert_eq!(answer, "bye\n", "{pair:?}");
        }
    }
    assert_eq!(idle[0].exchange("still").await.unwrap(), "still");
}

#[tokio::test]
async fn new_tcp_connections_work_beside_250_open_ones_and_a_low_soft_limit_of_files() {
    if !in_own_process() {
        return;
    }
    let paths = Paths::start().await;
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(200), ..limit }).unwrap();
    let sidecar = paths.instance("limited", 9, &Own(1)).await;
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", sidecar.process.id())).unwrap();
    let files = Vec::from_iter(limits.lines().find(|line| line.contains("open files")).unwrap().split_whitespace());
    assert_eq!(files[3], files[4], "the soft limit is raised to the hard one");
    for pair in &PAIRS {
        connections_work_beside_idle_ones(&paths, pair).await;
    }
}

/// Writes until the connection has accepted nothing for a while.
async fn fill(stream: &mut TcpStream) {
    while let Ok(written) = timeout(SECOND / 4, stream.write(&[0; 64 << 10])).await {
        written.unwrap();
    }
}

/// The client's and the server's end of a new connection through the sidecars.
async fn both_ends(port: u16, listener: &TcpListener) -> (TcpStream, TcpStream) {
    let mut client = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    client.write_u8(1).await.unwrap();
    // Health checks connect, too.
    loop {
        let (mut server, _) = listener.accept().await.unwrap();
        if server.read_u8().await.is_ok() {
            return (client, server);
        }
    }
}

#[tokio::test]
async fn a_connection_to_a_silent_server_ends_with_its_client() {
    let paths = Paths::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let path = paths.to(listener.local_addr().unwrap().port(), Protocol::Tcp, &PAIRS[0]).await;
    let open = async || path.callee.sum_of_stats("^cluster.local_app.upstream_cx_active$").await;
    let (mut client, _server) = both_ends(path.port, &listener).await;
    fill(&mut client).await;
    assert_eq!(open().await, 1);
    client.set_zero_linger().unwrap();
    drop(client);
    until("the reset ends the full connection", 5 * SECOND, async || open().await == 0).await;

    let (mut client, mut server) = both_ends(path.port, &listener).await;
    client.shutdown().await.unwrap();
    assert_eq!((server.read(&mut [0]).await.unwrap(), open().await), (0, 1));
    path.caller.process.signal("KILL");
    until("the end of the sidecar ends the half-closed connection", SECOND, async || open().await == 0).await;
}

#[tokio::test]
async fn a_reset_reaches_the_other_end_of_a_full_connection() {
    let paths = Paths::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let application = listener.local_addr().unwrap().port();
    let path = paths.to(application, Protocol::Tcp, &PAIRS[0]).await;
    for (client_resets, is_full_both_ways) in [(false, false), (true, false), (false, true), (true, true)] {
        let (client, server) = both_ends(path.port, &listener).await;
        let (mut gone, mut other) = if client_resets { (client, server) } else { (server, client) };
        fill(&mut other).await;
        gone.readable().await.unwrap();
        if is_full_both_ways {
            fill(&mut gone).await;
        }
        // Unread input makes the kernel reset the connection.
        drop(gone);
        let end = async {
            if is_full_both_ways {
                tokio::io::copy(&mut tokio::io::repeat(0), &mut other).await
            } else {
                tokio::io::copy(&mut other, &mut tokio::io::sink()).await
            }
        };
        let case = format!("{client_resets}, {is_full_both_ways}");
        assert_eq!(timeout(PATIENCE, end).await.expect(&case).expect_err(&case).kind(), io::ErrorKind::ConnectionReset);
    }
}

#[tokio::test]
async fn a_tcp_service_can_have_any_name() {
    let paths = Paths::start().await;
    let backend = Backend::tcp("api").await;
    let _callee = paths.instance("münze", backend.port, &Own(1)).await;
    let (_caller, port) = paths.caller("münze", &Own(1)).await;
    assert_eq!(Line::open(port).await.unwrap().exchange("hello").await.unwrap(), "api hello");
}

#[tokio::test]
#[ignore = "needs the released binary: make nightly"]
async fn a_released_proxy_and_this_one_call_each_other() {
    let paths = Paths::start().await;
    let weft = weft_testkit::program_from("WEFT_RELEASED_PROXY", "scripts/released.sh f6b08cca");
    let released = Program::Released(weft);
    connections_work_beside_idle_ones(&paths, &[Own(2), released.clone()]).await;
    connections_work_beside_idle_ones(&paths, &[released.clone(), Own(2)]).await;
    for pair in [[Own(2), released.clone()], [released, Own(2)]] {
        let path = paths.to(application().await.0, Protocol::Http2, &pair).await;
        let mut bystander = Bystander::begin(path.port).await;
        let (response, mut sending) = post(&http2(path.port).await, "/echo").await;
        sending.send_data(vec![7; 20 << 20].into(), false).unwrap();
        let mut body = response.await.unwrap().into_body();
        let mut left = 20 << 20;
        while left > 0 {
            let data = body.data().await.unwrap().unwrap();
            body.flow_control().release_capacity(data.len()).unwrap();
            left -= data.len();
        }
        bystander.goes_on("a large body").await;
        if matches!(pair[1], Own(_)) {
            assert_eq!(post(&http2(path.port).await, "/huge").await.0.await.unwrap().status(), 502);
            bystander.goes_on("a huge head").await;
        }
    }
}

#[tokio::test]
async fn connections_and_requests_leave_a_frozen_sidecar_and_return_when_it_continues() {
    let paths = Paths::start().await;
    for (protocol, program) in
        [(Protocol::Tcp, Own(1)), (Protocol::Http, Own(1)), (Protocol::Tcp, Envoy), (Protocol::Http, Envoy)]
    {
        let service = paths.service(protocol).await;
        paths.agent.write_config(&json!({ "Kind": "service-resolver", "Name": service, "ConnectTimeout": "2s" })).await;
        let backend = async |name| match protocol {
            Protocol::Tcp => Backend::tcp(name).await,
            Protocol::Http | Protocol::Http2 | Protocol::Grpc => Backend::http(name).await,
        };
        let well = backend("well").await;
        let other = backend("frozen").await;
        let _well = paths.instance(&service, well.port, &program).await;
        let frozen = paths.instance(&service, other.port, &program).await;
        let (_caller, port) = paths.caller(&service, &Own(2)).await;
        let call = async || match protocol {
            Protocol::Tcp => Line::open(port).await?.exchange("x").await,
            // These clients give up before any timeout of the proxy.
            Protocol::Http | Protocol::Http2 | Protocol::Grpc => {
                let reply = timeout(SECOND, Http1::to(port).get("/")).await.map_err(|_| "no answer")?;
                reply.map(|reply| reply.text())
            }
        };
        let reaches = async |name| {
            let answers = join_all((0..8).map(|_| call())).await;
            answers.iter().flatten().filter(|answer| answer.starts_with(name)).count()
        };
        until("the instance gets calls", PATIENCE, async || reaches("frozen").await > 0).await;
        frozen.process.signal("STOP");
        if protocol == Protocol::Tcp {
            assert_eq!(reaches("well").await, 8, "{program:?}: each connection goes on to the next instance");
        }
        until("all calls avoid the frozen sidecar", 10 * SECOND, async || {
            join_all((0..5).map(|_| reaches("well"))).await == [8; 5]
        })
        .await;
        frozen.process.signal("CONT");
        // Outlier detection may have ejected the instance for the connections that failed.
        if protocol == Protocol::Http {
            until("the instance gets calls again", 15 * SECOND, async || reaches("frozen").await > 0).await;
        }
    }
}

#[tokio::test]
async fn deadlines_of_grpc_clients_eject_no_instance() {
    let paths = Paths::start().await;
    let backend = Backend::http("api").await;
    backend.fail(Failure::Silence);
    for pair in &PAIRS[..2] {
        let path = paths.to(backend.port, Protocol::Grpc, pair).await;
        for _ in 0..20 {
            let reply = grpc_with(path.port, "/test.Echo/Say", &[("grpc-timeout", "20m")]).await.unwrap();
            assert_eq!(reply.header("grpc-status"), Some("4"));
        }
        assert_eq!(path.caller.sum_of_stats("ejections_enforced_total").await, 0, "{pair:?}");
    }
}

#[tokio::test]
async fn all_threads_of_the_called_sidecar_get_the_same_load() {
    let paths = Paths::start().await;
    for threads in [2, 3] {
        let (application, mut seen) = application().await;
        let path = paths.to(application, Protocol::Http2, &[Own(threads), Own(8)]).await;
        let mut calls = Vec::new();
        for _ in 0..6 {
            let client = http2(path.port).await;
            for _ in 0..32 {
                calls.push(post(&client, "/hang").await);
                seen.recv().await;
            }
        }
        for (sidecar, count) in [(&path.caller, threads), (&path.callee, 8)] {
            let loads = Vec::from_iter(sidecar.stats("^server.worker_").await.into_values());
            let even = (calls.len() / count) as u64;
            assert!(loads.len() == count && loads.iter().all(|load| load.abs_diff(even) <= 1), "{loads:?}");
        }
    }
}
