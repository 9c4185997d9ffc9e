//! Servers in the catalog that are no longer in the Raft configuration: replaced, omitted from a recovery, or removed
//! by an operator. Their nodes are marked as failed, then deregistered. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use weft_model::autopilot::AutopilotConfig;
use weft_model::catalog::Node;
use weft_model::command::Target;
use weft_model::health::{CheckStatus, SERF_HEALTH};
use weft_model::{Command, NodeName};
use weft_raft::Member;
use weft_state::StateView;

use super::dead_servers::{GONE_AFTER, LEARNER_AFTER};
use super::server_health::{FAILED_AFTER, HealthHistory};
use crate::node::{GONE, SERVER_SERVICE, serf_health_update};

/// Catalog nodes with the `consul` service of a server that match no member of the Raft configuration by ID or name.
pub(super) fn nodes(view: &StateView<'_>, members: &[Member]) -> BTreeSet<NodeName> {
    let is_member = |node: &Node| {
        members.iter().any(|Member { server, .. }| {
            let is_same_id = !node.id.is_empty() && server.server_id == node.id;
            is_same_id || node.name == *server.name.as_str()
        })
    };

    let servers = view.instances(&SERVER_SERVICE.into()).into_iter().map(|server| server.node.value);
    let unknown_servers = servers.filter(|node| !is_member(node)).map(|node| node.name.clone());
    unknown_servers.filter(|name| view.check(name, &SERF_HEALTH.into()).is_some()).collect()
}

/// Marks the nodes of servers that are no longer in the Raft configuration as failed after [`FAILED_AFTER`], and
/// deregisters them later.
pub(super) fn commands(
    view: &StateView<'_>,
    history: &HealthHistory,
    settings: &AutopilotConfig,
    now: Duration,
) -> Vec<Command> {
    let kept = if settings.cleanup_dead_servers { LEARNER_AFTER } else { GONE_AFTER };
    let due = history.unknown_servers.iter().filter_map(|(node, since)| {
        let age = now.saturating_sub(*since);
        let status = view.check(node, &SERF_HEALTH.into())?.value.status;
        if age >= FAILED_AFTER + kept {
            return Some(Command::Deregister { node: node.clone(), target: Target::Node });
        }
        (age >= FAILED_AFTER && status != CheckStatus::Critical)
            .then(|| serf_health_update(node, CheckStatus::Critical, GONE))
    });
    due.collect()
}
