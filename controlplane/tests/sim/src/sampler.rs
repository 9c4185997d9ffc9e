//! Observes all servers during a simulation, to check the invariants that must hold at every moment.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use weft_raft::Role;
use weft_state::State;

use crate::cluster::Cluster;
use crate::invariants::election_safety::ElectionSafety;
use crate::invariants::state_machine_safety::AppliedEntries;
use crate::server::Server;

const EVERY: Duration = Duration::from_millis(20);

/// The servers' states are compared in one of this many observations, because this takes longer than the
/// other checks.
const DEEP_EVERY: u32 = 3;

/// The number of servers' states that are kept for comparison.
const STATES: usize = 64;

pub(crate) struct Sampler {
    cluster: Arc<Cluster>,
    leaders: ElectionSafety,
    pub(crate) committed: AppliedEntries,
    /// The log index of the state that was last observed in each run of a server.
    shown: HashMap<(u64, u64), u64>,
    states: BTreeMap<u64, (u64, Arc<State>)>,
}

impl Sampler {
    pub(crate) fn new(cluster: &Arc<Cluster>) -> Self {
        Self {
            cluster: Arc::clone(cluster),
            leaders: ElectionSafety::default(),
            committed: AppliedEntries::default(),
            shown: HashMap::new(),
            states: BTreeMap::new(),
        }
    }

    /// Observes the servers until the future `work` completes.
    pub(crate) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        let mut looks = 0u32;
        loop {
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = sleep(EVERY) => {}
            }
            looks = looks.wrapping_add(1);
            self.look(looks.is_multiple_of(DEEP_EVERY));
        }
    }

    pub(crate) fn terms(&self) -> u64 {
        self.leaders.terms()
    }

    pub(crate) fn look(&mut self, deep: bool) {
        self.cluster.handle_aborts();
        for server in self.cluster.servers() {
            let status = server.raft.status();
            if status.role == Role::Leader {
                self.leaders.note(&self.cluster, status.term, server.id);
            }
            self.monotonic(&server);
            if deep {
                let disk_state = self.cluster.disks[&server.id].lock();
                self.committed.note(&self.cluster, server.id, status.applied_index, |index| disk_state.entry(index));
                drop(disk_state);
                self.same_state(&server);
            }
        }
    }

    /// I4: the log index of a server's state never decreases.
    fn monotonic(&mut self, server: &Server) {
        let index = server.store.current().index();
        let before = self.shown.insert((server.id, server.boot), index).unwrap_or(0);
        if index < before {
            self.cluster.violated("I4", format!("server {} went from index {before} back to {index}", server.id));
        }
    }

    /// I12: servers have the same state at the same log index.
    fn same_state(&mut self, server: &Server) {
        let state = server.store.current();
        match self.states.get(&state.index()) {
            Some((by, known)) if !Arc::ptr_eq(known, &state) && **known != *state => {
                let what = format!("servers {by} and {} differ at index {}", server.id, state.index());
                self.cluster.violated("I12", what);
            }
            Some(_) => {}
            None => {
                self.states.insert(state.index(), (server.id, state));
                if self.states.len() > STATES {
                    self.states.pop_first();
                }
            }
        }
    }
}
