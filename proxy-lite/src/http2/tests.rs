//! Tests with two HTTP/2 sessions that talk to each other, and with single invalid frames.

use std::sync::LazyLock;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use tokio::time::Instant;
use weft_testkit::seeded;

use super::frame::{self, Code, Kind, flag};
use super::hpack::Encoder;
use super::session::{PREFACE, PROBING_PING, ResetCause, Session};

/// The time stands still in these tests.
static NOW: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Transfers the output of each HTTP/2 session to the other one in pieces of any size, until both have no more output.
fn settle(one: &mut Session, other: &mut Session, waiting: &mut [Vec<u8>; 2], rng: &mut SmallRng) {
    loop {
        waiting[0].extend(one.take_output(false));
        waiting[1].extend(other.take_output(false));
        if waiting.iter().all(Vec::is_empty) {
            return;
        }
        for (bytes, to) in waiting.iter_mut().zip([&mut *other, &mut *one]) {
            let mut seen = 0;
            while seen < bytes.len() {
                seen = (seen + rng.random_range(1..20_000)).min(bytes.len());
                let taken = to.receive(&bytes[..seen], *NOW);
                bytes.drain(..taken);
                seen -= taken;
            }
        }
    }
}

/// Takes the received input of an HTTP/2 stream.
fn read(session: &mut Session, id: u32) -> Vec<u8> {
    let pieces = std::iter::repeat_with(|| session.read(id, *NOW));
    pieces.take_while(|piece| !piece.is_empty()).collect::<Vec<_>>().concat()
}

#[test]
fn messages_of_many_streams_arrive_complete_in_any_pieces() {
    let mut rng = seeded();
    let mut client = Session::client(None, *NOW);
    let mut server = Session::server(None, *NOW);
    let mut waiting = [Vec::new(), Vec::new()];
    for _ in 0..20 {
        let body: Vec<u8> = (0..rng.random_range(0..600_000)).map(|index| index as u8).collect();
        let ids: Vec<u32> = (0..rng.random_range(1..50)).map(|_| client.open(*NOW).unwrap()).collect();
        let mut sent: Vec<(u32, usize, Vec<u8>)> = ids.iter().map(|id| (*id, 0, Vec::new())).collect();
        for id in &ids {
            client.write_head(*id, format!("POST /{id} HTTP/1.1\r\nhost: a\r\n\r\n").as_bytes(), false);
        }
        while sent.iter().any(|(id, ..)| !server.streams.get(id).is_some_and(|stream| stream.has_ended)) {
            for (id, written, got) in &mut sent {
                if !client.streams[id].is_finished && !client.streams[id].is_sending() {
                    let part = &body[*written..(*written + rng.random_range(1..100_000)).min(body.len())];
                    let is_last = *written + part.len() == body.len();
                    client.send(*id, part.to_vec(), is_last);
                    *written += part.len();
                }
                if server.streams.contains_key(id) {
                    got.extend(read(&mut server, *id));
                }
            }
            settle(&mut client, &mut server, &mut waiting, &mut rng);
        }
        for (id, _, mut got) in sent {
            got.extend(read(&mut server, id));
            let head = format!("POST /{id} HTTP/1.1\r\nhost: a\r\n\r\n");
            assert!(got.starts_with(head.as_bytes()) && got[head.len()..] == body);
            server.write_head(id, b"HTTP/1.1 200 OK\r\n\r\n", false);
            server.write_trailers(id, b"grpc-status: 0\r\n");
        }
        settle(&mut client, &mut server, &mut waiting, &mut rng);
        for id in ids {
            assert_eq!(read(&mut client, id), b"HTTP/1.1 200 OK\r\n\r\n");
            assert_eq!(client.streams[&id].trailers.as_deref(), Some(b"grpc-status: 0\r\n".as_slice()));
            client.close(id);
            server.close(id);
        }
        assert!(client.streams.is_empty() && server.streams.is_empty() && !client.is_over && !server.is_over);
        server.opened.clear();
    }
}

/// An HTTP/2 server session that has received the preface, settings, and the head of a request on stream 1.
fn server() -> Session {
    let mut server = Session::server(None, *NOW);
    let mut input = PREFACE.to_vec();
    frame::head(&mut input, 0, Kind::Settings, 0, 0);
    input.extend(request(1, 0));
    assert_eq!(server.receive(&input, *NOW), input.len());
    server.output.clear();
    server
}

fn frame(kind: Kind, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    frame::head(&mut frame, payload.len(), kind, flags, stream);
    [frame, payload.to_vec()].concat()
}

fn block(headers: &[(&str, &str)]) -> Vec<u8> {
    let mut block = Vec::new();
    let mut encoder = Encoder::new();
    headers.iter().for_each(|(name, value)| encoder.encode(name.as_bytes(), value.as_bytes(), &mut block));
    block
}

fn request(stream: u32, flags: u8) -> Vec<u8> {
    let block = block(&[(":method", "GET"), (":scheme", "http"), (":path", "/"), (":authority", "a")]);
    frame(Kind::Headers, flags | flag::END_HEADERS, stream, &block)
}

/// The last HTTP/2 frame that the session has sent: its kind, its first number (for GOAWAY the error code), and its
/// stream.
fn last(session: &Session) -> (Kind, u32, u32) {
    let mut rest = session.output.strip_prefix(PREFACE).unwrap_or(&session.output);
    let mut last = (Kind::Unknown, 0, 0);
    while let Ok(Some(frame)) = frame::Frame::read(rest) {
        let number = |at: usize| frame.payload.get(at..).and_then(frame::first).unwrap_or_default();
        last = (frame.kind, if frame.kind == Kind::GoAway { number(4) } else { number(0) }, frame.stream);
        rest = &rest[frame::HEAD + frame.payload.len()..];
    }
    last
}

#[test]
fn a_connection_error_ends_the_connection() {
    let long = vec![0; frame::SIZE_MAX + 1];
    for (name, code, input) in [
        ("data on no stream", Code::Protocol, frame(Kind::Data, 0, 0, b"a")),
        ("data before the head", Code::Protocol, frame(Kind::Data, 0, 3, b"a")),
        ("more padding than payload", Code::Protocol, frame(Kind::Data, flag::PADDED, 1, b"\x05a")),
        ("a frame that is too long", Code::FrameSize, frame(Kind::Data, 0, 1, &long)),
        ("a head on no stream", Code::Protocol, request(0, 0)),
        ("a stream id of the server", Code::Protocol, request(2, 0)),
        ("a damaged block", Code::Compression, frame(Kind::Headers, flag::END_HEADERS, 3, b"\xff\xff\xff\xff\xff")),
        ("half a head, then data", Code::Protocol, [frame(Kind::Headers, 0, 3, b""), request(5, 0)].concat()),
        ("a continuation of nothing", Code::Protocol, frame(Kind::Continuation, flag::END_HEADERS, 1, b"")),
        ("a priority of no stream", Code::Protocol, frame(Kind::Priority, 0, 0, &[0; 5])),
        ("a reset of no stream", Code::Protocol, frame(Kind::Reset, 0, 0, &[0; 4])),
        ("a reset of a stream that is idle", Code::Protocol, frame(Kind::Reset, 0, 9, &[0; 4])),
        ("a reset without a code", Code::FrameSize, frame(Kind::Reset, 0, 1, &[0; 3])),
        ("settings of a stream", Code::Protocol, frame(Kind::Settings, 0, 1, &[])),
        ("half a setting", Code::FrameSize, frame(Kind::Settings, 0, 0, &[0; 3])),
        ("an acknowledgement with settings", Code::FrameSize, frame(Kind::Settings, flag::ACK, 0, &[0; 6])),
        ("ENABLE_PUSH of 2", Code::Protocol, frame(Kind::Settings, 0, 0, &[0, 2, 0, 0, 0, 2])),
        ("a window that is too wide", Code::FlowControl, frame(Kind::Settings, 0, 0, &[0, 4, 0x80, 0, 0, 0])),
        ("MAX_FRAME_SIZE of 1", Code::Protocol, frame(Kind::Settings, 0, 0, &[0, 5, 0, 0, 0, 1])),
        ("a push", Code::Protocol, frame(Kind::PushPromise, 0, 1, &[0; 4])),
        ("a ping of a stream", Code::Protocol, frame(Kind::Ping, 0, 1, &[0; 8])),
        ("a ping of another size", Code::FrameSize, frame(Kind::Ping, 0, 0, &[0; 7])),
        ("GOAWAY on a stream", Code::Protocol, frame(Kind::GoAway, 0, 1, &[0; 8])),
        ("a window that grows by nothing", Code::Protocol, frame(Kind::WindowUpdate, 0, 0, &[0; 4])),
        ("a window that grows too much", Code::FlowControl, frame(Kind::WindowUpdate, 0, 0, &[0x7f, 0xff, 0xff, 0xff])),
        ("a window of a stream that is idle", Code::Protocol, frame(Kind::WindowUpdate, 0, 9, &[0, 0, 0, 1])),
    ] {
        let mut server = server();
        server.receive(&input, *NOW);
        assert_eq!(last(&server), (Kind::GoAway, code as u32, 0), "{name}");
        assert!(server.is_over && server.streams[&1].reset_cause == Some(ResetCause::ByPeer), "{name}");
    }
    let mut server = Session::server(None, *NOW);
    server.receive(&[PREFACE, &request(1, 0)].concat(), *NOW);
    assert_eq!(last(&server), (Kind::GoAway, Code::Protocol as u32, 0), "no settings");
}

#[test]
fn a_stream_error_ends_only_the_stream() {
    let headers = |stream, headers: &[(&str, &str)]| {
        let get = [(":method", "GET"), (":scheme", "http"), (":path", "/"), (":authority", "a")];
        frame(Kind::Headers, flag::END_HEADERS | flag::END_STREAM, stream, &block(&[&get[..], headers].concat()))
    };
    let ended = request(3, flag::END_STREAM);
    for (name, code, input) in [
        ("data behind the end", Code::StreamClosed, [ended.clone(), frame(Kind::Data, 0, 3, b"a")].concat()),
        ("a head behind the end", Code::StreamClosed, [ended, request(3, 0)].concat()),
        ("a head that is damaged", Code::Protocol, headers(3, &[("X", "a")])),
        ("less than was announced", Code::Protocol, headers(3, &[("content-length", "1")])),
        ("trailers that are no end", Code::Protocol, [request(3, 0), request(3, 0)].concat()),
        (
            "a window that grows by nothing",
            Code::Protocol,
            [request(3, 0), frame(Kind::WindowUpdate, 0, 3, &[0; 4])].concat(),
        ),
        (
            "a stream that depends on itself",
            Code::Protocol,
            [request(3, 0), frame(Kind::Priority, 0, 3, &[0, 0, 0, 3, 1])].concat(),
        ),
    ] {
        let mut server = server();
        server.receive(&input, *NOW);
        assert_eq!(last(&server), (Kind::Reset, code as u32, 3), "{name}");
        assert!(!server.is_over && server.streams[&1].reset_cause.is_none(), "{name}");
    }
}

#[test]
fn floods_of_useless_frames_end_the_connection() {
    for (name, input) in [
        ("pings", frame(Kind::Ping, 0, 0, &[0; 8])),
        ("settings", frame(Kind::Settings, 0, 0, &[])),
        ("empty data", frame(Kind::Data, 0, 1, &[])),
        ("priorities", frame(Kind::Priority, 0, 1, &[0; 5])),
        ("unknown frames", frame(Kind::Unknown, 0, 1, &[])),
        ("small windows", frame(Kind::WindowUpdate, 0, 1, &[0, 0, 0, 1])),
    ] {
        let mut server = server();
        server.receive(&input.repeat(10_000), *NOW);
        assert_eq!(last(&server), (Kind::GoAway, Code::EnhanceYourCalm as u32, 0), "{name}");
    }
    let mut server = server();
    for stream in (3..100_000).step_by(2).take_while(|_| !server.is_over).collect::<Vec<_>>() {
        server.receive(&[request(stream, 0), frame(Kind::Reset, 0, stream, &[0, 0, 0, 8])].concat(), *NOW);
        server.close(stream);
    }
    assert!(server.is_over, "requests that are cancelled");
    let mut server = self::server();
    let endless = [frame(Kind::Headers, 0, 3, b""), frame(Kind::Continuation, 0, 3, &[b'a'; 16_000]).repeat(100)];
    server.receive(&endless.concat(), *NOW);
    assert!(server.is_over, "an endless header block");
}

#[test]
fn a_drained_connection_completes_its_streams() {
    let mut rng = seeded();
    let mut client = Session::client(None, *NOW);
    let mut server = Session::server(None, *NOW);
    let mut waiting = [Vec::new(), Vec::new()];
    let first = client.open(*NOW).unwrap();
    client.write_head(first, b"GET / HTTP/1.1\r\nhost: a\r\n\r\n", true);
    server.drain();
    // The client sends this request before it receives the GOAWAY.
    let second = client.open(*NOW).unwrap();
    client.write_head(second, b"GET / HTTP/1.1\r\nhost: a\r\n\r\n", true);
    settle(&mut client, &mut server, &mut waiting, &mut rng);
    assert_eq!((client.open(*NOW), server.opened.len(), server.is_done()), (None, 2, false));
    for id in [first, second] {
        assert_eq!(client.streams[&id].reset_cause, None);
        server.write_head(id, b"HTTP/1.1 204 No Content\r\n\r\n", true);
        server.close(id);
    }
    settle(&mut client, &mut server, &mut waiting, &mut rng);
    assert!(server.is_done() && client.streams[&second].has_ended);
}

#[test]
fn a_ping_for_each_message_is_no_flood() {
    let mut server = server();
    let exchange = [frame(Kind::Data, 0, 1, b"message"), frame(Kind::Ping, 0, 0, &[0; 8])].concat();
    for _ in 0..20_000 {
        server.receive(&exchange, *NOW);
        read(&mut server, 1);
        server.take_output(false);
    }
    assert!(!server.is_draining);
}

/// The payloads of the PINGs that the session answers in its output.
fn answered_pings(session: &mut Session) -> Vec<Vec<u8>> {
    let output = session.take_output(false);
    let mut rest = output.as_slice();
    let mut payloads = Vec::new();
    while let Ok(Some(frame)) = frame::Frame::read(rest) {
        if frame.kind == Kind::Ping && frame.has(flag::ACK) {
            payloads.push(frame.payload.to_vec());
        }
        rest = &rest[frame::HEAD + frame.payload.len()..];
    }
    payloads
}

#[test]
fn a_bandwidth_probe_is_answered_with_data_after_small_messages_and_immediately_after_large_ones() {
    let mut server = server();
    let probe = frame(Kind::Ping, 0, 0, &PROBING_PING);
    server.write_head(1, b"HTTP/1.1 200 OK\r\n\r\n", false);

    server.receive(&probe, *NOW);
    for _ in 0..15 {
        server.send(1, vec![0; 1024], false);
        assert_eq!(answered_pings(&mut server).len(), 0);
    }
    server.send(1, vec![0; 20_000], false);
    assert_eq!(answered_pings(&mut server), [PROBING_PING]);

    server.receive(&probe, *NOW);
    assert_eq!(answered_pings(&mut server), [PROBING_PING]);
}

#[test]
fn a_keepalive_does_not_wait_for_a_bandwidth_probe_and_no_ping_stays_without_its_answer() {
    let mut server = server();
    let pings = [PROBING_PING, PROBING_PING, [0; 8]];

    server.receive(&pings.map(|payload| frame(Kind::Ping, 0, 0, &payload)).concat(), *NOW);
    assert_eq!(answered_pings(&mut server), pings);
}

#[test]
fn many_cancelled_requests_only_drain_the_connection() {
    let mut server = server();
    for stream in (3..6_000).step_by(2) {
        server.receive(&[request(stream, 0), frame(Kind::Reset, 0, stream, &[0, 0, 0, 8])].concat(), *NOW);
        server.close(stream);
    }
    assert!(server.is_draining && !server.is_over && server.streams[&1].is_open());
}

#[test]
fn a_client_leaves_a_connection_before_its_cancellations_look_like_an_attack() {
    for at_once in [1, 100, 1000] {
        let mut client = Session::client(None, *NOW);
        let mut cancelled = 0;
        client.receive(&frame(Kind::Settings, 0, 0, &[0, 3, 0, 0, 4, 0]), *NOW);
        while !client.is_draining {
            for id in Vec::from_iter((0..at_once).map_while(|_| client.open(*NOW))) {
                client.write_head(id, b"GET / HTTP/1.1\r\nhost: a\r\n\r\n", true);
                client.close(id);
                cancelled += 1;
            }
        }
        assert!((200..250).contains(&cancelled), "{at_once}: {cancelled}");
    }
}

#[test]
fn a_server_stops_reading_and_a_client_ends_the_connection_if_the_peer_reads_no_replies() {
    let ping = frame(Kind::Ping, 0, 0, &[0; 8]);
    let data = frame(Kind::Data, 0, 1, b"a");
    let flood = [data, ping.repeat(4)].concat().repeat(20_000);
    let mut server = server();
    server.receive(&flood, *NOW);
    assert!(!server.wants_input() && !server.is_over);
    let mut client = Session::client(None, *NOW);
    let id = client.open(*NOW).unwrap();
    client.write_head(id, b"GET / HTTP/1.1\r\nhost: a\r\n\r\n", true);
    let head = frame(Kind::Headers, flag::END_HEADERS, id, &block(&[(":status", "200")]));
    client.receive(&[frame(Kind::Settings, 0, 0, &[]), head, flood].concat(), *NOW);
    assert_eq!(last(&client), (Kind::GoAway, Code::EnhanceYourCalm as u32, 0));
}

#[test]
fn a_silent_peer_gets_a_ping_then_no_streams_and_is_left_at_last() {
    use super::session::{Keepalive, Liveness};
    let at = |seconds| *NOW + std::time::Duration::from_secs(seconds);
    let keepalive = Keepalive { interval: None, drain_after: at(5) - *NOW, close_after: at(60) - *NOW };
    let mut client = Session::client(Some(keepalive), *NOW);
    client.receive(&frame(Kind::Settings, 0, 0, &[]), *NOW);
    assert_eq!(client.check_liveness(at(100)), Liveness::Until(None), "nothing waits for the peer");
    client.open(at(100)).unwrap();
    assert_eq!(client.check_liveness(at(100)), Liveness::Until(Some(at(101))));
    assert_eq!((client.check_liveness(at(101)), last(&client).0), (Liveness::Until(Some(at(106))), Kind::Ping));
    client.receive(&frame(Kind::Ping, flag::ACK, 0, &[0; 8]), at(102));
    assert_eq!(client.check_liveness(at(106)), Liveness::Until(None));
    client.open(at(200)).unwrap();
    let seen = [201, 206, 206, 261].map(|seconds| client.check_liveness(at(seconds)));
    assert_eq!(
        seen,
        [Liveness::Until(Some(at(206))), Liveness::Silent, Liveness::Until(Some(at(261))), Liveness::Gone]
    );
    assert_eq!(client.open(at(206)), None);
}
