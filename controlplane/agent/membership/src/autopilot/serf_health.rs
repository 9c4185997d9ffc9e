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

    let mut updates = Vec::new();
    for member in snapshot.members.iter().filter(|member| !member.server.server_id.is_empty()) {
        let Some(node) = nodes.iter().find(|node| node.value.id == member.server.server_id) else { continue };
        let node = &node.value.name;
        let Some(known) = view.check(node, &check) else { continue };

        let restarting = known.value.output == RESTARTING;
        let (status, output) = match history.failed_for(member.id, snapshot.now) {
            None => (CheckStatus::Passing, ALIVE),
            Some(time) if restarting && time < RESTART_MAX => continue,
            Some(_) => (CheckStatus::Critical, GONE),
        };
        if known.value.status != status {
            updates.push(serf_health_update(node, status, output));
        }
    }
    updates
}
