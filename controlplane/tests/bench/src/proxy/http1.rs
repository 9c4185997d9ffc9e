//! A minimal HTTP/1.1 client and server with constant requests and responses, to use little CPU time.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Protocol;
use super::entry::{Entry, Stream, Url};
use super::load::{ANSWER, BULK_ANSWER, Load, PACE};

const LAST_REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: api\r\nconnection: close\r\n\r\n";
const BULK_REQUEST: &[u8] = b"GET /bulk HTTP/1.1\r\nhost: api\r\n\r\n";

const HEAD_END: &[u8] = b"\r\n\r\n";

/// Buffer size for a head with the headers that proxies add.
const ROOM: usize = 8 << 10;

/// The client side of an HTTP/1.1 connection.
pub(super) struct Caller {
    stream: Stream,
    entry: Entry,
    requests: Vec<Vec<u8>>,
}

impl Caller {
    pub(super) fn new(stream: Stream, entry: Entry) -> Self {
        Self { stream, requests: entry.urls.iter().map(request).collect(), entry }
    }

    /// Sends requests one after the other until the deadline, at least one, and returns the duration of each.
    pub(super) async fn call(&mut self, load: Load, until: Instant) -> anyhow::Result<Vec<Duration>> {
        let (fixed, length) = match load {
            Load::Requests | Load::Paced => (None, ANSWER),
            Load::Connections => (Some(LAST_REQUEST), ANSWER),
            Load::Bulk => (Some(BULK_REQUEST), BULK_ANSWER),
        };
        let mut times = Vec::new();
        let mut buffer = vec![0; length + ROOM];
        let mut start = Instant::now();
        let mut pace = tokio::time::interval(PACE);
        loop {
            match load {
                Load::Connections => self.stream = self.entry.connect(Protocol::Http1).await?,
                Load::Paced => start = pace.tick().await.into_std(),
                Load::Requests | Load::Bulk => {}
            }
            send(&mut self.stream, fixed.unwrap_or(&self.requests[times.len() % self.requests.len()])).await?;
            read_answer(&mut self.stream, &mut buffer, length).await?;
            let end = Instant::now();
            times.push(end - start);
            start = end;
            if end >= until {
                return Ok(times);
            }
        }
    }
}

/// Makes one call, and returns the status of its response.
pub(super) async fn status(stream: &mut Stream, url: &Url) -> anyhow::Result<u16> {
    send(stream, &request(url)).await?;
    let mut response = Vec::with_capacity(ROOM);
    loop {
        ensure!(stream.read_buf(&mut response).await? > 0, "the connection was closed before the response");
        let Some(end) = end_of_head(&response) else { continue };
        let head = std::str::from_utf8(&response[..end])?;
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        if response.len() >= end + length.context("a response has no content-length")?.parse::<usize>()? {
            return Ok(head.split(' ').nth(1).unwrap_or_default().parse()?);
        }
    }
}

fn request((host, path): &Url) -> Vec<u8> {
    format!("GET {path} HTTP/1.1\r\nhost: {host}\r\n\r\n").into_bytes()
}

async fn send(stream: &mut Stream, message: &[u8]) -> std::io::Result<()> {
    stream.write_all(message).await?;
    stream.flush().await
}

async fn read_answer(stream: &mut Stream, buffer: &mut [u8], length: usize) -> anyhow::Result<()> {
    let mut filled = 0;
    let mut whole = None;
    while whole != Some(filled) {
        let read = stream.read(&mut buffer[filled..]).await?;
        ensure!(read > 0, "the connection was closed before the response");
        filled += read;
        whole = whole.or_else(|| end_of_head(&buffer[..filled]).map(|end| end + length));
        if whole.is_some_and(|whole| whole < filled) || !buffer.starts_with(b"HTTP/1.1 200") {
            bail!("unexpected response: {}", buffer[..filled.min(300)].escape_ascii());
        }
    }
    Ok(())
}

fn end_of_head(text: &[u8]) -> Option<usize> {
    text.windows(HEAD_END.len()).position(|bytes| bytes == HEAD_END).map(|place| place + HEAD_END.len())
}

/// Answers requests without bodies until the client closes the connection.
pub(super) async fn serve(mut stream: Stream) -> anyhow::Result<()> {
    static ANSWERS: LazyLock<[Vec<u8>; 2]> = LazyLock::new(|| {
        let head = |length| format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n").into_bytes();
        [ANSWER, BULK_ANSWER].map(|length| [head(length), vec![b'a'; length]].concat())
    });
    let mut buffer = [0; ROOM];
    let mut filled = 0;
    loop {
        let read = stream.read(&mut buffer[filled..]).await?;
        if read == 0 {
            return Ok(());
        }
        filled += read;
        while let Some(end) = end_of_head(&buffer[..filled]) {
            send(&mut stream, &ANSWERS[usize::from(buffer.starts_with(b"GET /bulk"))]).await?;
            buffer.copy_within(end..filled, 0);
            filled -= end;
        }
    }
}
