//! Decides in which TCP connections the built-in proxy detects HTTP. Only callers do, so no intention depends on it.

use serde_json::{Map, Value};
use weft_model::catalog::ConfigKey;
use weft_model::settings::PROTOCOL_DETECTION;
use weft_state::StateView;

/// Whether a sidecar with this `Config` detects protocols, if it is the built-in proxy.
pub(super) fn is_on(view: &StateView<'_>, config: &Map<String, Value>) -> bool {
    view.resolve_for(&PROTOCOL_DETECTION, config).value
}

/// Whether sidecars without a setting of their own detect protocols.
#[must_use]
pub fn detects_protocols(view: &StateView<'_>) -> bool {
    view.resolve(&PROTOCOL_DETECTION).value
}

/// Whether nobody has set the protocol in the effective `Config` of an upstream.
pub(super) fn is_undeclared(config: &Map<String, Value>) -> bool {
    ConfigKey::Protocol.get(config).is_none_or(|protocol| protocol == "")
}
