//! Continues the routing of an upstream with the routes that peers have sent for their services.
//!
//! A target of such a route keeps the peer and the called service, so a peer cannot lead calls anywhere else. Its subset is
//! `<subset>/<service>` of the exporter.

use std::collections::BTreeMap;
use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::discovery_chain::Target;
use weft_model::peering::RoutedTarget;
use weft_state::StateView;

use super::routes::Routes;
use crate::Mesh;
use crate::routing::{Routing, compose};

/// The compiled routes of a peer's service.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ImportedRoutes {
    connections: RoutedTarget,
    requests: Routing,
    splits_connections: bool,
}

impl ImportedRoutes {
    /// `None` if the peer has sent none.
    pub(crate) fn read(view: &StateView<'_>, peer: &str, service: &ServiceName) -> Option<Result<Self, String>> {
        let peer = view.peer(peer)?;
        let is_grpc = peer.services.get(service)?.default == "grpc";
        Some(Routes::decode(peer.routes.get(service)?).and_then(|routes| {
            let requests = routes.compile(service, if is_grpc { "grpc" } else { "http" })?;
            Ok(Self { connections: routes.connections, requests, splits_connections: routes.splits_connections })
        }))
    }
}

/// The target of this cluster's proxies for the calls to `called` that end at `to`.
fn imported_target(called: &Target, to: &RoutedTarget) -> Target {
    let is_itself = to.service == called.service && to.subset.is_empty();
    Target { subset: if is_itself { String::new() } else { format!("{}/{}", to.subset, to.service) }, ..called.clone() }
}

/// The service and subset at which the calls to a target at a peer end.
#[must_use]
pub fn routed_target(target: &Target) -> RoutedTarget {
    let (subset, service) = target.subset.split_once('/').unwrap_or(("", target.service.as_str()));
    RoutedTarget { service: service.into(), subset: subset.to_owned() }
}

/// Extends a routing with the routes that peers have sent for its targets. As within a cluster, mirrors, failover and
/// TCP connections without a splitter follow only the peer's redirects. `reasons` gets a message for imported routes
/// that do not apply.
pub(crate) fn with_imported_routes(
    mesh: &Mesh,
    view: &StateView<'_>,
    routing: Arc<Routing>,
    is_http: bool,
    reasons: &mut Vec<String>,
) -> Arc<Routing> {
    // For each called service of a peer, find the target of its connections, and the routes of its requests.
    let mut redirects = BTreeMap::new();
    let mut inner = BTreeMap::new();
    let about = |called: &Target| format!("the routes of {} at peer {}", called.service, called.peer);
    for called in routing.all_targets().filter(|target| !target.peer.is_empty()) {
        match &mesh.imported_routes(view, &called.peer, &called.service).value {
            None => {}
            Some(Err(why)) => reasons.push(format!("{} do not apply: {why}", about(called))),
            Some(Ok(ImportedRoutes { connections, requests, splits_connections })) => {
                redirects.insert(called.clone(), imported_target(called, connections));
                let requests = requests.with_targets(|to| imported_target(called, &RoutedTarget::of(to)));
                if is_http || *splits_connections {
                    inner.insert(imported_target(called, connections), requests);
                } else if requests.routes.len() > 1 || requests.targets.len() > 1 {
                    reasons.push(format!("{} apply only to an upstream with an HTTP protocol", about(called)));
                }
            }
        }
    }
    if redirects.is_empty() {
        return routing;
    }

    let redirected = routing.with_targets(|target| redirects.get(target).unwrap_or(target).clone());
    let (composed, partial) = compose(&redirected, &inner);
    reasons.extend(partial.iter().map(|called| {
        format!("{} cannot be combined with the routes that lead there: only its default route applies", about(called))
    }));
    Arc::new(composed)
}
