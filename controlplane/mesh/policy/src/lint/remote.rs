//! Findings about calls to other datacenters, and to and from cluster peers.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use weft_mesh::mesh_gateways::described;
use weft_mesh::plan::{ListenerForm, plan};
use weft_mesh::{Part, ProxyId, effective, peers};
use weft_model::acl::AccessLevel::Read;
use weft_model::acl::{GlobalResource, NamedResource, Permission};
use weft_model::catalog::{Meta, Service, ServiceKind};
use weft_model::config_entry::{ConfigEntry, ExportedServices, ServiceIntentions};
use weft_model::intention::{Action, Rule};
use weft_model::{Datacenter, NodeName, ServiceName};
use weft_state::StateView;

use super::{Code, Context, Finding, unknown_services};
use crate::explain::Outage;

/// The services of each other datacenter of the federation, or why they are not known.
pub type OtherCatalogs = BTreeMap<Datacenter, Result<Catalog, String>>;

/// The names of a datacenter's services that a token may read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Catalog {
    /// The services that have instances.
    pub registered: BTreeSet<ServiceName>,
    /// Those with a sidecar, a native instance or a terminating gateway.
    pub in_mesh: BTreeSet<ServiceName>,
    /// Whether the token may read all services.
    pub complete: bool,
}

impl Catalog {
    #[must_use]
    pub fn of(view: &StateView<'_>, allows: &dyn Fn(&Permission) -> bool) -> Self {
        let may_see = |name: &&ServiceName| allows(&Permission::Named(NamedResource::Service, name.to_string(), Read));
        let registered: BTreeSet<_> = super::registered(view).into_iter().filter(may_see).cloned().collect();
        Self {
            in_mesh: registered.iter().filter(|name| view.is_in_mesh(name)).cloned().collect(),
            registered,
            complete: allows(&view.state().to_read_all_services()),
        }
    }
}

impl Context<'_> {
    /// All services of another datacenter; `None` if they are not known.
    pub(super) fn catalog(&self, name: &Datacenter) -> Option<&Catalog> {
        self.others.get(name)?.as_ref().ok().filter(|catalog| catalog.complete)
    }

    /// Whether another datacenter has a service, or has not said.
    pub(super) fn may_run_elsewhere(&self, service: &ServiceName) -> bool {
        self.members.iter().any(|name| self.catalog(name).is_none_or(|catalog| catalog.registered.contains(service)))
    }

    fn reads_peerings(&self) -> bool {
        (self.allows)(&Permission::Global(GlobalResource::Peering, Read))
    }
}

/// A finding for each datacenter that was asked in vain.
pub(super) fn not_checked(context: &Context<'_>) -> Vec<Finding> {
    let silent = context.others.iter().filter(|(name, _)| context.catalog(name).is_none());
    let finding = |(name, answer): (&Datacenter, &Result<Catalog, String>)| {
        let why = answer.as_ref().err().map_or("the token may not read all of them", String::as_str);
        let message = format!("the services of {name} are not known: {why}");
        Code::NotChecked.finding("datacenter", name.as_str(), &Meta::new(), message)
    };
    silent.filter_map(finding).collect()
}

/// Finds the targets of a proxy that are unreachable in another datacenter or at a peer, or missing from the datacenter
/// to which calls are sent. For a transparent sidecar only explicit upstreams count, because it has targets that it
/// never calls.
pub(super) fn of_proxy(context: &Context<'_>, node: &NodeName, proxy: &Service) -> Vec<(Code, String)> {
    let mesh = context.mesh;
    let view = context.view;
    if view.datacenters().is_empty() && view.peerings().is_empty() {
        return Vec::new();
    }

    let id = ProxyId { node: node.clone(), id: proxy.id.clone() };
    let effective = effective::proxy(view, proxy);
    let parts = plan(mesh, view, &id, ListenerForm::default()).map(|plan| plan.parts).unwrap_or_default();

    let mut problems = Vec::new();
    for part in &parts {
        let Part::Cluster(cluster) = part.inner() else { continue };
        let target = &cluster.id.target;
        let service = &cluster.id.target.service;

        // Skip targets that the reader may not see, and those that a transparent sidecar has without naming them.
        let is_named = effective.upstreams.iter().any(|upstream| upstream.destination_name == *service);
        let is_shown = match view.peer(&target.peer) {
            // A service that is not exported has a notice.
            Some(peer) => context.reads_peerings() && peer.services.contains_key(service),
            None => target.peer.is_empty() && context.may_see(service),
        };
        if !is_shown || (proxy.kind == ServiceKind::ConnectProxy && effective.is_transparent() && !is_named) {
            continue;
        }

        let outage = Outage::on_way(mesh, view, target, cluster.id.gateway);
        if let Some(outage) = outage {
            problems.push((Code::Unreachable, format!("calls to {} fail: {}", described(target), outage.reason)));
        }

        // A missing local service is reported at its upstream or config entry, unless it runs in another datacenter.
        // `is_member` marks the members of an aggregate (failover) cluster.
        let is_misplaced = !is_named && !cluster.id.is_member && context.may_run_elsewhere(service);
        if target.peer.is_empty() && (target.datacenter != mesh.scope().datacenter || is_misplaced) {
            problems.extend(unknown_services::of_target(context, "target", target));
        }
    }
    problems
}

/// The findings about the peers that intentions and exports name.
pub(super) fn of_entry(context: &Context<'_>, entry: &ConfigEntry) -> Vec<(Code, String)> {
    let view = context.view;
    let mut problems = Vec::new();
    let mut named = BTreeSet::new();

    // An intention for a peer has no effect unless the service is exported to that peer.
    // The zeros are the create and modify indexes, which do not matter here.
    let intentions = entry.document::<ServiceIntentions>().into_iter().flat_map(|entry| entry.intentions(0, 0));
    for intention in intentions.filter(|intention| !intention.source_peer.is_empty() && context.reads_peerings()) {
        let peer = intention.source_peer;
        let service = &intention.destination;
        let is_idle = intention.rule != Rule::Action(Action::Deny)
            && !service.is_wildcard()
            && view.peer(&peer).is_some()
            && !peers::consumers(view, service).contains(&peer);
        if is_idle {
            let message = format!("{peer}/{} may call {service}, which is not exported to {peer}", intention.source);
            problems.push((Code::NotExported, message));
        }
        named.insert(peer);
    }

    // An export needs a mesh gateway through which the peer can call.
    let exported = entry.document::<ExportedServices>().into_iter().flat_map(|entry| &entry.services);
    let consumers: BTreeSet<_> = exported.flat_map(|service| &service.consumers).map(|to| &to.peer).collect();
    for peer in consumers.into_iter().filter(|peer| !peer.is_empty() && context.reads_peerings()) {
        // Services outside the mesh are exported for discovery, which needs no gateway.
        let is_in_mesh = |service: &ServiceName| context.may_see(service) && view.is_in_mesh(service);
        if view.peer(peer).is_some()
            && view.exported_to(peer).iter().any(is_in_mesh)
            && let Some(outage) = Outage::for_peer(context.mesh, view, peer)
        {
            problems.push((Code::Unreachable, format!("calls from the peer {peer} fail: {}", outage.reason)));
        }
        named.insert(peer.clone());
    }

    // Each named peer needs a peering, except in a federation, where another datacenter may have it.
    named.retain(|peer| context.members.is_empty() && view.peering(peer).is_none());
    problems.extend(named.into_iter().map(|peer| (Code::UnknownPeer, format!("no peering has the name {peer}"))));
    problems
}
