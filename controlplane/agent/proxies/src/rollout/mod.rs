//! Finds out which of the proxies that a change of policy concerns enforce it, on all servers of the cluster.
//!
//! ```text
//! each member: its state has the change ─> its ledger ─> ACKs of its streams ──────┐
//! proxies in the catalog ──────────────────────────────────────────────────────────┴─> Enforcement
//! ```
//!
//! The ledger of a server has only the proxies that are connected to that server. So every member is asked, including
//! learners and this server. Proxies move between servers, so the question is repeated in rounds.

pub(crate) mod acknowledgements;
pub(crate) mod concerned;
pub(crate) mod deregistered;
mod stragglers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use weft_calls::{AllServers, Answers};
use weft_host::{Change, Enforcement, StreamsQuery, UnconfirmedProxy, UnconfirmedReason};
use weft_mesh::{Mesh, ProxyId};
use weft_model::ServiceName;
use weft_model::mutant::{self, Mutant};
use weft_state::{Rows, State, StateView, Store};
use weft_xds::ledger::{AckStatus, StreamAck};
use weft_xds::resources::SharedResources;

use acknowledgements::{PROXY_ACKS, Question, Reported};
use concerned::Registered;

/// How long servers wait for their proxies in the first round, and at most in a later one. A silent server delays the
/// result until the end of the round.
const ROUND_FIRST: Duration = Duration::from_millis(100);
const ROUND_MAX: Duration = Duration::from_secs(2);

/// The time for a question to a server and its answer, besides the wait for the proxies.
const TRANSIT: Duration = Duration::from_millis(500);

/// The further time for each row of the catalog, if the answers list all streams.
const TRANSIT_PER_ROW: Duration = Duration::from_micros(50);

/// Asks all servers which of their proxies enforce a change. Cheap to clone.
#[derive(Clone)]
pub struct Rollouts {
    all: AllServers,
    store: Arc<Store>,
    resources: Arc<SharedResources>,
    /// One permit to compile absent proxies, so that many requests take only one thread.
    compiling: Arc<Semaphore>,
    /// The runtime of the proxies, because a wait may look at all of them.
    runtime: Handle,
}

/// The proxies that a wait is for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Counted {
    Registered,
    /// Also those that still run after their deregistration.
    Running,
}

impl Rollouts {
    /// Whether a proxy or program of a service that is exported to a peer may accept revoked certificates.
    pub async fn ignores_revocations(&self, peer: &str) -> bool {
        let state = self.store.current();
        let exported: BTreeSet<_> = {
            let view = StateView::untracked(&state);
            let names = view.mesh_destinations().into_iter().map(|destination| destination.name);
            names.filter(|service| view.consumers_of(service).iter().any(|name| name == peer)).collect()
        };

        let query = StreamsQuery { services: Some(exported.clone()), ..StreamsQuery::default() };
        let streams = crate::streams::ledger::ask_all(&self.all, &query).await;
        let mut rejects_revoked = BTreeMap::new();
        for stream in &streams {
            *rejects_revoked.entry((&stream.node, &stream.id)).or_insert(true) &=
                stream.ignores_revocations().is_none();
        }

        // A proxy without a stream may be connected to a server that has not answered.
        StateView::untracked(&state).proxies_of(Some(&exported)).into_iter().any(|(node, registration)| {
            let service = if registration.native { Some(&registration.name) } else { registration.proxy_identity() };
            (registration.native || rejects_revoked.get(&(node, &registration.id)) != Some(&true))
                && service.is_some_and(|service| exported.contains(service))
        })
    }

    pub fn new(all: AllServers, store: Arc<Store>, mesh: &Mesh, runtime: Handle) -> Self {
        let resources = SharedResources::new(Arc::new(mesh.with_destinations(BTreeSet::new())));
        Self { all, store, resources, compiling: Arc::new(Semaphore::new(1)), runtime }
    }

    /// Waits until every concerned proxy in the catalog enforces or has refused a change, for at most `max_wait`.
    pub async fn of_change(&self, change: Change, max_wait: Duration) -> Enforcement {
        self.wait(change, max_wait, Counted::Registered).await
    }

    /// Like [`Self::of_change`], and a deregistered proxy is unconfirmed while it runs, because it still admits calls.
    pub async fn of_policy(&self, change: Change, max_wait: Duration) -> Enforcement {
        self.wait(change, max_wait, Counted::Running).await
    }

    async fn wait(&self, change: Change, max_wait: Duration, counted: Counted) -> Enforcement {
        let rounds = AbortOnDropHandle::new(self.runtime.spawn(self.clone().rounds(change, max_wait, counted)));
        rounds.await.unwrap_or_else(|_| lagging(&self.store.current()))
    }

    /// Polls all servers for their proxies' ACKs of a policy change, in rounds of growing length, until every affected
    /// proxy has accepted or rejected it, `max_wait` has passed, or the server shuts down. Returns the result of the
    /// last round. `Counted::Running` includes proxies that still run after their deregistration.
    async fn rounds(self, change: Change, max_wait: Duration, counted: Counted) -> Enforcement {
        let deadline = Instant::now() + max_wait;
        // Whether the change affects each absent proxy: a registered one for which no server has reported a stream.
        let mut is_concerned = BTreeMap::new();
        let mut round_length = ROUND_FIRST;

        loop {
            let round_end = deadline.min(Instant::now() + round_length);
            // Narrows the question to the services whose sidecars can be affected; `None` means all.
            let services = concerned::services(&self.store.current(), change);
            let answers = self.ask(change, services.clone(), round_end.saturating_duration_since(Instant::now())).await;

            // Until this server has applied the change, it cannot tell which proxies are concerned.
            let state = self.store.current();
            if state.index() < change.index {
                if Instant::now() >= deadline {
                    // Reports every registered proxy as unconfirmed.
                    return lagging(&state);
                }
                sleep_until(round_end).await;
                continue;
            }

            let (answers, deregistered) = split(answers);
            let registered = candidates(&state, services.as_ref(), &answers);
            let (mut enforcement, absent) = merge(registered, answers);

            // A proxy without a stream counts only if the change concerns it. Finding that out is costly, so it is done
            // once.
            let newly_absent: Vec<_> =
                absent.iter().filter(|proxy| !is_concerned.contains_key(&proxy.id)).cloned().collect();
            is_concerned.extend(self.concerns(state, change, newly_absent).await);
            let absent = absent.into_iter().filter(|proxy| is_concerned.get(&proxy.id) != Some(&false));
            add_absent(&mut enforcement, absent);

            if counted == Counted::Running {
                add_deregistered(&mut enforcement, deregistered);
            }

            if enforcement.is_decided() || Instant::now() >= deadline {
                return enforcement;
            }
            tokio::select! {
                () = sleep_until(round_end) => round_length = ROUND_MAX.min(round_length * 2),
                () = self.store.waits_ended() => return enforcement,
            }
        }
    }

    async fn ask(
        &self,
        change: Change,
        services: Option<BTreeSet<ServiceName>>,
        max_wait: Duration,
    ) -> Answers<Vec<Reported>> {
        let timeout_ms = u64::try_from(max_wait.as_millis()).unwrap_or_default();
        let rows = if services.is_some() { 0 } else { self.store.current().count(Rows::Mesh, 0) };
        let transit = TRANSIT + TRANSIT_PER_ROW * u32::try_from(rows).unwrap_or(u32::MAX);
        let question = Question { index: change.index, since: Some(change.since), timeout_ms, services };
        self.all.ask(PROXY_ACKS, &question, max_wait + transit).await
    }

    /// Whether the change concerns each of these absent proxies.
    async fn concerns(&self, state: Arc<State>, change: Change, mut absent: Vec<Registered>) -> Vec<(ProxyId, bool)> {
        if absent.is_empty() {
            return Vec::new();
        }
        let resources = Arc::clone(&self.resources);
        let turn = Arc::clone(&self.compiling).acquire_owned().await;
        absent.sort_by(|one, other| one.service.cmp(&other.service));

        let compiling = weft_tasks::spawn_blocking(move || {
            // The permit is held until the work ends, even if the caller has gone.
            let _turn = turn;
            let mut last_compiler = None;
            let mut results = Vec::with_capacity(absent.len());
            for proxy in absent {
                let is_concerned = concerned::concerns_absent(&resources, &state, change, &proxy, &mut last_compiler);
                results.push((proxy.id, is_concerned));
            }
            results
        });
        compiling.await.unwrap_or_default()
    }
}

/// The registered proxies that a change may concern: all, or with `services` their sidecars, the gateways, and the
/// proxies that a server has reported.
fn candidates(
    state: &State,
    services: Option<&BTreeSet<ServiceName>>,
    answers: &Answers<Vec<StreamAck>>,
) -> Vec<Registered> {
    let Some(services) = services else { return concerned::registered(state) };
    let streams = answers.by_server.iter().flat_map(|(_, streams)| streams);
    let reported =
        streams.map(|stream| ProxyId { node: stream.node.as_str().into(), id: stream.proxy.as_str().into() });
    concerned::registered_of(state, services, reported)
}

/// Identifies a proxy across the answers of servers. Node names are case-insensitive.
fn proxy_key(node: &str, id: &str) -> (String, String) {
    (node.to_ascii_lowercase(), id.to_owned())
}

/// Separates the streams from the deregistered proxies. A proxy that has a stream again is not among the latter.
fn split(answers: Answers<Vec<Reported>>) -> (Answers<Vec<StreamAck>>, Vec<UnconfirmedProxy>) {
    let mut by_server = Vec::new();
    let mut connected = BTreeSet::new();
    let mut deregistered = BTreeMap::new();

    for (server, reported) in answers.by_server {
        let mut streams = Vec::new();
        for Reported { stream, deregistered: service } in reported {
            let key = proxy_key(&stream.node, &stream.proxy);
            if let Some(service) = service {
                deregistered.insert(key, deregistered_proxy(&stream, service));
            } else {
                connected.insert(key);
                streams.push(stream);
            }
        }
        by_server.push((server, streams));
    }

    deregistered.retain(|key, _| !connected.contains(key));
    (Answers { by_server, servers: answers.servers }, deregistered.into_values().collect())
}

fn deregistered_proxy(stream: &StreamAck, service: ServiceName) -> UnconfirmedProxy {
    UnconfirmedProxy {
        node: stream.node.as_str().into(),
        proxy: stream.proxy.as_str().into(),
        service,
        standing: UnconfirmedReason::Deregistered,
        why: "the proxy still runs with its former rules: stop it, or register it again".to_owned(),
    }
}

/// The worst status among the streams of one proxy, and the server that has that stream.
#[derive(Default)]
struct WorstStream<'a> {
    /// `None` if the change does not concern the proxy.
    status: Option<AckStatus>,
    server: &'a str,
}

/// Merges the servers' ACK reports for the `registered` proxies: counts those that enforce the change, and lists in
/// `open` those that have rejected it or not answered. Proxies without a reported stream are returned separately. If a
/// proxy has several streams, the worst status counts: refused, then pending, then enforcing.
fn merge(registered: Vec<Registered>, answers: Answers<Vec<StreamAck>>) -> (Enforcement, Vec<Registered>) {
    let mut by_proxy = BTreeMap::<_, WorstStream<'_>>::new();
    for (server, streams) in &answers.by_server {
        for StreamAck { node, proxy, standing } in streams {
            let worst = by_proxy.entry(proxy_key(node, proxy)).or_default();
            if *standing > worst.status {
                *worst = WorstStream { status: standing.clone(), server };
            }
        }
    }

    let mut enforcement = Enforcement { servers: answers.servers, ..Enforcement::default() };
    let mut absent = Vec::new();
    for proxy in registered {
        let key = proxy_key(proxy.id.node.as_str(), proxy.id.id.as_str());
        let Some(WorstStream { status, server }) = by_proxy.get(&key) else {
            absent.push(proxy);
            continue;
        };

        match status {
            // The change does not concern this proxy.
            None => {}
            Some(AckStatus::Enforcing) => enforcement.enforced += 1,
            Some(AckStatus::Pending) => {
                let why = format!("the proxy has not acknowledged the change to the server {server}");
                enforcement.open.push(unconfirmed(proxy, UnconfirmedReason::Waits, why));
            }
            Some(AckStatus::Refused(text)) => {
                enforcement.open.push(unconfirmed(proxy, UnconfirmedReason::Refused, text.to_string()));
            }
        }
    }
    (enforcement, absent)
}

/// The answer of a server that has not applied a change, and so cannot tell which proxies it concerns.
fn lagging(state: &State) -> Enforcement {
    let why = "the server that has answered does not have the change yet";
    let open = concerned::registered(state)
        .into_iter()
        .map(|proxy| unconfirmed(proxy, UnconfirmedReason::Unreported, why.to_owned()));
    Enforcement { open: open.collect(), ..Enforcement::default() }
}

/// Adds the concerned proxies of which no server has reported a stream.
fn add_absent(enforcement: &mut Enforcement, absent: impl Iterator<Item = Registered>) {
    if mutant::active(Mutant::AbsentProxyEnforces) {
        enforcement.enforced += absent.count();
        return;
    }
    let (standing, why) = match enforcement.servers.unreported.join(", ").as_str() {
        "" => (UnconfirmedReason::Away, "the proxy is connected to no server".to_owned()),
        names => (
            UnconfirmedReason::Unreported,
            format!("the proxy may be connected to a server that has not answered: {names}"),
        ),
    };
    enforcement.open.extend(absent.map(|proxy| unconfirmed(proxy, standing, why.clone())));
}

/// Adds the proxies that still run after their deregistration. One that is registered again may be listed already.
fn add_deregistered(enforcement: &mut Enforcement, mut deregistered: Vec<UnconfirmedProxy>) {
    deregistered.retain(|running| {
        !enforcement.open.iter().any(|listed| listed.node == running.node && listed.proxy == running.proxy)
    });
    enforcement.open.append(&mut deregistered);
}

fn unconfirmed(proxy: Registered, standing: UnconfirmedReason, why: String) -> UnconfirmedProxy {
    UnconfirmedProxy { node: proxy.id.node, proxy: proxy.id.id, service: proxy.service, standing, why }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registered(ids: &[&str]) -> Vec<Registered> {
        let proxy = |id: &&str| Registered {
            id: ProxyId { node: "n1".into(), id: (*id).into() },
            service: "web".into(),
            create_index: 1,
            modify_index: 1,
        };
        ids.iter().map(proxy).collect()
    }

    fn stream(node: &str, proxy: &str, standing: Option<AckStatus>) -> StreamAck {
        StreamAck { node: node.to_owned(), proxy: proxy.to_owned(), standing }
    }

    fn merged(ids: &[&str], streams: Vec<Vec<StreamAck>>, unreported: &[&str]) -> (usize, Vec<UnconfirmedReason>) {
        let answered = streams.into_iter().map(|streams| ("server".to_owned(), Some(streams)));
        let unreported = unreported.iter().map(|name| ((*name).to_owned(), None));
        let (mut enforcement, absent) = merge(registered(ids), answered.chain(unreported).collect());
        add_absent(&mut enforcement, absent.into_iter());
        (enforcement.enforced, enforcement.open.iter().map(|open| open.standing).collect())
    }

    #[test]
    fn the_worse_of_two_streams_of_a_proxy_counts() {
        let ranks = [
            (None, (0, vec![])),
            (Some(AckStatus::Enforcing), (1, vec![])),
            (Some(AckStatus::Pending), (0, vec![UnconfirmedReason::Waits])),
            (Some(AckStatus::Refused("bad".into())), (0, vec![UnconfirmedReason::Refused])),
        ];
        for (first, (one, _)) in ranks.iter().enumerate() {
            for (second, (other, _)) in ranks.iter().enumerate() {
                let streams = vec![vec![stream("n1", "a", one.clone())], vec![stream("N1", "a", other.clone())]];
                assert_eq!(merged(&["a"], streams, &[]), ranks[first.max(second)].1);
            }
        }
    }

    #[test]
    fn a_proxy_without_a_stream_is_unconfirmed_and_a_silent_server_alone_is_not() {
        let streams = || vec![vec![stream("n1", "a", Some(AckStatus::Enforcing)), stream("n2", "b", None)]];
        assert_eq!(merged(&["a", "b"], streams(), &[]), (1, vec![UnconfirmedReason::Away]));
        assert_eq!(merged(&["a", "b"], streams(), &["n3"]), (1, vec![UnconfirmedReason::Unreported]));
        assert_eq!(merged(&["a"], streams(), &["n3"]), (1, vec![]));
    }
}
