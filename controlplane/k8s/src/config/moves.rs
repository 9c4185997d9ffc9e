//! The entries that keep calls working while namespaces move from `default` into their own. No IO.
//!
//! A service that moves has its entries under both names, each rule for it as a caller applies to both, and each name fails
//! over to the other one.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weft_model::config_entry::{KINDS, Kind};
use weft_model::names::WILDCARD;
use weft_model::names::namespace::{join, split};

use super::entries::Entries;
use super::fields::{FailoverFields, ItemName, ProtocolFields, ResolverFields, intention_sources};
use crate::lenient::{self, WithJson};
use crate::owners::Owners;

/// The lists whose items apply to the caller, upstream or gateway in their field `Name`.
const LISTS: [(Kind, &str); 5] = [
    (Kind::ServiceIntentions, "/Sources"),
    (Kind::ServiceDefaults, "/RateLimits/Callers"),
    (Kind::ServiceDefaults, "/UpstreamConfig/Overrides"),
    (Kind::HttpRoute, "/Parents"),
    (Kind::TcpRoute, "/Parents"),
];

/// The former and the new name of each service that moves.
fn pairs(owners: &Owners) -> impl Iterator<Item = (&str, String)> {
    owners
        .moving
        .iter()
        .flat_map(|namespace| owners.former_names(namespace).map(move |name| (name, join(namespace, name))))
}

/// Gives each name of a service the entries that only its other name has.
pub(super) fn copy_entries(owners: &Owners, entries: &mut Entries<'_>) {
    for (former, new) in pairs(owners) {
        for kind in KINDS.iter().map(|row| row.kind).filter(|kind| kind.is_of_service() && *kind != Kind::Canary) {
            copy(entries, kind, former, &new);
            copy(entries, kind, &new, former);
        }
    }
}

fn copy(entries: &mut Entries<'_>, kind: Kind, from: &str, to: &str) {
    let Some(entry) = entries.wanted.get(&(kind, from.to_owned())).cloned() else { return };
    let Some(other) = entries.wanted.get_mut(&(kind, to.to_owned())) else {
        // The entry of somebody else stays, and `progress` reports it.
        return drop(entries.add(kind, to, &entry.source, entry.fields));
    };
    // Services and routes add these fields to the name that has pods.
    let protocol = |fields: &Value| lenient::decode::<ProtocolFields>(fields).protocol.unwrap_or_default();
    if kind == Kind::ServiceDefaults && protocol(&other.fields).is_empty() {
        other.fields["Protocol"] = json!(protocol(&entry.fields));
    }
    for map in ["PortProtocols", "Subsets"] {
        for (key, value) in entry.fields[map].as_object().into_iter().flatten() {
            if other.fields[map][key].is_null() {
                other.fields[map][key] = value.clone();
            }
        }
    }
}

/// Makes the entries of a plan work while services move between the mesh namespace `default` and their own. Such a
/// service has a name in each: both names get its entries, and each fails over to the other.
pub(super) fn complete(owners: &Owners, entries: &mut Entries<'_>) {
    if owners.moving.is_empty() {
        return;
    }

    copy_entries(owners, entries);
    for namespace in &owners.moving {
        inherit_intentions(entries, &join(namespace, WILDCARD));
    }
    for (former, new) in pairs(owners) {
        add_failover(entries, former, &new);
        add_failover(entries, &new, former);
    }

    // Wherever an entry lists a service under one name, it also lists the other one.
    for ((kind, _), entry) in &mut entries.wanted {
        for (_, path) in LISTS.iter().filter(|(of, _)| of == kind) {
            if let Some(Value::Array(list)) = entry.fields.pointer_mut(path) {
                add_other_names(owners, list, *kind == Kind::ServiceIntentions);
            }
        }
        for route in entry.fields.get_mut("Routes").and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(Value::Array(callers)) = route.pointer_mut("/Match/HTTP/Callers") {
                add_other_callers(owners, callers);
            }
        }
    }
}

/// Makes the intentions for all services of `default` apply to all services of a namespace.
fn inherit_intentions(entries: &mut Entries<'_>, all: &str) {
    let key = |name: &str| (Kind::ServiceIntentions, name.to_owned());
    copy(entries, Kind::ServiceIntentions, WILDCARD, all);
    let inherited =
        entries.wanted.get(&key(WILDCARD)).map(|entry| intention_sources(&entry.fields)).unwrap_or_default();
    if let Some(entry) = entries.wanted.get_mut(&key(all))
        && let Value::Array(sources) = &mut entry.fields["Sources"]
    {
        for source in inherited {
            add_item(sources, source.json);
        }
    }
}

/// Adds the other names of the callers that a route matches.
fn add_other_callers(owners: &Owners, callers: &mut Vec<Value>) {
    let others: BTreeSet<_> =
        callers.iter().filter_map(Value::as_str).flat_map(|caller| other_callers(owners, caller)).collect();
    for other in others.into_iter().map(Value::from) {
        if !callers.contains(&other) {
            callers.push(other);
        }
    }
}

/// The names that callers with a name, which may be a wildcard, have besides it.
fn other_callers(owners: &Owners, name: &str) -> Vec<String> {
    match split(name) {
        _ if name == WILDCARD => owners.moving.iter().map(|namespace| join(namespace, WILDCARD)).collect(),
        (namespace, WILDCARD) => owners.former_names(namespace).map(str::to_owned).collect(),
        _ => owners.other_names(name),
    }
}

/// Repeats each item of a list under the other names of its service.
fn add_other_names(owners: &Owners, list: &mut Vec<Value>, with_wildcards: bool) {
    let is_wildcard = |item: &WithJson<ItemName>| split(&item.name).1 == WILDCARD;
    let mut given: Vec<WithJson<ItemName>> = list.iter().map(lenient::decode).collect();
    given.retain(|item| item.peer.is_empty() && (with_wildcards || !is_wildcard(item)));
    // The rule for a name takes precedence over that for its namespace.
    given.sort_by_key(is_wildcard);

    for item in given {
        for name in other_callers(owners, &item.name) {
            let mut renamed = item.json.clone();
            renamed["Name"] = json!(name);
            if let Some(fields) = renamed.as_object_mut() {
                fields.shift_remove("Namespace");
            }
            add_item(list, renamed);
        }
    }
}

/// Adds an item, unless the list has one with the same name.
fn add_item(list: &mut Vec<Value>, item: Value) {
    let name: ItemName = lenient::decode(&item);
    if list.iter().all(|other| lenient::decode::<ItemName>(other) != name) {
        list.push(item);
    }
}

/// Makes each subset of a service fail over to the same subset under its other name, before its own failover targets.
fn add_failover(entries: &mut Entries<'_>, from: &str, to: &str) {
    let protocol = |name: &str| entries.protocol(name).filter(|protocol| protocol != "tcp");
    if protocol(from) != protocol(to) {
        return;
    }

    let other = entries.wanted.get(&(Kind::ServiceResolver, to.to_owned()));
    let other: ResolverFields = other.map(|entry| lenient::decode(&entry.fields)).unwrap_or_default();
    let Ok(resolver) = entries.shared(Kind::ServiceResolver, from) else { return };
    let given: ResolverFields = lenient::decode(resolver);
    if given.redirect.is_some() || given.backends.is_some() {
        return;
    }

    let common_subsets = given.subsets.keys().map(String::as_str).filter(|name| other.subsets.contains_key(*name));
    for subset in common_subsets.chain([WILDCARD]) {
        let own = given.failover.get(subset).or_else(|| given.failover.get(WILDCARD));
        let first = json!({"Service": to, "ServiceSubset": subset.trim_start_matches(WILDCARD)});
        let targets: Vec<_> = std::iter::once(first).chain(own.into_iter().flat_map(failover_targets)).collect();
        resolver["Failover"][subset] = json!({"Targets": targets});
    }
}

/// A failover as a list of targets, whichever form it was written in.
fn failover_targets(failover: &FailoverFields) -> Vec<Value> {
    let FailoverFields { service, service_subset: subset, datacenters, targets } = failover;
    let target = |datacenter: &str| json!({"Service": service, "ServiceSubset": subset, "Datacenter": datacenter});
    if !targets.is_empty() {
        targets.clone()
    } else if datacenters.is_empty() {
        vec![target("")]
    } else {
        datacenters.iter().map(|datacenter| target(datacenter)).collect()
    }
}
