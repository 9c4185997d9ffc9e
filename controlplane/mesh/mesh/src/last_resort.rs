//! Decides which instances get calls although their agent is silent, when no healthy instance can take them.
//!
//! Only its agent updates the checks of an instance, including TTL and alias checks. So they keep their last results, and
//! an instance that had failed or was in maintenance stays excluded. An agent that leaves deregisters its node.

use std::collections::BTreeSet;

use weft_model::config_entry::ServiceDefaults;
use weft_model::health::{Check, CheckStatus, SERF_HEALTH};
use weft_model::replication::Origin;
use weft_model::settings::ADAPTIVE_RESILIENCE;
use weft_model::{NodeName, ServiceName};
use weft_state::{Instance, StateView};

/// The output of the critical check with which a cluster offers a last resort to its peers, which see no other checks.
/// Peers of all versions must agree on this text.
pub const PEER_OUTPUT: &str = "Last resort: an agent is silent";

/// Whether an instance of `service` is critical only because its agent is silent, and may still get calls.
#[must_use]
pub fn applies(view: &StateView<'_>, origin: Option<&Origin>, service: &ServiceName, instance: &Instance) -> bool {
    let is_at_peer = matches!(origin, Some(Origin::Peer(_)));
    let reports_silence =
        |check: &Check| if is_at_peer { check.output == PEER_OUTPUT } else { check.id == SERF_HEALTH };

    // This comes first, so that endpoints depend on settings and revocations only while an agent is silent.
    let mut critical = instance.checks.iter().filter(|check| check.value.status == CheckStatus::Critical).peekable();
    if critical.peek().is_none() || !critical.all(|check| reports_silence(&check.value)) {
        return false;
    }

    let by_default = view.resolve(&ADAPTIVE_RESILIENCE).value;
    if is_at_peer {
        // The peer has applied its own entries and revocations.
        return by_default;
    }

    let chosen = view.document::<ServiceDefaults>(service.as_str()).and_then(|defaults| defaults.last_resort);
    chosen.unwrap_or(by_default) && !is_revoked(view, origin, service, &instance.node.value.name)
}

/// If the last resort [`applies`] to an instance, removes its critical check, so that the other checks decide its weight.
pub(crate) fn admit(view: &StateView<'_>, origin: Option<&Origin>, service: &ServiceName, instance: &mut Instance) {
    if applies(view, origin, service, instance) {
        instance.checks.retain(|check| check.value.status != CheckStatus::Critical);
    }
}

/// Whether the machine has lost its certificates for the service. Envoy would not refuse them.
fn is_revoked(view: &StateView<'_>, origin: Option<&Origin>, service: &ServiceName, node: &NodeName) -> bool {
    let revoked = view.revoked_holders(&BTreeSet::from([service]));
    if !revoked.values().any(|holders| holders.values().any(|holder| holder.is_of_machine(node))) {
        return false;
    }

    let has_joined_again = origin.is_none() && view.machines().contains_key(node);
    !has_joined_again
}
