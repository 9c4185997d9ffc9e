//! What a proxy needs for calls to and from cluster peers: whom it expects, and with which roots it verifies them.

use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::discovery_chain::Target;
use weft_names::spiffe;
use weft_state::StateView;

use super::{Part, Plan};
use crate::routing::Routing;
use crate::{Mesh, Notice, peers, trust};

/// Root certificates that a proxy gets in addition to those of its mesh. The roots of two trust domains are never in one
/// list, because each CA could then sign the identities of the other one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TrustBundle {
    /// For the callers of an exported service: the roots of this mesh and of the importers, each for its trust domain.
    Callers(ServiceName),
    /// The same for one of the services of a terminating gateway.
    LinkedCallers(ServiceName),
    /// For the services of the peer with this name: only its roots.
    Peer(String),
}

/// The service of a peer that a cluster calls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerService {
    /// The server name by which the peer's mesh gateway finds the service.
    pub server_name: String,
    pub spiffe_id: String,
}

impl PeerService {
    /// `None` if the target is not at a known peer.
    pub(crate) fn of(view: &StateView<'_>, target: &Target) -> Option<Self> {
        let peer = Some(&target.peer).filter(|name| !name.is_empty()).and_then(|name| view.peer(name))?;
        let to = peers::routed_target(target);
        Some(Self {
            server_name: peers::server_name(&to, &target.port, &peer.name_for_us, &peer.trust_domain),
            spiffe_id: spiffe::service_id(to.service.as_str(), peer.datacenter.as_str(), &peer.trust_domain),
        })
    }
}

/// Adds the trust bundles of the callers of a sidecar's service, if it is exported to a peer.
pub(super) fn add_callers(plan: &mut Plan, view: &StateView<'_>) {
    if !view.has_exports() {
        return;
    }
    if view.trust_domain().is_some_and(|domain| !trust::importers(view, &plan.service, domain).is_empty()) {
        plan.parts.insert(Part::TrustBundle(TrustBundle::Callers(plan.service.clone())));
    }
}

/// The routing with the routes of peers, and notices about those that do not apply.
pub(super) fn routed(
    mesh: &Mesh,
    view: &StateView<'_>,
    (routing, is_http): (Arc<Routing>, bool),
    about: &str,
    notices: &mut Vec<Notice>,
) -> Arc<Routing> {
    let mut reasons = Vec::new();
    let routing = peers::with_imported_routes(mesh, view, routing, is_http, &mut reasons);
    notices.extend(reasons.into_iter().map(|reason| Notice::new(about, reason)));
    routing
}

/// Notices about the targets that their peers do not export to this cluster.
pub(super) fn unexported(view: &StateView<'_>, routing: &Routing, about: &str) -> Vec<Notice> {
    let at_peers = routing.all_targets().filter(|target| !target.peer.is_empty());
    let missing = at_peers
        .filter(|target| view.peer(&target.peer).is_some_and(|peer| !peer.services.contains_key(&target.service)));
    missing
        .map(|Target { peer, service, .. }| {
            Notice::new(about, format!("peer {peer:?} does not export {service} to this cluster"))
        })
        .collect()
}
