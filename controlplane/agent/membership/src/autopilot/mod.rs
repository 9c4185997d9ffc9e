//! Autopilot: the leader monitors the servers, promotes healthy ones to voters and removes dead ones.
//!
//! ```text
//! Raft's members ─> HealthHistory ─┬─> plan ─> promote, remove
//!                                  ├─> serf_health, unknown_servers ─> serfHealth in the catalog
//!                                  └─> health ─> /v1/operator/autopilot/health
//! ```

mod dead_servers;
mod plan;
mod serf_health;
mod server_health;
mod unknown_servers;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weft_host::{AutopilotHealth, now};
use weft_model::Command;
use weft_model::autopilot::AutopilotConfig;
use weft_model::command::Target;
use weft_raft::Raft;
use weft_state::{State, StateView, Store};

use plan::Step;
use server_health::{ClusterSnapshot, HealthHistory};

/// How often the leader checks the health of the servers.
const EVERY: Duration = Duration::from_millis(500);

/// The task that runs autopilot. It acts only while this server is the leader.
pub struct Autopilot {
    pub store: Arc<Store>,
    pub raft: Arc<Raft>,
    /// The autopilot configuration of this server, which applies until one is set through the API.
    pub settings: AutopilotConfig,
    /// The intended number of servers, `bootstrap_expect`; 0: not set.
    pub expect: u32,
    pub health: Health,
}

/// The leader's latest health report. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Health(Arc<Mutex<Option<AutopilotHealth>>>);

impl Health {
    /// The leader's latest health report; `None` on servers that do not lead.
    pub fn get(&self) -> Option<AutopilotHealth> {
        self.0.lock().clone()
    }
}

impl Autopilot {
    /// On the leader: tracks the health of the servers, and makes at most one membership change per tick. Runs forever.
    pub async fn run(self) {
        let started = Instant::now();
        let mut ticks = weft_tasks::ticks(EVERY);
        let mut history = None;

        loop {
            ticks.tick().await;
            if !self.raft.leads() {
                history = None;
                *self.health.0.lock() = None;
                continue;
            }

            let state = self.store.current();
            let snapshot = self.snapshot(started.elapsed(), &state);
            let history = history.get_or_insert_with(|| HealthHistory::new(snapshot.now));
            let settings = self.settings(&state).await;
            history.receive(&snapshot, &settings);
            *self.health.0.lock() = Some(history.health(&snapshot, |id| version(&state, id)));

            let view = StateView::new(&state);
            let failed = unknown_servers::commands(&view, history, &settings, snapshot.now);
            for command in serf_health::commands(&view, history, &snapshot).into_iter().chain(failed) {
                self.propose(command).await;
            }

            if let Some(step) = plan::next(history, &snapshot, &settings, self.expect) {
                self.perform(step, &snapshot).await;
            }
        }
    }

    /// The cluster's autopilot configuration. If none is set yet, that of this server, which is then written to the
    /// state.
    async fn settings(&self, state: &State) -> AutopilotConfig {
        let set = StateView::new(state).autopilot();
        if set.modify_index > 0 {
            return (*set.value).clone();
        }
        if self.settings != AutopilotConfig::default() {
            self.propose(Command::AutopilotSet { config: self.settings.clone(), cas: Some(0) }).await;
        }
        self.settings.clone()
    }

    fn snapshot(&self, now_: Duration, state: &State) -> ClusterSnapshot {
        let cluster = self.raft.cluster_state();
        ClusterSnapshot {
            now: now_,
            wall: now(),
            term: cluster.status.term,
            last_log: cluster.last_log_index,
            changing: cluster.changing,
            unknown_servers: unknown_servers::nodes(&StateView::new(state), &cluster.members),
            members: cluster.members,
        }
    }

    /// Changes the Raft configuration, and logs the result.
    async fn perform(&self, step: Step, snapshot: &ClusterSnapshot) {
        let (result, id) = match step {
            Step::Promote(id) => (self.raft.promote(id).await, id),
            Step::Remove(id) => (self.raft.remove(id).await, id),
        };

        let member = snapshot.members.iter().find(|member| member.id == id);
        let server = member.map(|member| member.server.clone()).unwrap_or_default();
        match (result, step) {
            (Ok(()), Step::Promote(_)) => tracing::info!(%server, "server promoted to voter"),
            (Ok(()), Step::Remove(_)) => {
                tracing::info!(%server, "dead server removed from the cluster");

                // Its node leaves the catalog too, unless another server has taken over the name.
                let state = self.store.current();
                let is_name_in_use =
                    snapshot.members.iter().any(|other| other.id != id && other.server.name == server.name);
                let node = StateView::new(&state).nodes().into_iter().find(|node| node.value.id == server.server_id);
                if !is_name_in_use && let Some(node) = node {
                    self.propose(Command::Deregister { node: node.value.name.clone(), target: Target::Node }).await;
                }
            }
            (Err(error), _) => tracing::warn!(%server, ?step, %error, "cannot change the Raft configuration"),
        }
    }

    async fn propose(&self, command: Command) {
        // If this change by autopilot fails, the next round proposes it again.
        if let Err(error) = self.store.propose(command).await {
            tracing::warn!(%error, "cannot write a change of autopilot");
        }
    }
}

/// The weft version of the server with this node ID.
fn version(state: &State, id: &str) -> String {
    let view = StateView::new(state);
    let node = view.nodes().into_iter().find(|node| node.value.id == id);
    let service = node.and_then(|node| view.service(&node.value.name, &crate::node::SERVER_SERVICE.into()));
    service.and_then(|service| service.value.meta.get("version").cloned()).unwrap_or_default()
}

#[cfg(test)]
mod tests;
