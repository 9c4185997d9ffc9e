//! Decides whether to accept other servers, and handles refusals by them.

use std::time::Duration;

use super::super::hello::{Hello, Kind, Question, Refused, Verdict};
use super::super::{admission, refusal};
use super::{Action, Machine, Now};

/// After this time, a server whose identity or name is also used by another server is asked again whether it is alive.
const RIVAL_ASKED: Duration = Duration::from_secs(3);
/// How long this server must have run before refusals by all other servers stop it.
const REFUSED_FOR: Duration = Duration::from_secs(3);

impl Machine {
    /// Decides whether the server that has sent this hello may be a peer.
    pub(super) fn check(&mut self, theirs: &Hello, now: Now, actions: &mut Vec<Action>) -> Verdict {
        let ours = self.hello(now);
        let last_count = self.identity.peers.get(&theirs.raft_id).copied().unwrap_or_default();

        let admitted = admission::compatible(theirs, &ours)
            .and_then(|()| admission::not_self(theirs, &ours))
            .and_then(|()| admission::level(theirs, &ours, &self.view))
            .and_then(|()| admission::clock(theirs, &ours))
            .and_then(|()| admission::current_data(theirs, last_count, &self.view))
            .and_then(|()| admission::not_removed(theirs, &self.view));
        match admitted {
            Err(refused) => Verdict::Refused(refused),
            Ok(()) => self.check_rivals(theirs, now.monotonic, actions),
        }
    }

    /// If a known peer has the identity or name of the server that has sent this hello, asks that peer whether it is
    /// still alive.
    fn check_rivals(&mut self, theirs: &Hello, now: Duration, actions: &mut Vec<Action>) -> Verdict {
        let mut verdict = Verdict::Fine;
        for (id, peer) in &mut self.peers {
            let clash = if *id != theirs.raft_id {
                admission::unique_names(&theirs.server, &peer.hello.server)
            } else if peer.hello.nonce == theirs.nonce || peer.hello.server.address == theirs.server.address {
                // The same process, or the same server after a restart.
                Ok(())
            } else {
                Err(refusal::copied(&peer.hello.server))
            };
            let Err(refused) = clash else { continue };

            // A rival that has answered a recent question is alive, and keeps its place.
            if peer.asked.is_some_and(|asked| peer.heard > asked && now.saturating_sub(asked) < RIVAL_ASKED * 2) {
                return Verdict::Refused(refused);
            }

            if peer.asked.is_none_or(|asked| now.saturating_sub(asked) > RIVAL_ASKED) {
                peer.asked = Some(now);
                let address = peer.hello.server.address.clone();
                actions.push(Action::Ask { address, question: Question::Greet });
            }
            verdict = Verdict::Pending;
        }
        verdict
    }

    /// Handles a refusal by another server. A settled server continues unless it was removed. A refusal by a server
    /// without a cluster never stops this one, because the fault may be on the other side.
    pub(super) fn refused(&mut self, refused: &Refused, address: &str, by: &Hello) -> Action {
        if refused.kind == Kind::Removed && self.departing {
            self.identity.left = true;
            return Action::Warn("this server has been removed from the cluster, as requested".to_owned());
        }
        let text = format!("refused by the server at {address}: {}", refused.why);
        if refused.kind == Kind::Foreign {
            self.refusals.insert(address.to_owned(), refused.why.clone());
        }
        let stops = match refused.kind {
            Kind::Foreign => false,
            Kind::Mendable | Kind::Lasting => by.initialized && !self.is_settled(),
            Kind::Removed => by.initialized,
        };
        if !stops {
            return Action::Warn(text);
        }
        if matches!(refused.kind, Kind::Lasting | Kind::Removed) {
            self.identity.refused = Some(refused.why.clone());
        }
        Action::Stop(text)
    }

    /// Returns why this server must stop, if all known addresses refuse it as foreign: its configuration is wrong then.
    /// If any server accepts this one, refusals do not count, because other servers may use former addresses by now.
    pub(super) fn refused_by_all(&self, now: Duration) -> Option<String> {
        let up = now.saturating_sub(self.started);
        let alone = self.is_settled() && self.view.members.len() == 1 && up < REFUSED_FOR * 2;
        let nobody = self.peers.is_empty() && self.accepted_by.is_empty();
        if up < REFUSED_FOR || !nobody || (self.is_settled() && !alone) {
            return None;
        }
        let targets = self.current_targets();
        let refusals: Option<Vec<_>> = targets.iter().map(|target| self.refusals.get_key_value(target)).collect();
        let (address, why) = *refusals?.first()?;
        Some(format!("refused by the server at {address}: {why}"))
    }
}
