//! The services that a gateway calls, with the names of their xDS resources, for troubleshooting.

use std::collections::BTreeSet;

use weft_model::discovery_chain::Target;
use weft_model::replication::Origin;
use weft_state::StateView;

use super::{EdgeListener, EdgeTraffic, GatewayPart, NextHop};
use crate::Mesh;
use crate::address::Bind;
use crate::call::{Outcome, Router};
use crate::plan::{Outbound, Part, Plan, PlannedUpstream};

impl Plan {
    /// The upstreams of a gateway, once for each listener that leads to them. Empty for a sidecar.
    #[must_use]
    pub fn gateway_upstreams(&self, mesh: &Mesh, view: &StateView<'_>, trust_domain: &str) -> Vec<PlannedUpstream> {
        let mut found = Vec::new();
        let router = Router::in_datacenter(view, mesh.scope().datacenter.clone());
        for part in self.gateway_parts() {
            if let GatewayPart::Listener(listener) = part {
                found.extend(self.of_edge(&router, listener, trust_domain));
            } else if let GatewayPart::Terminating(listener) = part {
                found.extend(self.gateway_parts().filter_map(|part| {
                    let GatewayPart::LinkedCluster(cluster) = part else { return None };
                    Some(forwarded(name_of(&cluster.id.target), &listener.name, cluster.id.name(trust_domain)))
                }));
            }
        }
        for part in &self.parts {
            let Part::MeshGateway(listener) = part.inner() else { continue };
            found.extend(self.parts.iter().filter_map(|part| {
                let Part::Hop(hop) = part.inner() else { return None };
                let name = match &hop.to {
                    NextHop::Target(target) => name_of(target),
                    NextHop::Gateways(Origin::Datacenter(name)) => format!("*?dc={name}"),
                    NextHop::Gateways(Origin::Peer(name)) => format!("*?peer={name}"),
                    NextHop::ServerGateways(_) | NextHop::Servers(_) => return None,
                };
                Some(forwarded(name, &listener.name, hop.name.clone()))
            }));
        }
        found
    }

    fn gateway_parts(&self) -> impl Iterator<Item = &GatewayPart> {
        self.parts.iter().filter_map(|part| if let Part::Gateway(part) = part.inner() { Some(&**part) } else { None })
    }

    fn of_edge(&self, router: &Router<'_>, listener: &EdgeListener, trust_domain: &str) -> Vec<PlannedUpstream> {
        let mut found = Vec::new();
        let Bind::Tcp { port, .. } = listener.bind else { return found };
        let of_connections = |outbound: &Outbound| {
            Some(forwarded(outbound.name.clone(), &listener.name, outbound.cluster.as_ref()?.name(trust_domain)))
        };
        for chain in &listener.chains {
            let http = match &chain.traffic {
                EdgeTraffic::Http(http) => http,
                EdgeTraffic::Tcp(outbound) => {
                    found.extend(of_connections(outbound));
                    continue;
                }
                EdgeTraffic::Split(legs) => {
                    found.extend(legs.iter().filter_map(|(outbound, _)| of_connections(outbound)));
                    continue;
                }
            };
            let tables = self.gateway_parts().filter_map(|part| {
                if let GatewayPart::Routes(routes) = part {
                    (routes.name == http.routes).then_some(routes)
                } else {
                    None
                }
            });
            let groups = tables.flat_map(|routes| &routes.hosts).flat_map(|host| &host.groups);
            let planned: BTreeSet<_> = groups.flat_map(|group| &group.clusters).collect();
            for call in router.gateway_calls().into_iter().filter(|call| call.from.service == self.service) {
                let mut tables = router.tables(&call).unwrap_or_default();
                tables.retain(|table| table.listener.as_ref().is_some_and(|own| own.port == port));
                let ends: Vec<_> = tables.iter().flat_map(|table| table.outcomes(&self.service, &call.to)).collect();
                let is_called = |target: &Target| {
                    // The routes of a peer divide its service into further targets.
                    let subset = if target.peer.is_empty() { target.subset.clone() } else { String::new() };
                    let target = Target { subset, ..target.clone() };
                    ends.iter().any(|one| matches!(one, Outcome::Target { leg, .. } if leg.target == target))
                };
                let called = planned.iter().filter(|(target, _)| is_called(target));
                let clusters: Vec<_> = called.map(|(_, cluster)| cluster.name(trust_domain)).collect();
                found.extend((!clusters.is_empty()).then(|| PlannedUpstream {
                    name: call.to.to_string(),
                    listener: listener.name.clone(),
                    routes: Some(http.routes.clone()),
                    clusters,
                    ..PlannedUpstream::default()
                }));
            }
        }
        found
    }
}

fn forwarded(name: String, listener: &str, cluster: String) -> PlannedUpstream {
    PlannedUpstream { name, listener: listener.to_owned(), cluster: Some(cluster), ..PlannedUpstream::default() }
}

/// `api`, `api?subset=v1`.
fn name_of(Target { service, subset, .. }: &Target) -> String {
    if subset.is_empty() { service.to_string() } else { format!("{service}?subset={subset}") }
}
