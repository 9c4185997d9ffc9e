//! Calls to services that declare no protocol: the built-in proxy counts and balances their requests, and changes no other byte.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use http_body_util::Full;
use rand::RngExt as _;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use weft_testkit::Program::{Envoy, Own};
use weft_testkit::{
    Agent, Backend, Failure, Paths, SECOND, Scratch, call_once, exchange, free_port, grpc, http2_at_once, run, seeded,
    serve, until, until_ok,
};

use crate::refusals::{tap, until_tapped};

const DEADLINE: std::time::Duration = std::time::Duration::from_secs(60);

async fn start(config: Value) -> Paths {
    let paths = Paths::start().await;
    configure(&paths.agent, config).await;
    paths
}

async fn configure(agent: &Agent, mut config: Value) {
    config["report_interval_ms"] = 1000.into();
    write(agent, json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config })).await;
}

async fn write(agent: &Agent, entry: Value) {
    assert_eq!(agent.send("PUT", "/v1/config?enforced=60s", entry.to_string()).await.status, 200);
}

async fn printed(agent: &Agent, line: &str) -> String {
    run(&Vec::from_iter(line.split(' ').chain(["--http-addr", &agent.address()]))).await.stdout
}

/// Waits until the row of a service in `weft stat` has this state and protocol.
async fn until_listed(agent: &Agent, service: &str, state: &str, protocol: &str) {
    until_ok(&format!("{service} is {state} with {protocol}"), 10 * SECOND, async || {
        let text = printed(agent, &format!("stat {service}")).await;
        let row = text.lines().nth(1).unwrap_or_default();
        if row.split_whitespace().nth(1) == Some(state) && row.ends_with(protocol) { Ok(()) } else { Err(text) }
    })
    .await;
}

async fn until_answered(port: u16) {
    until("the service answers", 5 * SECOND, async || call_once(port).await.is_ok_and(|it| it.status == 200)).await;
}

#[tokio::test]
async fn requests_of_http1_are_counted_tapped_and_diagnosed() {
    let paths = start(json!({})).await;
    let application = Backend::http("api").await;
    let agent = &paths.agent;
    let path = paths.to_undeclared(application.port, &[Own(1), Envoy]).await;
    let service = &path.service;
    until_answered(path.port).await;
    until_listed(agent, service, "healthy", "http (detected)").await;
    let finding = format!(r#"write Kind = "service-defaults" Name = "{service}" Protocol = "http""#);
    assert!(printed(agent, "lint").await.contains(&finding));

    let scratch = Scratch::new();
    let tapped = tap(&scratch, agent, &[service]).await;
    until("the caller is tapped", 5 * SECOND, async || {
        call_once(path.port).await.is_ok() && tapped.log().contains('→')
    })
    .await;
    assert!(tapped.log().contains(&format!("web-2 → {service}  GET /")), "{}", tapped.log());
    application.fail(Failure::Status);
    let mut connection = TcpStream::connect(("127.0.0.1", path.port)).await.unwrap();
    for _ in 0..100 {
        assert!(exchange(&mut connection, b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap().contains(" 503 "));
    }
    until_listed(agent, service, "failing", "http (detected)").await;
    let until_counted = async |errors: u64| {
        until_ok("each request is counted", 5 * SECOND, async || {
            let edge = agent.get("/v1/weft/edges").await["Edges"][0].clone();
            let is_exact = edge["Requests"] == application.seen() && edge["Errors"] == errors;
            if is_exact && edge["P50"].is_number() { Ok(()) } else { Err(edge.to_string()) }
        })
        .await
    };
    until_counted(100).await;
    let diagnosis = printed(agent, &format!("troubleshoot web-2 {service}")).await;
    assert!(
        diagnosis.contains("has detected http") && diagnosis.contains("itself answers with a status of 5xx"),
        "{diagnosis}"
    );
    application.fail(Failure::Reset);
    assert!(call_once(path.port).await.is_err());
    until_counted(101).await;
}

#[tokio::test]
async fn a_tcp_service_whose_application_is_down_is_failing() {
    let paths = start(json!({})).await;
    for called in [Own(1), Envoy] {
        let path = paths.to_undeclared(free_port(), &[Own(1), called]).await;
        for _ in 0..20 {
            let greeting = async { TcpStream::connect(("127.0.0.1", path.port)).await?.read(&mut [0]).await };
            assert_eq!(greeting.await.unwrap_or_default(), 0);
        }
        until_listed(&paths.agent, &path.service, "failing", "").await;
    }
}

#[tokio::test]
async fn a_service_whose_requests_nobody_counts_is_not_healthy() {
    let paths = start(json!({})).await;
    let application = Backend::http("api").await;
    let of_envoy = paths.to_undeclared(application.port, &[Envoy, Own(1)]).await;
    until_answered(of_envoy.port).await;
    until_listed(&paths.agent, &of_envoy.service, "unknown", "unknown").await;
    write(&paths.agent, json!({ "Kind": "service-defaults", "Name": of_envoy.service, "Protocol": "tcp" })).await;
    until_listed(&paths.agent, &of_envoy.service, "healthy", "tcp").await;

    configure(&paths.agent, json!({ "protocol_detection": false })).await;
    let path = paths.to_undeclared(application.port, &[Own(1), Own(1)]).await;
    until_answered(path.port).await;
    until_listed(&paths.agent, &path.service, "unknown", "http (detected)").await;
}

#[tokio::test]
async fn each_stream_of_http2_gets_an_instance_and_stays_unchanged() {
    let paths = start(json!({})).await;
    let names = |head: http::request::Parts, _| {
        let names = Vec::from_iter(head.headers.keys().map(http::HeaderName::as_str)).join(" ");
        http::Response::new(Full::new(Bytes::from(names)))
    };
    let all = [Backend::answering(names).await, Backend::answering(names).await, Backend::answering(names).await];
    let agent = &paths.agent;
    let path = paths.to_undeclared(all[0].port, &[Own(2), Own(1)]).await;
    let service = &path.service;
    let _others =
        [paths.instance(service, all[1].port, &Envoy).await, paths.instance(service, all[2].port, &Own(1)).await];
    let shares = async |calls| {
        let before = all.each_ref().map(Backend::seen);
        for reply in http2_at_once(path.port, calls, b"x".into()).await? {
            (reply.status == 200).then_some(()).ok_or_else(|| reply.text())?;
            assert_eq!(reply.text(), "content-length");
        }
        Ok::<_, String>([0, 1, 2].map(|at| all[at].seen() - before[at]))
    };
    until("all instances answer", 5 * SECOND, async || shares(3).await == Ok([1; 3])).await;
    assert_eq!(shares(90).await, Ok([30; 3]));
    until_listed(agent, service, "healthy", "http2 (detected)").await;

    let _without_application = paths.instance(service, free_port(), &Own(1)).await;
    until("the caller knows four instances", 5 * SECOND, async || {
        path.caller.sum_of_stats("membership_total$").await >= 5
    })
    .await;
    assert_eq!(shares(90).await.unwrap().iter().sum::<usize>(), 90);

    let scratch = Scratch::new();
    let caller = tap(&scratch, agent, &["web-2"]).await;
    grpc(path.port, "/a.B/C").await.unwrap();
    until_tapped(&caller, &[&format!("web-2 → {service}, POST /a.B/C, 200, via_upstream")]).await;
    until_listed(agent, service, "healthy", "http2,grpc (detected)").await;

    write(agent, json!({ "Kind": "service-defaults", "Name": service, "Protocol": "tcp" })).await;
    let (undivided, _) =
        until_ok("an instance with an application answers", 5 * SECOND, async || shares(30).await).await;
    assert!(undivided.contains(&30), "{undivided:?}");
    write(agent, json!({ "Kind": "service-defaults", "Name": service })).await;
    assert!(shares(30).await.unwrap().iter().all(|share| *share > 0));
    let sources = json!([{ "Name": "*", "Permissions": [{ "Action": "allow", "HTTP": { "PathPrefix": "/" } }] }]);
    let permissions = json!({ "Kind": "service-intentions", "Name": service, "Sources": sources });
    // No rule depends on a detection: permissions deny all connections of a service without a declared protocol.
    write(agent, permissions).await;
    until("the open connections are closed", 5 * SECOND, async || shares(3).await.is_err()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn declaring_the_protocol_fails_no_call() {
    let paths = start(json!({})).await;
    let application = Backend::http("api").await;
    for (callee, is_envoy) in [(Own(1), false), (Envoy, true)] {
        let path = paths.to_undeclared(application.port, &[Own(1), callee]).await;
        until_answered(path.port).await;
        let port = path.port;
        let goes_on = Arc::new(AtomicBool::new(true));
        let client = |is_http2: bool| {
            let goes_on = Arc::clone(&goes_on);
            tokio::spawn(async move {
                let mut only = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
                let mut rate = tokio::time::interval(SECOND / 200);
                rate.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
                for _ in (0..20_000).take_while(|_| goes_on.load(Ordering::Relaxed)) {
                    rate.tick().await;
                    if is_http2 {
                        for reply in http2_at_once(port, 4, Vec::new()).await.unwrap() {
                            assert_eq!(reply.status, 200, "to Envoy: {is_envoy}: {}", reply.text());
                        }
                    } else {
                        let reply = exchange(&mut only, b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
                        assert!(reply.starts_with("HTTP/1.1 200 "), "to Envoy: {is_envoy}: {reply}");
                    }
                }
            })
        };
        // The proxy cannot tell that this connection carries HTTP, so it ends when the time for the former protocol is over.
        let mut undetected = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        undetected.write_all(b"GE").await.unwrap();
        let clients = [false, false, true].map(client);
        let before = application.seen();
        until("the clients call", 5 * SECOND, async || application.seen() > before + 30).await;
        write(&paths.agent, json!({ "Kind": "service-defaults", "Name": path.service, "Protocol": "http" })).await;
        assert_eq!(timeout(DEADLINE, undetected.read(&mut [0])).await.unwrap().unwrap_or_default(), 0);
        if is_envoy {
            path.callee.wait_drained().await;
        }
        let before = application.seen();
        until("the clients go on", 5 * SECOND, async || application.seen() > before + 300).await;
        assert!(!clients.iter().any(JoinHandle::is_finished), "a client has failed");
        goes_on.store(false, Ordering::Relaxed);
        futures::future::try_join_all(clients).await.unwrap();
        assert!(path.caller.sum_of_stats("^http.upstream.*downstream_rq_2xx$").await > 0);
    }
}

/// Writes each part when the former ones have arrived, and returns all that the other side sends. `own` and `other` count the
/// bytes that each side has received.
async fn converse(
    stream: TcpStream,
    (parts, waits): (Vec<Vec<u8>>, bool),
    own: &watch::Sender<usize>,
    mut other: watch::Receiver<usize>,
) -> Vec<u8> {
    let (mut reader, mut writer) = stream.into_split();
    let mut received = Vec::new();
    let write = async move {
        own.subscribe().wait_for(|count| !waits || *count > 0).await.unwrap();
        let mut written = 0;
        for part in parts {
            writer.write_all(&part).await.unwrap();
            written += part.len();
            other.wait_for(|count| *count >= written).await.unwrap();
        }
    };
    let read = async {
        while reader.read_buf(&mut received).await.unwrap() > 0 {
            own.send_replace(received.len());
        }
    };
    timeout(DEADLINE, async { tokio::join!(write, read) }).await.expect("each part arrives");
    received
}

#[tokio::test(flavor = "multi_thread")]
async fn any_other_bytes_arrive_unchanged_in_any_split() {
    const PIECES: [&[u8]; 12] = [
        b"GET / HTTP/1.1\r\n",
        b"HEAD / HTTP/1.0\r\n\r\n",
        b"CONNECT a:1 HTTP/1.1\r\n\r\n",
        b"HTTP/1.1 200 OK\r\n",
        b"HTTP/1.1 101 Up\r\n\r\n",
        b"content-length: 7\r\n",
        b"transfer-encoding: chunked\r\n\r\n",
        b"\r\n",
        b"0\r\n",
        b"PRI * HTTP/2.0\r\n\r\nS!",
        b"\0\0\0\x04\0\0\0\0\0",
        b"220 ready\r\n",
    ];
    let (accepted, mut servers) = mpsc::channel(1);
    let port = serve(move |stream| {
        let accepted = accepted.clone();
        async move { accepted.send(stream).await }
    });
    let paths = start(json!({})).await;
    let port = port.await;
    let mut random = seeded();
    let path = paths.to_undeclared(port, &[Own(1), Own(1)]).await;
    until("the caller knows the instance", 5 * SECOND, async || {
        path.caller.sum_of_stats("membership_healthy$").await >= 2
    })
    .await;
    let mut conversations = Vec::new();
    for _ in 0..300 {
        let [of_client, of_server] = [(); 2].map(|()| {
            let mut bytes = Vec::new();
            for _ in 0..random.random_range(1..10) {
                let length = if random.random_ratio(1, 20) { 70_000 } else { 9 };
                match PIECES.get(random.random_range(0..14)) {
                    Some(piece) => bytes.extend(*piece),
                    None => bytes.extend((0..length).map(|_| random.random::<u8>())),
                }
            }
            let cut = |_| random.random_range(1..=bytes.len());
            let mut ends = Vec::from_iter((0..4).map(cut).chain([0, bytes.len()]));
            ends.sort_unstable();
            ends.dedup();
            Vec::from_iter(ends.windows(2).map(|range| bytes[range[0]..range[1]].to_vec()))
        });
        let client = TcpStream::connect(("127.0.0.1", path.port)).await.unwrap();
        client.set_nodelay(true).unwrap();
        let server = servers.recv().await.unwrap();
        let waiting = random.random_range(0..3);
        conversations.push(tokio::spawn(async move {
            let sent = (of_server.concat(), of_client.concat());
            let [at_client, at_server] = [(); 2].map(|()| watch::Sender::new(0));
            let received = tokio::join!(
                converse(client, (of_client, waiting == 0), &at_client, at_server.subscribe()),
                converse(server, (of_server, waiting == 1), &at_server, at_client.subscribe())
            );
            assert!(
                received == sent,
                "{:?}",
                [sent.0, sent.1].map(|bytes| bytes[..bytes.len().min(200)].escape_ascii().to_string())
            );
        }));
    }
    futures::future::try_join_all(conversations).await.unwrap();
}
