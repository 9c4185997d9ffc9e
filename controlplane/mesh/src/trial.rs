//! Which services a trial of a candidate state concerns, and how it judges the calls to TCP ports.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use weft_model::catalog::{Meta, Service, ServiceKind};
use weft_model::config_entry::{Grant, JwtProvider, Kind, Protocol, ServiceDefaults, ServiceResolver};
use weft_model::intention::{Action, DefaultPolicy, Intention, Rule};
use weft_model::names::{ALL, WILDCARD};
use weft_model::trial::{Trial, TrialService};
use weft_model::{ServiceName, Topic};
use weft_ordered::CollectOrdered as _;
use weft_state::{ROUTE_TOPICS, State, StateView};

use crate::authz::{self, Terms};
use crate::call::{self, Router};
use crate::call::{Basis, Ports};
use crate::{effective, openings, prove};

/// The services with instances in the mesh that enforce other intentions in `after` than in `before`, or depend on a
/// default policy that differs.
///
/// # Errors
/// The candidate changes something else that decides about calls, and that sidecars cannot try beside their rules.
pub fn services(before: &State, after: &State) -> Result<BTreeMap<ServiceName, TrialService>, String> {
    let (before, after) = (StateView::new(before), StateView::new(after));
    let registered = before.registered_services();
    let names: BTreeSet<_> =
        registered.flat_map(|one| one.proxy_identity().into_iter().chain([&one.name])).collect_ordered();
    let has_other_default = before.default_policy() != after.default_policy();
    let mut services = BTreeMap::new();
    for name in names {
        let (was, intentions) = (enforced(&before, name), enforced(&after, name));
        if (was.is_empty() && intentions.is_empty() && !has_other_default) || before.connect_instances(name).is_empty()
        {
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
        if was != intentions {
            services.insert(name.clone(), TrialService { intentions, keeps_intentions: false, is_http });
        } else if has_other_default && depends_on_default(&before, name) {
            services.insert(name.clone(), TrialService { intentions: Vec::new(), keeps_intentions: true, is_http });
        }
    }
    Ok(services)
}

/// Whether the default policy can decide about a call to a service.
#[must_use]
pub fn depends_on_default(view: &StateView<'_>, service: &ServiceName) -> bool {
    let (all, others) = (enforced(view, service), if view.state().uses_namespaces() { ALL } else { WILDCARD }.into());
    let of_peers =
        crate::peers::consumers(view, service).into_iter().map(|peer| authz::intentions_of_peer(&all, &peer));
    all.iter().any(|one| matches!(one.rule, Rule::Permissions(_)))
        || of_peers.chain([of_this_mesh(&all)]).any(|list| authz::deciding(&list, &others).is_none())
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
            .filter(|own| own.destination.is_some())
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
    for grant in views[0].documents::<Grant>().filter(|grant| hides_refusals(&views, grant, [was, is])) {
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
    let names: BTreeSet<_> = views[0].registered_services().filter_map(|one| one.mesh_destination()).collect_ordered();
    for name in names {
        let shown = if shows(name) { name.as_str() } else { "a service that the token may not read" };
        let [was, is] = views.each_ref().map(|view| openings::of(view, name, Basis::Registrations));
        if !was.is_subset(&is) {
            reasons.push(format!("a trial cannot judge the calls without TLS, which {shown} would no longer accept"));
        }
        let [was, is] = views.each_ref().map(|view| crate::peers::consumers(view, name));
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
    resolvers.filter(is_lost).map(|resolver| resolver.name.clone()).collect_ordered()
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
pub fn coverage(view: &StateView<'_>, trial: &Trial, default: DefaultPolicy) -> BTreeMap<ServiceName, Coverage> {
    let (ends, defaults) = (OnceCell::new(), [default, trial.default_policy.unwrap_or(default)]);
    let ends_at = |name: &ServiceName| {
        let by_service = ends.get_or_init(|| {
            let mut all = BTreeMap::<_, Vec<_>>::new();
            Router::new(view)
                .declared_ends()
                .into_iter()
                .for_each(|end| all.entry(end.to.clone()).or_default().push(end));
            all
        });
        by_service.get(name).into_iter().flatten()
    };
    let of_service = |name: &ServiceName| {
        let tried = candidate(view, trial, name);
        let (ports, was) = (Ports::of(view, name, Basis::Registrations), enforced(view, name));
        let (has_tcp, all) = (ports.has_tcp(), || was.iter().chain(&tried));
        let sources: BTreeSet<ServiceName> = all()
            .filter(|one| !one.is_implied() || view.state().uses_namespaces())
            .map(|one| one.source.clone())
            .chain([WILDCARD.into()])
            .collect_ordered();
        let peers = crate::peers::consumers(view, name);
        let of_peers = peers.iter().map(|peer| [&was, &tried].map(|all| authz::intentions_of_peer(all, peer)));
        let of_peers: Vec<_> = of_peers.collect();
        let own = [&was, &tried].map(|all| of_this_mesh(all));
        let narrows = |lists| sources.iter().any(|from| may_narrow(lists, from, defaults));
        let callers = |is_http: bool| {
            let ends = has_tcp.then(|| ends_at(name)).into_iter().flatten();
            let speaks = |port: &str| ports.protocols(port).iter().any(|protocol| protocol.is_http() == is_http);
            ends.filter(|end| speaks(&end.port)).map(|end| end.from.clone()).collect_ordered()
        };
        let loses = |from: &ServiceName| {
            authz::check(view, from, name, default) && !would_connect(view, trial, (from, name), default)
        };
        let coverage = Coverage {
            narrows_requests: of_peers.iter().chain([&own]).any(narrows),
            needs_calls: !trial.services[name].keeps_intentions
                || of_peers.iter().any(narrows)
                || ends_at(name).any(|end| may_narrow(&own, &end.from, defaults)),
            narrows_connections: has_tcp && sources.iter().any(loses),
            changes_peers: of_peers.iter().any(|lists| lists[0] != lists[1] || narrows(lists)),
            has_tcp,
            tcp_callers: callers(false),
            http_callers: callers(true),
        };
        (name.clone(), coverage)
    };
    trial.services.keys().map(of_service).collect_ordered()
}

/// Whether a caller of a grant may lose access that would have outlasted the grant. A caller that the grant names, and that
/// has no intention, is meant to lose it.
fn hides_refusals(views: &[StateView<'_>; 2], grant: &Grant, defaults: [DefaultPolicy; 2]) -> bool {
    let lists = views.each_ref().map(|view| of_this_mesh(&enforced(view, &grant.to)));
    let named = lists.iter().flatten().map(|one| &one.source).filter(|from| grant.from.covers(from));
    (grant.from.is_wildcard() || authz::deciding(&lists[0], &grant.from).is_some())
        && !views[0].connect_instances(&grant.to).is_empty()
        && named.chain([&grant.from]).any(|from| may_narrow(&lists, from, defaults))
}

/// Whether the second list of intentions may refuse a request of a caller that the first one allows.
fn may_narrow(lists: &[Vec<Intention>; 2], from: &ServiceName, defaults: [DefaultPolicy; 2]) -> bool {
    let [was, is] = [0, 1].map(|at| {
        let usual = if defaults[at] == DefaultPolicy::Allow { Action::Allow } else { Action::Deny };
        authz::deciding(&lists[at], from).map_or((Rule::Action(usual), None), |one| (one.rule.clone(), one.jwt.clone()))
    });
    let loses_unmatched =
        matches!(is.0, Rule::Permissions(_)) && defaults == [DefaultPolicy::Allow, DefaultPolicy::Deny];
    (was != is || loses_unmatched) && was.0 != Rule::Action(Action::Deny) && is != (Rule::Action(Action::Allow), None)
}

/// The intentions that a service would enforce.
fn candidate(view: &StateView<'_>, trial: &Trial, service: &ServiceName) -> Vec<Intention> {
    let listed = trial.services.get(service).filter(|tried| !tried.keeps_intentions);
    listed.map_or_else(|| enforced(view, service), |tried| tried.intentions.clone())
}

/// Whether a caller can reach any port of any service without an upstream.
#[must_use]
pub fn is_transparent(view: &StateView<'_>, caller: &ServiceName) -> bool {
    let instances = view.connect_instances(caller);
    let mut sidecars =
        instances.iter().map(|one| &one.service.value).filter(|one| one.kind == ServiceKind::ConnectProxy);
    sidecars.any(|sidecar| effective::proxy(view, sidecar).is_transparent())
}

fn of_this_mesh(intentions: &[Intention]) -> Vec<Intention> {
    intentions.iter().filter(|intention| intention.source_peer.is_empty()).cloned().collect()
}

/// The intentions that a service enforces, without the fields that decide nothing.
fn enforced(view: &StateView<'_>, service: &ServiceName) -> Vec<Intention> {
    // Older servers would read an implied intention as a stored one.
    let any = view.any_caller();
    let is_known = |one: &Intention| !one.is_implied() || any != WILDCARD;
    let bare = |one| Intention { description: String::new(), legacy: None, create_index: 0, modify_index: 0, ..one };
    view.intentions_to(service).into_iter().filter(Intention::is_enforced).filter(is_known).map(bare).collect()
}

/// Whether the policy with which a trial compares its candidate has changed since the candidate was made.
#[must_use]
pub fn is_outdated(state: &State, trial: &Trial) -> bool {
    let of_service = |name: &ServiceName| {
        [Topic::Intentions(name.clone()), Topic::ConfigEntry(Kind::ServiceDefaults, name.to_string())]
    };
    let general = [Topic::Intentions(WILDCARD.into()), Topic::DefaultPolicy, Topic::ConfigKind(Kind::ProxyDefaults)];
    let topics = trial.services.keys().flat_map(of_service).chain(general);
    topics.chain(ROUTE_TOPICS).any(|topic| state.touched_at(&topic) > trial.based_on)
}

/// Whether the candidate allows the connections of a service of this mesh to a TCP port.
#[must_use]
pub fn would_connect(
    view: &StateView<'_>,
    trial: &Trial,
    (from, to): (&ServiceName, &ServiceName),
    default: DefaultPolicy,
) -> bool {
    let own = [view.grants_to(to), of_this_mesh(&candidate(view, trial, to))].concat();
    let default = trial.default_policy.unwrap_or(default);
    authz::decide(&own, Terms { default, protocol: Protocol::Tcp, guard_paths: true }, from, None) == Action::Allow
}
