//! The parts of a candidate that can make calls fail in ways that a trial does not see.

use std::collections::BTreeSet;

use weft_mesh::call::{self, Basis, Caller};
use weft_mesh::{effective, peers};
use weft_model::ServiceName;
use weft_model::catalog::{Meta, Service};
use weft_model::config_entry::{Grant, JwtProvider, Kind, ServiceDefaults, ServiceResolver};
use weft_model::intention::DefaultPolicy;
use weft_state::{State, StateView};

use super::{depends_on_default, may_narrow, without_grants};
use crate::openings::{self, Opening};
use crate::prove;

const HIDDEN_SERVICE: &str = "a service that the token may not read";

/// Lists the changes from `before` to `after` that can make calls fail, but that a trial cannot detect by evaluating
/// the proposed intentions on live traffic. Empty if there are none. `shows` tells the services that the messages may
/// name.
#[must_use]
pub fn unjudged(
    before: &State,
    after: &State,
    default: DefaultPolicy,
    shows: &dyn Fn(&ServiceName) -> bool,
) -> Vec<String> {
    let mut reasons = prove::rerouted_to_refusals(before, after, default, shows);
    let before = &StateView::new(before);
    let after = &StateView::new(after);

    let old_default = before.default_policy().unwrap_or(default);
    let new_default = after.default_policy().unwrap_or(default);
    if old_default != new_default && new_default == DefaultPolicy::Deny {
        reasons.extend(closed_destinations(before, shows));
    }

    if before.documents::<Grant>().any(|grant| after.document(&grant.name) != Some(grant)) {
        reasons.push("a trial cannot judge the change or removal of a grant".to_owned());
    }
    for grant in before.documents::<Grant>().filter(|grant| hides_refusals(before, after, grant, default)) {
        let name = if shows(&grant.to) { grant.name.as_str() } else { "that the token may not read" };
        reasons.push(format!("the grant {name} hides calls that would be refused after its end: try again then"));
    }

    if !redirects_to_nowhere(after).is_subset(&redirects_to_nowhere(before)) {
        reasons.push("a trial cannot judge a redirect to an unknown datacenter, whose calls fail".to_owned());
    }
    if changes_jwt_provider(before, after) {
        reasons.push("a trial cannot judge the change of a jwt-provider".to_owned());
    }

    let names: BTreeSet<_> = before.registered_services().filter_map(|service| service.mesh_destination()).collect();
    for name in names {
        let shown = if shows(name) { name.as_str() } else { HIDDEN_SERVICE };
        reasons.extend(of_service(before, after, name, shown));
    }
    reasons
}

/// The reasons for the destinations that a default deny would close, and that have no proxy to try it.
fn closed_destinations(view: &StateView<'_>, shows: &dyn Fn(&ServiceName) -> bool) -> Vec<String> {
    let mut reasons = Vec::new();
    for defaults in view.documents::<ServiceDefaults>() {
        if defaults.destination.as_ref().is_none_or(|destination| destination.direct) {
            continue;
        }

        let name = ServiceName::from(&defaults.name);
        if view.connect_instances(&name).is_empty() && depends_on_default(view, &name) {
            let shown = if shows(&name) { name.as_str() } else { HIDDEN_SERVICE };
            reasons.push(format!(
                "a trial cannot judge the direct calls to the Destination of {shown}: first give it an intention with \
                 the source *"
            ));
        }
    }
    reasons
}

fn changes_jwt_provider(before: &StateView<'_>, after: &StateView<'_>) -> bool {
    let without_meta = |provider: JwtProvider| JwtProvider { meta: Meta::new(), ..provider };
    before.config_entries(Kind::JwtProvider).iter().any(|provider| {
        let name = provider.value.name();
        before.jwt_provider(name).map(without_meta) != after.jwt_provider(name).map(without_meta)
    })
}

/// Lists the changes to one service that a trial cannot judge: it closes exposed paths, ends exports to peers, or gains
/// filters. `shown` is its name in the messages, or a placeholder if the token may not read it.
fn of_service(before: &StateView<'_>, after: &StateView<'_>, name: &ServiceName, shown: &str) -> Vec<String> {
    let mut reasons = Vec::new();

    let old_openings = openings::of(before, name, Basis::Registrations);
    let new_openings = openings::of(after, name, Basis::Registrations);
    // The end of permissive mTLS is left out, because a trial does check for callers without TLS.
    if old_openings.difference(&new_openings).any(|closed| matches!(closed, Opening::Exposed(_))) {
        reasons
            .push(format!("a trial cannot judge the calls without TLS to a path that {shown} would no longer expose"));
    }

    if openings::closes_for_everybody(before, after, name) {
        reasons
            .push(format!("a trial cannot judge the calls from 0.0.0.0/0 or ::/0 that {shown} would no longer allow"));
    }

    let new_consumers = peers::consumers(after, name);
    if peers::consumers(before, name).iter().any(|peer| !new_consumers.contains(peer)) {
        reasons.push(format!("a trial cannot judge the calls of peers to which {shown} is no longer exported"));
    }

    let [old_authorizer, new_authorizer] =
        [before, after].map(|view| view.service_defaults(name.as_str()).and_then(|defaults| defaults.ext_authz));
    let service = Service { name: name.clone(), ..Service::default() };
    let [old_extensions, new_extensions] =
        [before, after].map(|view| effective::proxy(view, &service).envoy_extensions);
    let gains_authorizer = new_authorizer.is_some() && new_authorizer != old_authorizer;
    if gains_authorizer || new_extensions.iter().any(|extension| !old_extensions.contains(extension)) {
        reasons.push(format!("a trial cannot judge the new ExtAuthz or EnvoyExtensions of {shown}"));
    }
    reasons
}

/// Whether a caller of a grant may lose access that would have outlasted the grant. A caller that the grant names, and that
/// has no intention, is meant to lose it.
fn hides_refusals(before: &StateView<'_>, after: &StateView<'_>, grant: &Grant, default: DefaultPolicy) -> bool {
    let guards = [before, after].map(|view| without_grants(view, default, &grant.to));
    let depends_only_on_grant = !grant.from.is_wildcard() && guards[0].deciding(&Caller::own(&grant.from)).is_none();
    if depends_only_on_grant || before.connect_instances(&grant.to).is_empty() {
        return false;
    }

    let named = guards.iter().flat_map(|guard| guard.intentions("")).map(|intention| &intention.source);
    let mut callers = named.filter(|from| grant.from.covers(from)).chain([&grant.from]).map(Caller::own);
    callers.any(|from| may_narrow(&guards, &from))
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
