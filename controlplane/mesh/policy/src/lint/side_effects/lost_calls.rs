//! The calls that a write of routes ends although every object stays valid.

use std::collections::BTreeSet;

use weft_mesh::{Notice, Scope};
use weft_model::ServiceName;
use weft_model::acl::AccessLevel::Read;
use weft_model::acl::{NamedResource, Permission};
use weft_model::config_entry::{ApiGateway, CHAIN_KINDS, HttpRoute, Kind};
use weft_state::{State, StateView};

use super::dependents::EntryKey;
use crate::prove::{Way, access_changes};

/// The number of changes of access that are compared for one write.
const CHANGES_MAX: usize = 16;

/// The callers that new routes send to a service which refuses them.
pub(super) fn refused_callers(
    scope: &Scope,
    [before, after]: [&State; 2],
    written: &BTreeSet<EntryKey>,
    allows: &dyn Fn(&Permission) -> bool,
) -> Vec<Notice> {
    let changes_routes = written.iter().any(|(kind, _)| CHAIN_KINDS.contains(kind));
    // Together with intentions, a refusal may be the purpose of the write.
    let changes_rules = written.iter().any(|(kind, _)| matches!(kind, Kind::ServiceIntentions | Kind::Grant));
    if !changes_routes || changes_rules {
        return Vec::new();
    }

    let reads_intentions = |service: &ServiceName| allows(&Permission::Intention(service.to_string(), Read));
    let mut notices = Vec::new();
    for change in access_changes(before, after, scope.default_policy, reads_intentions, CHANGES_MAX) {
        // The examples are a newly allowed call and a newly refused one.
        let is_newly_refused = matches!(change.examples, Ok([_, Some(_)]));
        if !is_newly_refused || !matches!(change.way, Way::Routed(_)) {
            continue;
        }

        let caller = if may_read(change.from.service.as_str(), allows) {
            change.from.to_string()
        } else {
            "a caller that the token may not read".to_owned()
        };
        let reason = format!("with the new routes, calls of {caller} that were allowed are refused");
        notices.push(Notice::new(format!("calls to {}", change.to), reason));
    }
    notices
}

/// The HTTP listeners of API gateways that lose their last route.
pub(super) fn emptied_listeners(
    states: [&State; 2],
    written: &BTreeSet<EntryKey>,
    allows: &dyn Fn(&Permission) -> bool,
) -> Vec<Notice> {
    let [before, after] = states.map(StateView::untracked);
    let names = written.iter().filter(|(kind, _)| *kind == Kind::HttpRoute).map(|(_, name)| name);

    let mut notices = Vec::new();
    for route in names.filter_map(|name| before.document::<HttpRoute>(name)) {
        let gateways = route.parents.iter().filter_map(|parent| after.document::<ApiGateway>(&parent.name));

        for gateway in gateways.filter(|gateway| may_read(&gateway.name, allows)) {
            for listener in gateway.listeners.iter().filter(|listener| listener.protocol != "tcp") {
                let is_attached = |route: &HttpRoute| selects(route, &gateway.name, &listener.name);
                let others = after.state().gateway_entries_naming(Kind::HttpRoute, &gateway.name);

                if is_attached(route) && !others.filter_map(|name| after.document(name)).any(is_attached) {
                    let reason =
                        format!("the listener {} has no http-route left, so it serves no request", listener.name);
                    notices.push(Notice::new(format!("api-gateway {}", gateway.name), reason));
                }
            }
        }
    }
    notices
}

fn selects(route: &HttpRoute, gateway: &str, listener: &str) -> bool {
    route.parents.iter().any(|parent| parent.name == gateway && ["", listener].contains(&parent.section_name.as_str()))
}

fn may_read(service: &str, allows: &dyn Fn(&Permission) -> bool) -> bool {
    allows(&Permission::Named(NamedResource::Service, service.to_owned(), Read))
}
