//! The state machine of cluster formation, without IO. Hellos, the state of Raft and the time are inputs; actions are
//! outputs.
//!
//! ```text
//! fresh ─ sees N fresh servers ─> pledged by all ─> founding ─┐
//!       └ meets a cluster ─> joining ─────────────────────────┴─> member
//! ```
//!
//! N servers cannot form two clusters. The founder, which is the server that bootstraps the cluster, needs a pledge
//! from each of the N servers, and a server has at most one pledge at a time, synced to disk. A pledge ends only when
//! its founder reports that it has abandoned the attempt, which it never does once all servers have pledged.
//!
//! A call may change [`Machine::identity`], which must be on disk before the call's answer is sent or its actions are
//! performed.

mod bootstrap;
mod peer_check;
mod recovery;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weft_model::Timestamp;
use weft_raft::{LogEnd, Server, TransportError};

use super::admission;
use super::hello::{Answer, Asked, Hello, JoinProgress, Leadership, PROTOCOL, Question, Verdict};
use super::identity::{Count, Identity};
use recovery::LeaderHistory;

/// A server that was in contact within this time counts as present when a cluster forms.
const PRESENT: Duration = Duration::from_secs(6);
/// How often a running server increments [`Identity::count`]. A copy of the data directory that is older than this is
/// detected.
const COUNT_EVERY: Duration = Duration::from_secs(60);

/// A server that could found a cluster by itself first looks for one at its known addresses, for this long.
const LOOK_AROUND: Duration = Duration::from_millis(1500);

/// How long a silent server is still contacted at an address that neither Raft nor `retry_join` has.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(72 * 3600);

/// The properties of this server that stay the same while its process runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalServer {
    pub(crate) server: Server,
    pub(crate) version: String,
    /// The highest feature level that this server supports.
    pub(crate) level: u32,
    pub(crate) nonce: u64,
    /// `bootstrap_expect`; 0: this server does not bootstrap a cluster.
    pub(crate) expect: u32,
    /// The configured addresses of other servers.
    pub(crate) retry_join: BTreeSet<String>,
    /// Whether the operator has allowed this start to give up its log, with `--rejoin-as-new`.
    pub(crate) rejoins_as_new: bool,
}

/// The state of Raft.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RaftView {
    pub(crate) initialized: bool,
    pub(crate) last_log: u64,
    pub(crate) log_end: LogEnd,
    /// Whether this server has recently been in contact with a leader, or as the leader with a quorum.
    pub(crate) has_leader: bool,
    /// Whether this server leads, and a quorum has recently confirmed it.
    pub(crate) leads: bool,
    pub(crate) changing: bool,
    pub(crate) members: BTreeMap<u64, RaftMember>,
    /// The Raft IDs of removed servers, which must not be used again.
    pub(crate) retired: BTreeSet<u64>,
    /// The feature level of the cluster.
    pub(crate) level: u32,
}

/// A server in the Raft configuration.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RaftMember {
    pub(crate) server: Server,
    pub(crate) voter: bool,
    pub(crate) matched: Option<u64>,
}

/// The time of a call.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Now {
    /// Monotonic.
    pub(crate) monotonic: Duration,
    pub(crate) wall: Timestamp,
    /// A random number, new for each call of the state machine.
    pub(crate) random: u128,
}

/// What the state machine of cluster formation asks the driver to do.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Action {
    Ask {
        address: String,
        question: Question,
    },
    /// Initialize Raft with these members.
    Bootstrap(BTreeMap<u64, Server>),
    /// Use this address for a server, instead of the one in the Raft configuration.
    SetAddress {
        id: u64,
        address: String,
    },
    /// Update a server's entry in the Raft configuration.
    UpdateServer {
        id: u64,
        server: Server,
    },
    /// Stop this server, for this reason.
    Stop(String),
    /// Start this server again, so that it makes its [`Identity::transition`].
    Restart(String),
    Warn(String),
}

struct Peer {
    hello: Hello,
    heard: Duration,
    /// When the peer was asked whether it is still alive, because another server uses its identity or name.
    asked: Option<Duration>,
}

/// The state machine of cluster formation on one server.
pub(crate) struct Machine {
    local: LocalServer,
    pub(crate) identity: Identity,
    view: RaftView,
    /// Whether Raft on this server may vote and lead.
    open: bool,
    started: Duration,
    /// When [`Identity::count`] was last incremented.
    counted: Duration,
    peers: BTreeMap<u64, Peer>,
    own_addresses: BTreeSet<String>,
    /// Whether an operator has asked this server to join a cluster, or another server to join this one.
    invited: bool,
    /// The addresses that other servers or an operator have named, each with the last time.
    known_addresses: BTreeMap<String, Duration>,
    /// Addresses where a server refuses this one because they do not belong to the same cluster, with the reason.
    refusals: BTreeMap<String, String>,
    /// The servers that have accepted this one since its start.
    accepted_by: BTreeSet<u64>,
    /// The servers that have pledged to the current attempt to bootstrap a cluster.
    pledged: BTreeSet<u64>,
    since: Duration,
    rest_until: Duration,
    /// Whether this server is leaving the cluster: its removal is then expected.
    pub(super) departing: bool,
    leader: LeaderHistory,
    /// The addresses that have answered or failed, until that holds for all of them.
    tried_addresses: BTreeSet<String>,
    has_looked_around: bool,
    /// Whether [`Identity::former_addresses`] are still contacted.
    asks_former_addresses: bool,
}

impl Machine {
    pub(crate) fn new(local: LocalServer, identity: Identity, view: RaftView, now: Now) -> Self {
        Self {
            open: !view.initialized,
            local,
            identity,
            view,
            started: now.monotonic,
            counted: now.monotonic,
            peers: BTreeMap::new(),
            own_addresses: BTreeSet::new(),
            invited: false,
            known_addresses: BTreeMap::new(),
            refusals: BTreeMap::new(),
            accepted_by: BTreeSet::new(),
            pledged: BTreeSet::new(),
            since: now.monotonic,
            rest_until: now.monotonic,
            departing: false,
            leader: LeaderHistory::default(),
            tried_addresses: BTreeSet::new(),
            has_looked_around: false,
            asks_former_addresses: true,
        }
    }

    /// Whether Raft may take part: the data directory is new, or enough servers have confirmed that it is current,
    /// and no recovery is under way.
    pub(crate) fn is_open(&self) -> bool {
        self.open && !self.identity.awaits_recovery() && self.identity.support.is_none()
    }

    /// Whether this server is in a cluster and takes part in it.
    pub(crate) fn is_settled(&self) -> bool {
        self.view.initialized && self.is_open()
    }

    /// Whether this server leads a cluster of its own, and knows of no other server.
    pub(super) fn is_only_server(&self) -> bool {
        self.is_settled() && self.view.leads && self.view.members.len() == 1 && self.targets().is_empty()
    }

    /// This server's hello.
    pub(crate) fn hello(&self, now: Now) -> Hello {
        Hello {
            protocol: PROTOCOL,
            raft_id: self.identity.raft_id,
            server: self.local.server.clone(),
            datacenter: self.identity.datacenter.clone(),
            version: self.local.version.clone(),
            level: self.local.level,
            time: now.wall,
            nonce: self.local.nonce,
            count: self.identity.count,
            cluster: self.identity.cluster.clone(),
            initialized: self.view.initialized,
            expect: self.local.expect,
            pledge: self.identity.pledge.clone(),
            attempt: self.identity.attempt,
            settled: self.is_settled(),
            last_log: self.view.last_log,
            log_end: Some(self.view.log_end),
            incarnation: self.identity.incarnation.clone(),
            candidacy: self.identity.candidacy().cloned(),
            supports: self.identity.support.as_ref().map(|support| support.recovery.clone()),
            leadership: self.leadership(now.monotonic),
            voters: self.voters(),
        }
    }

    fn voters(&self) -> usize {
        self.view.members.values().filter(|member| member.voter).count()
    }

    /// The addresses of other servers, which this server contacts periodically.
    pub(crate) fn targets(&self) -> BTreeSet<String> {
        let mut targets = self.current_targets();
        if self.asks_former_addresses {
            targets.extend(self.identity.former_addresses.iter().filter(|address| self.is_other(address)).cloned());
        }
        targets
    }

    /// The addresses of other servers, without those from before a recovery.
    fn current_targets(&self) -> BTreeSet<String> {
        let peers = self.peers.values().map(|peer| &peer.hello.server.address);
        let members = self.view.members.values().map(|member| &member.server.address);
        let all = self.local.retry_join.iter().chain(self.known_addresses.keys()).chain(peers).chain(members);
        all.filter(|address| self.is_other(address)).cloned().collect()
    }

    fn is_other(&self, address: &str) -> bool {
        !address.is_empty() && address != self.local.server.address && !self.own_addresses.contains(address)
    }

    fn note_tried(&mut self, address: &str) {
        if !self.has_looked_around {
            self.tried_addresses.insert(address.to_owned());
        }
    }

    /// The last hello of each server that was recently in contact.
    pub(crate) fn present(&self, now: Duration) -> impl Iterator<Item = &Hello> {
        let present = self.peers.values().filter(move |peer| now.saturating_sub(peer.heard) < PRESENT);
        present.map(|peer| &peer.hello)
    }

    /// Handles a request from another server. Returns the answer and further actions.
    pub(super) fn receive(&mut self, asked: &Asked, now: Now) -> (Answer, Vec<Action>) {
        let mut actions = Vec::new();
        let verdict = if self.is_self(&asked.hello) {
            Verdict::Fine
        } else if let Some(verdict) = self.meet_other_incarnation(&asked.hello, now, &mut actions) {
            verdict
        } else {
            let verdict = self.check(&asked.hello, now, &mut actions);
            self.invited |= asked.question == Question::Invite && !matches!(verdict, Verdict::Refused(_));
            if verdict == Verdict::Fine {
                self.record_hello(&asked.hello, now.monotonic, &mut actions);
            }
            verdict
        };
        let outcome = match (&asked.question, &verdict) {
            (Question::Pledge(pledge), Verdict::Fine) => self.give_pledge(pledge, now.monotonic),
            (Question::Pledge(_), Verdict::Pending | Verdict::Refused(_)) => JoinProgress::NotPledged,
            (Question::Greet | Question::Invite | Question::Join, _) => JoinProgress::Nothing,
        };
        let known = self.present(now.monotonic).map(Hello::raft_entry).collect();
        // The hello is created last, so that it includes a new pledge.
        (Answer { hello: self.hello(now), verdict, known, outcome }, actions)
    }

    /// Handles the answer of the server at `address` to a request of cluster formation.
    pub(super) fn receive_answer(&mut self, address: &str, answer: &Answer, now: Now) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.is_self(&answer.hello) {
            self.own_addresses.insert(address.to_owned());
            return actions;
        }

        self.forget_former_server_at(address, &answer.hello);
        self.refusals.remove(address);
        self.note_tried(address);
        if self.meet_other_incarnation(&answer.hello, now, &mut actions).is_some() {
            return actions;
        }

        // Both sides must accept each other. This is the other server's verdict on this one.
        match &answer.verdict {
            Verdict::Refused(refused) => return vec![self.refused(refused, address, &answer.hello)],
            Verdict::Pending => {}
            Verdict::Fine => {
                self.accepted_by.insert(answer.hello.raft_id);
            }
        }

        match self.check(&answer.hello, now, &mut actions) {
            Verdict::Fine => self.record_hello(&answer.hello, now.monotonic, &mut actions),
            Verdict::Pending => return actions,
            Verdict::Refused(refused) => {
                actions
                    .push(Action::Warn(format!("refused the server at {address} with the message: {}", refused.why)));
                return actions;
            }
        }

        let addresses = answer.known.iter().filter(|(id, _)| **id != self.identity.raft_id);
        self.known_addresses.extend(addresses.map(|(_, server)| (server.address.clone(), now.monotonic)));

        match &answer.outcome {
            JoinProgress::NotPledged => self.abandon_attempt(now),
            JoinProgress::Joined(cluster) if self.identity.cluster.is_none() && self.identity.pledge.is_none() => {
                self.identity.cluster = Some(cluster.clone());
                self.identity.incarnation.clone_from(&answer.hello.incarnation);
            }
            JoinProgress::NotNow(why) => actions.push(Action::Warn(format!("cannot join the cluster yet: {why}"))),
            JoinProgress::Joined(_) | JoinProgress::Nothing => {}
        }
        actions
    }

    /// Handles the answer of a server that an operator has asked to join. Keeps its address unless it is refused.
    pub(super) fn receive_invited(&mut self, address: &str, answer: &Answer, now: Now) -> Vec<Action> {
        let ours = self.hello(now);
        if !matches!(answer.verdict, Verdict::Refused(_)) && admission::compatible(&answer.hello, &ours).is_ok() {
            self.known_addresses.insert(address.to_owned(), now.monotonic);
            self.invited = true;
        }
        self.receive_answer(address, answer, now)
    }

    /// Handles a failed request to the server at `address`.
    pub(super) fn receive_failure(&mut self, address: &str, error: &TransportError) -> Vec<Action> {
        self.note_tried(address);
        match error {
            // Nothing listens at the address, so the server that used it is gone.
            TransportError::Unreachable(_) => {
                self.refusals.remove(address);
                self.peers.retain(|_, peer| peer.asked.is_none() || peer.hello.server.address != address);
                vec![]
            }
            TransportError::Unknown(_) => vec![],
            TransportError::Refused(why) => {
                self.refusals.insert(address.to_owned(), why.clone());
                vec![Action::Warn(format!("refused by the server at {address}: {why}"))]
            }
        }
    }

    /// Records the latest state of Raft on this server.
    pub(super) fn receive_view(&mut self, view: RaftView) {
        self.view = view;
        if !self.view.initialized {
            return;
        }
        if self.identity.cluster.is_none() {
            self.identity.cluster = self.identity.pledge.as_ref().map(|pledge| pledge.cluster.clone());
        }
        self.identity.founding = false;
        self.identity.pledge = None;
        self.open |= self.may_open();
    }

    /// Advances the formation of the cluster; called periodically. Returns the actions that the driver has to perform
    /// now.
    pub(super) fn poll(&mut self, now: Now) -> Vec<Action> {
        if let Some(why) = self.refused_by_all(now.monotonic) {
            return vec![Action::Stop(why)];
        }
        self.leader.observe(self.view.has_leader, now.monotonic);
        if let Some(action) = self.poll_recovery(now) {
            return vec![action];
        }
        if self.view.initialized {
            return self.maintain(now.monotonic);
        }
        if self.identity.founding {
            let members = self.identity.pledge.as_ref().map(|pledge| pledge.members.clone()).unwrap_or_default();
            return vec![Action::Bootstrap(members)];
        }
        if let Some(pledge) = self.identity.pledge.clone() {
            return self.collect_pledges(&pledge, now);
        }
        // A survivor that waits for a recovery cannot add this server.
        let members = self.present(now.monotonic).filter(|hello| hello.initialized && hello.cluster.is_some());
        if let Some(member) = members.min_by_key(|hello| hello.leadership == Leadership::None) {
            return vec![self.ask_to_join(member)];
        }
        self.begin_attempt(now);
        match self.identity.pledge.clone() {
            Some(pledge) => self.collect_pledges(&pledge, now),
            None => self.bootstrap_warning(now).into_iter().collect(),
        }
    }

    /// Asks to join the cluster of `member`, if this server is configured or asked to join one. Otherwise contact with
    /// a member is no reason to join, because members also contact the former addresses of other servers.
    fn ask_to_join(&self, member: &Hello) -> Action {
        let is_told = self.local.expect > 0 || !self.local.retry_join.is_empty() || self.invited;
        if is_told || self.identity.cluster.is_some() {
            return Action::Ask { address: member.server.address.clone(), question: Question::Join };
        }
        Action::Warn(format!(
            "{} belongs to a cluster and has contacted this server: run `weft join` to join that cluster",
            member.server
        ))
    }

    fn is_self(&self, hello: &Hello) -> bool {
        hello.raft_id == self.identity.raft_id && hello.nonce == self.local.nonce
    }

    /// Records a server's hello.
    fn record_hello(&mut self, hello: &Hello, now: Duration, actions: &mut Vec<Action>) {
        let id = hello.raft_id;
        self.release_support(hello);

        // A pledge is void once its founder has begun a later attempt without founding that cluster.
        if let Some(pledge) = &self.identity.pledge
            && pledge.founder == id
            && hello.attempt > pledge.attempt
            && hello.cluster.as_ref() != Some(&pledge.cluster)
        {
            self.identity.pledge = None;
        }
        if hello.pledge.is_some() && hello.pledge == self.identity.pledge {
            self.pledged.insert(id);
        }

        let known = self.identity.peers.entry(id).or_default();
        if hello.count > known.count {
            *known = Count { count: hello.count, nonce: hello.nonce };
        }

        let moved = self.peers.get(&id).is_none_or(|peer| peer.hello.server.address != hello.server.address);
        if moved {
            actions.push(Action::SetAddress { id, address: hello.server.address.clone() });
        }

        let asked = self.peers.get(&id).and_then(|peer| peer.asked);
        self.peers.insert(id, Peer { hello: hello.clone(), heard: now, asked });
    }

    /// Another server answers at this address now, so the former one no longer counts as alive there.
    fn forget_former_server_at(&mut self, address: &str, hello: &Hello) {
        let there = |peer: &Peer| peer.hello.server.address == address;
        self.peers.retain(|_, peer| {
            !there(peer)
                || (peer.hello.raft_id, peer.hello.nonce) == (hello.raft_id, hello.nonce)
                || peer.asked.is_none()
        });
    }

    fn forget_former_servers(&mut self, now: Duration) {
        let is_recent = |heard: Duration| now.saturating_sub(heard) < FORGOTTEN_AFTER;
        self.known_addresses.retain(|_, named| is_recent(*named));
        self.peers.retain(|id, peer| is_recent(peer.heard) || self.view.members.contains_key(id));

        let targets = self.targets();
        self.refusals.retain(|address, _| targets.contains(address));
    }

    fn may_open(&self) -> bool {
        let own = self.identity.raft_id;
        let voters: BTreeSet<_> =
            self.view.members.iter().filter(|(_, member)| member.voter).map(|(id, _)| *id).collect();
        let accepted_by = self.accepted_by.intersection(&voters).count();
        if voters.contains(&own) { (accepted_by + 1) * 2 > voters.len() } else { accepted_by > 0 }
    }

    /// Increments [`Identity::count`], and on the leader keeps the Raft configuration up to date with the servers'
    /// hellos.
    fn maintain(&mut self, now: Duration) -> Vec<Action> {
        if self.is_open() && now.saturating_sub(self.counted) >= COUNT_EVERY {
            self.identity.count += 1;
            self.counted = now;
            self.forget_former_servers(now);
        }

        if !self.view.leads || self.view.changing {
            return vec![];
        }

        let this_server = (self.identity.raft_id, &self.local.server);
        let peers = self.peers.values().map(|peer| (peer.hello.raft_id, &peer.hello.server));
        for (id, server) in peers.chain([this_server]) {
            if let Some(member) = self.view.members.get(&id)
                && member.server != *server
            {
                // Raft takes one change of its configuration at a time.
                return vec![Action::UpdateServer { id, server: server.clone() }];
            }
        }
        vec![]
    }
}
