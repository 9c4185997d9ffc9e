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
use crate::kubernetes::{items, text};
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
    if kind == Kind::ServiceDefaults && text(&other.fields["Protocol"]).is_empty() {
        other.fields["Protocol"] = json!(text(&entry.fields["Protocol"]));
    }
    for map in ["PortProtocols", "Subsets"] {
        for (key, value) in entry.fields[map].as_object().into_iter().flatten() {
            if other.fields[map][key].is_null() {
                other.fields[map][key] = value.clone();
            }
        }
    }
}

/// Completes the entries of a plan.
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
    for ((kind, _), entry) in &mut entries.wanted {
        for (_, path) in LISTS.iter().filter(|(of, _)| of == kind) {
            if let Some(Value::Array(list)) = entry.fields.pointer_mut(path) {
                add_other_names(owners, list, *kind == Kind::ServiceIntentions);
            }
        }
        for route in entry.fields.get_mut("Routes").and_then(Value::as_array_mut).into_iter().flatten() {
            let Some(Value::Array(callers)) = route.pointer_mut("/Match/HTTP/Callers") else { continue };
            let others: BTreeSet<_> = callers.iter().flat_map(|caller| other_callers(owners, text(caller))).collect();
            let others: Vec<_> = others.into_iter().map(Value::from).filter(|it| !callers.contains(it)).collect();
            callers.extend(others);
        }
    }
}

/// Makes the intentions for all services of `default` apply to all services of a namespace.
fn inherit_intentions(entries: &mut Entries<'_>, all: &str) {
    let key = |name: &str| (Kind::ServiceIntentions, name.to_owned());
    copy(entries, Kind::ServiceIntentions, WILDCARD, all);
    let inherited = entries.wanted.get(&key(WILDCARD)).map(|entry| items(&entry.fields["Sources"]).to_vec());
    if let Some(Value::Array(sources)) = entries.wanted.get_mut(&key(all)).map(|entry| &mut entry.fields["Sources"]) {
        inherited.into_iter().flatten().for_each(|source| add_item(sources, source));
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

fn add_other_names(owners: &Owners, list: &mut Vec<Value>, with_wildcards: bool) {
    let is_wildcard = |item: &Value| split(text(&item["Name"])).1 == WILDCARD;
    let mut given = list.clone();
    given.retain(|item| text(&item["Peer"]).is_empty() && (with_wildcards || !is_wildcard(item)));
    // The rule for a name takes precedence over that for its namespace.
    given.sort_by_key(is_wildcard);
    for mut item in given {
        for name in other_callers(owners, text(&item["Name"])) {
            item["Name"] = json!(name);
            item.as_object_mut().map(|fields| fields.shift_remove("Namespace"));
            add_item(list, item.clone());
        }
    }
}

fn add_item(list: &mut Vec<Value>, item: Value) {
    let is_same =
        |other: &Value| ["Name", "Peer", "SectionName"].iter().all(|key| text(&other[key]) == text(&item[key]));
    if !list.iter().any(is_same) {
        list.push(item);
    }
}

/// Makes each subset of a service fail over to the same subset under its other name, before its own failover targets.
fn add_failover(entries: &mut Entries<'_>, from: &str, to: &str) {
    let protocol = |name: &str| entries.protocol(name).filter(|protocol| protocol != "tcp");
    if protocol(from) != protocol(to) {
        return;
    }
    let theirs = entries.wanted.get(&(Kind::ServiceResolver, to.to_owned())).map(|it| it.fields["Subsets"].clone());
    let theirs = theirs.unwrap_or_default();
    let Ok(resolver) = entries.shared(Kind::ServiceResolver, from) else { return };
    let given = resolver.clone();
    if !given["Redirect"].is_null() || !given["Backends"].is_null() {
        return;
    }
    let subsets = given["Subsets"].as_object().into_iter().flatten().map(|(name, _)| name.as_str());
    for subset in subsets.filter(|name| !theirs[name].is_null()).chain([WILDCARD]) {
        let own = given["Failover"].get(subset).or_else(|| given["Failover"].get(WILDCARD));
        let first = json!({"Service": to, "ServiceSubset": subset.trim_start_matches(WILDCARD)});
        let targets: Vec<_> = std::iter::once(first).chain(own.into_iter().flat_map(failover_targets)).collect();
        resolver["Failover"][subset] = json!({"Targets": targets});
    }
}

fn failover_targets(failover: &Value) -> Vec<Value> {
    let service = text(&failover["Service"]);
    let subset = text(&failover["ServiceSubset"]);
    let target = |datacenter: &str| json!({"Service": service, "ServiceSubset": subset, "Datacenter": datacenter});
    match (items(&failover["Targets"]), items(&failover["Datacenters"])) {
        ([], []) => vec![target("")],
        ([], datacenters) => datacenters.iter().map(text).map(target).collect(),
        (targets, _) => targets.to_vec(),
    }
}
