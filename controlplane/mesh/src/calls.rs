//! The calls that upstreams, gateways and intentions declare, each with the decision of the called service.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::catalog::DestinationType;
use weft_model::config_entry::{ApiGateway, Grant, IngressGateway, Kind, ServiceIntentions, ServiceResolver};
use weft_model::discovery_chain::Target;
use weft_model::intention::{Action, DefaultPolicy, Intention, Rule};
use weft_model::names::WILDCARD;
use weft_model::{Datacenter, ServiceName};
use weft_ordered::CollectOrdered as _;
use weft_state::StateView;

use crate::call::CHAIN_KINDS;
use crate::explain::Guard;
use crate::{Mesh, authz, gateway, replicas};

/// A call from one service to another that the configuration provides for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredCall {
    pub from: ServiceName,
    pub to: ServiceName,
    /// The datacenter of the called service; empty for this one, and for a service of a peer.
    pub datacenter: Datacenter,
    pub peer: String,
    /// Whether an upstream or a gateway's route leads there; otherwise only an intention names both services.
    pub is_upstream: bool,
    /// `None`: the intentions of a peer decide.
    pub ruling: Option<Ruling>,
}

/// The decision of a service about all calls of one caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ruling {
    /// `None`: the action depends on the request.
    pub action: Option<Action>,
    /// The source and the destination of the intention that decides; `None`: the default policy.
    pub intention: Option<(ServiceName, ServiceName)>,
}

/// Finds the rulings about many pairs of services, and reads the intentions of each called service once.
pub struct Rulings<'a> {
    mesh: &'a Mesh,
    view: &'a StateView<'a>,
    guards: BTreeMap<ServiceName, Guard>,
}

impl<'a> Rulings<'a> {
    #[must_use]
    pub fn new(mesh: &'a Mesh, view: &'a StateView<'a>) -> Self {
        Self { mesh, view, guards: BTreeMap::new() }
    }

    /// Whether the calls that proxies report for a name go to backends without sidecars, where no intention decides.
    #[must_use]
    pub fn is_outside(&self, to: &ServiceName) -> bool {
        self.view.document(to.as_str()).is_some_and(ServiceResolver::has_backends) && !self.view.is_in_mesh(to)
    }

    pub fn of(&mut self, from: &ServiceName, to: &ServiceName) -> Ruling {
        ruling(self.guards.entry(to.clone()).or_insert_with(|| Guard::of(self.mesh, self.view, to)), from)
    }
}

/// All declared calls, sorted by caller. An upstream counts for each service to which its discovery chain leads.
#[must_use]
pub fn declared(mesh: &Mesh, view: &StateView<'_>) -> Vec<DeclaredCall> {
    let local = &mesh.scope().datacenter;
    let (mut is_upstream, here) = (BTreeMap::new(), Datacenter::default());
    for entry in view.documents::<ServiceIntentions>().filter(|entry| !entry.name.is_wildcard()) {
        for source in entry.sources.iter().filter(|source| !source.name.is_wildcard() && source.peer.is_empty()) {
            is_upstream.insert((source.name.clone(), entry.name.clone(), here.clone(), String::new()), false);
        }
    }
    for grant in view.documents::<Grant>().filter(|grant| !grant.from.is_wildcard()) {
        is_upstream.insert((grant.from.clone(), grant.to.clone(), here.clone(), String::new()), false);
    }
    let chains = CHAIN_KINDS.map(|kind| view.config_entries(kind));
    let routed: BTreeSet<_> = chains.iter().flatten().map(|entry| entry.value.name()).collect_ordered();
    for (from, upstream) in upstreams(mesh, view) {
        let is_routed = upstream.peer.is_empty() && routed.contains(upstream.service.as_str());
        for Target { service, datacenter, peer, .. } in
            if is_routed { targets(mesh, view, upstream) } else { vec![upstream] }
        {
            let datacenter = if peer.is_empty() && datacenter != *local { datacenter } else { here.clone() };
            is_upstream.insert((from.clone(), service, datacenter, peer), true);
        }
    }
    let mut rulings = Rulings::new(mesh, view);
    let calls = is_upstream.into_iter().map(|((from, to, datacenter, peer), is_upstream)| {
        let ruling = peer.is_empty().then(|| rulings.of(&from, &to));
        DeclaredCall { from, to, datacenter, peer, is_upstream, ruling }
    });
    calls.collect()
}

/// The calls that intentions allow to cluster peers, at least in part: the peer, its service or `*`, and the exported service.
#[must_use]
pub fn of_peers(mesh: &Mesh, view: &StateView<'_>) -> Vec<(String, ServiceName, ServiceName)> {
    let mut all = Vec::new();
    for peer in view.peers().into_keys() {
        let served = crate::peers::served_targets(view, &mesh.scope().datacenter, &peer);
        for to in served.into_iter().map(|target| target.service).collect_ordered::<BTreeSet<_>>() {
            let enforced: Vec<_> = view.intentions_to(&to).into_iter().filter(Intention::is_enforced).collect();
            let intentions = authz::intentions_of_peer(&enforced, &peer).into_iter();
            let rules = intentions.map(|one| (one.source, one.rule != Rule::Action(Action::Deny)));
            let mut decided = BTreeSet::<ServiceName>::new();
            for (from, allows) in rules.chain([(WILDCARD.into(), mesh.default_policy(view) == DefaultPolicy::Allow)]) {
                if !from.with_wildcards().any(|name| name.covers(&from) && decided.contains(&name))
                    && decided.insert(from.clone())
                    && allows
                {
                    all.push((peer.clone(), from, to.clone()));
                }
            }
        }
    }
    all
}

/// Each service or gateway with each service that it calls by name.
fn upstreams(mesh: &Mesh, view: &StateView<'_>) -> BTreeSet<(ServiceName, Target)> {
    let local = &mesh.scope().datacenter;
    let here = |service: ServiceName| Target { service, datacenter: local.clone(), ..Target::default() };
    let mut found = BTreeSet::new();
    for proxy in replicas::with_distinct_upstreams(view) {
        for upstream in &proxy.upstreams {
            if upstream.destination_type == DestinationType::PreparedQuery {
                let first = crate::queries::targets(view, local, upstream).map(|(first, _)| first);
                let target = first.map(|first| Target { peer: first.peer, ..here(first.service) });
                found.extend(target.map(|target| (proxy.destination_service_name.clone(), target)));
                continue;
            }
            let mut target =
                Target { peer: upstream.destination_peer.clone(), ..here(upstream.destination_name.clone()) };
            if !upstream.datacenter.is_empty() {
                target.datacenter = upstream.datacenter.clone();
            }
            found.insert((proxy.destination_service_name.clone(), target));
        }
    }
    for entry in [Kind::IngressGateway, Kind::ApiGateway].into_iter().flat_map(|kind| view.config_entries(kind)) {
        let listeners = entry.value.document::<IngressGateway>().into_iter().flat_map(|gateway| &gateway.listeners);
        let exposed = listeners.flat_map(|listener| view.ingress_services(listener).into_keys());
        let bound = entry.value.document::<ApiGateway>().into_iter().flat_map(|own| gateway::bind(mesh, view, own));
        let routed = bound.flat_map(|listener| listener.routes).flat_map(|route| gateway::route_services(&route));
        let routed = routed.chain(gateway::route_services(&entry.value));
        found.extend(exposed.chain(routed).map(|service| (entry.value.name().into(), here(service))));
    }
    found.retain(|(_, target)| !target.service.is_wildcard());
    found
}

/// The targets of an upstream's routes, without failover targets.
fn targets(mesh: &Mesh, view: &StateView<'_>, upstream: Target) -> Vec<Target> {
    match &mesh.chain_in(view, &upstream.service, &upstream.datacenter).value.requests {
        Ok(routing) => routing.targets.keys().cloned().collect(),
        Err(_) => vec![upstream],
    }
}

fn ruling(guard: &Guard, from: &ServiceName) -> Ruling {
    let rules = guard.rules(from);
    let first = rules.first().map(|rule| &rule.verdict);
    let action = match guard.decision(from, None) {
        Some(decision) => Some(decision.rule.verdict.action),
        None => {
            first.map(|first| first.action).filter(|action| rules.iter().all(|rule| rule.verdict.action == *action))
        }
    };
    let by = first.and_then(|first| first.by.clone());
    Ruling { action, intention: by.map(|by| (by.source, by.destination)) }
}
