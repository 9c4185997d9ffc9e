//! The destinations with which notices, lint and dry runs plan transparent sidecars. With all destinations, each of these
//! plans would grow with the mesh. No proxy gets such a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::config_entry::{ServiceDefaults, ServiceIntentions};
use weft_model::discovery_chain::protocol;
use weft_state::{MeshDestination, StateView};

use crate::call::Router;
use crate::replicas::Replica;
use crate::routing::Routing;

/// Up to this number of destinations, a sample has all of them.
pub const COMPLETE_MAX: usize = 32;

/// The destinations that are planned for all callers, and those for single ones.
#[derive(Clone, Debug, Default)]
pub struct DestinationSample {
    pub common: BTreeSet<ServiceName>,
    by_caller: BTreeMap<ServiceName, BTreeSet<ServiceName>>,
}

impl DestinationSample {
    pub(crate) fn of(&self, caller: &ServiceName) -> BTreeSet<&ServiceName> {
        self.by_caller.get(caller).into_iter().flatten().chain(&self.common).collect()
    }

    /// Adds the destinations for which a sidecar has settings of its own.
    pub(crate) fn add_configured(&mut self, view: &StateView<'_>, proxy: Replica<'_>) {
        let sampled = self.by_caller.entry(proxy.service.clone()).or_default();
        if let Some(sidecar) = proxy.sidecar() {
            sampled.extend(sidecar.upstreams.iter().map(|upstream| upstream.destination_name.clone()));
        }

        if let Some(defaults) = view.document::<ServiceDefaults>(proxy.service.as_str())
            && let Some(config) = &defaults.upstream_config
        {
            for upstream in &config.overrides {
                sampled.insert((&upstream.name).into());
            }
        }
    }

    /// Chooses the destinations with which notices, lint and dry runs plan the sidecars of `callers`. Up to
    /// `COMPLETE_MAX` destinations, all are chosen. Beyond that, a caller gets its configured upstreams, the
    /// destinations whose rules name it, and one more from each group of similar destinations (see `kind`).
    pub fn add(&mut self, view: &StateView<'_>, destinations: &[MeshDestination], callers: &[Replica<'_>]) {
        for caller in callers.iter() {
            self.add_configured(view, *caller);
        }
        if destinations.len() <= COMPLETE_MAX {
            self.common.extend(destinations.iter().map(|destination| destination.name.clone()));
            return;
        }

        let router = Router::new(view);
        let mut by_kind = BTreeMap::<_, Vec<&ServiceName>>::new();
        for destination in destinations {
            for caller in named_callers(view, &router, &destination.name) {
                self.by_caller.entry(caller).or_default().insert(destination.name.clone());
            }
            by_kind.entry(kind(view, &router, destination)).or_default().push(&destination.name);
        }

        // Give each caller one more destination of every kind.
        for sampled in self.by_caller.values_mut() {
            let unnamed = by_kind
                .values()
                .filter_map(|same_kind| same_kind.iter().copied().find(|name| !sampled.contains(*name)));
            sampled.extend(Vec::from_iter(unnamed.cloned()));
        }
    }

    /// Adds all destinations for one caller.
    pub fn add_all(&mut self, view: &StateView<'_>, caller: &ServiceName) {
        self.by_caller
            .entry(caller.clone())
            .or_default()
            .extend(view.mesh_destinations().into_iter().map(|destination| destination.name));
    }
}

/// The callers that the routes of a destination name, or the intentions of the services that get its calls.
pub fn named_callers(view: &StateView<'_>, router: &Router<'_>, name: &ServiceName) -> BTreeSet<ServiceName> {
    let routing = configured_routing(router, name);
    let targets = routing.iter().flat_map(|routing| routing.all_targets()).map(|target| &target.service);
    let targets = Vec::from_iter(targets.chain([name]));

    let mut callers = BTreeSet::new();
    for target in targets {
        if let Some(entry) = view.document::<ServiceIntentions>(target.as_str()) {
            callers.extend(entry.sources.iter().map(|source| source.name.clone()));
        }
        for grant in view.grants_to(target) {
            callers.insert(grant.source);
        }
    }
    if let Some(routing) = &routing {
        callers.extend(routing.routes.iter().flat_map(|route| &route.callers).cloned());
    }
    callers
}

/// The routing of requests for a name that has a router, a splitter or a resolver.
fn configured_routing(router: &Router<'_>, name: &ServiceName) -> Option<Arc<Routing>> {
    if router.has_chain(name) { router.routing(name, true).ok() } else { None }
}

/// The properties of a destination that decide whether unnamed callers reach it, and which settings of the whole mesh apply
/// to it.
fn kind(view: &StateView<'_>, router: &Router<'_>, destination: &MeshDestination) -> impl Ord + use<> {
    // The result is only a key for grouping: nothing reads its parts.
    let service_key = |name: &ServiceName| {
        let sources = view.document::<ServiceIntentions>(name.as_str()).into_iter().flat_map(|entry| &entry.sources);
        let wildcard_sources =
            sources.filter(|source| source.name.is_wildcard() && source.peer.is_empty() && source.is_enforced());

        let defaults = view.document::<ServiceDefaults>(name.as_str()).map(|defaults| {
            let is_direct = defaults.transparent_proxy.as_ref().is_some_and(|settings| settings.dialed_directly);
            let flags = [defaults.protocol.is_empty(), defaults.max_request_headers_kb.is_some(), is_direct];
            (
                flags,
                defaults.mesh_gateway.mode.to_string(),
                BTreeSet::from_iter(defaults.port_protocols.values().cloned()),
            )
        });
        let wildcard_sources = Vec::from_iter(
            wildcard_sources.map(|source| (source.name.clone(), source.action.map(|action| action.as_str()))),
        );
        (name.namespace().to_owned(), protocol(view, name.as_str()), wildcard_sources, defaults)
    };

    let MeshDestination { name, ports, chosen_ips, is_dialed_directly, may_be_direct, .. } = destination;
    let routing_key = configured_routing(router, name).map(|routing| {
        let targets = routing
            .all_targets()
            .map(|target| (target.datacenter.clone(), target.peer.clone(), service_key(&target.service)));
        let has_failover = routing.targets.values().any(|target| !target.failover.is_empty());
        (BTreeSet::from_iter(targets), has_failover, routing.routes.len() > 1)
    });

    (service_key(name), routing_key, [ports.is_empty(), chosen_ips.is_empty(), *is_dialed_directly || *may_be_direct])
}
