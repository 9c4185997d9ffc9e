//! Selects nodes and instances by the query parameters `node-meta`, `tag` and `near`.

use weft_model::NodeName;
use weft_model::catalog::{Node, Service};
use weft_state::StateView;

use crate::call::ApiCall;

/// Whether a node matches all `node-meta` parameters.
pub(super) fn node_fits(call: &ApiCall, node: &Node) -> bool {
    call.query.all("node-meta").all(|pair| {
        let (key, value) = pair.split_once(':').unwrap_or((pair, ""));
        node.meta.get(key).is_some_and(|found| found == value)
    })
}

/// Whether an instance has all tags of the `tag` parameters, case-insensitive.
pub(super) fn tags_fit(call: &ApiCall, service: &Service) -> bool {
    let has = |wanted: &str| service.tags.iter().any(|tag| tag.to_lowercase() == wanted.to_lowercase());
    call.query.all("tag").filter(|wanted| !wanted.is_empty()).all(has)
}

/// Sorts rows by round-trip time from the node in `near`; `_agent` is this agent's node. Without a known coordinate the
/// order stays.
pub(super) fn sort_near<T>(call: &ApiCall, view: &StateView<'_>, rows: &mut [T], node: impl Fn(&T) -> &NodeName) {
    match call.query.text("near") {
        "" => {}
        "_agent" => view.sort_by_distance(call.own_node(), rows, node),
        name => view.sort_by_distance(&name.into(), rows, node),
    }
}
