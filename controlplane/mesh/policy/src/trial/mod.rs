//! Which services a trial of a candidate state concerns, and what it has to see.

mod budget;
mod judge;
mod outside;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use weft_mesh::call::{self, Basis, CallView, Caller, Guard, Ports};
use weft_mesh::{authz, effective, plan};
use weft_model::catalog::{Meta, Service, ServiceKind};
use weft_model::config_entry::{Grant, JwtProvider, Kind, Protocol, ServiceDefaults, ServiceResolver};
use weft_model::intention::{Action, DefaultPolicy, Intention, Rule};
use weft_model::names::{ALL, WILDCARD};
use weft_model::trial::{Trial, TrialService};
use weft_model::{ServiceName, Topic};
use weft_state::{ROUTE_TOPICS, State, StateView};

use crate::openings::{self, Opening};
use crate::prove;

pub use budget::{Budget, Limit};
pub use judge::{Judgement, PLAIN_REPORT_DELAY, Reports, judge};
pub use outside::outside_callers;

/// The services with instances in the mesh that enforce other intentions in `after` than in `before`, depend on a
/// default policy that differs, or stop being permissive.
///
/// # Errors
/// The candidate changes something else that decides about calls, and that sidecars cannot try beside their rules.
pub fn services(before: &State, after: &State) -> Result<BTreeMap<ServiceName, TrialService>, String> {
    let before = StateView::new(before);
    let after = StateView::new(after);
    let registered = before.registered_services();
    let names: BTreeSet<_> = registered.flat_map(|one| one.proxy_identity().into_iter().chain([&one.name])).collect();
    let has_other_default = before.default_policy() != after.default_policy();
    let mut services = BTreeMap::new();
    for name in names {
        let was = enforced(&before, name);
        let intentions = enforced(&after, name);
        let is_permissive = |view| plan::is_permissive(view, name);
        let becomes_strict = is_permissive(&before) && !is_permissive(&after) && sidecars(&before, name) > 0;
        let is_same = was.is_empty() && intentions.is_empty() && !has_other_default && !becomes_strict;
        if is_same || before.connect_instances(name).is_empty() {
            continue;
        }
        let [ports, later] = [&before, &after].map(|view| Ports::of(view, name, Basis::Registrations));
        let kinds = |ports: &Ports, port| Vec::from_iter(ports.of_sidecars(port).iter().map(|one| one.is_http()));
        let is_http = ports.has_http();
        if ports.names().chain(later.names()).any(|port| kinds(&ports, port) != kinds(&later, port)) {
            return Err(format!("a trial cannot judge the change of protocol of {name}: apply that first"));
        }
        if is_http && !authz::jwt_providers(&intentions).is_subset(&authz::jwt_providers(&was)) {
            return Err(format!(
                "a trial cannot judge JWTs of a provider that the sidecars of {name} do not verify yet"
            ));
        }
        let keeps_intentions = was == intentions;
        if !keeps_intentions || becomes_strict || (has_other_default && depends_on_default(&before, name)) {
            let intentions = if keeps_intentions { Vec::new() } else { intentions };
            services.insert(name.clone(), TrialService { intentions, keeps_intentions, is_http, becomes_strict });
        }
    }
    Ok(services)
}

fn sidecars(view: &StateView<'_>, service: &ServiceName) -> usize {
    view.mesh_registrations(service).filter(|(_, one)| one.kind == ServiceKind::ConnectProxy).count()
}

/// Whether the default policy can decide about a call to a service.
#[must_use]
pub fn depends_on_default(view: &StateView<'_>, service: &ServiceName) -> bool {
    let others = if view.state().uses_namespaces() { ALL } else { WILDCARD }.into();
    without_grants(view, DefaultPolicy::Deny, service).depends_on_default(&others)
}

fn without_grants(view: &StateView<'_>, default: DefaultPolicy, service: &ServiceName) -> Guard {
    Guard::of(view, default, (service, Basis::Entries), &|_| false)
}

/// Why the candidate can make calls fail in a way that no sidecar can try; empty if it cannot. `shows` tells the services
/// that the reasons may name.
#[must_use]
pub fn unjudged(
    (before, after): (&State, &State),
    default: DefaultPolicy,
    shows: &dyn Fn(&ServiceName) -> bool,
) -> Vec<String> {
    let mut reasons = prove::rerouted_to_refusals((before, after), default, shows);
    let views = [before, after].map(StateView::new);
    let [was, is] = views.each_ref().map(|view| view.default_policy().unwrap_or(default));
    if was != is && is == DefaultPolicy::Deny {
        let outside = views[0]
            .documents::<ServiceDefaults>()
            .filter(|own| own.destination.as_ref().is_some_and(|it| !it.direct))
            .map(|own| ServiceName::from(&own.name));
        for name in outside.filter(|name| views[0].connect_instances(name).is_empty()) {
            if depends_on_default(&views[0], &name) {
                let shown = if shows(&name) { name.as_str() } else { "a service that the token may not read" };
                reasons.push(format!("a trial cannot judge the direct calls to the Destination of {shown}: first give it an intention with the source *"));
            }
        }
    }
    if views[0].documents::<Grant>().any(|grant| views[1].document(&grant.name) != Some(grant)) {
        reasons.push("a trial cannot judge the change or removal of a grant".to_owned());
    }
    for grant in views[0].documents::<Grant>().filter(|grant| hides_refusals(&views, grant, default)) {
        let name = if shows(&grant.to) { grant.name.as_str() } else { "that the token may not read" };
        reasons.push(format!("the grant {name} hides calls that would be refused after its end: try again then"));
    }
    let [was, is] = views.each_ref().map(redirects_to_nowhere);
    if !is.is_subset(&was) {
        reasons.push("a trial cannot judge a redirect to an unknown datacenter, whose calls fail".to_owned());
    }
    for provider in views[0].config_entries(Kind::JwtProvider) {
        let [was, is] = views.each_ref().map(|view| view.jwt_provider(provider.value.name()));
        let without_meta = |provider: JwtProvider| JwtProvider { meta: Meta::new(), ..provider };
        if was.map(without_meta) != is.map(without_meta) {
            reasons.push("a trial cannot judge the change of a jwt-provider".to_owned());
            break;
        }
    }
    let names: BTreeSet<_> = views[0].registered_services().filter_map(|one| one.mesh_destination()).collect();
    for name in names {
        let shown = if shows(name) { name.as_str() } else { "a service that the token may not read" };
        let [was, is] = views.each_ref().map(|view| openings::of(view, name, Basis::Registrations));
        if was.difference(&is).any(|closed| *closed != Opening::Permissive) {
            reasons.push(format!(
                "a trial cannot judge the calls without TLS to a path that {shown} would no longer expose"
            ));
        }
        let [was, is] = views.each_ref().map(|view| weft_mesh::peers::consumers(view, name));
        if was.iter().any(|peer| !is.contains(peer)) {
            reasons.push(format!("a trial cannot judge the calls of peers to which {shown} is no longer exported"));
        }
        let [was, is] = views.each_ref().map(|view| {
            let extensions =
                effective::proxy(view, &Service { name: name.clone(), ..Service::default() }).envoy_extensions;
            (view.service_defaults(name.as_str()).and_then(|defaults| defaults.ext_authz), extensions)
        });
        if (is.0.is_some() && was.0 != is.0) || is.1.iter().any(|extension| !was.1.contains(extension)) {
            reasons.push(format!("a trial cannot judge the new ExtAuthz or EnvoyExtensions of {shown}"));
        }
    }
    reasons
}

/// The services whose resolvers redirect to an unknown datacenter.
fn redirects_to_nowhere(view: &StateView<'_>) -> BTreeSet<String> {
    let entries = view.config_entries(Kind::ServiceResolver);
    let resolvers = entries.iter().filter_map(|entry| entry.value.document::<ServiceResolver>());
    let is_lost = |resolver: &&ServiceResolver| {
        resolver.redirect.as_ref().is_some_and(|to| call::is_unknown(view, &to.datacenter.as_str().into()))
    };
    resolvers.filter(is_lost).map(|resolver| resolver.name.clone()).collect()
}

/// A service in a trial, with what tells whether its calls are all judged.
#[derive(Debug)]
pub struct Coverage {
    /// Whether the candidate may refuse a request that is allowed now.
    pub narrows_requests: bool,
    /// Whether the candidate refuses the connections of some service to a TCP port that are allowed now.
    pub narrows_connections: bool,
    /// Whether the rules for callers at a peer change. Their proxies report no connections to this cluster.
    pub changes_peers: bool,
    /// Whether the result needs calls to the service. The default policy also applies to services that nobody calls, so
    /// its trial needs them only if a caller with an upstream or route to the service would lose access.
    pub needs_calls: bool,
    pub has_tcp: bool,
    /// The callers whose upstreams or routes end at a TCP port, and those whose upstreams end at an HTTP port.
    pub tcp_callers: BTreeSet<ServiceName>,
    pub http_callers: BTreeSet<ServiceName>,
}

/// The coverage of each service of a trial.
#[must_use]
pub fn coverage(calls: &CallView<'_>, trial: &Trial) -> BTreeMap<ServiceName, Coverage> {
    let view = calls.router.view;
    let ends = OnceCell::new();
    let ends_at = |name: &ServiceName| {
        let by_service = ends.get_or_init(|| {
            let mut all = BTreeMap::<_, Vec<_>>::new();
            for end in calls.declared_ends() {
                all.entry(end.service().cloned()).or_default().push(end);
            }
            all
        });
        by_service.get(&Some(name.clone())).into_iter().flatten()
    };
    let of_service = |name: &ServiceName| {
        let [was, tried] = guards(calls, trial, name);
        let ports = &was.ports;
        let lasting = [&was, &tried].map(|guard| guard.clone().without_grants());
        let peers = || was.peers.iter().map(String::as_str);
        let all = lasting.iter().flat_map(|guard| peers().chain([""]).flat_map(|peer| guard.intentions(peer)));
        let sources: BTreeSet<ServiceName> = all
            .filter(|one| !one.is_implied() || view.state().uses_namespaces())
            .map(|one| one.source.clone())
            .chain([WILDCARD.into()])
            .collect();
        let narrows = |peer: &str| {
            sources.iter().any(|from| may_narrow(&lasting, &Caller { peer: peer.to_owned(), service: from.clone() }))
        };
        let callers = |is_http: bool| {
            let ends = ports.has_tcp().then(|| ends_at(name)).into_iter().flatten();
            let speaks = |port: &str| ports.protocols(port).iter().any(|protocol| protocol.is_http() == is_http);
            ends.filter(|end| speaks(end.port())).map(|end| end.from.service.clone()).collect()
        };
        let loses = |from: Caller| was.allows_connections(&from) && !tried.allows_connections(&from);
        let coverage = Coverage {
            narrows_requests: peers().chain([""]).any(narrows),
            needs_calls: !trial.services[name].keeps_intentions
                || peers().any(narrows)
                || ends_at(name).any(|end| may_narrow(&lasting, &end.from)),
            narrows_connections: ports.has_tcp() && sources.iter().map(Caller::own).any(loses),
            changes_peers: peers().any(|peer| was.intentions(peer) != tried.intentions(peer) || narrows(peer)),
            has_tcp: ports.has_tcp(),
            tcp_callers: callers(false),
            http_callers: callers(true),
        };
        (name.clone(), coverage)
    };
    trial.services.keys().map(of_service).collect()
}

/// The rules that a service enforces, and those that it would enforce.
#[must_use]
pub fn guards(calls: &CallView<'_>, trial: &Trial, service: &ServiceName) -> [Guard; 2] {
    let guard = calls.guard(service);
    let was = enforced(calls.router.view, service);
    let listed = trial.services.get(service).filter(|tried| !tried.keeps_intentions);
    let tried = listed.map_or(&was, |tried| &tried.intentions);
    [guard.with(&was, guard.default), guard.with(tried, trial.default_policy.unwrap_or(guard.default))]
}

/// Whether a caller of a grant may lose access that would have outlasted the grant. A caller that the grant names, and that
/// has no intention, is meant to lose it.
fn hides_refusals(views: &[StateView<'_>; 2], grant: &Grant, default: DefaultPolicy) -> bool {
    let guards = views.each_ref().map(|view| without_grants(view, default, &grant.to));
    let named = guards.iter().flat_map(|guard| guard.intentions("")).map(|one| &one.source);
    let mut callers = named.filter(|from| grant.from.covers(from)).chain([&grant.from]).map(Caller::own);
    (grant.from.is_wildcard() || guards[0].deciding(&Caller::own(&grant.from)).is_some())
        && !views[0].connect_instances(&grant.to).is_empty()
        && callers.any(|from| may_narrow(&guards, &from))
}

/// Whether the second guard may refuse a request of a caller that the first one allows.
fn may_narrow(guards: &[Guard; 2], from: &Caller) -> bool {
    let [was, is] = guards.each_ref().map(|guard| {
        let usual = if guard.default == DefaultPolicy::Allow { Action::Allow } else { Action::Deny };
        let deciding = guard.written(from, Protocol::Http).deciding();
        deciding.map_or((Rule::Action(usual), None), |one| (one.rule.clone(), one.jwt.clone()))
    });
    let defaults = guards.each_ref().map(|guard| guard.default);
    let loses_unmatched =
        matches!(is.0, Rule::Permissions(_)) && defaults == [DefaultPolicy::Allow, DefaultPolicy::Deny];
    (was != is || loses_unmatched) && was.0 != Rule::Action(Action::Deny) && is != (Rule::Action(Action::Allow), None)
}

/// Whether a caller can reach any port of any service without an upstream.
#[must_use]
pub fn is_transparent(view: &StateView<'_>, caller: &ServiceName) -> bool {
    let instances = view.connect_instances(caller);
    let mut sidecars =
        instances.iter().map(|one| &one.service.value).filter(|one| one.kind == ServiceKind::ConnectProxy);
    sidecars.any(|sidecar| effective::proxy(view, sidecar).is_transparent())
}

/// The intentions that a service enforces, without the fields that decide nothing.
fn enforced(view: &StateView<'_>, service: &ServiceName) -> Vec<Intention> {
    // Older servers would read an implied intention as a stored one.
    let any = view.any_caller();
    let is_known = |one: &Intention| !one.is_implied() || any != WILDCARD;
    let bare = |one| Intention { description: String::new(), legacy: None, create_index: 0, modify_index: 0, ..one };
    Guard::stored(view, service).into_iter().filter(is_known).map(bare).collect()
}

/// Whether the policy with which a trial compares its candidate has changed since the candidate was made.
#[must_use]
pub fn is_outdated(state: &State, trial: &Trial) -> bool {
    let of_service = |name: &ServiceName| {
        [Topic::Intentions(name.clone()), Topic::ConfigEntry(Kind::ServiceDefaults, name.to_string())]
    };
    let general = [
        Topic::Intentions(WILDCARD.into()),
        Topic::DefaultPolicy,
        Topic::ConfigKind(Kind::ProxyDefaults),
        Topic::ConfigKind(Kind::ClusterDefaults),
    ];
    let topics = trial.services.keys().flat_map(of_service).chain(general);
    let of_outside = [Kind::Mesh, Kind::ServiceDefaults, Kind::ServiceIntentions].map(Topic::ConfigKind);
    topics
        .chain(of_outside.into_iter().filter(|_| !trial.outside.is_empty()))
        .chain(ROUTE_TOPICS)
        .any(|topic| state.touched_at(&topic) > trial.based_on)
}
