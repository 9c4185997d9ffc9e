//! The names that the objects of a cluster use.

use std::collections::BTreeSet;

use weft_model::config_entry::{ConfigEntry, ServiceDefaults, TerminatingGateway};
use weft_model::names::WILDCARD;

use super::Owners;
use super::mirroring::is_in_default;
use crate::cluster::Cluster;
use crate::config::kinds::CUSTOM_KINDS;
use crate::config::{resources, service_names};
use crate::gateway_api::{ingress, own_gateways};
use crate::kubernetes::resource::{GATEWAY, POD, SERVICE};
use crate::kubernetes::{Key, Object, Resource};
use crate::pod::Pod;
use crate::settings::{Settings, may_use};
use crate::sync::to_catalog::synced_name;

/// The longest name that can be claimed.
const NAME_MAX: usize = 255;

/// Something that has an owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Service(String),
    /// The whole mesh. The text names the setting that concerns it.
    Mesh(String),
}

impl Subject {
    /// What a namespace must own to write an entry.
    pub(crate) fn of_entry(entry: &ConfigEntry) -> Vec<Self> {
        let kind = entry.kind().as_str();
        if !entry.kind().has_namespaces() {
            return vec![Self::Mesh(format!("the entry {kind}"))];
        }
        // All transparent proxies send the calls to these addresses to the service.
        if entry.document::<ServiceDefaults>().is_some_and(|defaults| defaults.destination.is_some()) {
            return vec![Self::Mesh(format!("the entry {kind} with a destination"))];
        }

        // A terminating gateway gets the identities of its services.
        let linked = entry.document::<TerminatingGateway>().into_iter().flat_map(|gateway| &gateway.services);
        let subject = |name: &str| match name {
            WILDCARD => Self::Mesh(format!("the entry {kind} for {name}")),
            _ => Self::Service(name.to_owned()),
        };
        let names = std::iter::once(entry.name()).chain(linked.map(|service| service.name.as_str()));
        // A plan replaces the name of a Service by its accounts, and then checks these.
        names.filter(|name| !service_names::is_service(name)).map(subject).collect()
    }

    /// Whether other namespaces than the owner are refused. No earlier version had names outside `default`.
    pub(crate) fn is_enforced(&self, settings: &Settings) -> bool {
        settings.enforces_owners() || matches!(self, Self::Service(service) if !is_in_default(&service.to_lowercase()))
    }

    pub(super) fn claimed_name(&self) -> Option<String> {
        match self {
            Self::Service(service) => Some(super::claimed_name(service)).filter(|name| name.len() <= NAME_MAX),
            Self::Mesh(_) => None,
        }
    }
}

/// An object that needs to own something.
#[derive(Clone, Debug)]
pub(super) struct Use {
    pub(super) resource: Resource,
    pub(super) key: Key,
    pub(super) uid: String,
    pub(super) subject: Subject,
    /// Whether the object is an instance of the service.
    pub(super) runs: bool,
    since: Option<k8s_openapi::jiff::Timestamp>,
}

impl Use {
    fn new<Spec, Status>(resource: Resource, object: &Object<Spec, Status>, subject: Subject, runs: bool) -> Self {
        Self { resource, key: object.key(), uid: object.uid().to_owned(), subject, runs, since: object.age().0 }
    }

    pub(super) fn of_pod(settings: &Settings, cluster: &Cluster, key: &Key, pod: &Pod) -> Option<Self> {
        let namespace = cluster.mesh_namespace(settings, &key.namespace)?;
        let workload = pod.workload.as_ref().ok()?;
        let account = cluster.account(&Key::new(&key.namespace, &workload.account));
        let subject = Subject::Service(workload.service(settings, namespace, account).ok()?);
        // A rollout replaces the pods of a service, but not their account.
        let since = account.unwrap_or(namespace).age().0;
        Some(Self { resource: POD, key: key.clone(), uid: pod.uid.clone(), subject, runs: true, since })
    }
}

/// The objects that need to own a service name or a mesh-wide setting, in the order in which they claim names:
/// instances before configuration, and older objects first. The last argument of `Use::new` is true for an instance.
pub(super) fn all(settings: &Settings, cluster: &Cluster, owners: &Owners) -> Vec<Use> {
    let mut uses = Vec::new();
    // One pod stands for all pods with the same identity.
    let mut seen = BTreeSet::new();
    for (key, pod) in &cluster.pods {
        if let Ok(workload) = &pod.workload
            && seen.insert((workload.identity(), &key.namespace))
        {
            uses.extend(Use::of_pod(settings, cluster, key, pod));
        }
    }

    let of_ingresses = ingress::gateways(settings, cluster);
    for gateway in own_gateways(settings, cluster).into_iter().chain(&of_ingresses) {
        let namespace = cluster.mesh_namespace(settings, gateway.namespace());
        if namespace.is_some_and(|namespace| may_use(namespace, gateway.name()).is_ok()) {
            let name = cluster.service_name(settings, gateway.namespace(), gateway.name());
            uses.push(Use::new(GATEWAY, gateway, Subject::Service(name), true));
        }
    }

    for service in cluster.services.values() {
        let name = synced_name(settings, cluster, service).ok().flatten();
        uses.extend(name.map(|name| Use::new(SERVICE, service, Subject::Service(name), false)));
    }

    for kind in CUSTOM_KINDS {
        for object in cluster.resources(kind) {
            let Some(namespace) = cluster.mesh_namespace(settings, object.namespace()) else { continue };
            let Ok(entry) = resources::entry(settings, namespace, owners, kind, object) else { continue };
            for subject in Subject::of_entry(&entry) {
                uses.push(Use::new(kind.resource, object, subject, false));
            }
        }
    }

    uses.sort_by_key(|usage| (!usage.runs, usage.since));
    uses
}
