//! The identities behind the Services that resources name. A pod counts from its creation, so that its rules are written
//! while it is still starting.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use weft_model::names::namespace::split;

use super::named_services;
use crate::cluster::Cluster;
use crate::config::destinations::represented_by;
use crate::config::kinds::CUSTOM_KINDS;
use crate::config::linked::RemoteServices;
use crate::config::remote_services::local_key;
use crate::kubernetes::api::Service;
use crate::kubernetes::watch::in_namespace;
use crate::kubernetes::{Key, Object};
use crate::lenient;
use crate::names::REMOTE_LABEL;
use crate::pod::selection::{ServiceIndex, target};
use crate::pod::{NodeState, Workload};
use crate::settings::Settings;

/// An item of a resource's `status.services`. It keeps the rules in place while the Service has no pods.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Remembered {
    pub(crate) name: String,
    pub(crate) accounts: Vec<String>,
}

/// The accounts that the status of a resource lists for a Service.
pub(crate) fn remembered(resource: &Object, service: &Key) -> Vec<String> {
    let all: Vec<Remembered> = lenient::decode(&resource.status["services"]);
    let name = service.to_string();
    all.into_iter().find(|known| known.name == name).unwrap_or_default().accounts
}

/// An identity behind a Service, and in which ways it stands for more than the Service.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Account {
    /// The full name in the mesh.
    pub(super) name: String,
    pub(super) has_other_pods: bool,
    /// Whether some of these other pods accept calls.
    pub(super) has_other_servers: bool,
    /// Whether another Service leads to other ports of the selected pods.
    pub(super) has_other_ports: bool,
}

impl Account {
    /// Whether all calls to the account are calls to the Service.
    pub(super) const fn is_same_destination(&self) -> bool {
        !self.has_other_servers && !self.has_other_ports
    }
}

#[derive(Clone, Default, PartialEq)]
pub(super) struct Behind {
    pub(super) accounts: Vec<Account>,
    /// Why the Service has no accounts, or only remembered ones.
    pub(super) absence: Option<&'static str>,
}

/// The accounts for each resource and each Service that it names.
#[derive(Default, PartialEq)]
pub(crate) struct Accounts(BTreeMap<Lookup, Behind>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Lookup {
    service: Key,
    is_of_own_namespace: bool,
    remembered: Vec<String>,
}

impl Lookup {
    fn new(resource: &Object, service: &Key) -> Self {
        Self {
            service: service.clone(),
            is_of_own_namespace: service.namespace == resource.namespace(),
            remembered: remembered(resource, service),
        }
    }
}

impl Accounts {
    pub(crate) fn of(settings: &Settings, cluster: &Cluster) -> Self {
        Self::with_linked(settings, cluster, &RemoteServices::new())
    }

    /// Includes the accounts behind the Services of the same names in linked clusters.
    pub(crate) fn with_linked(settings: &Settings, cluster: &Cluster, remote: &RemoteServices) -> Self {
        let mut lookups = BTreeSet::new();
        for kind in CUSTOM_KINDS {
            for resource in cluster.resources(kind) {
                let named = named_services(kind.entry, resource).unwrap_or_default();
                lookups.extend(named.iter().map(|service| Lookup::new(resource, service)));
            }
        }
        Self::look_up(settings, cluster, lookups, remote)
    }

    /// Whether the same resources have other accounts in a later version of the cluster.
    pub(crate) fn is_outdated(&self, settings: &Settings, cluster: &Cluster) -> bool {
        *self != Self::look_up(settings, cluster, self.0.keys().cloned().collect(), &RemoteServices::new())
    }

    pub(super) fn behind(&self, resource: &Object, service: &Key) -> Behind {
        self.0.get(&Lookup::new(resource, service)).cloned().unwrap_or_default()
    }

    fn look_up(settings: &Settings, cluster: &Cluster, lookups: BTreeSet<Lookup>, remote: &RemoteServices) -> Self {
        if lookups.is_empty() {
            return Self::default();
        }

        // The namespaces that are not mirrored can share an identity.
        let mirrors: BTreeSet<_> =
            lookups.iter().map(|lookup| cluster.mirror(settings, &lookup.service.namespace)).collect();
        let namespaces = cluster.namespaces.values().filter(|namespace| settings.is_in_mesh(namespace));
        let namespaces: Vec<_> =
            namespaces.filter(|namespace| mirrors.contains(cluster.mirror(settings, namespace.name()))).collect();
        let services = namespaces.iter().flat_map(|namespace| in_namespace(&cluster.services, namespace.name()));
        let index = ServiceIndex::of(services.filter_map(|(key, _)| cluster.services.get(key)));

        let mut pods = Pods::default();
        for namespace in &namespaces {
            pods.add(settings, cluster, &index, namespace);
        }
        for ((datacenter, key), service) in remote {
            let local = local_key(datacenter, key);
            let stands_for_it = cluster.service(&local).is_some_and(|service| service.label(REMOTE_LABEL).is_some());
            let keys = std::iter::once(key).chain(stands_for_it.then_some(&local));

            for (key, backend) in keys.flat_map(|key| service.pods().map(move |backend| (key, backend))) {
                pods.by_service.entry(key.clone()).or_default().insert(backend.service.clone());
                if backend.scope_tag.is_empty() {
                    pods.shared_elsewhere.insert((key.clone(), backend.service.clone()));
                }
            }
        }
        Self(lookups.iter().map(|lookup| (lookup.clone(), pods.behind(settings, cluster, lookup))).collect())
    }
}

#[derive(Default)]
struct Pods<'a> {
    /// The pods of each account, with the Services that select them.
    by_account: BTreeMap<String, Vec<(&'a Workload, Vec<&'a Service>)>>,
    by_service: BTreeMap<Key, BTreeSet<String>>,
    /// The Services that select only some pods of an account in a linked cluster.
    shared_elsewhere: BTreeSet<(Key, String)>,
}

impl<'a> Pods<'a> {
    fn add(&mut self, settings: &Settings, cluster: &'a Cluster, index: &'a ServiceIndex, namespace: &'a Object) {
        for (key, pod) in in_namespace(&cluster.pods, namespace.name()) {
            let Ok(workload) = &pod.workload else { continue };
            let account = cluster.account(&Key::new(&key.namespace, &workload.account));
            let Ok(mut name) = workload.service(settings, namespace, account) else { continue };
            // A pod that claims the name of another owner never gets that identity.
            let is_refused = cluster.may_configure(settings, &key.namespace, &name).is_err();
            if is_refused || pod.has_ended || pod.node_state() == Some(NodeState::Left) {
                continue;
            }
            // During a move, the entries of this name are copied to the other one.
            if cluster.owners.moving.contains(&key.namespace) {
                name = cluster.service_name(settings, &key.namespace, split(&name).1);
            }

            let services = index.selecting(&key.namespace, &pod.labels);
            for service in &services {
                self.by_service.entry(service.key()).or_default().insert(name.clone());
            }
            self.by_account.entry(name).or_default().push((workload, services));
        }
    }

    fn behind(&self, settings: &Settings, cluster: &Cluster, lookup: &Lookup) -> Behind {
        let key = &lookup.service;
        let service = cluster.service(key);
        if let Some(name) = service.and_then(|service| represented_by(settings, cluster, service)) {
            // Another tenant must not choose whom a resource allows, beyond its own services.
            let is_trusted = lookup.is_of_own_namespace
                || key.namespace == settings.sync.write_namespace
                || cluster.may_configure(settings, &key.namespace, &name).is_ok();
            if is_trusted && !name.contains('*') {
                return Behind { accounts: vec![Account { name, ..Account::default() }], absence: None };
            }
        }

        if let Some(names) = self.by_service.get(key) {
            return Behind { accounts: names.iter().map(|name| self.account(key, name)).collect(), absence: None };
        }
        let absence = if service.is_some() { "selects no pod with a proxy" } else { "does not exist" };
        let previous = lookup.remembered.iter().map(|name| self.account(key, name));
        Behind { accounts: previous.collect(), absence: Some(absence) }
    }

    fn account(&self, service: &Key, name: &str) -> Account {
        let is_shared = self.shared_elsewhere.contains(&(service.clone(), name.to_owned()));
        let mut account = Account {
            name: name.to_owned(),
            has_other_pods: is_shared,
            has_other_servers: is_shared,
            ..Account::default()
        };
        for (workload, services) in self.by_account.get(name).into_iter().flatten() {
            let targets = |service: &Service| -> BTreeSet<u16> {
                service.tcp_ports().filter_map(|port| target(workload, port)).collect()
            };
            match services.iter().find(|selecting| selecting.key() == *service) {
                Some(own) => {
                    account.has_other_ports |= services.iter().any(|other| !targets(other).is_subset(&targets(own)))
                }
                None => {
                    account.has_other_pods = true;
                    account.has_other_servers |= !workload.ports.is_empty() || !services.is_empty();
                }
            }
        }
        account
    }
}
