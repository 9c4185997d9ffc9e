//! Decides the next change of the Raft configuration. Pure.

use weft_model::autopilot::AutopilotConfig;

use super::dead_servers;
use super::server_health::{ClusterSnapshot, HealthHistory};

/// One change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Promote(u64),
    Remove(u64),
}

/// The next change of the Raft configuration, if one is due. A dead server stays in the cluster until another one has
/// replaced it: removing it sooner gains nothing, and it could not come back.
pub(super) fn next(
    history: &HealthHistory,
    snapshot: &ClusterSnapshot,
    settings: &AutopilotConfig,
    expect: u32,
) -> Option<Step> {
    if snapshot.changing {
        return None;
    }
    promotion(history, snapshot, settings, expect)
        .or_else(|| dead_servers::cleanup(history, snapshot, settings, expect))
}

/// Promotes the first learner that is healthy and stable. Until there are `expect` voters, healthy is enough.
fn promotion(
    history: &HealthHistory,
    snapshot: &ClusterSnapshot,
    settings: &AutopilotConfig,
    expect: u32,
) -> Option<Step> {
    let voters = snapshot.members.iter().filter(|member| member.voter).count();
    let is_forming = voters < expect as usize;

    let is_ready = |id: u64| {
        let Some(state) = history.servers.get(&id) else { return false };
        let stable_for = snapshot.now.saturating_sub(state.stable);
        state.healthy && (is_forming || stable_for >= settings.server_stabilization_time.0)
    };

    let learners = snapshot.members.iter().filter(|member| !member.voter && !member.server.read_replica);
    learners.map(|member| member.id).find(|id| is_ready(*id)).map(Step::Promote)
}
