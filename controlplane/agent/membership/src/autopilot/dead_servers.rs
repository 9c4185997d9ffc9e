//! Removal of dead servers from the Raft configuration: Consul's `cleanup_dead_servers`.

use std::time::Duration;

use weft_model::autopilot::AutopilotConfig;

use super::plan::Step;
use super::server_health::{ClusterSnapshot, HealthHistory};

/// A dead voter that has been replaced is removed after this time.
const REPLACED_AFTER: Duration = Duration::from_secs(10);
/// A dead server without a vote is removed after this time.
pub(super) const LEARNER_AFTER: Duration = Duration::from_secs(600);
/// Any dead server is removed after this time: Consul's `reconnect_timeout`.
pub(super) const GONE_AFTER: Duration = Duration::from_secs(72 * 3600);
/// The smallest number of servers that tolerates the failure of one.
const SAFE: usize = 3;

/// Plans the removal of the first dead server that is due, if enough voters are alive without it.
pub(super) fn cleanup(
    history: &HealthHistory,
    snapshot: &ClusterSnapshot,
    settings: &AutopilotConfig,
    expect: u32,
) -> Option<Step> {
    if !settings.cleanup_dead_servers {
        return None;
    }

    let voters = snapshot.members.iter().filter(|member| member.voter);
    let alive = voters.clone().filter(|member| history.is_alive(member.id)).count();
    let expected_voters = if expect == 0 { SAFE } else { expect as usize };
    let min_quorum = usize::try_from(settings.min_quorum).unwrap_or(usize::MAX);
    let can_spare_voter = alive >= expected_voters.max(min_quorum) && alive * 2 > voters.count();

    let is_due = |member: &&weft_raft::Member| {
        let Some(failed) = history.servers.get(&member.id).and_then(|state| state.failed) else { return false };
        let dead_for = snapshot.now.saturating_sub(failed.at);
        if member.voter {
            can_spare_voter && (dead_for >= GONE_AFTER || (alive >= failed.voters && dead_for >= REPLACED_AFTER))
        } else {
            dead_for >= LEARNER_AFTER
        }
    };
    snapshot.members.iter().find(is_due).map(|member| Step::Remove(member.id))
}
