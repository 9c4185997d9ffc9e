//! The health of the servers over time, as this leader observes it. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weft_host::{AutopilotHealth, MemberStatus, ServerHealth};
use weft_model::autopilot::AutopilotConfig;
use weft_model::{NodeName, Timestamp};
use weft_raft::{DiskState, Member};

/// A server that has not answered for this long has failed.
pub(super) const FAILED_AFTER: Duration = Duration::from_secs(5);

/// The servers of the cluster and their Raft state at one point in time.
#[derive(Clone, Debug, Default)]
pub(super) struct ClusterSnapshot {
    /// Monotonic.
    pub(super) now: Duration,
    pub(super) wall: Timestamp,
    pub(super) term: u64,
    pub(super) last_log: u64,
    pub(super) changing: bool,
    pub(super) members: Vec<Member>,
    /// Servers in the catalog that are not in the Raft configuration.
    pub(super) unknown_servers: BTreeSet<NodeName>,
}

/// What this leader has observed of the servers' health since it began to lead.
pub(super) struct HealthHistory {
    since: Duration,
    pub(super) servers: BTreeMap<u64, ServerState>,
    /// Servers in the catalog that are not in the Raft configuration, and since when this leader knows it.
    pub(super) unknown_servers: BTreeMap<NodeName, Duration>,
}

/// The health of one server.
#[derive(Clone, Debug)]
pub(super) struct ServerState {
    pub(super) healthy: bool,
    /// When the server last became healthy or unhealthy.
    pub(super) stable: Duration,
    stable_wall: Timestamp,
    pub(super) failed: Option<Failed>,
}

/// When a server failed, and how many voters the cluster had then.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failed {
    pub(super) at: Duration,
    /// The number of voters when the server failed.
    pub(super) voters: usize,
}

impl HealthHistory {
    pub(super) fn new(now: Duration) -> Self {
        Self { since: now, servers: BTreeMap::new(), unknown_servers: BTreeMap::new() }
    }

    /// For how long this server has led.
    pub(super) fn age(&self, now: Duration) -> Duration {
        now.saturating_sub(self.since)
    }

    pub(super) fn is_alive(&self, id: u64) -> bool {
        self.servers.get(&id).is_some_and(|state| state.failed.is_none())
    }

    /// For how long a server has not answered, if it has failed.
    pub(super) fn failed_for(&self, id: u64, now: Duration) -> Option<Duration> {
        match self.servers.get(&id) {
            Some(state) => state.failed.map(|failed| now.saturating_sub(failed.at)),
            None => Some(self.age(now)),
        }
    }

    /// Updates the health of each server from a snapshot of the cluster, and forgets servers that have left.
    pub(super) fn receive(&mut self, snapshot: &ClusterSnapshot, settings: &AutopilotConfig) {
        self.unknown_servers.retain(|node, _| snapshot.unknown_servers.contains(node));
        for node in &snapshot.unknown_servers {
            self.unknown_servers.entry(node.clone()).or_insert(snapshot.now);
        }

        self.servers.retain(|id, _| snapshot.members.iter().any(|member| member.id == *id));
        let voters = snapshot.members.iter().filter(|member| member.voter).count();
        for member in &snapshot.members {
            // A server that has never answered this leader gets as much time as one that has stopped answering.
            let silence = member.last_contact.unwrap_or_else(|| self.age(snapshot.now));
            let alive = silence < FAILED_AFTER;
            let lags_behind =
                member.matched.is_none_or(|matched| matched + settings.max_trailing_logs < snapshot.last_log);
            let healthy =
                alive && silence <= settings.last_contact_threshold.0 && !lags_behind && member.disk != DiskState::Full;

            let state = self.servers.entry(member.id).or_insert_with(|| ServerState {
                healthy,
                stable: snapshot.now,
                stable_wall: snapshot.wall,
                failed: None,
            });
            if state.healthy != healthy {
                state.healthy = healthy;
                state.stable = snapshot.now;
                state.stable_wall = snapshot.wall;
            }

            if alive {
                state.failed = None;
            } else if state.failed.is_none() {
                state.failed = Some(Failed { at: snapshot.now, voters });
            }
        }
    }

    /// The health report for the API. `version` returns a server's version by its node ID.
    pub(super) fn health(&self, snapshot: &ClusterSnapshot, version: impl Fn(&str) -> String) -> AutopilotHealth {
        let servers: Vec<_> =
            snapshot.members.iter().filter_map(|member| self.of(member, snapshot, &version)).collect();
        let voters = servers.iter().filter(|server| server.voter).count();
        let healthy = servers.iter().filter(|server| server.voter && server.healthy).count();
        let tolerance = healthy.saturating_sub(voters / 2 + 1);
        AutopilotHealth {
            healthy: servers.iter().all(|server| server.healthy),
            failure_tolerance: u32::try_from(tolerance).unwrap_or(u32::MAX),
            servers,
        }
    }

    fn of(
        &self,
        member: &Member,
        snapshot: &ClusterSnapshot,
        version: &impl Fn(&str) -> String,
    ) -> Option<ServerHealth> {
        let state = self.servers.get(&member.id)?;
        Some(ServerHealth {
            id: member.server.server_id.clone(),
            name: member.server.name.clone(),
            address: member.server.address.clone(),
            status: if state.failed.is_none() { MemberStatus::Alive } else { MemberStatus::Failed },
            version: version(&member.server.server_id),
            leader: member.leader,
            last_contact: member.last_contact,
            last_term: snapshot.term,
            last_index: member.matched.unwrap_or(0),
            healthy: state.healthy,
            voter: member.voter,
            read_replica: member.server.read_replica,
            stable_since: state.stable_wall,
            disk: (member.disk != DiskState::Ok).then(|| member.disk.as_str().to_owned()),
        })
    }
}
