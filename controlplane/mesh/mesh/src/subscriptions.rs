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

    // Collect the discovery chains that can lead elsewhere, each with the datacenter in which it starts.
    let entries = crate::call::CHAIN_KINDS.into_iter().flat_map(|kind| view.entries_in_effect(kind));
    let mut chains: BTreeSet<_> = entries.map(|entry| (ServiceName::from(entry.value.name()), local)).collect();
    let is_far = |upstream: &&Upstream| {
        let is_service = upstream.destination_type == DestinationType::Service && upstream.destination_peer.is_empty();
        is_service && !upstream.datacenter.is_empty() && upstream.datacenter != *local
    };
    let proxies = view.registered_services().filter_map(|service| service.proxy.as_deref());
    let is_query = |upstream: &&Upstream| upstream.destination_type == DestinationType::PreparedQuery;
    let upstreams =
        proxies.flat_map(|proxy| &proxy.upstreams).filter(|upstream| is_far(upstream) || is_query(upstream));
    let (to_queries, upstreams): (Vec<_>, Vec<_>) = upstreams.partition(is_query);
    chains.extend(upstreams.into_iter().map(|upstream| (upstream.destination_name.clone(), &upstream.datacenter)));

    let mut subscribed: BTreeMap<Datacenter, BTreeSet<ServiceName>> = BTreeMap::new();
    let others = view.datacenters();
    let transparently_called = if others.is_empty() { Vec::new() } else { of_transparent_proxies(mesh, view) };
    for name in transparently_called {
        for datacenter in others.keys() {
            subscribed.entry(datacenter.clone()).or_default().insert(name.clone());
            if !name.is_wildcard() {
                chains.insert((name.clone(), datacenter));
            }
        }
    }

    // Subscribe to the remote targets of these chains, and to the failover targets of prepared queries.
    for (service, datacenter) in chains {
        let chain = &mesh.chain_in(view, &service, datacenter).value;
        let targets = chain
            .requests
            .iter()
            .chain(&chain.connections)
            .chain(&chain.resolved)
            .flat_map(|routing| routing.all_targets());
        for target in targets.filter(|target| target.peer.is_empty() && target.datacenter != *local) {
            subscribed.entry(target.datacenter.clone()).or_default().insert(target.service.clone());
        }
    }
    let of_queries = to_queries.into_iter().filter_map(|upstream| queries::targets(view, local, upstream).ok());
    for target in of_queries.flat_map(|(_, failover)| failover).filter(|target| target.peer.is_empty()) {
        subscribed.entry(target.datacenter).or_default().insert(target.service);
    }
    subscribed
}

/// The services that the intentions allow some transparent proxy to call. An older datacenter does not understand `*`.
fn of_transparent_proxies(mesh: &Mesh, view: &StateView<'_>) -> Vec<ServiceName> {
    let mut callers = BTreeSet::new();
    for sidecar in view.registered_services().filter(|service| service.kind == ServiceKind::ConnectProxy) {
        if let Some(caller) = sidecar.mesh_destination()
            && !callers.contains(&caller)
            && effective::is_transparent(view, sidecar)
        {
            callers.insert(caller);
        }
    }
    if callers.is_empty() {
        return Vec::new();
    }

    // Intentions treat all unnamed callers of a namespace alike, so it is enough to test one of them.
    let mut by_namespace = BTreeMap::<_, Vec<_>>::new();
    for caller in callers.iter() {
        by_namespace.entry(caller.namespace()).or_default().push(*caller);
    }
    let default = mesh.default_policy(view);
    // Read without recording dependencies: listing the config entries below already depends on all intentions.
    let untracked = StateView::untracked(view.state());
    let is_called = |to: &ServiceName| {
        let intentions = untracked.enforced_intentions_to(to);
        let named: BTreeSet<_> = intentions.into_iter().map(|intention| intention.source).collect();
        let unnamed =
            by_namespace.values().filter_map(|members| members.iter().copied().find(|from| !named.contains(*from)));
        let mut candidates = named.iter().filter(|from| callers.contains(from)).chain(unnamed);
        candidates.any(|from| crate::authz::may_call(&untracked, default, from, to))
    };

    // Test each destination of an intention or grant, and the wildcards.
    let entries = [Kind::ServiceIntentions, Kind::Grant].map(|kind| view.config_entries(kind));
    let names = entries
        .iter()
        .flatten()
        .filter_map(|entry| entry.value.kind().destination(entry.value.name()))
        .chain([WILDCARD.into(), view.any_caller()]);
    // The other datacenter takes `*` for its services in all namespaces.
    names.filter(is_called).map(|name| name.watched_as()).collect()
}
