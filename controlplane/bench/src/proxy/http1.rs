//! A minimal HTTP/1.1 client and server with constant requests and responses, to use little CPU time.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::load::{ANSWER, BULK_ANSWER, Load};

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: api\r\n\r\n";
const LAST_REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: api\r\nconnection: close\r\n\r\n";
const BULK_REQUEST: &[u8] = b"GET /bulk HTTP/1.1\r\nhost: api\r\n\r\n";

const HEAD_END: &[u8] = b"\r\n\r\n";

/// Buffer size for a head with the headers that proxies add.
const ROOM: usize = 8 << 10;

/// Sends requests one after the other until the deadline, at least one, and returns the duration of each.
pub(super) async fn call(stream: &mut TcpStream, load: Load, until: Instant) -> anyhow::Result<Vec<Duration>> {
    let (request, length) = match load {
        Load::Requests => (REQUEST, ANSWER),
        Load::Connections => (LAST_REQUEST, ANSWER),
        Load::Bulk => (BULK_REQUEST, BULK_ANSWER),
    };
    let (mut times, mut buffer, mut start) = (Vec::new(), vec![0; length + ROOM], Instant::now());
    let entry = stream.peer_addr()?;
    loop {
        if load == Load::Connections {
            *stream = TcpStream::connect(entry).await?;
        }
        stream.write_all(request).await?;
        read_answer(stream, &mut buffer, length).await?;
        let end = Instant::now();
        times.push(end - start);
        start = end;
        if end >= until {
            return Ok(times);
        }
    }
}

async fn read_answer(stream: &mut TcpStream, buffer: &mut [u8], length: usize) -> anyhow::Result<()> {
    let (mut filled, mut whole) = (0, None);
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
pub(super) async fn serve(mut stream: TcpStream) -> anyhow::Result<()> {
    static ANSWERS: LazyLock<[Vec<u8>; 2]> = LazyLock::new(|| {
        let head = |length| format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n").into_bytes();
        [ANSWER, BULK_ANSWER].map(|length| [head(length), vec![b'a'; length]].concat())
    });
    let (mut buffer, mut filled) = ([0; ROOM], 0);
    loop {
        let read = stream.read(&mut buffer[filled..]).await?;
        if read == 0 {
            return Ok(());
        }
        filled += read;
        while let Some(end) = end_of_head(&buffer[..filled]) {
            stream.write_all(&ANSWERS[usize::from(buffer.starts_with(b"GET /bulk"))]).await?;
            buffer.copy_within(end..filled, 0);
            filled -= end;
        }
    }
}
