//! Whether the sidecar of a transparent machine is in the mesh, for lint and the alert.

use weft_model::NodeName;
use weft_model::catalog::Service;
use weft_model::health::{Check, CheckStatus};
use weft_model::registration::LISTENING_CHECK;
use weft_model::registration::transparent::{DEFAULTS_META, MachineFault};
use weft_state::StateView;

use super::paths::has_no_port;

/// The fault that the machine reports. A unit that is stopped or lacks a token reports nothing, so the agent's check of the
/// sidecar's port counts too.
#[must_use]
pub fn machine_fault(view: &StateView<'_>, node: &NodeName, sidecar: &Service) -> Option<MachineFault> {
    // A new check is critical, without an output, until it has run.
    let has_failed = |check: &Check| {
        check.name == LISTENING_CHECK && check.status == CheckStatus::Critical && !check.output.is_empty()
    };
    let is_down = sidecar.meta.contains_key(DEFAULTS_META)
        && !has_no_port(sidecar)
        && view.instance_checks(node, &sidecar.id).iter().any(|check| has_failed(&check.value));
    MachineFault::of(sidecar).or(is_down.then_some(MachineFault::ProxyDown))
}
