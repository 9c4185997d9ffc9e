//! DNS over TCP, for the clients that have got a truncated answer. They believe that they call their usual resolver, which
//! therefore gets their queries for other names.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::Name;
use nix::sys::socket::{setsockopt, sockopt::Priority};
use rustix::net::sockopt::{ip_original_dst, ipv6_original_dst};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::message::Message;
use super::{AGENT_TIMEOUT, DnsCache};
use crate::nftables::DNS_PORT;
use crate::transparent::namespace::Namespace;
use crate::transparent::rules::OF_CACHE;

const CONNECTIONS_MAX: usize = 256;
/// How long a client may be silent, and how long a connection to its resolver may last.
const IDLE_MAX: Duration = Duration::from_secs(5);
const FORWARDED_MAX: Duration = Duration::from_secs(300);
const PAUSE_AFTER_FAILED_ACCEPT: Duration = Duration::from_millis(100);

/// The listeners of one network namespace, which close when this is dropped.
pub(in crate::transparent) struct Retries {
    pub(in crate::transparent) port: u16,
    _tasks: JoinSet<()>,
}

impl Retries {
    /// Listens on a free port of loopback.
    pub(in crate::transparent) fn start(namespace: Namespace, cache: &DnsCache) -> io::Result<Self> {
        let bind = |ip: IpAddr, port: u16| {
            let listener = namespace.enter(|| std::net::TcpListener::bind((ip, port)))?;
            listener.set_nonblocking(true)?;
            TcpListener::from_std(listener)
        };
        let ipv4 = bind(Ipv4Addr::LOCALHOST.into(), 0)?;
        let port = ipv4.local_addr()?.port();
        let ipv6 = match bind(Ipv6Addr::LOCALHOST.into(), port) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
            // The namespace may lack IPv6.
            bound => bound.ok(),
        };

        let namespace = Arc::new(namespace);
        let mut tasks = JoinSet::new();
        for listener in [ipv4].into_iter().chain(ipv6) {
            weft_tasks::spawn_in(&mut tasks, accept(listener, Arc::clone(&namespace), cache.clone()));
        }
        Ok(Self { port, _tasks: tasks })
    }
}

async fn accept(listener: TcpListener, namespace: Arc<Namespace>, cache: DnsCache) {
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let Ok((client, _)) = listener.accept().await else {
            sleep(PAUSE_AFTER_FAILED_ACCEPT).await;
            continue;
        };

        // After an error, the client asks again.
        let serving = serve(client, Arc::clone(&namespace), cache.clone());
        weft_tasks::spawn_in(&mut connections, async { drop(timeout(FORWARDED_MAX, serving).await) });
    }
}

async fn serve(mut client: TcpStream, namespace: Arc<Namespace>, cache: DnsCache) -> io::Result<()> {
    let resolver: SocketAddr = if client.local_addr()?.is_ipv4() {
        ip_original_dst(&client)?.into()
    } else {
        ipv6_original_dst(&client)?.into()
    };
    if resolver.port() != DNS_PORT {
        return Ok(());
    }

    loop {
        let bytes = timeout(IDLE_MAX, read(&mut client)).await??;
        let Some(query) = Message::parse(&bytes).filter(|query| cache.is_of_mesh(&query.question.name)) else {
            let mut server = namespace.enter(|| socket_for(resolver))?.connect(resolver).await?;
            write(&mut server, &bytes).await?;
            return tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop);
        };

        let answer = cache.whole_answer(&query).await.or_else(|| cache.cached_answer(&query));
        let answer = answer.unwrap_or_else(|| cache.fallback_answer(&query));
        write(&mut client, &answer.to_bytes().ok_or(io::ErrorKind::InvalidData)?).await?;
    }
}

impl DnsCache {
    fn is_of_mesh(&self, name: &Name) -> bool {
        self.lock().domains.iter().any(|domain| Name::from_ascii(domain).is_ok_and(|domain| domain.zone_of(name)))
    }

    async fn whole_answer(&self, query: &Message) -> Option<Message> {
        let agent = self.lock().agent?;
        let mut answer = Message::parse(&timeout(AGENT_TIMEOUT, ask(agent, query)).await.ok()??)?;
        answer.header.metadata.recursion_available = true;
        (answer.is_answer_to(query) && answer.header.response_code != ResponseCode::ServFail).then_some(answer)
    }
}

/// Returns the bytes of the agent's answer.
pub(super) async fn ask(agent: SocketAddr, query: &Message) -> Option<Vec<u8>> {
    let mut stream = socket_for(agent).ok()?.connect(agent).await.ok()?;
    write(&mut stream, &query.to_bytes()?).await.ok()?;
    read(&mut stream).await.ok()
}

/// A socket whose connection does not come back to the cache.
fn socket_for(server: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if server.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if server.port() == DNS_PORT {
        setsockopt(&socket, Priority, &OF_CACHE.priority())?;
    }
    Ok(socket)
}

async fn read(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn write(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?.to_be_bytes();
    stream.write_all(&[&length[..], message].concat()).await
}
