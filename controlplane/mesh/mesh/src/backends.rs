//! Compiles the `Backends` of a resolver into a routing. Each backend becomes a target of its own service, so that its
//! identity, intentions and statistics stay those of the service.
//!
//! The targets share the calls by their numbers of healthy endpoints. They also fail over to each other, because a proxy
//! learns that a target has lost its last endpoint before it gets the new shares. Standbys in other datacenters come last.

use std::collections::BTreeMap;
use std::sync::Arc;

use weft_model::config_entry::{Backend, ConfigEntry, Kind, LoadBalancer, Protocol, ServiceResolver, VirtualPort};
use weft_model::discovery_chain::{ChainError, Entries, Overrides, Request, Selection, Target, compile};
use weft_model::{Datacenter, ServiceName};
use weft_state::StateView;

use crate::defaults::Defaults;
use crate::endpoints;
use crate::routing::{self, Action, Balance, Destination, Forward, HashPolicy, Leg, Routing, Timeouts};

/// The routing of a port at the assigned virtual IPs of a service.
pub(crate) fn of_port(
    view: &StateView<'_>,
    datacenter: &Datacenter,
    resolver: &ServiceResolver,
    port: &VirtualPort,
    protocol: Protocol,
) -> Result<Routing, ChainError> {
    // Clusters of another protocol get other names, so that the former ones serve until the listener has changed.
    let pool = format!("{}:{} {}", resolver.name, port.port, port.protocol);
    let is_http = protocol.is_http();
    let routing =
        Pool { view, datacenter, resolver, name: pool, backends: &port.backends, is_http, has_standby: false }
            .routing()?;
    let mut routing = expanded(view, routing, is_http);
    for forward in routing.forwards() {
        forward.timeouts.request_ms =
            forward.timeouts.request_ms.or(Timeouts::of(None, resolver.request_timeout).request_ms);
    }
    Ok(routing)
}

/// Replaces the targets whose resolvers have backends. The backends of backends do not count.
pub(crate) fn expanded(view: &StateView<'_>, mut routing: Routing, is_http: bool) -> Routing {
    let mut replacements = BTreeMap::new();
    for target in routing.all_targets().filter(|target| target.peer.is_empty() && target.selection.is_none()) {
        let resolver = view.document::<ServiceResolver>(target.service.as_str());
        let Some(resolver) = resolver.filter(|resolver| !resolver.backends.is_empty()) else { continue };

        let datacenter = &target.datacenter;
        let name = resolver.name.clone();
        let backends = &resolver.backends[..];
        // Routes of several owners share a routing, so only those to this target fail: it has no instances of its own.
        let Ok(mut pooled) =
            (Pool { view, datacenter, resolver, name, backends, is_http, has_standby: false }).routing()
        else {
            continue;
        };
        if let Some(balancer) = &resolver.load_balancer {
            balance(&mut pooled, balancer, Defaults::of(view));
        }

        let Some(forward) = pooled.forwards().last().cloned() else { continue };
        let legs = forward.legs.clone();
        replacements.insert(target.clone(), Replacement { legs, targets: pooled.targets, settings: Some(forward) });
    }

    limit_legs(&mut routing, &mut replacements);
    replaced(routing, &replacements)
}

/// The targets by which the backends of all resolvers send a share of their calls to the service of a local target.
pub(crate) fn sharing_targets(view: &StateView<'_>, called: &Target) -> Vec<Target> {
    let mut sharing = Vec::new();

    for resolver in view.documents::<ServiceResolver>() {
        for backends in resolver.ports.iter().map(|port| &port.backends).chain([&resolver.backends]) {
            if !backends.iter().any(|backend| backend.service == called.service.as_str()) {
                continue;
            }

            let members = active_targets(resolver, backends, called);
            let is_healthy = |target: &&Target| endpoints::count(view, &called.datacenter, target).healthy > 0;
            let healthy = Vec::from_iter(members.iter().filter(is_healthy).cloned());

            // As in `Pool::balanced`, a backend without healthy instances has a share only if no other has any.
            let with_share = if healthy.is_empty() { members } else { healthy };
            sharing.extend(with_share.into_iter().filter(|target| target.service == called.service));
        }
    }
    sharing
}

/// The targets of the backends in a list that are no standbys, for a call that has ended at the target `called`.
fn active_targets(resolver: &ServiceResolver, backends: &[Backend], called: &Target) -> Vec<Target> {
    let has_standby = backends.iter().any(|backend| backend.standby);

    let target = |backend: &Backend| {
        // Only the routes of the service can choose a subset that the backend does not name.
        let is_routed = !backend.start_at.is_empty() && backend.service == called.service.as_str();
        let subset =
            if is_routed && backend.service_subset.is_empty() { &called.subset } else { &backend.service_subset };
        let selection = Selection { pool: resolver.name.clone(), backend: backend.clone(), client: None, has_standby };

        Target {
            service: backend.service.as_str().into(),
            subset: subset.clone(),
            port: backend.port_name.clone(),
            selection: Some(Arc::new(selection)),
            ..called.clone()
        }
    };
    backends.iter().filter(|backend| !backend.standby).map(target).collect()
}

/// Gives the backends of a resolver its load balancer, instead of those of their services.
fn balance(pooled: &mut Routing, balancer: &LoadBalancer, defaults: Defaults) {
    for forward in pooled.forwards() {
        forward.hash = balancer.hash_policies.iter().map(HashPolicy::of).collect();
        forward.is_sticky = forward.legs.len() > 1 && !forward.hash.is_empty();
    }

    // A target without a selection shares its cluster with the other routes to its service.
    for (target, Destination { policy, failover }) in &mut pooled.targets {
        let standbys = failover.iter_mut().map(|(standby, policy)| (&*standby, policy));
        for (target, policy) in standbys.chain([(target, policy)]) {
            if target.selection.is_some() {
                policy.balance = Balance::of(Some(balancer), defaults);
                policy.panic_percent = balancer.panic_threshold.or(policy.panic_percent);
            }
        }
    }
}

/// Removes the replacements that bring the most legs while the routes would get too many.
fn limit_legs(routing: &mut Routing, replacements: &mut BTreeMap<Target, Replacement>) {
    let mut counts = BTreeMap::<&Target, usize>::new();
    for Leg { target, .. } in routing.forwards().flat_map(|forward| &forward.legs) {
        if let Some(replacement) = replacements.get(target) {
            *counts.entry(target).or_default() += replacement.legs.len();
        }
    }
    let mut counts = Vec::from_iter(counts);
    let mut sum = 0;
    counts.sort_by_key(|(_, count)| *count);
    for (target, count) in counts {
        sum += count;
        if sum > routing::LEGS_MAX {
            replacements.remove(target);
        }
    }
}

/// The targets that take the place of one target.
struct Replacement {
    legs: Vec<Leg>,
    targets: BTreeMap<Target, Destination>,
    /// The timeout and the hash for routes without their own.
    settings: Option<Forward>,
}

/// Substitutes targets wherever a routing names them: in legs (the weighted targets of a route), in mirrors, and as
/// failover targets.
fn replaced(mut routing: Routing, replacements: &BTreeMap<Target, Replacement>) -> Routing {
    if replacements.is_empty() {
        return routing;
    }

    for forward in routing.forwards() {
        replace_legs(forward, replacements);
        // A mirror has a single target, so it gets the one with the largest share.
        for mirror in &mut forward.mirrors {
            if let Some(replacement) = replacements.get(&mirror.target)
                && let Some(largest) = replacement.legs.iter().max_by_key(|leg| leg.share)
            {
                mirror.target = largest.target.clone();
            }
        }
    }

    for (target, mut destination) in std::mem::take(&mut routing.targets) {
        if let Some(replacement) = replacements.get(&target) {
            routing.targets.extend(replacement.targets.clone());
            continue;
        }
        for (standby, policy) in std::mem::take(&mut destination.failover) {
            if let Some(replacement) = replacements.get(&standby) {
                destination.failover.extend(replacement.targets.keys().map(|target| (target.clone(), policy.clone())));
            } else {
                destination.failover.push((standby, policy));
            }
        }
        routing.targets.insert(target, destination);
    }
    routing
}

/// Divides the share of each replaced leg among the legs of its replacement.
fn replace_legs(forward: &mut Forward, replacements: &BTreeMap<Target, Replacement>) {
    let mut legs = Vec::new();
    let mut weights = Vec::new();
    for outer in std::mem::take(&mut forward.legs) {
        let replacement = replacements.get(&outer.target);
        let unchanged = [leg(outer.target.clone(), routing::SHARES)];
        for inner in replacement.map_or(&unchanged[..], |replacement| &replacement.legs) {
            weights.push(f64::from(outer.share) * f64::from(inner.share));
            let request_headers = outer.request_headers.with(&inner.request_headers);
            let response_headers = outer.response_headers.with(&inner.response_headers);
            legs.push(Leg { request_headers, response_headers, ..inner.clone() });
        }

        // A route without a timeout or a hash policy inherits that of the replacement.
        if let Some(settings) = replacement.and_then(|replacement| replacement.settings.as_ref()) {
            forward.timeouts.request_ms = forward.timeouts.request_ms.or(settings.timeouts.request_ms);
            if forward.hash.is_empty() {
                forward.hash.clone_from(&settings.hash);
                forward.is_sticky = settings.is_sticky;
            }
        }
    }

    for (leg, share) in legs.into_iter().zip(routing::shares(&weights)) {
        if share > 0 {
            forward.legs.push(Leg { share, ..leg });
        }
    }
}

fn leg(target: Target, share: u32) -> Leg {
    Leg { target, share, request_headers: Default::default(), response_headers: Default::default() }
}

/// One list of backends.
struct Pool<'a> {
    view: &'a StateView<'a>,
    datacenter: &'a Datacenter,
    resolver: &'a ServiceResolver,
    name: String,
    backends: &'a [Backend],
    is_http: bool,
    has_standby: bool,
}

impl Pool<'_> {
    /// The backends of the first datacenter in the list share the calls, and fail over to the others in their order.
    fn routing(&self) -> Result<Routing, ChainError> {
        let Some(first) = self.backends.first() else { return self.shared_routing() };
        let datacenter = self.datacenter_of(first);
        let is_active =
            |backend: &&Backend| backend.standby == first.standby && self.datacenter_of(backend) == datacenter;
        let (active, standbys) = self.backends.split_at(self.backends.iter().take_while(is_active).count());

        let name = self.name.clone();
        let pool = Pool { datacenter: &datacenter, backends: active, name, has_standby: !standbys.is_empty(), ..*self };
        let mut routing = pool.shared_routing()?;

        for standby in standbys {
            let datacenter = &self.datacenter_of(standby);
            let pool = Pool { datacenter, backends: &[], name: self.name.clone(), ..*self };
            for (target, destination) in &mut routing.targets {
                let Some(selection) = &target.selection else { continue };
                // The subset of a route also applies to the standby, but that of a backend does not.
                let subset = if target.subset == selection.backend.service_subset { "" } else { &target.subset };
                let remote = pool.compile(standby, subset, Overrides::only_resolver())?;
                destination.failover.extend(remote.targets.into_iter().map(|(target, to)| (target, to.policy)));
            }
        }
        Ok(routing)
    }

    fn datacenter_of(&self, backend: &Backend) -> Datacenter {
        if backend.standby { backend.datacenter.as_str().into() } else { self.datacenter.clone() }
    }

    /// The routes are those of the first backend. Where they lead to its instances, they lead to all backends.
    fn shared_routing(&self) -> Result<Routing, ChainError> {
        let empty_backend = Backend::default();
        let (first, others) = self.backends.split_first().unwrap_or((&empty_backend, &[]));
        let overrides = match (first.start_at.as_str(), self.is_http) {
            ("", _) => Overrides::only_resolver(),
            (_, false) => Overrides::connections(),
            (_, true) => Overrides::default(),
        };
        let routing = self.compile(first, "", overrides)?;
        if others.is_empty() {
            return Ok(routing);
        }

        let mut replacements = BTreeMap::new();
        for (target, destination) in &routing.targets {
            let is_first_backend = target.selection.as_ref().is_some_and(|selection| selection.backend == *first);
            if !is_first_backend {
                continue;
            }

            // The other backends contribute only targets, so they are compiled without routes and splits.
            let mut members = BTreeMap::from([(target.clone(), destination.clone())]);
            for other in others {
                members.extend(self.compile(other, &target.subset, Overrides::only_resolver())?.targets);
            }
            replacements.insert(target.clone(), self.balanced(&members));
        }
        Ok(replaced(routing, &replacements))
    }

    /// Splits traffic among the members by their number of healthy instances, or evenly if none has any.
    fn balanced(&self, members: &BTreeMap<Target, Destination>) -> Replacement {
        let healthy = |target| u32::try_from(endpoints::count(self.view, self.datacenter, target).healthy);
        let mut weights: Vec<_> = members.keys().map(|target| f64::from(healthy(target).unwrap_or(u32::MAX))).collect();
        if weights.iter().sum::<f64>() < 1.0 {
            weights.fill(1.0);
        }

        // Each member fails over to the other members first, and then to its own failover targets.
        let mut targets = members.clone();
        for (target, destination) in &mut targets {
            let others = members.iter().filter(|(other, _)| *other != target);
            destination.failover.retain(|(standby, _)| !members.contains_key(standby));
            destination.failover.splice(..0, others.map(|(other, to)| (other.clone(), to.policy.clone())));
        }

        let legs = members.keys().zip(routing::shares(&weights)).map(|(target, share)| leg(target.clone(), share));
        Replacement { legs: legs.collect(), targets, settings: None }
    }

    /// Compiles the discovery chain of one item of a resolver's `Backends`. `subset` replaces the service's default
    /// subset if the service defines it, unless the backend names a defined subset itself.
    fn compile(&self, backend: &Backend, subset: &str, overrides: Overrides) -> Result<Routing, ChainError> {
        let service = self.service(backend);
        let request = Request {
            service: service.to_string(),
            datacenter: self.datacenter.clone(),
            trust_domain: String::new(),
            overrides,
        };
        let chain = compile(&BackendEntries { view: self.view, service: service.as_str(), backend, subset }, &request)?;
        let routing = routing::compile(&chain, Defaults::of(self.view), &mut Vec::new());

        // Limit each local target to the instances of the backend for its service, preferring this backend.
        Ok(routing.with_targets(|target| {
            let is_local = target.peer.is_empty() && target.datacenter == *self.datacenter;
            let mut candidates = std::iter::once(backend).chain(self.backends);
            let selected =
                if is_local { candidates.find(|candidate| self.service(candidate) == target.service) } else { None };
            let selection = selected.map(|backend| Selection {
                pool: self.name.clone(),
                backend: backend.clone(),
                client: None,
                has_standby: self.has_standby,
            });
            let port = selected.unwrap_or(backend).port_name.clone();
            Target { port, selection: selection.map(Arc::new), ..target.clone() }
        }))
    }

    /// Endpoints without a sidecar have the name of the resolver.
    fn service(&self, backend: &Backend) -> ServiceName {
        if backend.service.is_empty() { &self.resolver.name } else { &backend.service }.into()
    }
}

/// The config entries as they apply to a backend.
struct BackendEntries<'a> {
    view: &'a StateView<'a>,
    /// The service whose chain is compiled: the backend's, or the resolver's name if the backend has none.
    service: &'a str,
    backend: &'a Backend,
    /// The subset that the route asks for, or empty.
    subset: &'a str,
}

impl Entries for BackendEntries<'_> {
    /// Hides routers unless the backend starts at one, and adjusts the redirect and the default subset in the resolver
    /// of the backend's service.
    fn entry(&self, kind: Kind, name: &str) -> Option<Arc<ConfigEntry>> {
        let Backend { start_at, service_subset, .. } = self.backend;
        if kind == Kind::ServiceRouter && start_at != Backend::ROUTER {
            return None;
        }
        let entry = self.view.entry(kind, name)?;
        if name != self.service {
            return Some(entry);
        }
        let Some(mut resolver) = entry.document::<ServiceResolver>().cloned() else {
            return Some(entry);
        };

        // A backend without a service lists endpoints under the resolver's own name, which a redirect would bypass.
        let is_endpoint_list = self.backend.service.is_empty();
        if is_endpoint_list {
            resolver.redirect = None;
        }

        // A backend that starts at neither a router nor a splitter is not limited to the default subset.
        let uses_only_resolver = start_at.is_empty();
        if uses_only_resolver {
            resolver.default_subset.clear();
        }

        // The backend's own subset takes precedence over the one that the route asks for.
        if let Some(subset) =
            [service_subset, self.subset].into_iter().find(|name| resolver.subsets.contains_key(*name))
        {
            subset.clone_into(&mut resolver.default_subset);
        }
        Some(Arc::new(resolver.into()))
    }
}

impl Routing {
    fn forwards(&mut self) -> impl Iterator<Item = &mut Forward> {
        let actions = self.routes.iter_mut().map(|route| &mut route.action);
        actions.filter_map(|action| if let Action::Forward(forward) = action { Some(&mut **forward) } else { None })
    }

    /// The routing with changed selections.
    pub(crate) fn with_selections(&self, change: impl Fn(&mut Selection)) -> Self {
        self.with_targets(|target| {
            let mut target = target.clone();
            if let Some(selection) = &mut target.selection {
                change(Arc::make_mut(selection));
            }
            target
        })
    }

    /// Gives all calls for a pool with client affinity to one of its backends, which a hash of `address` chooses.
    pub(crate) fn with_affinity(mut self, address: &str) -> Self {
        let affinity_pool = |leg: &Leg| {
            leg.target
                .selection
                .as_ref()
                .filter(|selection| selection.backend.client_affinity)
                .map(|selection| selection.pool.clone())
        };
        let rank = |leg: &&Leg| weft_model::discovery_chain::digest(&format!("{} {address}", leg.target.service));

        for forward in self.forwards() {
            let legs = std::mem::take(&mut forward.legs);
            for leg in &legs {
                let same_pool = legs
                    .iter()
                    .filter(|other| affinity_pool(leg).is_some() && affinity_pool(other) == affinity_pool(leg));
                match same_pool.clone().max_by_key(rank) {
                    // The leg has no affinity.
                    None => forward.legs.push(leg.clone()),

                    // The chosen leg takes the shares of the whole pool, and the others are dropped.
                    Some(chosen) if std::ptr::eq(chosen, leg) => {
                        forward.legs.push(Leg { share: same_pool.map(|leg| leg.share).sum(), ..leg.clone() });
                    }
                    Some(_) => {}
                }
            }
        }
        self
    }

    /// The targets of TCP connections with their shares.
    pub(crate) fn connection_legs(&self) -> &[Leg] {
        if let Some(Action::Forward(forward)) = self.routes.last().map(|route| &route.action) {
            &forward.legs
        } else {
            &[]
        }
    }
}
