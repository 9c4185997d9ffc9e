//! Bootstrapping a cluster: servers pledge to join the new cluster, or the attempt is abandoned.

use std::collections::BTreeMap;
use std::time::Duration;

use weft_raft::Server;

use super::super::hello::{Hello, JoinProgress, Question};
use super::super::identity::Pledge;
use super::{Action, LOOK_AROUND, Machine, Now, PRESENT};

/// How long an attempt to bootstrap a cluster waits for the pledges of the other servers.
const PLEDGES_MAX: Duration = Duration::from_secs(5);
/// The longest pause after an abandoned attempt to bootstrap a cluster. The actual pause is random.
const REST_MAX: Duration = Duration::from_secs(2);

impl Machine {
    /// Pledges to join the new cluster of a server that has asked for it, if this server belongs to no cluster and has
    /// no other pledge.
    pub(super) fn give_pledge(&mut self, pledge: &Pledge, now: Duration) -> JoinProgress {
        if let Some(mine) = &self.identity.pledge {
            return if mine == pledge { JoinProgress::Nothing } else { JoinProgress::NotPledged };
        }
        let meets_cluster = self.present(now).any(|hello| hello.cluster.is_some());
        let free = !self.view.initialized && self.identity.cluster.is_none() && !meets_cluster;
        if !free || !pledge.members.contains_key(&self.identity.raft_id) {
            return JoinProgress::NotPledged;
        }
        self.identity.pledge = Some(pledge.clone());
        JoinProgress::Nothing
    }

    /// Begins an attempt to bootstrap a cluster if enough servers are present and this one has the lowest Raft ID.
    pub(super) fn begin_attempt(&mut self, now: Now) {
        let expect = self.local.expect as usize;
        let seeks_cluster = expect == 1 && !self.targets().is_empty() && now.monotonic < self.started + LOOK_AROUND;
        if expect == 0 || now.monotonic < self.rest_until || seeks_cluster || self.identity.cluster.is_some() {
            return;
        }

        let is_fresh =
            |hello: &&Hello| hello.cluster.is_none() && !hello.initialized && hello.expect == self.local.expect;
        let mut members: BTreeMap<u64, Server> =
            self.present(now.monotonic).filter(is_fresh).map(|hello| (hello.raft_id, hello.server.clone())).collect();
        members.insert(self.identity.raft_id, self.local.server.clone());
        let has_lowest_id = members.keys().next() == Some(&self.identity.raft_id);
        if members.len() < expect || !has_lowest_id {
            return;
        }

        let members: BTreeMap<_, _> = members.into_iter().take(expect).collect();
        self.identity.attempt += 1;
        let cluster = uuid::Builder::from_random_bytes(now.random.to_be_bytes()).into_uuid().to_string();
        let founder = self.identity.raft_id;
        let attempt = self.identity.attempt;
        self.identity.pledge = Some(Pledge { cluster, founder, attempt, members });
        self.pledged.clear();
        self.since = now.monotonic;
    }

    /// Warns if servers are missing for the bootstrap, or have another `bootstrap_expect`.
    pub(super) fn bootstrap_warning(&self, now: Now) -> Option<Action> {
        let expect = self.local.expect;
        if expect == 0 || now.monotonic.saturating_sub(self.started) < PRESENT {
            return None;
        }
        let fresh = |hello: &&Hello| hello.cluster.is_none() && hello.expect > 0 && hello.expect != expect;
        if let Some(other) = self.present(now.monotonic).find(fresh) {
            return Some(Action::Warn(format!(
                "cannot bootstrap a cluster: {} expects {} servers, this one {expect}: give all of them the same \
                 --bootstrap-expect",
                other.server, other.expect
            )));
        }
        let there = self.present(now.monotonic).count() + 1;
        let missing = (expect as usize).checked_sub(there).filter(|missing| *missing > 0)?;
        let asked = self.targets().into_iter().collect::<Vec<_>>().join(", ");
        let asked =
            if asked.is_empty() { "no server, because --retry-join names no other one".to_owned() } else { asked };
        Some(Action::Warn(format!(
            "waiting for {missing} of {expect} servers to bootstrap a cluster; contacting {asked}"
        )))
    }

    /// Asks other servers for the missing pledges to join the new cluster. Bootstraps the cluster once all servers have
    /// pledged.
    pub(super) fn collect_pledges(&mut self, pledge: &Pledge, now: Now) -> Vec<Action> {
        if pledge.founder != self.identity.raft_id {
            let founder = pledge.members.get(&pledge.founder);
            let founder = founder.map_or_else(|| format!("server {}", pledge.founder), Server::to_string);
            let text = format!("waiting for {founder} to bootstrap cluster {} with this server", pledge.cluster);
            return if now.monotonic.saturating_sub(self.started) > PRESENT {
                vec![Action::Warn(text)]
            } else {
                vec![]
            };
        }

        let pledge_requests: Vec<_> = pledge
            .members
            .iter()
            .filter(|(id, _)| **id != pledge.founder && !self.pledged.contains(id))
            .map(|(_, server)| Action::Ask {
                address: server.address.clone(),
                question: Question::Pledge(pledge.clone()),
            })
            .collect();

        if pledge_requests.is_empty() {
            self.identity.cluster = Some(pledge.cluster.clone());
            self.identity.founding = true;
            return vec![Action::Bootstrap(pledge.members.clone())];
        }

        if now.monotonic.saturating_sub(self.since) > PLEDGES_MAX {
            self.abandon_attempt(now);
            return vec![];
        }
        pledge_requests
    }

    /// Abandons an attempt to bootstrap a cluster. Servers that have pledged to it recognize that by the higher attempt
    /// number.
    pub(super) fn abandon_attempt(&mut self, now: Now) {
        let own = self.identity.pledge.as_ref().is_some_and(|pledge| pledge.founder == self.identity.raft_id);
        if !own || self.identity.founding || self.view.initialized {
            return;
        }
        self.identity.pledge = None;
        self.identity.attempt += 1;
        self.pledged.clear();
        let share = u32::try_from(now.random & 0xff).unwrap_or(0);
        self.rest_until = now.monotonic + REST_MAX * share / 256;
    }
}
