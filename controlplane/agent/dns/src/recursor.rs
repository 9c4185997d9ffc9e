//! Forwards requests for names outside weft's domain to recursors, and returns their responses unchanged.

use std::net::SocketAddr;
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, Record, RecordType};
use rand::seq::SliceRandom;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use crate::settings::{Order, Settings};
use crate::truncate::Transport;

/// The bits of the response code in the fourth byte of a DNS message (RFC 1035, 4.1.1).
const CODE: u8 = 0x0f;
const NO_ERROR: u8 = 0;
const NXDOMAIN: u8 = 3;

/// The TC flag (truncated) in the third byte of a DNS message.
const TRUNCATED: u8 = 0x02;

/// Asks one recursor after the other until a response says that the name exists or does not exist; `None` if no
/// recursor gives such a response. `size_limit` is the maximum size of the response in bytes.
pub(crate) async fn ask(
    settings: &Settings,
    request: &[u8],
    transport: Transport,
    size_limit: usize,
) -> Option<Vec<u8>> {
    let mut recursors = settings.recursors.clone();
    if settings.recursor_order == Order::Random {
        recursors.shuffle(&mut rand::rng());
    }
    for recursor in recursors {
        match ask_one(recursor, request, transport, size_limit, settings.recursor_timeout).await {
            Ok(response) if is_useful(&response) => return Some(response),
            Ok(_) => tracing::debug!(%recursor, "a recursor failed or refused the request"),
            Err(error) => tracing::debug!(%recursor, %error, "a recursor did not answer"),
        }
    }
    None
}

/// Resolves a name outside weft's domain through the recursors. Empty if none of them answers.
pub(crate) async fn resolve(settings: &Settings, name: Name, kind: RecordType) -> Vec<Record> {
    let mut message = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(name, kind));
    let Ok(request) = message.to_vec() else { return Vec::new() };
    let Some(response) = ask(settings, &request, Transport::Udp, usize::MAX).await else { return Vec::new() };
    Message::from_vec(&response).map(|message| message.answers).unwrap_or_default()
}

/// Whether the response says that the name exists or does not exist. After any other response, the next recursor is
/// asked.
fn is_useful(response: &[u8]) -> bool {
    response.get(3).is_some_and(|flags| matches!(flags & CODE, NO_ERROR | NXDOMAIN))
}

/// Asks one recursor. A truncated response over UDP is requested again over TCP (RFC 2181, 9). If that fails, or the
/// client cannot receive the full response, the truncated one is returned.
async fn ask_one(
    recursor: SocketAddr,
    request: &[u8],
    transport: Transport,
    size_limit: usize,
    time_limit: Duration,
) -> std::io::Result<Vec<u8>> {
    if transport == Transport::Tcp {
        return timeout(time_limit, over_tcp(recursor, request)).await?;
    }

    let response = timeout(time_limit, over_udp(recursor, request)).await??;
    let is_truncated = response.get(2).is_some_and(|flags| flags & TRUNCATED != 0);
    if is_truncated
        && let Ok(Ok(complete)) = timeout(time_limit, over_tcp(recursor, request)).await
        && complete.len() <= size_limit
    {
        return Ok(complete);
    }
    Ok(response)
}

async fn over_udp(recursor: SocketAddr, request: &[u8]) -> std::io::Result<Vec<u8>> {
    let any: SocketAddr = if recursor.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { ([0; 16], 0).into() };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(recursor).await?;
    socket.send(request).await?;
    let mut buffer = vec![0; usize::from(u16::MAX)];
    loop {
        let length = socket.recv(&mut buffer).await?;
        // Ignore datagrams that are not responses to this request.
        if buffer.get(..2) == request.get(..2) && length >= 12 {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

async fn over_tcp(recursor: SocketAddr, request: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(recursor).await?;
    stream.write_u16(u16::try_from(request.len()).map_err(std::io::Error::other)?).await?;
    stream.write_all(request).await?;
    let mut response = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut response).await?;
    Ok(response)
}
