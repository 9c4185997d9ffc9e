//! The cache of the mesh's names on a transparent machine. It asks the agent for each query, and repeats the last answer
//! while the agent has none (RFC 8767). The rules send it no other names.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::UdpSocket;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};
use tokio::task::JoinSet;
use tokio::time::timeout;
use weft_names::caller_address::HOP_LIMIT;

/// The number of answers that are kept, and of queries that wait for the agent. Further queries get a kept answer or none.
const ANSWERS_MAX: usize = 4096;
const WAITING_MAX: usize = 256;
const MESSAGE_MAX: usize = 4096;

/// How long a query waits for the agent if it has a kept answer, and otherwise.
const PATIENCE: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(2);

/// The length of a header, its bits and its response codes (RFC 1035, 4.1.1).
const HEADER: usize = 12;
const RESPONSE: u8 = 0x80;
const TRUNCATED: u8 = 0x02;
const NO_ERROR: u8 = 0;
const SERVER_FAILURE: u8 = 2;
const NO_SUCH_NAME: u8 = 3;

/// The cache, and a lock that each query holds for reading until it is answered.
#[derive(Clone, Default)]
pub(super) struct Names(Arc<Mutex<Cache>>, Arc<RwLock<()>>);

#[derive(Default)]
struct Cache {
    agent: Option<SocketAddr>,
    /// The last answer to each question, by its lower case and [`has_options`], with the number of its last use.
    answers: BTreeMap<Vec<u8>, (Vec<u8>, u64)>,
    uses: u64,
    /// Whether the last query to the agent has failed.
    is_failing: bool,
    change: Change,
}

/// How the answers differ from those that were saved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    #[default]
    None,
    /// The agent shuffles the records, so this happens all the time.
    Records,
    Names,
}

impl Names {
    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_agent(&self, address: Option<SocketAddr>) {
        self.cache().agent = address;
    }

    /// The answers as a file has them, each after its length and the last byte of its key. `None` unless they have changed this much.
    pub(super) fn to_save(&self, least: Change) -> Option<Vec<u8>> {
        let mut cache = self.cache();
        (cache.change >= least).then(|| {
            cache.change = Change::None;
            let record = |(key, (answer, _)): (&Vec<u8>, &(Vec<u8>, u64))| {
                Some([&u16::try_from(answer.len()).ok()?.to_be_bytes()[..], &[*key.last()?], answer].concat())
            };
            cache.answers.iter().filter_map(record).flatten().collect()
        })
    }

    pub(super) fn restore(&self, mut saved: &[u8]) {
        while let Some((&[high, low, options], rest)) = saved.split_first_chunk()
            && let Some((answer, rest)) = rest.split_at_checked(u16::from_be_bytes([high, low]).into())
        {
            self.cache().keep(answer, options != 0);
            saved = rest;
        }
    }

    /// Waits until all queries that were read are answered. No further ones are read until the guard is dropped.
    pub(super) async fn pause(&self) -> OwnedRwLockWriteGuard<()> {
        Arc::clone(&self.1).write_owned().await
    }

    pub(super) async fn serve(self, socket: Arc<UdpSocket>) {
        let mut waiting = JoinSet::new();
        let mut buffer = [0; MESSAGE_MAX];
        while socket.readable().await.is_ok() {
            let unanswered = Arc::clone(&self.1).read_owned().await;
            let Ok((length, client)) = socket.try_recv_from(&mut buffer) else { continue };
            while waiting.try_join_next().is_some() {}
            let query = buffer[..length].to_vec();
            if question(&query).is_none() || query[2] & RESPONSE != 0 {
                continue;
            }
            if waiting.len() < WAITING_MAX {
                weft_tasks::spawn_in(&mut waiting, self.clone().answer(query, Arc::clone(&socket), client, unanswered));
            } else if let Some(kept) = self.kept(&query) {
                let _ = socket.send_to(&kept, client).await;
            }
        }
    }

    fn kept(&self, query: &[u8]) -> Option<Vec<u8>> {
        self.cache().kept(query)
    }

    async fn answer(self, query: Vec<u8>, socket: Arc<UdpSocket>, client: SocketAddr, unanswered: impl Send) {
        let (kept, agent, is_failing) = {
            let mut cache = self.cache();
            (cache.kept(&query), cache.agent, cache.is_failing)
        };
        let mut asking = std::pin::pin!(async {
            let answer = timeout(TIMEOUT, ask(agent?, &query)).await.ok().flatten();
            let answer = answer.filter(|answer| answer[3] & 0x0f != SERVER_FAILURE);
            let mut cache = self.cache();
            cache.is_failing = answer.is_none();
            answer.inspect(|answer| cache.keep(answer, has_options(&query)))
        });
        let patience = kept.as_ref().map_or(2 * TIMEOUT, |_| if is_failing { PATIENCE / 30 } else { PATIENCE });
        let fresh = timeout(patience, &mut asking).await;
        let is_late = fresh.is_err();
        let answer = fresh.ok().flatten().or(kept).or_else(|| self.cache().without_records(&query));
        // The client asks again if the answer is lost.
        let _ = socket.send_to(&answer.unwrap_or_else(|| empty(&query, SERVER_FAILURE)), client).await;
        drop(unanswered);
        if is_late {
            asking.await;
        }
    }
}

impl Cache {
    fn keep(&mut self, answer: &[u8], has_options: bool) {
        let Some(key) = question(answer).map(in_lower_case) else { return };
        let name = key[..key.len() - 4].to_vec();
        let before = self.answers.len();
        match answer[3] & 0x0f {
            NO_ERROR => {
                self.uses += 1;
                self.answers.insert([&key[..], &[has_options.into()]].concat(), (answer.to_vec(), self.uses));
            }
            NO_SUCH_NAME => self.answers.retain(|key, _| !key.starts_with(&name)),
            _ => return,
        }
        self.change = self.change.max(if self.answers.len() == before { Change::Records } else { Change::Names });
        if self.answers.len() > ANSWERS_MAX {
            let oldest = self.answers.iter().min_by_key(|(_, (_, used))| *used).map(|(key, _)| key.clone());
            oldest.map(|key| self.answers.remove(&key));
        }
    }

    /// The last answer to the same question, with the ID and the spelling of this query.
    fn kept(&mut self, query: &[u8]) -> Option<Vec<u8>> {
        let asked = question(query)?;
        let (answer, used) = self.answers.get_mut(&[in_lower_case(asked), vec![has_options(query).into()]].concat())?;
        self.uses += 1;
        *used = self.uses;
        Some([&query[..2], &answer[2..HEADER], asked, &answer[HEADER + asked.len()..]].concat())
    }

    /// An answer without records for a name that is known with another type. Resolvers ask for both families at once, and
    /// some fail if one of the queries does.
    fn without_records(&self, query: &[u8]) -> Option<Vec<u8>> {
        const ADDRESSES: [[u8; 4]; 2] = [[0, 1, 0, 1], [0, 28, 0, 1]];
        let (name, kind) = question(query)?.split_last_chunk()?;
        let name = name.to_ascii_lowercase();
        let is_known = ADDRESSES.iter().any(|other| {
            [0, 1].iter().any(|options| self.answers.contains_key(&[&name[..], other, &[*options]].concat()))
                && other != kind
        });
        (is_known && ADDRESSES.contains(kind)).then(|| empty(query, NO_ERROR))
    }
}

/// A question with its name in lower case.
fn in_lower_case(question: &[u8]) -> Vec<u8> {
    let (name, kind) = question.split_at(question.len() - 4);
    [&name.to_ascii_lowercase()[..], kind].concat()
}

/// Whether a query has the options of EDNS, so that its answer has them too and may be larger.
fn has_options(query: &[u8]) -> bool {
    query[10..HEADER] != [0, 0]
}

/// The only question of a message: its name, type and class.
fn question(message: &[u8]) -> Option<&[u8]> {
    let rest = message.get(HEADER..).filter(|_| message[4..6] == [0, 1])?;
    let mut end = 0;
    while let length @ 1.. = usize::from(*rest.get(end).filter(|length| **length < 64)?) {
        end += 1 + length;
    }
    rest.get(..end + 5)
}

/// An answer with this code and without records.
fn empty(query: &[u8], code: u8) -> Vec<u8> {
    [&query[..2], &[RESPONSE | query[2] & 1, 0x80 | code, 0, 1, 0, 0, 0, 0, 0, 0], question(query).unwrap_or_default()]
        .concat()
}

async fn ask(agent: SocketAddr, query: &[u8]) -> Option<Vec<u8>> {
    let own = if agent.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((own, 0)).await.ok()?;
    // The rules do not redirect a query with this hop limit, which matters if the agent has the port 53.
    if agent.is_ipv4() {
        sockopt::set_ip_ttl(&socket, HOP_LIMIT.into())
    } else {
        sockopt::set_ipv6_unicast_hops(&socket, Some(HOP_LIMIT))
    }
    .ok()?;
    socket.connect(agent).await.ok()?;
    socket.send(query).await.ok()?;
    let mut answer = vec![0; MESSAGE_MAX];
    let length = socket.recv(&mut answer).await.ok()?;
    answer.truncate(length);
    let is_answer = question(&answer)?.eq_ignore_ascii_case(question(query)?) && answer[..2] == query[..2];
    // The client would repeat the query over TCP, which goes to its usual server. It may also expect recursion from that.
    (answer[2], answer[3]) = (answer[2] & !TRUNCATED, answer[3] | 0x80);
    is_answer.then_some(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(id: u8, name: &[u8], kind: u8) -> Vec<u8> {
        [&[0, id, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0], name, &[0, kind, 0, 1]].concat()
    }

    #[test]
    fn a_saved_answer_serves_the_same_question_in_any_spelling() {
        let first = query(1, b"\x02db\x06consul\0", 1);
        let again = query(2, b"\x02dB\x06CONSUL\0", 1);
        let names = Names::default();
        let record = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 10, 0, 0, 41];
        names.cache().keep(&[&empty(&first, NO_ERROR)[..], &record].concat(), false);
        let restored = Names::default();
        restored.restore(&names.to_save(Change::Names).unwrap());
        assert_eq!(names.to_save(Change::Records), None);
        assert_eq!(restored.kept(&again).unwrap(), [&empty(&again, NO_ERROR)[..], &record].concat());

        let of_ipv6 = query(3, b"\x02db\x06consul\0", 28);
        assert_eq!((restored.kept(&of_ipv6), restored.cache().without_records(&of_ipv6).is_some()), (None, true));
        restored.cache().keep(&empty(&of_ipv6, NO_SUCH_NAME), false);
        assert_eq!(restored.kept(&again), None);
    }

    #[test]
    fn the_cache_is_bounded_and_survives_any_bytes() {
        let mut cache = Cache::default();
        let name = |number: usize| [&[5], format!("{number:05}").as_bytes(), &[0]].concat();
        for number in 0..ANSWERS_MAX + 5 {
            cache.keep(&empty(&query(1, &name(number), 1), NO_ERROR), false);
            assert!(cache.kept(&query(1, &name(0), 1)).is_some());
        }
        assert_eq!(cache.answers.len(), ANSWERS_MAX);
        let whole = query(1, b"\x02db\x06consul\0", 1);
        for (position, byte) in (0..whole.len()).flat_map(|position| [0, 1, 63, 64, 255].map(|byte| (position, byte))) {
            let mut damaged = whole.clone();
            damaged[position] = byte;
            for message in [&damaged[..], &whole[..position]] {
                cache.keep(message, false);
                assert!(
                    cache.kept(message).or_else(|| cache.without_records(message)).is_none()
                        || question(message).is_some()
                );
            }
        }
    }
}
