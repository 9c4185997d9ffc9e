//! Keeps `serfHealth` of the servers up to date. Pure.

use weft_model::health::{CheckStatus, SERF_HEALTH};
use weft_model::{CheckId, Command};
use weft_state::StateView;

use super::server_health::{ClusterSnapshot, HealthHistory};
use crate::node::{ALIVE, GONE, RESTART_MAX, RESTARTING, serf_health_update};

/// The updates of the servers' `serfHealth` checks whose status is outdated.
pub(super) fn commands(view: &StateView<'_>, history: &HealthHistory, snapshot: &ClusterSnapshot) -> Vec<Command> {
    let nodes = view.nodes();
    let check = CheckId::from(SERF_HEALTH);
    let servers = snapshot.members.iter().filter(|member| !member.server.server_id.is_empty());
    let differing = servers.filter_map(|member| {
        let node = nodes.iter().find(|node| node.value.id == member.server.server_id)?.value.name.clone();
        let known = view.check(&node, &check)?;
        let restarting = known.value.output == RESTARTING;
        let (status, output) = match history.failed_for(member.id, snapshot.now) {
            None => (CheckStatus::Passing, ALIVE),
            Some(time) if restarting && time < RESTART_MAX => return None,
            Some(_) => (CheckStatus::Critical, GONE),
        };
        (known.value.status != status).then(|| serf_health_update(&node, status, output))
    });
    differing.collect()
}
