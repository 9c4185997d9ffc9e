//! The services of other datacenters that proxies of this datacenter can call. The servers copy the instances of these.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::catalog::{DestinationType, ServiceKind, Upstream};
use weft_model::config_entry::Kind;
use weft_model::names::WILDCARD;
use weft_model::{Datacenter, ServiceName};
use weft_state::StateView;

use crate::{Mesh, effective, queries};

/// The services in other datacenters that are targets of a discovery chain or of an upstream's prepared query, by
/// datacenter. The result does not depend on the health of any instance.
///
/// A chain leads to another datacenter only through an upstream's `Datacenter`, or through a config entry with the name of
/// the chain. All chains of the second kind count, because transparent proxies and gateways call services without a
/// registered upstream. Transparent proxies also call what intentions allow in any datacenter; `*` stands for all services.
#[must_use]
pub fn subscriptions(mesh: &Mesh, view: &StateView<'_>) -> BTreeMap<Datacenter, BTreeSet<ServiceName>> {
    let local = &mesh.scope().datacenter;
    let entries = crate::call::CHAIN_KINDS.into_iter().flat_map(|kind| view.entries_in_effect(kind));
    let mut chains: BTreeSet<_> = entries.map(|entry| (ServiceName::from(entry.value.name()), local)).collect();
    let is_far = |upstream: &&Upstream| {
        let is_service = upstream.destination_type == DestinationType::Service && upstream.destination_peer.is_empty();
        is_service && !upstream.datacenter.is_empty() && upstream.datacenter != *local
    };
    let proxies = view.registered_services().filter_map(|service| service.proxy.as_deref());
    let is_query = |upstream: &&Upstream| upstream.destination_type == DestinationType::PreparedQuery;
    let upstreams = proxies.flat_map(|proxy| &proxy.upstreams).filter(|it| is_far(it) || is_query(it));
    let (to_queries, upstreams): (Vec<_>, Vec<_>) = upstreams.partition(is_query);
    chains.extend(upstreams.into_iter().map(|upstream| (upstream.destination_name.clone(), &upstream.datacenter)));

    let mut found: BTreeMap<Datacenter, BTreeSet<ServiceName>> = BTreeMap::new();
    let others = view.datacenters();
    for name in (!others.is_empty()).then(|| of_transparent_proxies(mesh, view)).into_iter().flatten() {
        for datacenter in others.keys() {
            found.entry(datacenter.clone()).or_default().insert(name.clone());
            chains.extend((!name.is_wildcard()).then(|| (name.clone(), datacenter)));
        }
    }
    for (service, datacenter) in chains {
        let chain = &mesh.chain_in(view, &service, datacenter).value;
        let targets = chain.requests.iter().chain(&chain.connections).flat_map(|routing| routing.all_targets());
        for target in targets.filter(|target| target.peer.is_empty() && target.datacenter != *local) {
            found.entry(target.datacenter.clone()).or_default().insert(target.service.clone());
        }
    }
    let of_queries = to_queries.into_iter().filter_map(|upstream| queries::targets(view, local, upstream).ok());
    for target in of_queries.flat_map(|(_, failover)| failover).filter(|target| target.peer.is_empty()) {
        found.entry(target.datacenter).or_default().insert(target.service);
    }
    found
}

/// The services that the intentions allow some transparent proxy to call. An older datacenter does not understand `*`.
fn of_transparent_proxies(mesh: &Mesh, view: &StateView<'_>) -> Vec<ServiceName> {
    let mut callers = BTreeSet::new();
    for sidecar in view.registered_services().filter(|service| service.kind == ServiceKind::ConnectProxy) {
        let caller = sidecar.mesh_destination().filter(|name| !callers.contains(name));
        callers.extend(caller.filter(|_| effective::is_transparent(view, sidecar)));
    }
    if callers.is_empty() {
        return Vec::new();
    }
    let mut by_namespace = BTreeMap::<_, Vec<_>>::new();
    callers.iter().for_each(|caller| by_namespace.entry(caller.namespace()).or_default().push(*caller));
    let default = mesh.default_policy(view);
    // The list of the entries below stands for the topics of all their intentions.
    let untracked = StateView::untracked(view.state());
    let is_called = |to: &ServiceName| {
        let named: BTreeSet<_> = untracked.enforced_intentions_to(to).into_iter().map(|one| one.source).collect();
        let other = by_namespace.values().filter_map(|all| all.iter().copied().find(|from| !named.contains(*from)));
        named
            .iter()
            .filter(|from| callers.contains(from))
            .chain(other)
            .any(|from| crate::authz::may_call(&untracked, default, from, to))
    };
    let entries = [Kind::ServiceIntentions, Kind::Grant].map(|kind| view.config_entries(kind));
    let names = entries
        .iter()
        .flatten()
        .filter_map(|entry| entry.value.kind().destination(entry.value.name()))
        .chain([WILDCARD.into(), view.any_caller()]);
    // The other datacenter takes `*` for its services in all namespaces.
    names.filter(is_called).map(|name| name.watched_as()).collect()
}
