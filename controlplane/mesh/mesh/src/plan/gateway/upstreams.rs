//! The services that a gateway calls, with the names of their xDS resources, for troubleshooting.

use std::collections::BTreeSet;

use weft_model::discovery_chain::Target;
use weft_model::replication::Origin;
use weft_state::StateView;

use super::{EdgeHttp, EdgeListener, EdgeTraffic, GatewayPart, NextHop};
use crate::Mesh;
use crate::address::Bind;
use crate::call::{Disposition, Router};
use crate::plan::{ClusterId, Outbound, Part, Plan, PlannedUpstream};

impl Plan {
    /// The upstreams of a gateway, once for each listener that leads to them. Empty for a sidecar.
    #[must_use]
    pub fn gateway_upstreams(&self, mesh: &Mesh, view: &StateView<'_>, trust_domain: &str) -> Vec<PlannedUpstream> {
        let mut upstreams = Vec::new();

        // Ingress, API and terminating gateways.
        let router = Router::in_datacenter(view, mesh.scope().datacenter.clone());
        for part in self.gateway_parts() {
            if let GatewayPart::Listener(listener) = part {
                upstreams.extend(self.of_edge(&router, listener, trust_domain));
            } else if let GatewayPart::Terminating(listener) = part {
                for part in self.gateway_parts() {
                    let GatewayPart::LinkedCluster(cluster) = part else { continue };
                    upstreams.push(forwarded(
                        name_of(&cluster.id.target),
                        &listener.name,
                        cluster.id.name(trust_domain),
                    ));
                }
            }
        }

        // Each listener of a mesh gateway leads to all its hops. Servers do not count as upstreams.
        for part in &self.parts {
            let Part::MeshGateway(listener) = part.inner() else { continue };
            for part in &self.parts {
                let Part::Hop(hop) = part.inner() else { continue };
                let name = match &hop.to {
                    NextHop::Target(target) => name_of(target),
                    NextHop::Gateways(Origin::Datacenter(name)) => format!("*?dc={name}"),
                    NextHop::Gateways(Origin::Peer(name)) => format!("*?peer={name}"),
                    NextHop::ServerGateways(_) | NextHop::Servers(_) => continue,
                };
                upstreams.push(forwarded(name, &listener.name, hop.name.clone()));
            }
        }
        upstreams
    }

    fn gateway_parts(&self) -> impl Iterator<Item = &GatewayPart> {
        self.parts.iter().filter_map(|part| if let Part::Gateway(part) = part.inner() { Some(&**part) } else { None })
    }

    /// The upstreams behind one listener of an ingress or API gateway.
    fn of_edge(&self, router: &Router<'_>, listener: &EdgeListener, trust_domain: &str) -> Vec<PlannedUpstream> {
        let Bind::Tcp { port, .. } = listener.bind else { return Vec::new() };
        let of_connections = |outbound: &Outbound| {
            Some(forwarded(outbound.name.clone(), &listener.name, outbound.cluster.as_ref()?.name(trust_domain)))
        };

        let mut upstreams = Vec::new();
        for chain in &listener.chains {
            match &chain.traffic {
                EdgeTraffic::Tcp(outbound) => upstreams.extend(of_connections(outbound)),
                EdgeTraffic::Split(legs) => {
                    upstreams.extend(legs.iter().filter_map(|(outbound, _)| of_connections(outbound)))
                }
                EdgeTraffic::Http(http) => {
                    upstreams.extend(self.of_routes(router, &listener.name, port, http, trust_domain))
                }
            }
        }
        upstreams
    }

    /// One upstream for each service that the gateway calls from an HTTP filter chain, with those clusters of the
    /// chain's route table at which the service's requests can end.
    fn of_routes(
        &self,
        router: &Router<'_>,
        listener: &str,
        port: u16,
        http: &EdgeHttp,
        trust_domain: &str,
    ) -> Vec<PlannedUpstream> {
        let planned = self.clusters_of_table(&http.routes);

        let mut upstreams = Vec::new();
        for call in router.gateway_calls().into_iter().filter(|call| call.from.service == self.service) {
            let mut tables = router.tables(&call).unwrap_or_default();
            tables.retain(|table| table.listener.as_ref().is_some_and(|listener| listener.port == port));
            let ends: Vec<_> = tables.iter().flat_map(|table| table.outcomes(&self.service, &call.to)).collect();

            let called = planned.iter().filter(|(target, _)| is_called(target, &ends));
            let clusters: Vec<_> = called.map(|(_, cluster)| cluster.name(trust_domain)).collect();
            if !clusters.is_empty() {
                upstreams.push(PlannedUpstream {
                    name: call.to.to_string(),
                    listener: listener.to_owned(),
                    routes: Some(http.routes.clone()),
                    clusters,
                    ..PlannedUpstream::default()
                });
            }
        }
        upstreams
    }

    /// The targets of the gateway's route table with this name, each with its cluster.
    fn clusters_of_table(&self, name: &str) -> BTreeSet<(&Target, &ClusterId)> {
        let mut clusters = BTreeSet::new();
        for part in self.gateway_parts() {
            if let GatewayPart::Routes(table) = part
                && table.name == name
            {
                let groups = table.hosts.iter().flat_map(|host| &host.groups);
                clusters.extend(groups.flat_map(|group| &group.clusters));
            }
        }
        clusters
    }
}

/// Whether one of the ends of a call is at this target.
fn is_called(target: &Target, ends: &[Disposition<'_>]) -> bool {
    // The routes of a peer divide its service into further targets.
    let subset = if target.peer.is_empty() { target.subset.clone() } else { String::new() };
    let target = Target { subset, ..target.clone() };
    ends.iter().any(|end| matches!(end, Disposition::Target { leg, .. } if leg.target == target))
}

fn forwarded(name: String, listener: &str, cluster: String) -> PlannedUpstream {
    PlannedUpstream { name, listener: listener.to_owned(), cluster: Some(cluster), ..PlannedUpstream::default() }
}

/// `api`, `api?subset=v1`.
fn name_of(Target { service, subset, .. }: &Target) -> String {
    if subset.is_empty() { service.to_string() } else { format!("{service}?subset={subset}") }
}
