//! The running and the stopped servers of a simulation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::time::{Instant, sleep};

use crate::disk::{Crash, DiskState};
use crate::net::SimNet;
use crate::panics;
use crate::plan::{Plan, rng};
use crate::report::Violation;
use crate::server::{Server, member};

pub(crate) struct Cluster {
    pub(crate) plan: Plan,
    pub(crate) net: Arc<SimNet>,
    pub(crate) disks: BTreeMap<u64, Arc<Mutex<DiskState>>>,
    running: Mutex<BTreeMap<u64, Arc<Server>>>,
    violations: Mutex<Vec<Violation>>,
}

impl Cluster {
    /// Starts all servers and founds a cluster. Waits for its leader.
    pub(crate) async fn bootstrap(plan: Plan) -> Arc<Self> {
        let net = SimNet::new(rng(plan.seed, 2).random(), crate::plan::FAULT_FREE);
        let ids = 1..=plan.servers;
        let disk = |id| Arc::new(Mutex::new(DiskState::new(id, rng(plan.seed, 100 + id).random())));
        let disks = ids.clone().map(|id| (id, disk(id))).collect();
        let cluster = Arc::new(Self { plan, net, disks, running: Mutex::default(), violations: Mutex::default() });
        for id in ids.clone() {
            cluster.start(id).await;
        }
        let members = ids.map(|id| (id, member(id))).collect();
        if let Some(first) = cluster.server(1)
            && let Err(error) = first.raft.initialize(members).await
        {
            cluster.violated("I16", format!("the cluster was not founded: {error}"));
        }
        if !cluster.has_leader_within(Duration::from_secs(10)).await {
            cluster.violated("I16", "a new cluster has elected no leader");
        }
        cluster
    }

    pub(crate) fn violated(&self, invariant: &'static str, what: impl Into<String>) {
        let violation = Violation::new(invariant, what);
        let mut violations = self.violations.lock();
        if violations.len() < 20 && !violations.contains(&violation) {
            violations.push(violation);
        }
    }

    pub(crate) fn violations(&self) -> Vec<Violation> {
        self.violations.lock().clone()
    }

    pub(crate) fn server(&self, id: u64) -> Option<Arc<Server>> {
        self.running.lock().get(&id).cloned()
    }

    pub(crate) fn servers(&self) -> Vec<Arc<Server>> {
        self.running.lock().values().cloned().collect()
    }

    pub(crate) fn down(&self) -> Vec<u64> {
        let running = self.running.lock();
        self.disks.keys().copied().filter(|id| !running.contains_key(id)).collect()
    }

    pub(crate) fn any(&self, rng: &mut SmallRng) -> Option<Arc<Server>> {
        let servers = self.servers();
        if servers.is_empty() { None } else { Some(Arc::clone(&servers[rng.random_range(0..servers.len())])) }
    }

    pub(crate) fn leader(&self) -> Option<u64> {
        let leading = self.servers().into_iter().filter(|server| server.raft.leads());
        leading.max_by_key(|server| server.raft.status().term).map(|server| server.id)
    }

    /// Starts a stopped server. It must survive every fault that is injected, so a failure to start is a
    /// violation.
    pub(crate) async fn start(&self, id: u64) {
        let disk_state = &self.disks[&id];
        // A first start needs space.
        if !disk_state.lock().has_started() {
            disk_state.lock().full = false;
        }
        match Server::start(id, &self.plan, &self.net, disk_state).await {
            Ok(server) => drop(self.running.lock().insert(id, server)),
            Err(error) => {
                self.violated("I1", format!("server {id} does not start after a crash: {error}"));
                // Ends the run that has failed to start. Later attempts to start this server would fail in the same
                // way.
                disk_state.lock().crash(Crash::Kill);
            }
        }
    }

    /// Stops a server without a shutdown, as a crash does.
    pub(crate) fn crash(&self, id: u64, crash: Crash) {
        if let Some(server) = self.running.lock().remove(&id) {
            server.gone.cancel();
        }
        let mut disk_state = self.disks[&id].lock();
        disk_state.crash(crash);
        disk_state.sync_ms_max = crate::disk::HEALTHY_SYNC_MS_MAX;
        disk_state.fail_sync = false;
    }

    /// Stops the servers that aborted after an injected disk fault. Every other abort or panic is a
    /// violation.
    pub(crate) fn handle_aborts(&self) {
        for what in panics::take_unexpected() {
            self.violated("I20", what);
        }
        for (id, disk_state) in &self.disks {
            let (failed, writes_after_failure) = {
                let mut disk_state = disk_state.lock();
                (disk_state.has_failed(), std::mem::take(&mut disk_state.writes_after_failure))
            };
            if writes_after_failure > 0 {
                self.violated("I14", format!("server {id} continued to write after its disk had failed"));
            }
            if failed && self.server(*id).is_some() {
                self.crash(*id, Crash::Kill);
            }
        }
    }

    pub(crate) async fn has_leader_within(&self, max_wait: Duration) -> bool {
        let until = Instant::now() + max_wait;
        while Instant::now() < until {
            if self.servers().iter().any(|server| server.raft.leads() && server.raft.contact().known_leader) {
                return true;
            }
            sleep(Duration::from_millis(10)).await;
        }
        false
    }
}
