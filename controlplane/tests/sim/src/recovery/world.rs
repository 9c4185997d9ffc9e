//! The machines of a recovery: starts and stops their servers, writes to them, and compares their states.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use weft_membership::formation::{Rejoin, Stop, request_recovery};
use weft_model::{Command, KvOp};
use weft_raft::LogEnd;
use weft_state::{State, StateView};

use super::machine::{Files, Process};
use crate::disk::Crash;
use crate::nemesis::both_ways;
use crate::net::SimNet;
use crate::panics;
use crate::plan::{FAULT_FREE, Plan, rng};
use crate::server::member;

const STEP: Duration = Duration::from_millis(100);
const WAIT_MAX: Duration = Duration::from_secs(60);

/// A write that a leader has acknowledged.
#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) key: String,
    pub(super) incarnation: String,
    index: u64,
    entry: Option<Vec<u8>>,
}

pub(super) struct World {
    plan: Plan,
    pub(super) rng: SmallRng,
    net: Arc<SimNet>,
    files: BTreeMap<u64, Arc<Files>>,
    pub(super) running: BTreeMap<u64, Process>,
    /// The servers that have stopped by themselves, with their messages.
    pub(super) refused: BTreeMap<u64, String>,
    promotions: BTreeMap<u64, AbortOnDropHandle<()>>,
    /// The states that were seen, by incarnation and index.
    states: BTreeMap<(String, u64), Arc<State>>,
    pub(super) writes: Vec<Write>,
    pub(super) events: Vec<String>,
    began: Instant,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = rng(seed, 8);
        let servers = if rng.random_bool(0.6) { 5 } else { 3 };
        Self {
            plan: Plan { servers, snapshot_after: rng.random_range(10..100), ..Plan::of(seed) },
            net: SimNet::new(rng.random(), FAULT_FREE),
            files: (1..=servers).map(|number| (number, Files::new(number, rng.random()))).collect(),
            rng,
            running: BTreeMap::new(),
            refused: BTreeMap::new(),
            promotions: BTreeMap::new(),
            states: BTreeMap::new(),
            writes: Vec::new(),
            events: Vec::new(),
            began: Instant::now(),
        }
    }

    pub(super) fn machines(&self) -> Vec<u64> {
        self.files.keys().copied().collect()
    }

    pub(super) fn note(&mut self, event: impl std::fmt::Display) {
        self.events.push(format!("{:.1} s: {event}", self.began.elapsed().as_secs_f64()));
    }

    /// Starts a server, unless it runs or has been refused for good.
    pub(super) async fn start(&mut self, number: u64, rejoin: Rejoin) -> Result<()> {
        if self.running.contains_key(&number) || (self.refused.contains_key(&number) && rejoin == Rejoin::No) {
            return Ok(());
        }
        self.refused.remove(&number);

        let process = Process::start(&self.files[&number], rejoin, &self.plan, &self.net).await;
        let process = process.with_context(|| format!("server {number} does not start"))?;
        self.note(format_args!("start {number} in incarnation {:?}, rejoin {rejoin:?}", process.incarnation()));
        self.running.insert(number, process);
        Ok(())
    }

    pub(super) fn stop(&mut self, number: u64, crash: Crash) {
        let Some(process) = self.running.remove(&number) else { return };
        self.promotions.remove(&number);
        self.files[&number].crash(crash);

        match process.formation.status().stop {
            Some(Stop::Refused(why)) => {
                self.note(format_args!("{number} is refused: {why}"));
                self.refused.insert(number, why);
            }
            Some(Stop::Restart) => {}
            None => self.note(format_args!("{crash:?} {number}")),
        }
    }

    /// Cuts these machines off from the others; an empty list heals the network.
    pub(super) fn isolate(&mut self, group: &[u64]) {
        let others = Vec::from_iter(self.machines().into_iter().filter(|number| !group.contains(number)));
        self.net.set_cut(both_ways(group, &others));
        self.note(format_args!("isolate {group:?}"));
    }

    /// Cuts one link, and heals all others.
    pub(super) fn cut_link(&mut self, one: u64, other: u64) {
        self.net.set_cut(both_ways(&[one], &[other]));
        self.note(format_args!("cut {one} from {other}"));
    }

    /// What `weft operator raft recover --dry-run` prints on a stopped server.
    pub(super) fn log_end(&self, number: u64) -> Result<LogEnd> {
        Ok(self.files[&number].offline_log()?.server.log_end)
    }

    /// Stops a server, and runs `weft operator raft recover` with these `--peer` flags.
    pub(super) fn recover(&mut self, number: u64, peers: &[u64]) -> Result<()> {
        self.stop(number, Crash::Kill);
        let mut server = self.files[&number].offline_log()?.server;
        if !server.members.contains_key(&server.id) {
            self.note(format_args!("the command refuses {number}, which is not a member"));
            return Ok(());
        }

        server.members.retain(|id, known| *id == server.id || peers.iter().any(|peer| member(*peer) == *known));
        self.note(format_args!("recover {number} at {} with peers {peers:?}", server.log_end));
        self.refused.remove(&number);
        request_recovery(&*self.files[&number], server.members)
    }

    pub(super) fn leaders(&self) -> Vec<u64> {
        self.running.iter().filter(|(_, process)| process.leads()).map(|(number, _)| *number).collect()
    }

    /// The recoveries that have taken effect so far.
    pub(super) fn recoveries(&self) -> BTreeSet<&String> {
        self.states.keys().map(|(incarnation, _)| incarnation).filter(|id| !id.is_empty()).collect()
    }

    /// Writes a new key on each leader.
    pub(super) async fn write(&mut self) {
        for number in self.leaders() {
            let process = &self.running[&number];
            let key = format!("key-{}", self.rng.random::<u64>());
            let written = timeout(STEP, process.store.propose(Command::Kv(KvOp::set(key.as_str(), "")))).await;
            if let Ok(Ok((index, _))) = written {
                let entry = self.files[&number].entry(index);
                self.writes.push(Write { key, incarnation: process.incarnation(), index, entry });
            }
        }
    }

    /// Whether a running server has applied a write.
    pub(super) fn shows(&self, number: u64, write: &Write) -> bool {
        let state = self.running.get(&number).map(|process| process.store.current());
        state.is_some_and(|state| StateView::new(&state).kv(&write.key).is_some())
    }

    /// The acknowledged writes that a running server has applied, or has in its log.
    pub(super) fn held_by(&self, number: u64) -> Vec<Write> {
        let is_logged = |write: &Write| write.entry.is_some() && self.files[&number].entry(write.index) == write.entry;
        self.writes.iter().filter(|write| is_logged(write) || self.shows(number, write)).cloned().collect()
    }

    /// Lets a random time of up to this many milliseconds pass, and then writes.
    pub(super) async fn pause(&mut self, millis_max: u64) -> Result<()> {
        let until = Instant::now() + Duration::from_millis(self.rng.random_range(0..=millis_max));
        self.wait_until("the pause ends", |_| Instant::now() >= until).await?;
        self.write().await;
        Ok(())
    }

    pub(super) async fn wait_until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) -> Result<()> {
        ensure!(self.holds_within(WAIT_MAX, condition).await?, "waited {WAIT_MAX:?} in vain until {what}");
        Ok(())
    }

    pub(super) async fn holds_within(&mut self, max_wait: Duration, condition: impl Fn(&Self) -> bool) -> Result<bool> {
        let until = Instant::now() + max_wait;
        while !condition(self) && Instant::now() < until {
            sleep(STEP).await;
            self.supervise().await?;
            self.compare_states()?;
        }
        Ok(condition(self))
    }

    /// Does what the agent around Raft would do.
    async fn supervise(&mut self) -> Result<()> {
        if let Some(what) = panics::take_unexpected().pop() {
            bail!("{what}");
        }

        for number in self.machines() {
            if self.running.get(&number).is_some_and(|process| process.formation.status().stop.is_some()) {
                self.stop(number, Crash::Kill);
                self.start(number, Rejoin::No).await?;
            }
        }

        self.promotions.retain(|_, task| !task.is_finished());
        for number in self.leaders() {
            if !self.promotions.contains_key(&number) {
                self.promotions.extend(self.running[&number].promote_learner().map(|task| (number, task)));
            }
        }
        Ok(())
    }

    fn compare_states(&mut self) -> Result<()> {
        for (number, process) in &self.running {
            let state = process.store.current();
            let first = self.states.entry((process.incarnation(), state.index())).or_insert_with(|| state.clone());
            ensure!(
                Arc::ptr_eq(first, &state) || *first == state,
                "server {number} differs from another one of its incarnation at index {}",
                state.index()
            );
        }
        Ok(())
    }

    /// Whether all running servers belong to one incarnation, and have the state of its leader.
    pub(super) fn is_united(&self) -> bool {
        let [leader] = self.leaders()[..] else { return false };
        let leader = &self.running[&leader];

        let follows = |process: &Process| {
            process.incarnation() == leader.incarnation()
                && process.formation.status().settled
                && process.store.current().index() == leader.store.current().index()
        };
        self.running.values().all(follows)
    }
}
