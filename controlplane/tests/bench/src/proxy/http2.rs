//! A minimal HTTP/2 client and server with constant, pre-encoded requests and responses, to use little CPU time.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::entry::{Entry, Stream};
use super::load::{ANSWER, STREAMS};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Status 200 in HPACK's static table.
const OK: u8 = 0x88;

/// The initial flow-control window (RFC 9113, 6.9.2).
const WINDOW: usize = 65_535;

/// Frame types.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

/// Frame flags.
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

struct Frame<'a> {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: &'a [u8],
}

impl Frame<'_> {
    fn ends_stream(&self) -> bool {
        matches!(self.kind, DATA | HEADERS) && self.flags & END_STREAM != 0
    }

    /// Whether a HEADERS frame starts with status 200, after optional updates of the dynamic table's size.
    fn is_ok(&self) -> bool {
        self.payload.iter().find(|&&byte| byte & 0xe0 != 0x20) == Some(&OK)
    }

    /// The increment of a WINDOW_UPDATE frame.
    fn number(&self) -> u32 {
        self.payload.first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes) & 0x7fff_ffff)
    }
}

/// An HTTP/2 connection with buffers for received bytes, of which `read` are processed, and for the next write.
struct Connection {
    stream: Stream,
    received: Vec<u8>,
    read: usize,
    out: Vec<u8>,
}

impl Connection {
    fn new(stream: Stream) -> Self {
        Self { stream, received: Vec::with_capacity(64 << 10), read: 0, out: Vec::with_capacity(64 << 10) }
    }

    fn put(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        put(&mut self.out, kind, flags, stream, payload);
    }

    /// Writes the output buffer to the connection, then reads from it. Returns false if the connection is closed.
    async fn exchange(&mut self) -> anyhow::Result<bool> {
        self.stream.write_all(&self.out).await?;
        self.stream.flush().await?;
        self.out.clear();
        self.received.drain(..self.read);
        self.read = 0;
        Ok(self.stream.read_buf(&mut self.received).await? > 0)
    }

    /// The next complete frame. SETTINGS and PING frames are acknowledged.
    fn next(&mut self) -> Option<Frame<'_>> {
        let rest = &self.received[self.read..];
        let (head, rest) = rest.split_first_chunk::<9>()?;
        let [a, b, c, kind, flags, stream @ ..] = *head;
        let payload = rest.get(..u32::from_be_bytes([0, a, b, c]) as usize)?;
        self.read += head.len() + payload.len();
        if matches!(kind, SETTINGS | PING) && flags & ACK == 0 {
            put(&mut self.out, kind, ACK, 0, if kind == PING { payload } else { &[] });
        }
        Some(Frame { kind, flags, stream: u32::from_be_bytes(stream), payload })
    }
}

fn put(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    let [_, length @ ..] = (payload.len() as u32).to_be_bytes();
    out.extend_from_slice(&length);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
}

/// The client side of an HTTP/2 connection.
pub(super) struct Caller {
    connection: Connection,
    next_stream: u32,
    request: Vec<u8>,
}

impl Caller {
    pub(super) fn new(stream: Stream, entry: &Entry) -> Self {
        let mut connection = Connection::new(stream);
        connection.out.extend_from_slice(PREFACE);
        connection.put(SETTINGS, 0, 0, &[]);
        // Open the flow-control window to its maximum, so that it needs no more updates.
        connection.put(WINDOW_UPDATE, 0, 0, &(0x7fff_ffff - WINDOW as u32).to_be_bytes());
        Self { connection, next_stream: 1, request: request(entry) }
    }

    fn send_request(&mut self) -> u32 {
        let stream = self.next_stream;
        self.connection.put(HEADERS, END_HEADERS | END_STREAM, stream, &self.request);
        self.next_stream += 2;
        stream
    }

    /// Keeps `STREAMS` requests in flight until the deadline, and returns the duration of each.
    pub(super) async fn call(&mut self, until: Instant) -> anyhow::Result<Vec<Duration>> {
        let start = Instant::now();
        let mut open: HashMap<_, _> = (0..STREAMS).map(|_| (self.send_request(), start)).collect();
        let mut times = Vec::new();
        let mut bytes = 0;
        while !open.is_empty() {
            ensure!(self.connection.exchange().await?, "the connection was closed before all responses");
            let now = Instant::now();
            while let Some(frame) = self.connection.next() {
                match frame.kind {
                    HEADERS if !frame.is_ok() => bail!("unexpected response: {}", frame.payload.escape_ascii()),
                    RST_STREAM | GOAWAY => bail!("unexpected RST_STREAM or GOAWAY: {}", frame.payload.escape_ascii()),
                    DATA => bytes += frame.payload.len(),
                    _ => {}
                }
                if frame.ends_stream() {
                    let stream = frame.stream;
                    times.extend(open.remove(&stream).map(|start| now - start));
                    if now < until {
                        open.insert(self.send_request(), now);
                    }
                }
            }
        }
        ensure!(
            bytes == times.len() * ANSWER,
            "expected {ANSWER} bytes per response, found {bytes} bytes in {} responses",
            times.len()
        );
        Ok(times)
    }
}

/// The header block of a `GET` for the first URL of an entry, with the indexes of HPACK's static table.
fn request(entry: &Entry) -> Vec<u8> {
    let literal = |name: u8, value: &str| [&[name, value.len() as u8], value.as_bytes()].concat();
    let (host, path) = &entry.urls[0];
    let scheme = if entry.server_name.is_some() { 0x87 } else { 0x86 };
    [vec![0x82, scheme], if path == "/" { vec![0x84] } else { literal(4, path) }, literal(1, host)].concat()
}

/// Answers HTTP/2 requests until the client closes the connection.
pub(super) async fn serve(stream: Stream) -> anyhow::Result<()> {
    // Status 200, and content-length by its index in HPACK's static table.
    let length = ANSWER.to_string();
    let head = [&[OK, 0x0f, 0x0d, length.len() as u8], length.as_bytes()].concat();
    let body = [b'a'; ANSWER];
    let mut connection = Connection::new(stream);
    connection.put(SETTINGS, 0, 0, &[]);
    let mut preface = [0; PREFACE.len()];
    connection.stream.read_exact(&mut preface).await?;
    let mut window = WINDOW;
    let mut asked = Vec::new();
    while connection.exchange().await? {
        while let Some(frame) = connection.next() {
            if frame.ends_stream() {
                asked.push(frame.stream);
            } else if frame.kind == WINDOW_UPDATE && frame.stream == 0 {
                window += frame.number() as usize;
            }
        }
        let answered = asked.len().min(window / ANSWER);
        window -= answered * ANSWER;
        for stream in asked.drain(..answered) {
            connection.put(HEADERS, END_HEADERS, stream, &head);
            connection.put(DATA, END_STREAM, stream, &body);
        }
    }
    Ok(())
}
