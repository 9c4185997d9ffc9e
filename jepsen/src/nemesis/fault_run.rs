//! The injection of one fault into a test cluster.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::context::{Claim, NemesisContext};
use super::table::START_TIMEOUT;
use crate::history::{FaultRecord, FaultState, LeaderCase, Link};

/// Whether the fault must hit the leader or only followers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aim {
    Leader,
    Follower,
}

pub trait Fault: Send + Sync {
    /// Injects the fault, holds it, ends it, and records what was observed. An error means that the harness failed.
    fn inject<'a>(&'a self, run: &'a mut FaultRun) -> BoxFuture<'a, Result<()>>;
}

/// The state of one injection of a fault, with helpers to choose the target servers and to record the effect.
pub struct FaultRun {
    pub context: Arc<NemesisContext>,
    pub rng: StdRng,
    pub aim: Aim,
    pub hold: Duration,
    record: FaultRecord,
    claims: Vec<Claim>,
}

impl FaultRun {
    /// Prepares the injection of a fault.
    #[must_use]
    pub fn new(context: Arc<NemesisContext>, fault: &str, seed: u64, aim: Aim, hold: Duration) -> Self {
        let start_ns = context.recorder.now_ns();
        let record = FaultRecord { fault: fault.to_owned(), start_ns, ..FaultRecord::default() };
        Self { context, rng: StdRng::seed_from_u64(seed), aim, hold, record, claims: Vec::new() }
    }

    /// Claims a server or another resource for this fault; `false`: another fault has claimed it, and this one is
    /// skipped.
    pub fn claim(&mut self, name: &str) -> bool {
        match self.context.claim(name) {
            Some(claim) => {
                self.claims.push(claim);
                true
            }
            None => {
                self.skip(format!("{name} is in use by another fault"));
                false
            }
        }
    }

    /// Chooses and claims one running member, the leader or a follower as `aim` says; `None`: the fault is skipped.
    pub async fn target(&mut self) -> Option<String> {
        Some(self.targets(1).await?.remove(0))
    }

    /// Chooses and claims several running members, with or without the leader as `aim` says; `None`: the fault is
    /// skipped.
    pub async fn targets(&mut self, count: usize) -> Option<Vec<String>> {
        let leader = self.context.cluster.leader().await;
        let running = |name: &String| self.context.cluster.runs(name);
        let mut followers: Vec<String> = self.context.cluster.members().into_iter().filter(running).collect();
        let total = followers.len();
        followers.retain(|name| Some(name) != leader.as_ref());
        let mut drawn: Vec<String> = Vec::new();
        let all = count >= total;
        if let Some(leader) = leader.as_ref()
            && (all || self.aim == Aim::Leader)
        {
            drawn.push(leader.clone());
        }
        let rest = count.saturating_sub(drawn.len());
        drawn.extend(followers.sample(&mut self.rng, rest).cloned());
        if drawn.is_empty() {
            self.skip("no suitable server is running".to_owned());
            return None;
        }
        for name in &drawn {
            if !self.claim(name) {
                return None;
            }
        }
        self.record.leader = match leader {
            Some(leader) if drawn.contains(&leader) => LeaderCase::Hit,
            Some(_) => LeaderCase::Spared,
            None => LeaderCase::Unknown,
        };
        Some(drawn)
    }

    /// Records whether the leader was affected, for faults that do not choose their targets by `aim`.
    pub fn leader_case(&mut self, case: LeaderCase) {
        self.record.leader = case;
    }

    /// Records the begin of the fault.
    pub fn begin(&mut self, what: impl Into<String>, targets: &[String]) {
        self.record.start_ns = self.context.recorder.now_ns();
        self.record.what = what.into();
        self.record.targets = targets.to_vec();
    }

    /// Records that the fault cuts the links from one group of servers to another.
    pub fn record_cuts(&mut self, from: &[String], to: &[String]) {
        let pairs = from.iter().flat_map(|from| to.iter().map(move |to| (from, to))).filter(|(from, to)| from != to);
        self.record.cut.extend(pairs.map(|(from, to)| Link { from: from.clone(), to: to.clone() }));
    }

    /// Waits for the time that the fault must stay in force.
    pub async fn hold(&self) {
        tokio::time::sleep(self.hold).await;
    }

    /// Records that the fault was in force, with the observed effect.
    pub fn record_effect(&mut self, observed: Value) {
        self.record.state = FaultState::Installed;
        self.record.observed = observed;
    }

    /// Records that the fault was in force if `seen`, otherwise that no effect was observed.
    pub fn record_effect_if(&mut self, seen: bool, observed: Value) {
        self.record.observed = observed;
        self.record.state =
            if seen { FaultState::Installed } else { FaultState::Indeterminate("no effect was observed".to_owned()) };
    }

    /// Records that the fault was not injected.
    pub fn skip(&mut self, why: String) {
        self.record.state = FaultState::Skipped(why);
    }

    /// Records that it is unknown whether the fault was in force.
    pub fn mark_indeterminate(&mut self, why: String) {
        self.record.state = FaultState::Indeterminate(why);
    }

    /// Returns `true` with the probability `chance`, at random.
    pub fn chance(&mut self, chance: f64) -> bool {
        self.rng.random_bool(chance)
    }

    /// Waits until a server responds or has exited; `true` if it responds.
    pub async fn await_up(&self, name: &str, timeout: Duration) -> bool {
        let deadline = tokio::time::Instant::now() + timeout;
        while tokio::time::Instant::now() < deadline {
            if self.context.cluster.view(name).await.is_some() {
                return true;
            }
            if !self.context.cluster.runs(name) {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        false
    }

    /// Waits until each of these servers responds, has exited or takes too long. Returns the number of servers that
    /// respond.
    pub async fn await_all(&self, names: &[String]) -> usize {
        let all = futures::future::join_all(names.iter().map(|name| self.await_up(name, START_TIMEOUT))).await;
        all.into_iter().filter(|up| *up).count()
    }

    /// Waits until a server has exited; `true` if it has.
    pub async fn await_end(&self, name: &str, timeout: Duration) -> bool {
        let deadline = tokio::time::Instant::now() + timeout;
        while tokio::time::Instant::now() < deadline {
            if !self.context.cluster.runs(name) {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        false
    }

    /// Ends the injection of the fault and returns the fault's record.
    #[must_use]
    pub fn finish(mut self) -> FaultRecord {
        self.record.end_ns = Some(self.context.recorder.now_ns());
        self.record
    }
}
