//! Finds the parts of resources that match no pod. No IO.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use weft_model::config_entry::{Backend, ConfigEntry, Kind};
use weft_model::names::namespace::{DEFAULT, is_wildcard, split};
use weft_policy::lint::Code;

use super::entries::{Entries, mentions};
use super::fields::ResolverFields;
use super::service_names::fields::{self, Role, text};
use super::service_names::{self, is_service};
use crate::cluster::Cluster;
use crate::endpoints::Groups;
use crate::kubernetes::{Key, Object};
use crate::lenient;

const CHAIN_KINDS: [Kind; 3] = [Kind::ServiceRouter, Kind::ServiceSplitter, Kind::ServiceResolver];

/// The instances of a service that pass a filter, which may be empty.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Instances {
    pub(super) service: String,
    pub(super) filter: String,
}

/// A warning that applies unless the catalog has these instances, such as those on machines.
pub(super) struct Doubt {
    pub(super) instances: Instances,
    pub(super) message: String,
}

pub(super) struct Matcher<'a> {
    cluster: &'a Cluster,
    groups: &'a Groups,
    entries: &'a Entries<'a>,
    /// The identities that have pods, and those behind each Service.
    running: BTreeSet<&'a str>,
    selected: BTreeMap<Key, BTreeSet<&'a str>>,
    /// The names to which upstreams, annotations and other resources send calls.
    called: BTreeSet<String>,
    /// For the backends of Services, the entries at which their calls start.
    starts: BTreeMap<String, BTreeSet<String>>,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        groups: &'a Groups,
        entries: &'a Entries<'a>,
        represented: &BTreeMap<Key, String>,
    ) -> Self {
        let running = groups.pods.keys().map(|group| group.service.as_str()).collect();
        let mut selected = BTreeMap::<_, BTreeSet<_>>::new();
        for group in groups.pods.keys() {
            for selection in &group.selections {
                selected
                    .entry(Key::new(&group.namespace, &selection.service))
                    .or_default()
                    .insert(group.service.as_str());
            }
        }

        let mut called: BTreeSet<_> = represented.values().cloned().collect();
        for (key, pod) in &cluster.pods {
            let Ok(workload) = &pod.workload else { continue };
            let namespace = if workload.is_mirrored { &key.namespace } else { DEFAULT };
            let names = workload.upstreams.iter().map(|upstream| upstream.destination_name.as_str());
            called.extend(names.map(|name| cluster.owners.resolve(namespace, name)));
        }

        let mut starts = BTreeMap::<_, BTreeSet<_>>::new();
        for ((kind, name), entry) in &entries.wanted {
            let backends = backends(&entry.fields);
            if backends.is_empty() && (CHAIN_KINDS.contains(kind) || *kind == Kind::IngressGateway) {
                called.extend(mentions(&entry.fields).into_iter().filter(|other| other != name));
            }
            for backend in backends {
                starts
                    .entry(text(backend, "Service").to_owned())
                    .or_default()
                    .insert(text(backend, "StartAt").to_owned());
            }
        }
        Self { cluster, groups, entries, running, selected, called, starts }
    }

    /// The names of an entry that no pod has, and its subsets. The entry can turn these off like the findings of lint.
    pub(super) fn doubts(&self, resource: &Object, entry: &ConfigEntry) -> Vec<Doubt> {
        let document = entry.to_json();
        let mut doubts = Vec::new();
        if is_wanted(Code::UnknownService, entry) {
            for name in self.unknown_names(resource, entry, &document) {
                let instances = Instances { service: name.to_owned(), filter: String::new() };
                doubts.push(Doubt { instances, message: self.describe(resource, name) });
            }
        }

        if is_wanted(Code::EmptySubset, entry) && self.running.contains(entry.name()) {
            for (name, subset) in lenient::decode::<ResolverFields>(&document).subsets {
                let filter = text(&subset, "Filter").to_owned();
                let advice =
                    if filter.contains("Service.Meta") { ": to select pods by their labels, use labels" } else { "" };
                let message = format!("no instance of {} is in the subset {name}{advice}", entry.name());
                if !filter.is_empty() {
                    doubts.push(Doubt { instances: Instances { service: entry.name().to_owned(), filter }, message });
                }
            }
        }
        doubts
    }

    fn unknown_names<'e>(&self, resource: &Object, entry: &'e ConfigEntry, document: &'e Value) -> BTreeSet<&'e str> {
        let kind = entry.kind();
        let mut names = BTreeSet::new();
        if kind.is_of_service() {
            names.insert(entry.name());
        }
        for field in fields::of(kind).filter(|field| field.role != Role::Version) {
            for item in field.items(document) {
                let name = field.name(item);
                let key = object_named(resource, name);
                // A caller such as a CronJob has pods only now and then.
                let may_come = field.role == Role::Source
                    && text(item, "Action") != "deny"
                    && self.cluster.account(&key).is_some()
                    && !self.selected.contains_key(&key);
                if text(item, "Peer").is_empty() && !may_come {
                    names.insert(name);
                }
            }
        }

        // Intentions apply to the service at which a call ends, and never to a name that only forwards it.
        let needs_identity = matches!(kind, Kind::ServiceIntentions | Kind::NetworkIntentions | Kind::Invariant);
        names.retain(|name| {
            let is_name = !name.is_empty() && !is_wildcard(name) && !is_service(name);
            is_name
                && !self.runs(name)
                && !self.entries.is_destination(name)
                && (needs_identity || !self.forwards(name))
        });
        names
    }

    fn runs(&self, name: &str) -> bool {
        let others = self.cluster.owners.other_names(name);
        let mut remote = self.entries.remote.values().flat_map(|service| service.pods());
        self.running.contains(name)
            || remote.any(|backend| backend.service == name)
            || others.iter().any(|other| self.running.contains(other.as_str()))
    }

    fn forwards(&self, name: &str) -> bool {
        let is_called = self.called.contains(name) || self.starts.contains_key(name);
        is_called && CHAIN_KINDS.into_iter().any(|kind| self.entries.has(kind, name))
    }

    fn describe(&self, resource: &Object, name: &str) -> String {
        let service = object_named(resource, name);
        let Some(accounts) = self.selected.get(&service) else {
            return format!("no pod with a proxy and no machine runs as {name}");
        };
        let accounts = accounts.iter().copied().collect::<Vec<_>>().join(", ");
        format!(
            "nothing runs as {name}: the pods of the Service {service} run as {accounts}, so write svc:{}",
            service.name
        )
    }

    /// The calls to Services that an entry misses.
    pub(super) fn warnings(&self, resource: &Object, entry: &ConfigEntry) -> Vec<String> {
        let mut warnings = Vec::new();
        let name = entry.name();
        if entry.kind() == Kind::ServiceIntentions {
            for service in service_names::named_services(entry.kind(), resource).unwrap_or_default() {
                let listed = self.groups.listed.get(&service);
                if listed.is_some_and(|listed| listed.endpoints.keys().any(|port| port.group.is_none())) {
                    warnings
                        .push(format!("the Service {service} has endpoints without a proxy, which bypass intentions"));
                }
            }
        }

        let starts_at = |start: &str| self.starts.get(name).is_some_and(|starts| starts.contains(start));
        if matches!(entry.kind(), Kind::ServiceRouter | Kind::ServiceSplitter)
            && !starts_at(Backend::ROUTER)
            && (entry.kind() == Kind::ServiceRouter || !starts_at(Backend::SPLITTER))
            && self.selected.values().any(|accounts| accounts.contains(name))
            && !self.called.contains(name)
            && is_wanted(Code::UnknownService, entry)
        {
            warnings.push(format!(
                "calls to Services bypass it, because each Service of {name} has its own routes, is headless, or \
                 selects only some of its pods"
            ));
        }
        warnings
    }
}

fn is_wanted(code: Code, entry: &ConfigEntry) -> bool {
    code.in_entry(entry, String::new()).is_some()
}

/// The Service or the service account that the author of a resource may mean by a name.
fn object_named(resource: &Object, name: &str) -> Key {
    match split(name) {
        (DEFAULT, local) => Key::new(resource.namespace(), local),
        (namespace, local) => Key::new(namespace, local),
    }
}

/// The backends of a resolver and of its ports.
fn backends(entry: &Value) -> Vec<&Value> {
    let owners = entry["Ports"].as_array().into_iter().flatten().chain([entry]);
    owners.filter_map(|owner| owner["Backends"].as_array()).flatten().collect()
}
