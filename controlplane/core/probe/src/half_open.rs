//! Connections that end before the last packet of TCP's handshake. The listening program is never woken, so it logs
//! nothing, counts nothing and bans nobody. No privileges are needed.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use std::{fmt, io};

use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::task::Reply;
use crate::{ProbeError, is_routable, rate, survey};

/// How long a probe waits. This covers one repetition of a lost SYN.
pub const ANSWER_MAX: Duration = Duration::from_millis(1300);
/// How long the connection that leaves a trace waits. The traces of the others last for a second.
const TRACE_MAX: Duration = Duration::from_millis(400);

/// What has happened to a SYN.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ProbeAnswer"))]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    Accepted,
    Refused,
    Silent,
    Unreachable,
    /// Nothing was sent, because the address belongs to the prober's own network namespace.
    Own,
}

/// The result of probing one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    pub to: SocketAddr,
    pub answer: Answer,
    /// The source of a connection that stays in the socket table of the accepting machine for a second.
    pub trace: Option<SocketAddr>,
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Accepted => "the connection is accepted",
            Self::Refused => "the connection is refused",
            Self::Silent => "the connection times out",
            Self::Unreachable => "there is no route, or a firewall rejects the connection",
            Self::Own => "the address is the prober's own",
        })
    }
}

/// Probes addresses of other network namespaces, all at the same time.
///
/// # Errors
/// An address is link-local or the like, the rate limit is reached, or this machine cannot open a socket.
pub async fn probe_all(addresses: &[SocketAddr]) -> Result<Vec<Probe>, ProbeError> {
    addresses.iter().try_for_each(|to| check(to.ip()))?;
    rate::admit(addresses.len()).await?;

    let own = survey::addresses()?;
    let probes = try_join_all(addresses.iter().map(|&to| probe(to, &own))).await?;
    // Traces come last, because they would vanish during the wait for a silent address.
    Ok(try_join_all(probes.into_iter().map(leave_trace)).await?)
}

/// # Errors
/// No instance can have this address. The metadata services of clouds have such addresses.
pub fn check(ip: IpAddr) -> Result<(), ProbeError> {
    if ip.is_loopback() || is_routable(ip) { Ok(()) } else { Err(ProbeError::Forbidden(ip)) }
}

async fn probe(to: SocketAddr, own: &[IpAddr]) -> io::Result<Probe> {
    let is_own = to.ip().is_loopback() || own.contains(&to.ip().to_canonical());
    let answer = if is_own { Answer::Own } else { answer_of(connect(to)).await? };
    Ok(Probe { to, answer, trace: None })
}

async fn leave_trace(probe: Probe) -> io::Result<Probe> {
    if probe.answer != Answer::Accepted {
        return Ok(probe);
    }
    let Ok(Ok(stream)) = timeout(TRACE_MAX, connect(probe.to)).await else { return Ok(probe) };

    // The reset now stays on this machine. The peer gets one when it repeats its answer, after a second.
    let source = stream.local_addr()?;
    let is_kept = SockRef::from(&stream).bind_device(Some(b"lo".as_slice())).is_ok();
    Ok(Probe { trace: is_kept.then_some(source), ..probe })
}

/// Opens a connection that stays half-open if it is dropped within 200 ms.
///
/// # Errors
/// As for any connection.
pub async fn connect(to: SocketAddr) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    withhold_acknowledgement(&socket)?;

    // Bound sockets share no port, so the port identifies a probe even after a translation of its source address.
    let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    socket.bind(SocketAddr::new(any, 0))?;
    socket.connect(to).await
}

fn withhold_acknowledgement(socket: &TcpSocket) -> io::Result<()> {
    let socket = SockRef::from(socket);
    socket.set_tcp_quickack(false)?;
    socket.set_linger(Some(Duration::ZERO))
}

tokio::task_local! {
    static PROBING: ();
}

/// Makes a socket's connection half-open if this is called within [`answer_of`]. With it, a probe can run the very code
/// that opens real connections.
///
/// # Errors
/// The kernel refuses an option.
pub fn prepare_if_probing(socket: &TcpSocket) -> io::Result<()> {
    PROBING.try_with(|()| withhold_acknowledgement(socket)).unwrap_or(Ok(()))
}

/// Waits for a connection, and drops it.
///
/// # Errors
/// The attempt has failed for a reason that says nothing about the network.
pub async fn answer_of(connecting: impl Future<Output = io::Result<TcpStream>>) -> io::Result<Answer> {
    match timeout(ANSWER_MAX, PROBING.scope((), connecting)).await {
        Ok(Ok(_)) => Ok(Answer::Accepted),
        Ok(Err(error)) => answer_of_error(error),
        Err(_) => Ok(Answer::Silent),
    }
}

/// Like [`answer_of`], with the source address of an accepted connection.
///
/// # Errors
/// As for [`answer_of`].
pub async fn reply_of(connecting: impl Future<Output = io::Result<TcpStream>>) -> io::Result<Reply> {
    let mut source = None;
    let noting_source = async {
        let stream = connecting.await?;
        source = Some(stream.local_addr()?.ip());
        Ok::<_, io::Error>(stream)
    };
    let answer = answer_of(noting_source).await?;
    Ok(source.map_or(Reply::NotConnected(answer), Reply::Connected))
}

/// # Errors
/// The error says nothing about the network.
pub fn answer_of_error(error: io::Error) -> io::Result<Answer> {
    use io::ErrorKind::{AddrNotAvailable, ConnectionRefused, HostUnreachable, NetworkUnreachable, PermissionDenied};
    /// `EAFNOSUPPORT`: the kernel lacks IPv6.
    const UNSUPPORTED_FAMILY: i32 = 97;

    if error.kind() == ConnectionRefused {
        return Ok(Answer::Refused);
    }
    let has_no_way = [HostUnreachable, NetworkUnreachable, PermissionDenied, AddrNotAvailable].contains(&error.kind());
    if has_no_way || error.raw_os_error() == Some(UNSUPPORTED_FAMILY) { Ok(Answer::Unreachable) } else { Err(error) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_listener_answers_a_probe_but_has_nothing_to_accept() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();

        assert_eq!(answer_of(connect(address)).await.unwrap(), Answer::Accepted);
        assert_eq!(listener.accept().unwrap_err().kind(), io::ErrorKind::WouldBlock);
        assert_eq!(probe_all(&[address]).await.unwrap()[0].answer, Answer::Own);
    }

    #[test]
    fn only_addresses_that_an_instance_can_have_pass_the_check() {
        for ip in ["169.254.0.1", "::ffff:169.254.0.1", "fe80::1", "0.0.0.0", "::", "224.0.0.1", "255.255.255.255"] {
            assert!(check(ip.parse().unwrap()).is_err(), "{ip}");
        }
        for ip in ["192.0.2.1", "127.0.0.1", "2001:db8::1"] {
            assert!(check(ip.parse().unwrap()).is_ok(), "{ip}");
        }
    }
}
