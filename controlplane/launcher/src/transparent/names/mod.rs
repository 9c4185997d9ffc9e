//! The DNS cache of a transparent machine. It forwards every query to the agent, and serves the last answer while the agent
//! gives none (RFC 8767). The rules send it only the queries for the mesh's domains.

mod answers;
mod message;
mod retries;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use rustix::net::sockopt;
use tokio::net::UdpSocket;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use tokio::task::JoinSet;
use tokio::time::timeout;
use weft_names::caller_address::HOP_LIMIT;

use answers::Answers;
pub(super) use answers::Change;
use message::Message;
pub(super) use retries::Retries;

/// The number of queries from one socket that may wait for the agent. Further queries get a cached answer or none.
const WAITING_MAX: usize = 256;
const MESSAGE_MAX: usize = 4096;

const AGENT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a client waits for the agent before it gets the cached answer.
const STALE_AFTER: Duration = Duration::from_millis(300);
/// The same, if the agent has failed to answer the previous query.
const STALE_AFTER_FAILURE: Duration = Duration::from_millis(10);

/// A handle to the cache, which all network namespaces share.
#[derive(Clone, Default)]
pub(super) struct DnsCache {
    shared: Arc<Mutex<Shared>>,
    /// Each query holds this lock for reading until it is answered; see [`Self::pause`].
    in_flight: Arc<RwLock<()>>,
}

#[derive(Default)]
struct Shared {
    agent: Option<SocketAddr>,
    domains: Vec<String>,
    /// Whether the rules of all network namespaces redirect a retry over TCP.
    takes_retries: bool,
    /// Whether the last query to the agent has failed.
    is_agent_failing: bool,
    answers: Answers,
}

impl DnsCache {
    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_agent(&self, address: Option<SocketAddr>) {
        self.lock().agent = address;
    }

    /// Says whether clients can repeat their queries for these domains over TCP.
    pub(super) fn set_retries(&self, takes_retries: bool, domains: &[String]) {
        let mut shared = self.lock();
        shared.takes_retries = takes_retries;
        domains.clone_into(&mut shared.domains);
    }

    /// See [`Answers::take_unsaved`].
    pub(super) fn take_unsaved(&self, threshold: Change) -> Option<Vec<u8>> {
        self.lock().answers.take_unsaved(threshold)
    }

    pub(super) fn restore(&self, file: &[u8]) {
        self.lock().answers.restore(file);
    }

    /// Waits until all queries that were read are answered. No further ones are read until the guard is dropped.
    pub(super) async fn pause(&self) -> OwnedRwLockWriteGuard<()> {
        Arc::clone(&self.in_flight).write_owned().await
    }

    /// Answers the queries that arrive at a socket, each in its own task. Other datagrams are ignored.
    pub(super) async fn serve(self, socket: Arc<UdpSocket>) {
        let mut waiting = JoinSet::new();
        let mut buffer = [0; MESSAGE_MAX];
        while socket.readable().await.is_ok() {
            // Lock before reading, so that during a pause the queries stay in the socket for the next process.
            let in_flight = Arc::clone(&self.in_flight).read_owned().await;
            let Ok((length, client)) = socket.try_recv_from(&mut buffer) else { continue };

            // Finished tasks must not count against the limit.
            while waiting.try_join_next().is_some() {}

            let Some(query) = Message::parse(&buffer[..length]).filter(Message::is_query) else { continue };
            if waiting.len() < WAITING_MAX {
                weft_tasks::spawn_in(&mut waiting, self.clone().answer(query, Arc::clone(&socket), client, in_flight));
            } else if let Some(cached) = self.cached_answer(&query) {
                send(&socket, &cached, client).await;
            }
        }
    }

    fn cached_answer(&self, query: &Message) -> Option<Message> {
        self.lock().answers.get(query)?.stale()
    }

    /// Answers a DNS query with the agent's answer, or the cached one if the agent fails or is slow. Without either,
    /// the answer is SERVFAIL, or empty if the name is cached for the other address family.
    async fn answer(
        self,
        query: Message,
        socket: Arc<UdpSocket>,
        client: SocketAddr,
        in_flight: OwnedRwLockReadGuard<()>,
    ) {
        let cached = self.cached_answer(&query);
        let patience = if cached.is_none() {
            // There is nothing to fall back on, so let the query to the agent reach its own timeout.
            2 * AGENT_TIMEOUT
        } else if self.lock().is_agent_failing {
            STALE_AFTER_FAILURE
        } else {
            STALE_AFTER
        };

        let mut refresh = std::pin::pin!(self.refresh(&query));
        let refreshed = timeout(patience, &mut refresh).await;
        let is_still_refreshing = refreshed.is_err();

        let answer = match refreshed {
            Ok(Some(fresh)) => fresh,
            Ok(None) | Err(_) => cached.unwrap_or_else(|| self.fallback_answer(&query)),
        };
        send(&socket, &answer, client).await;
        drop(in_flight);

        // A late answer still updates the cache for the next client.
        if is_still_refreshing {
            refresh.await;
        }
    }

    /// Asks the agent, and updates the cache with its answer. SERVFAIL counts as no answer.
    async fn refresh(&self, query: &Message) -> Option<Message> {
        let agent = self.lock().agent?;
        let mut answer = match timeout(AGENT_TIMEOUT, ask_agent(agent, query)).await {
            Ok(Some(answer)) if answer.header.response_code != ResponseCode::ServFail => Some(answer),
            _ => None,
        };

        let mut shared = self.lock();
        shared.is_agent_failing = answer.is_none();
        if let Some(answer) = &mut answer {
            // A cached answer is served while the agent is away, when a retry would get no more records.
            let is_truncated = std::mem::take(&mut answer.header.metadata.truncation);
            shared.answers.update(answer, query.uses_edns());

            answer.header.metadata.truncation = is_truncated && shared.takes_retries;
            if is_truncated && !shared.takes_retries {
                static WARNING: Once = Once::new();
                let name = &query.question.name;
                WARNING.call_once(|| {
                    tracing::warn!("a client gets only the records of {name} that fit into its datagram")
                });
            }
        }
        answer
    }

    /// The answer when neither the agent nor the cache has one.
    fn fallback_answer(&self, query: &Message) -> Message {
        // Resolvers ask for A and AAAA together, and some fail if either query does.
        if self.lock().answers.has_other_address_family(&query.question) {
            query.empty_answer(ResponseCode::NoError)
        } else {
            query.empty_answer(ResponseCode::ServFail)
        }
    }
}

async fn send(socket: &UdpSocket, answer: &Message, client: SocketAddr) {
    if let Some(bytes) = answer.to_bytes() {
        // The client asks again if the answer is lost.
        let _ = socket.send_to(&bytes, client).await;
    }
}

/// Forwards a query to the agent, and adapts the answer for a client that believes it has asked its usual resolver.
async fn ask_agent(agent: SocketAddr, query: &Message) -> Option<Message> {
    let socket = connect(agent).await.ok()?;
    socket.send(&query.to_bytes()?).await.ok()?;

    let mut buffer = vec![0; MESSAGE_MAX];
    let length = socket.recv(&mut buffer).await.ok()?;
    let mut answer = Message::parse(&buffer[..length])?;
    if !answer.is_answer_to(query) {
        return None;
    }

    // The agent truncates long before a datagram is full.
    if answer.header.truncation
        && let Ok(Some(longer)) = timeout(AGENT_TIMEOUT / 2, ask_over_tcp(agent, query)).await
    {
        answer = longer;
    }

    answer.header.metadata.recursion_available = true;
    Some(answer)
}

async fn ask_over_tcp(agent: SocketAddr, query: &Message) -> Option<Message> {
    let answer = query.fit(&retries::ask(agent, query).await?, MESSAGE_MAX)?;
    (answer.is_answer_to(query) && answer.header.response_code == ResponseCode::NoError).then_some(answer)
}

async fn connect(agent: SocketAddr) -> std::io::Result<UdpSocket> {
    let any_address: IpAddr = if agent.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any_address, 0)).await?;

    // The rules do not redirect a query with this hop limit, which matters if the agent listens on port 53.
    if agent.is_ipv4() {
        sockopt::set_ip_ttl(&socket, HOP_LIMIT.into())?;
    } else {
        sockopt::set_ipv6_unicast_hops(&socket, Some(HOP_LIMIT))?;
    }

    socket.connect(agent).await?;
    Ok(socket)
}
