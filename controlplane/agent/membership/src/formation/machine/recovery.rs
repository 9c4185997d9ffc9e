//! The recovery of a lost majority: the survivors agree on the one whose log begins the next incarnation.
//!
//! ```text
//! candidate ─┬─ meets a more recent log ─> yields, and supports its server ─┬─> follows with an empty log
//!            ├─ meets a working cluster ────────────────────────────────────┘
//!            └─ a majority of its peers supports it ─> founds the incarnation
//! ```
//!
//! A server supports one candidate at a time, synced to disk, and takes no part in Raft meanwhile. The support ends only
//! when the candidate has yielded, which is final. So servers with the same list of peers cannot found two incarnations.

use std::cmp::Reverse;
use std::time::Duration;

use weft_model::mutant::{Mutant, active};

use super::super::hello::{Hello, Leadership, Verdict};
use super::super::identity::{Recovery, Support, Transition};
use super::super::incarnation::{self, Circumstances, Incarnation, Objection, Reaction};
use super::super::{admission, refusal};
use super::{Action, FORGOTTEN_AFTER, LOOK_AROUND, Machine, Now};

/// How long a candidate waits for all of its peers before a majority of them is enough.
const ALL_PEERS_WAIT: Duration = Duration::from_secs(5);
/// A leader that has been in contact for this long has a quorum.
const STABLE_AFTER: Duration = Duration::from_secs(3);
/// No election takes this long.
const QUORUM_LOST_AFTER: Duration = Duration::from_secs(10);

/// When this server has had a leader.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum LeaderHistory {
    #[default]
    Never,
    Since(Duration),
    Until(Duration),
}

impl LeaderHistory {
    pub(super) fn observe(&mut self, has_leader: bool, now: Duration) {
        match *self {
            Self::Never | Self::Until(_) if has_leader => *self = Self::Since(now),
            Self::Since(_) if !has_leader => *self = Self::Until(now),
            Self::Never | Self::Since(_) | Self::Until(_) => {}
        }
    }

    fn leadership(self, now: Duration) -> Leadership {
        match self {
            Self::Since(since) if now >= since + STABLE_AFTER => Leadership::Stable,
            Self::Since(_) => Leadership::New,
            Self::Never | Self::Until(_) => Leadership::None,
        }
    }
}

impl Machine {
    /// Whether this server should not serve requests yet, because it is about to learn whose data counts. The only voter
    /// of a recovered cluster needs nobody's consent to lead, so it looks for another incarnation first.
    pub(crate) fn is_deciding(&self) -> bool {
        let may_be_replaced = self.identity.incarnation.is_some() && self.voters() == 1 && !self.has_looked_around;
        self.identity.recovery.is_some() || may_be_replaced
    }

    /// Reacts to a server of another incarnation of this cluster, and returns the verdict on it. `None` for all other
    /// servers.
    pub(super) fn meet_other_incarnation(
        &mut self,
        theirs: &Hello,
        now: Now,
        actions: &mut Vec<Action>,
    ) -> Option<Verdict> {
        if incarnation::id(self.identity.incarnation.as_ref()) == incarnation::id(theirs.incarnation.as_ref()) {
            return None;
        }
        let ours = self.hello(now);
        if ours.cluster.is_none() || theirs.cluster.is_none() || admission::compatible(theirs, &ours).is_err() {
            return None;
        }
        self.peers.remove(&theirs.raft_id);

        let reaction = if active(Mutant::LateSurvivorContinues) && self.identity.support.is_none() {
            Reaction::Stay
        } else {
            incarnation::react(&ours, theirs, self.circumstances(now.monotonic))
        };
        match reaction {
            Reaction::Stay => actions.extend(warning_about(&ours, theirs).map(Action::Warn)),
            Reaction::Follow => {
                self.prepare_to_follow(theirs);
                actions.push(Action::Restart(format!("following {} into the recovered cluster", theirs.server)));
            }
            Reaction::Stop(objection) => {
                let why = match objection {
                    Objection::NotKept => refusal::not_kept(theirs),
                    Objection::HasMore(taken) => refusal::has_more(self.view.log_end, taken, theirs),
                    Objection::Rival => refusal::rival(theirs),
                };
                self.prepare_to_follow(theirs);
                self.identity.refused = Some(why.clone());
                actions.push(Action::Stop(why));
            }
        }

        // Only servers before 0.5.0 act on this verdict. Later ones decide by the hello that comes with it.
        Some(Verdict::Refused(refusal::other_incarnation(&ours)))
    }

    fn circumstances(&self, now: Duration) -> Circumstances {
        let leaderless_since = match self.leader {
            LeaderHistory::Never => self.started,
            LeaderHistory::Until(until) => until,
            LeaderHistory::Since(_) => now,
        };
        // The only voter leads from its start, so it counts as starting until it has asked the others.
        let is_starting = matches!(self.leader, LeaderHistory::Never) || self.is_deciding();
        Circumstances {
            is_recovering: self.identity.recovery.is_some(),
            is_deciding: self.is_deciding(),
            wants_to_rejoin: self.local.rejoins_as_new && is_starting,
            has_lost_quorum: now >= leaderless_since + QUORUM_LOST_AFTER,
        }
    }

    /// A server that is ready to give way reports no leader, so that a rival does not give way too.
    pub(super) fn leadership(&self, now: Duration) -> Leadership {
        if self.is_deciding() { Leadership::None } else { self.leader.leadership(now) }
    }

    fn prepare_to_follow(&mut self, member: &Hello) {
        self.identity.former_addresses = self.targets();
        self.identity.former_addresses.insert(member.server.address.clone());
        self.identity.transition = Some(Transition::Follow(member.incarnation.clone()));
    }

    /// Advances a recovery that this server or another one has been asked for.
    pub(super) fn poll_recovery(&mut self, now: Now) -> Option<Action> {
        self.update_look_around(now);
        if !self.view.initialized {
            return None;
        }

        if self.identity.recovery.is_some()
            && let Some(member) = self.working_member(now.monotonic)
        {
            self.prepare_to_follow(&member);
            return Some(Action::Restart(format!(
                "{} has a leader, so the cluster needs no recovery: joining it again",
                member.server
            )));
        }

        if self.identity.recovery.is_some()
            && let Some(outdated) = self.survivors(now.monotonic).find(|hello| hello.log_end.is_none())
        {
            return Some(Action::Warn(format!(
                "the recovery waits, because {} runs weft {}, which does not say how recent its log is: upgrade that \
                 server",
                outdated.server, outdated.version
            )));
        }

        self.yield_to_better_survivor(now);
        self.choose_candidate(now.monotonic);
        match self.identity.candidacy().cloned() {
            Some(recovery) => self.try_to_found(recovery, now),
            None => self.reason_to_wait(now.monotonic).map(Action::Warn),
        }
    }

    /// The former addresses are asked once at each start, and regularly for some days after a recovery.
    fn update_look_around(&mut self, now: Now) {
        if !self.has_looked_around {
            self.has_looked_around = self.targets().is_subset(&self.tried_addresses);
        }

        let founded_at = self.identity.incarnation.as_ref().map(|incarnation| incarnation.founded_at);
        let is_recent = founded_at.is_some_and(|founded_at| now.wall < founded_at.plus(FORGOTTEN_AFTER));
        self.asks_former_addresses = is_recent || !self.has_looked_around || !self.is_settled();
    }

    /// The other servers of this incarnation that are in contact and have a log.
    fn survivors(&self, now: Duration) -> impl Iterator<Item = &Hello> {
        self.present(now).filter(|hello| hello.initialized)
    }

    /// A server that has kept its leader while this one was out of Raft.
    fn working_member(&self, now: Duration) -> Option<Hello> {
        let is_fresh = |hello: &Hello| self.peers[&hello.raft_id].heard >= self.started + STABLE_AFTER;
        self.survivors(now).find(|hello| hello.leadership == Leadership::Stable && is_fresh(hello)).cloned()
    }

    fn best_survivor(&self, now: Duration) -> Option<&Hello> {
        self.survivors(now).max_by_key(|hello| rank(hello))
    }

    fn yield_to_better_survivor(&mut self, now: Now) {
        if self.identity.candidacy().is_none() {
            return;
        }

        let own_rank = rank(&self.hello(now));
        let better = self.best_survivor(now.monotonic).filter(|best| rank(best) > own_rank);
        let better = better.map(|best| (best.server.clone(), best.log_end.unwrap_or_default()));
        if let Some(recovery) = &mut self.identity.recovery {
            recovery.yielded_to = better;
        }
    }

    /// Supports the best survivor, if it is a candidate that has this server among its peers.
    fn choose_candidate(&mut self, now: Duration) {
        if self.identity.support.is_some() || self.identity.candidacy().is_some() || self.view.has_leader {
            return;
        }
        let Some(best) = self.best_survivor(now) else { return };
        let Some(recovery) = &best.candidacy else { return };

        if recovery.peers.contains_key(&self.identity.raft_id) && best.log_end.unwrap_or_default() >= self.view.log_end
        {
            let recovery = recovery.id.clone();
            self.identity.support = Some(Support { recovery, candidate: best.server.clone(), count: best.count });
        }
    }

    /// Ends this server's support if this hello shows that its candidate has given up. The count tells the hello from a
    /// delayed one of an earlier start. A candidate that has set its files aside has a new Raft ID, but the same node ID.
    pub(super) fn release_support(&mut self, hello: &Hello) {
        let Some(support) = &self.identity.support else { return };
        let is_candidate = hello.server.server_id == support.candidate.server_id && hello.count >= support.count;
        if is_candidate && hello.candidacy.as_ref().is_none_or(|recovery| recovery.id != support.recovery) {
            self.identity.support = None;
        }
    }

    fn try_to_found(&mut self, recovery: Recovery, now: Now) -> Option<Action> {
        let running_for = now.monotonic.saturating_sub(self.started);
        let is_early = !self.has_looked_around || (running_for < LOOK_AROUND && !self.targets().is_empty());
        if is_early || self.survivors(now.monotonic).any(|hello| hello.leadership != Leadership::None) {
            return None;
        }

        let mut missing = recovery.peers.clone();
        missing.remove(&self.identity.raft_id);
        for supporter in self.survivors(now.monotonic).filter(|hello| hello.supports.as_ref() == Some(&recovery.id)) {
            missing.remove(&supporter.raft_id);
        }
        if !missing.is_empty() && running_for < ALL_PEERS_WAIT {
            return None;
        }

        let voters = recovery.peers.values().filter(|server| !server.read_replica).count();
        let missing_voters = missing.values().filter(|server| !server.read_replica).count();
        if missing_voters * 2 >= voters {
            let names = Vec::from_iter(missing.values().map(ToString::to_string)).join(", ");
            return Some(Action::Warn(format!(
                "the recovery waits for {names}: start these servers with this version of weft. To continue without \
                 them, stop this server and run `weft operator raft recover` again, without their --peer flags"
            )));
        }
        Some(self.found(recovery, now))
    }

    fn found(&mut self, recovery: Recovery, now: Now) -> Action {
        let previous = self.identity.incarnation.clone().unwrap_or_default();
        let mut ancestors = previous.ancestors;
        ancestors.insert(previous.id, self.view.log_end);

        self.identity.former_addresses = self.targets();
        self.identity.transition = Some(Transition::Found(Incarnation {
            id: recovery.id,
            founder: self.local.server.name.clone(),
            founded_at: now.wall,
            ancestors,
            kept: recovery.peers.into_keys().collect(),
        }));
        Action::Restart(format!("recovering the cluster from this server's log, which ends at {}", self.view.log_end))
    }

    /// Tells the operator why this server, which is not a candidate, stays out of Raft.
    fn reason_to_wait(&self, now: Duration) -> Option<String> {
        if self.survivors(now).any(|hello| hello.leadership != Leadership::None) && self.identity.support.is_none() {
            return None;
        }

        let yielded_to = self.identity.recovery.as_ref().and_then(|recovery| recovery.yielded_to.as_ref());
        let has_candidate = self.best_survivor(now).is_some_and(|best| best.candidacy.is_some());
        if let Some((server, log_end)) = yielded_to
            && *log_end > self.view.log_end
            && !has_candidate
        {
            return Some(format!(
                "not recovering from this server's log, which ends at {}, because {server} has a more recent one, \
                 which ends at {log_end}. Stop that server, run `weft operator raft recover` there, and start it: this \
                 server then follows. If that server is lost, run the command here again",
                self.view.log_end
            ));
        }

        let supported = self.identity.support.as_ref().map(|support| &support.candidate);
        let candidate = supported.or(yielded_to.map(|(server, _)| server))?;
        Some(format!(
            "waiting for {candidate} to recover the cluster. If that server is lost, stop this one and run `weft \
             operator raft recover` here"
        ))
    }
}

/// Orders survivors by their logs. Among equal logs, the candidate that waits for the fewest peers is the best.
fn rank(hello: &Hello) -> impl Ord + use<> {
    let candidacy = hello.candidacy.as_ref().map(|recovery| Reverse((recovery.peers.len(), hello.raft_id)));
    (hello.log_end, candidacy)
}

/// What the operator should know about a server of another incarnation that this one does not give way to.
fn warning_about(ours: &Hello, theirs: &Hello) -> Option<String> {
    let server = &theirs.server;
    let Some(taken) = incarnation::fork(ours, theirs) else {
        let is_rival = theirs.initialized && incarnation::fork(theirs, ours).is_none();
        return is_rival.then(|| format!("refused {server}, which belongs to a separate recovery of this cluster"));
    };

    let log_end = theirs.log_end.filter(|log_end| *log_end > taken)?;
    Some(format!(
        "refused {server}, whose log is more recent than the one that this cluster was recovered from ({log_end} \
         against {taken}): it may have acknowledged writes that this cluster lacks"
    ))
}
