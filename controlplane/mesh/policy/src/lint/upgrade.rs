//! The stored objects whose effect the security fixes of versions 0.2.0 to 0.4.0 change. Each check has a row on the
//! manual's page "Upgrade notes".

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::Value;
use weft_mesh::{gateway, mesh_gateways};
use weft_model::ServiceName;
use weft_model::acl::{
    AccessLevel, Authorizer, BindingRule, Fallback, GlobalResource, NamedResource, Permission, Rules,
};
use weft_model::catalog::{Meta, ServiceKind};
use weft_model::config_entry::{
    ApiGateway, ConfigEntry, HttpRoute, Invariant, JwtProvider, Kind, Mesh, ProxyDefaults, ServiceDefaults,
    ServiceIntentions, ServiceResolver, ServiceRouter,
};
use weft_model::discovery_chain::{is_ambiguous, protocol};
use weft_model::filter::{CLAIMS, Filter, SERVICE_ACCOUNT};
use weft_model::replication::Origin;
use weft_model::settings::{self, Place, REVOCABLE_LEAVES};
use weft_state::Legacy;

use super::{Code, Context, Finding};
use crate::prove::{Proof, prove_with_sidecars};

/// A check of a config entry: the sentences about what has changed for it.
type Check = fn(&Context<'_>, &ConfigEntry) -> Vec<String>;

const CHECKS: &[Check] = &[
    authorizers,
    listener_claims,
    caller_limits,
    grpc_timeouts,
    tls_parameters,
    token_locations,
    certificate_keys,
    assertions,
    new_listeners,
    full_names,
    spellings,
    super::restrictions::of_entry,
];

/// The findings about a config entry.
pub(super) fn of_entry(context: &Context<'_>, entry: &ConfigEntry) -> Vec<(Code, String)> {
    CHECKS.iter().flat_map(|check| check(context, entry)).map(|message| (Code::ChangedByUpgrade, message)).collect()
}

/// The findings about names of services, cluster peers, prepared queries, binding rules and tokens.
pub(super) fn of_cluster(context: &Context<'_>) -> impl Iterator<Item = Finding> {
    let mut changes = [names(context), foreign_gateways(context)].concat();
    let of_acls = [binding_rules(context), gateway_tokens(context), query_tokens(context), policies(context)].concat();
    for (resource, more) in [(GlobalResource::Peering, peer_gateways(context)), (GlobalResource::Acl, of_acls)] {
        // A permission that the reader lacks marks the answer as filtered.
        if !more.is_empty() && (context.allows)(&Permission::Global(resource, AccessLevel::Read)) {
            changes.extend(more);
        }
    }
    let finding =
        |(kind, name, message): ChangedObject| Code::ChangedByUpgrade.finding(kind, &name, &Meta::new(), message);
    changes.into_iter().filter_map(finding)
}

/// The kind and the name of an object, and what has changed for it.
type ChangedObject = (&'static str, String, String);

fn sentence_if(is_concerned: bool, sentence: &str) -> Vec<String> {
    Vec::from_iter(is_concerned.then(|| sentence.to_owned()))
}

fn full_names(context: &Context<'_>, entry: &ConfigEntry) -> Vec<String> {
    let names = entry.document::<ServiceIntentions>().into_iter().flat_map(ServiceIntentions::names);
    let older = names.filter(|name| !name.is_in_default() && !context.view.state().uses_namespaces());
    older.map(|name| format!("{name} is the service {} of the namespace {}", name.local(), name.namespace())).collect()
}

fn new_listeners(_: &Context<'_>, entry: &ConfigEntry) -> Vec<String> {
    let service_defaults = entry.document::<ServiceDefaults>();
    let exposes = service_defaults.is_some_and(|defaults| defaults.expose.checks)
        || entry.document::<ProxyDefaults>().is_some_and(|defaults| defaults.expose.checks);
    let has_destination = service_defaults
        .and_then(|defaults| defaults.destination.as_ref())
        .is_some_and(|destination| !destination.direct && destination.ports.is_empty());
    [
        sentence_if(exposes, "Expose.Checks has an effect: sidecars get a listener for each check"),
        sentence_if(has_destination, "Destination has an effect: the listeners of all transparent proxies change"),
    ]
    .concat()
}

fn authorizers(_: &Context<'_>, entry: &ConfigEntry) -> Vec<String> {
    let of_service = entry.document::<ServiceDefaults>().map(|defaults| &defaults.envoy_extensions);
    let extensions = of_service.or_else(|| Some(&entry.document::<ProxyDefaults>()?.envoy_extensions));
    extensions.map(|extensions| of_extensions(extensions)).unwrap_or_default()
}

/// The sentences about the `EnvoyExtensions` of a config entry or a registration.
pub(super) fn of_extensions(extensions: &[Value]) -> Vec<String> {
    let values = extensions.iter().filter_map(Value::as_object).flat_map(|fields| fields.values());
    let has_authorizer = values.into_iter().any(|value| value == "builtin/ext-authz");
    sentence_if(
        has_authorizer,
        "builtin/ext-authz has an effect: calls fail unless its authorizer runs and allows them",
    )
}

/// Reports the listeners of an API gateway for which more than one of `Override`, `Default` and the routes needs a JWT.
fn listener_claims(context: &Context<'_>, entry: &ConfigEntry) -> Vec<String> {
    let Some(gateway) = entry.document::<ApiGateway>() else { return Vec::new() };
    let mut changes = Vec::new();
    for bound in gateway::bind(context.mesh, context.view, gateway) {
        let rules =
            bound.routes.iter().filter_map(|route| route.document::<HttpRoute>()).flat_map(|route| &route.rules);
        let mut filters =
            rules.flat_map(|rule| rule.services.iter().map(|service| &service.filters).chain([&rule.filters]));
        let policies = bound.listener.overrides.iter().chain(&bound.listener.default);

        let from_routes = usize::from(filters.any(|filters| filters.jwt.is_some()));
        let from_listener = policies.filter(|policy| policy.jwt.is_some()).count();
        if from_listener + from_routes > 1 {
            let name = &bound.listener.name;
            changes.push(format!("on the listener {name}, the claims of Override, Default and the routes all hold"));
        }
    }
    changes
}

fn caller_limits(context: &Context<'_>, entry: &ConfigEntry) -> Vec<String> {
    let limits = entry.document::<ServiceDefaults>().and_then(|defaults| defaults.rate_limits.as_deref());
    let is_concerned =
        limits.is_some_and(|limits| !limits.callers.is_empty()) && !context.view.datacenters().is_empty();
    sentence_if(is_concerned, "RateLimits.Callers counts the requests of a service from all datacenters together")
}

fn grpc_timeouts(context: &Context<'_>, entry: &ConfigEntry) -> Vec<String> {
    let is_grpc = |service: &str| protocol(context.view, service) == "grpc";
    let routes = entry.document::<ServiceRouter>().into_iter().flat_map(|router| &router.routes);
    let of_service = routes.flat_map(|route| &route.destination).any(|to| to.request_timeout.limit().is_some())
        || entry.document::<ServiceResolver>().is_some_and(|resolver| resolver.request_timeout.limit().is_some())
        || entry.document::<ServiceDefaults>().is_some_and(|defaults| defaults.local_request_timeout_ms > 0);

    let mut rules = entry.document::<HttpRoute>().into_iter().flat_map(|route| &route.rules);
    let of_gateway = rules.any(|rule| {
        let filters = rule.services.iter().map(|service| &service.filters).chain([&rule.filters]);
        filters.flat_map(|filters| &filters.timeout_filter).any(|filter| filter.request_timeout.limit().is_some())
            && rule.services.iter().any(|service| is_grpc(&service.name))
    });

    let of_all = entry
        .document::<ProxyDefaults>()
        .is_some_and(|defaults| defaults.config.contains_key("local_request_timeout_ms"))
        && context.registered().iter().any(|service| context.may_see(service) && is_grpc(service.as_str()));

    let is_concerned = (of_service && is_grpc(entry.name())) || of_gateway || of_all;
    sentence_if(is_concerned, "the request timeout ends gRPC calls and streams on all proxies")
}

fn tls_parameters(_: &Context<'_>, entry: &ConfigEntry) -> Vec<String> {
    let tls = entry.document::<Mesh>().and_then(|mesh| mesh.tls.as_ref());
    let mut directions = tls.into_iter().flat_map(|tls| tls.incoming.iter().chain(&tls.outgoing));
    let is_concerned = directions
        .any(|direction| !direction.cipher_suites.is_empty() || direction.tls_max_version.starts_with("TLSv1_2"));
    sentence_if(is_concerned, "the built-in proxy obeys CipherSuites and TLSMaxVersion")
}

fn token_locations(_: &Context<'_>, entry: &ConfigEntry) -> Vec<String> {
    let Some(provider) = entry.document::<JwtProvider>() else { return Vec::new() };
    let in_query = provider.locations.iter().any(|location| location.query_param.is_some());
    let mut changes = sentence_if(in_query, "the built-in proxy removes the token from the query, as Envoy does");
    let has_headers = !provider.claim_headers.is_empty();
    changes.extend(sentence_if(has_headers, "the built-in proxy encodes lists in ClaimHeaders as Envoy does"));
    changes
}

fn certificate_keys(context: &Context<'_>, entry: &ConfigEntry) -> Vec<String> {
    let is_concerned = entry.kind() == Kind::InlineCertificate && !context.view.datacenters().is_empty();
    sentence_if(
        is_concerned,
        "if the primary has a sealing key, gateways in other datacenters need their servers to have it",
    )
}

/// Proofs tell about any service, so only a reader of all services gets these findings.
fn assertions(context: &Context<'_>, entry: &ConfigEntry) -> Vec<String> {
    let default = context.mesh.default_policy(context.view);
    let Some(invariant) = entry.document::<Invariant>() else { return Vec::new() };
    if !(context.allows)(&context.view.state().to_read_all_services()) {
        return Vec::new();
    }

    let is_concerned = invariant
        .assertions()
        .any(|assertion| !matches!(prove_with_sidecars(context.view, default, assertion), Proof::Holds { .. }));
    sentence_if(
        is_concerned,
        "with routes, all ports and calls without TLS, an assertion is not proven: see weft prove",
    )
}

/// Mesh gateways with the name of another service, whose token has probably registered them.
fn foreign_gateways(context: &Context<'_>) -> Vec<ChangedObject> {
    let gateways = context.view.instances_of(ServiceKind::MeshGateway);
    let names: BTreeSet<_> = gateways.iter().map(|gateway| &gateway.service.value.name).collect();

    let is_shared = |name: &&ServiceName| {
        let mut instances = context.view.instances(name).into_iter().chain(context.view.connect_instances(name));
        context.may_see(name) && instances.any(|instance| instance.service.value.kind != ServiceKind::MeshGateway)
    };

    let message = "a mesh gateway has the name of this service, whose tokens can register more: deregister the gateway";
    names.into_iter().filter(is_shared).map(|name| ("service", name.to_string(), message.to_owned())).collect()
}

/// Reports the visible services that proxies call by another name, because theirs is ambiguous.
fn names(context: &Context<'_>) -> Vec<ChangedObject> {
    let is_renamed = |name: &str| {
        let is_visible = |(_, parent): (&str, &str)| context.may_see(&parent.into());
        context.may_see(&name.into()) && name.split_once('.').is_none_or(is_visible) && is_ambiguous(context.view, name)
    };

    let names = context.registered().iter().map(|name| name.as_str()).filter(|name| is_renamed(name));
    let message =
        |name| format!("a subset or cluster of another service has this name, so proxies call it as _.{name}");
    names.map(|name| ("service", name.to_owned(), message(name))).collect()
}

fn peer_gateways(context: &Context<'_>) -> Vec<ChangedObject> {
    let is_local = |ip: IpAddr| match ip.to_canonical() {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_link_local() || ip.is_unspecified(),
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unicast_link_local() || ip.is_unspecified(),
    };
    let mut changes = Vec::new();
    for peer in context.view.peers().into_keys() {
        for gateway in mesh_gateways::instances(context.view, Some(&Origin::Peer(peer.clone()))) {
            let (address, _) = gateway.service.value.wan_address(&gateway.node.value);
            if address.parse().ok().is_none_or(is_local) {
                let message = format!("its mesh gateway at {address} is called only if that address is allowed");
                changes.push(("peering", peer.clone(), message));
            }
        }
    }
    changes
}

/// Whether the result of a selector depends on whether a claim is absent or empty.
fn tests_presence(selector: &str) -> bool {
    const TESTS: [&str; 7] =
        [" in value ", " in list ", " value contains ", " list contains ", " value is ", " list is ", " matches "];
    let words = selector.split(|char: char| char.is_whitespace() || "()".contains(char));
    let words = format!(" {} ", Vec::from_iter(words.filter(|word| !matches!(*word, "" | "not"))).join(" "));
    TESTS.iter().any(|test| words.contains(test)) || words.contains("\"\"")
}

/// What has changed for a binding rule of this type of auth method.
fn of_binding_rule(rule: &BindingRule, kind: &str) -> Option<String> {
    let selector = &rule.selector;
    let is_jwt = kind == "jwt";
    let joins_claim = |name: &String| name.contains("${value.") && (name.rfind("${") > Some(0) || !name.ends_with('}'));
    if !selector.is_empty() && Filter::parse(selector, if is_jwt { &CLAIMS } else { &SERVICE_ACCOUNT }).is_err() {
        Some(format!("the selector {selector:?} never matches: a {kind} method does not have its variables"))
    } else if is_jwt && tests_presence(selector) {
        Some(format!("in the selector {selector:?}, a claim that the JWT lacks is absent, not empty"))
    } else {
        let name = rule.bind_vars.iter().chain([&rule.bind_name]).find(|name| joins_claim(name))?;
        Some(format!("{name:?} grants nothing if the JWT lacks the claim"))
    }
}

/// Upgrade warnings for ACL logins: the binding rules and auth methods that grant less or more than in version 0.1.0,
/// and the existing tokens of the methods with such rules.
fn binding_rules(context: &Context<'_>) -> Vec<ChangedObject> {
    let mut changes = Vec::new();
    let mut methods_with_changed_rules = BTreeSet::new();
    for rule in context.view.binding_rules().into_iter().map(|rule| rule.value) {
        let method = context.view.auth_method(&rule.auth_method);
        if let Some(message) = method.and_then(|method| of_binding_rule(&rule, &method.value.kind)) {
            changes.push(("binding-rule", rule.id.to_string(), message));
            methods_with_changed_rules.insert(rule.auth_method.clone());
        }
    }

    for method in context.view.auth_methods().into_iter().map(|method| method.value) {
        if method.config.iter().any(|(key, value)| key.eq_ignore_ascii_case("MapNamespaces") && *value == true) {
            changes.push(("auth-method", method.name.clone(), "with MapNamespaces, all logins are refused".to_owned()));
        }
    }

    // Tokens that were issued under the old reading of a rule keep their rights.
    let tokens = context.view.tokens();
    for method in methods_with_changed_rules {
        let mut of_method: Vec<_> = tokens.iter().filter(|token| token.value.auth_method == method).collect();
        of_method.sort_by_key(|token| token.value.created);
        if let Some(oldest) = of_method.first() {
            let count = of_method.len();
            let oldest = oldest.value.accessor;
            let message = format!(
                "tokens from logins with version 0.1.0 may have rights for claims that their JWTs lacked; the method \
                 has {count} tokens, and the oldest is {oldest}"
            );
            changes.push(("auth-method", method, message));
        }
    }
    changes
}

/// The tokens that may write a registered mesh gateway, but cannot register its name anew.
fn gateway_tokens(context: &Context<'_>) -> Vec<ChangedObject> {
    let gateways = context.view.instances_of(ServiceKind::MeshGateway);
    let names: BTreeSet<_> = gateways.iter().map(|gateway| &gateway.service.value.name).collect();
    let tokens = if names.is_empty() { Vec::new() } else { context.view.tokens() };

    // The join token of a machine has allowed its gateways.
    let machines = context.view.machines().values();
    let joined: BTreeSet<_> =
        machines.flat_map(|machine| machine.service_tokens.values().chain([&machine.agent_token])).collect();

    let changes = tokens.iter().filter(|token| !joined.contains(&token.value.accessor)).filter_map(|token| {
        let grant = context.view.state().grant(&token.value.secret, context.mesh.scope().datacenter.as_str())?;
        let rights = Authorizer::new(grant.rules?, Fallback::Deny);
        let write = |name: &str| Permission::Named(NamedResource::Service, name.to_owned(), AccessLevel::Write);
        let name = names.iter().find(|name| context.may_see(name) && rights.allows(&write(name.as_str())))?;
        let message =
            format!("it needs mesh:write to register the mesh gateway {name} after its last instance has gone");
        let lacks_mesh = !rights.allows(&Permission::Global(GlobalResource::Mesh, AccessLevel::Write));
        lacks_mesh.then(|| ("token", grant.accessor.to_string(), message))
    });
    changes.collect()
}

/// The settings in `proxy-defaults` that earlier versions may have ignored for their spelling.
fn spellings(_: &Context<'_>, entry: &ConfigEntry) -> Vec<String> {
    let Some(defaults) = entry.document::<ProxyDefaults>() else {
        return Vec::new();
    };

    let mut changes = Vec::new();
    for (key, written) in &defaults.config {
        let Some(row) = settings::find(key).filter(|row| Place::ProxyDefaults.takes(row.about().scope)) else {
            continue;
        };
        let Some(value) = row.normalize(written) else {
            continue;
        };

        let usual_key = row.about().key;
        let was_read = *written == value || written.as_str() == Some(&value.to_string());
        let was_found = key == usual_key || usual_key != REVOCABLE_LEAVES.about.key;
        if !was_read || !was_found {
            changes.push(format!("{key} = {written} means {usual_key} = {value}, but did not before version 0.4.0"));
        }
    }
    changes
}

/// The rules that version 0.2.0 has applied only to services of `default`.
fn policies(context: &Context<'_>) -> Vec<ChangedObject> {
    let state = context.view.state();
    if !state.may_have(Legacy::InertFullNameRules) {
        return Vec::new();
    }

    let mut changes = Vec::new();
    for policy in context.view.policies().into_iter().map(|policy| policy.value) {
        let Ok(rules) = Rules::parse(&policy.rules) else { continue };
        let placed = Vec::from_iter(rules.of_full_names().to_string().split_whitespace().map(str::to_owned)).join(" ");
        let of_names = (!placed.is_empty()).then(|| format!("its rules with full names also mean: {placed}"));
        let of_grants = (rules.denies_all_grants() && state.uses_namespaces())
            .then(|| "its deny of grant_prefix \"\" applies to all namespaces".to_owned());
        changes.extend(of_names.into_iter().chain(of_grants).map(|message| ("policy", policy.name.clone(), message)));
    }
    changes
}

fn query_tokens(context: &Context<'_>) -> Vec<ChangedObject> {
    let queries = context.view.queries();
    let with_token = queries.iter().filter(|query| !query.value.token.reveal().is_empty());
    let message = "with version 0.1.0, everyone with query:read could read its Token";
    with_token.map(|query| ("query", query.value.id.to_string(), message.to_owned())).collect()
}
