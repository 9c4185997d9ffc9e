//! Targets of discovery chains: sets of service instances that requests are sent to.

use std::sync::Arc;

use serde::Serialize;
use weft_names::cluster_name::has_prefix;
use weft_names::gateway_path::RingKey;
use weft_names::server_name::ESCAPE;
use weft_names::{ClusterName, Labels, PARTITION, Place, ServerName, namespace};

use super::Entries;
use crate::catalog::MeshGateway;
use crate::config_entry::{Backend, Kind, ServiceResolver, Subset};
use crate::time::GoDuration;
use crate::{Datacenter, NodeName, ServiceName};

/// A target in a compiled discovery chain, with the settings from its service's config entries.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ChainTarget"))]
#[serde(rename_all = "PascalCase")]
pub struct CompiledTarget {
    /// The ID of the target.
    #[serde(rename = "ID")]
    pub id: String,
    /// The name of the service.
    pub service: ServiceName,
    /// The subset of the service; empty for all instances.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service_subset: String,
    pub namespace: String,
    pub partition: &'static str,
    /// The target's datacenter. Empty for a target of a cluster peer.
    #[serde(skip_serializing_if = "Datacenter::is_empty")]
    pub datacenter: Datacenter,
    /// The cluster peer of the service; empty for this cluster.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer: String,
    /// The mesh gateway mode for a target in another datacenter.
    pub mesh_gateway: MeshGateway,
    pub subset: Subset,
    /// The time limit for opening a connection.
    pub connect_timeout: GoDuration,
    /// Whether the service is outside the mesh: `service-defaults` sets `ExternalSNI`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub external: bool,
    /// The TLS server name of the target.
    #[serde(rename = "SNI", skip_serializing_if = "String::is_empty")]
    pub sni: String,
    /// The name of the target's Envoy cluster: its server name in the mesh, also for external services.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// See [`Target::is_escaped`].
    #[serde(skip)]
    pub is_escaped: bool,
}

impl CompiledTarget {
    /// The target without the settings from config entries.
    #[must_use]
    pub fn target(&self) -> Target {
        Target {
            service: self.service.clone(),
            subset: self.service_subset.clone(),
            datacenter: self.datacenter.clone(),
            peer: self.peer.clone(),
            port: String::new(),
            query: String::new(),
            is_escaped: self.is_escaped,
            selection: None,
            instance: None,
        }
    }
}

/// The instances of a service, or of one subset of it, in one datacenter or cluster peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Target {
    pub service: ServiceName,
    /// The subset of the service's instances. Empty means all instances.
    pub subset: String,
    pub datacenter: Datacenter,
    /// The cluster peer. Empty means this cluster.
    pub peer: String,
    /// The name of the called port. Empty means the default port.
    pub port: String,
    /// The name or ID of the prepared query that selects the instances. Empty means none.
    pub query: String,
    /// Whether [`ESCAPE`] precedes the name of the service in the id and the server name. [`Target::named_in`] decides.
    pub is_escaped: bool,
    pub selection: Option<Arc<Selection>>,
    /// The only instance, if the application has called its address.
    pub instance: Option<RingKey>,
}

/// The backend of a resolver to which a target is limited.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Selection {
    /// Names the list that has the backend.
    pub pool: String,
    pub backend: Backend,
    /// The calling sidecar, if the endpoints depend on it.
    pub client: Option<Client>,
    /// Whether another datacenter takes the calls while the backend has no healthy instance.
    pub has_standby: bool,
}

/// The place of a calling sidecar.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Client {
    pub node: NodeName,
    pub address: Arc<str>,
}

/// The fields that a redirect or failover replaces in a discovery chain's target; empty fields keep their value.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Change<'a> {
    pub(super) service: &'a str,
    pub(super) subset: &'a str,
    pub(super) datacenter: &'a str,
    pub(super) peer: &'a str,
}

impl Target {
    /// The target with names that no other target has among these config entries. All datacenters have the same entries,
    /// so callers and gateways agree on the names.
    #[must_use]
    pub fn named_in(self, entries: &dyn Entries) -> Self {
        let service = self.service.as_str();
        // The services of cluster peers have no subsets.
        let is_escaped = self.subset.is_empty()
            && if self.peer.is_empty() { is_ambiguous(entries, service) } else { has_prefix(service) };
        Self { is_escaped, ..self }
    }

    /// Whether the endpoints have no sidecar, so that neither mutual TLS nor intentions apply.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.selection.as_ref().is_some_and(|selection| selection.backend.service.is_empty())
    }

    /// Whether the intentions of this mesh decide about the calls.
    #[must_use]
    pub fn is_guarded(&self) -> bool {
        self.peer.is_empty() && !self.is_plain()
    }

    fn labels(&self) -> Labels {
        let port = self.port.clone();
        let subset = self.subset.clone();
        Labels { port, subset, is_escaped: self.is_escaped, service: self.service.to_string() }
    }

    /// The target's id in Consul: `[<subset>.]<service>.<namespace>.<partition>.<datacenter>`.
    #[must_use]
    pub fn id(&self) -> String {
        let service = format!("{}.{PARTITION}", Labels { port: String::new(), ..self.labels() });
        match self.peer.as_str() {
            "" => format!("{service}.{}", self.datacenter),
            peer => format!("{service}.external.{peer}"),
        }
    }

    /// The server name with which proxies call the target. Empty for a target of a cluster peer.
    #[must_use]
    pub fn sni(&self, trust_domain: &str) -> String {
        if !self.peer.is_empty() {
            return String::new();
        }
        let ClusterName { labels, place, trust_domain, .. } = self.cluster_name(trust_domain);
        ServerName { labels, place, trust_domain }.to_string()
    }

    /// The name of the target's cluster without prefixes.
    #[must_use]
    pub fn cluster_name(&self, trust_domain: &str) -> ClusterName {
        let (labels, place) = match self.peer.as_str() {
            "" => (self.labels(), Place::Datacenter(self.datacenter.to_string())),
            peer => (Labels { subset: String::new(), ..self.labels() }, Place::Peer(peer.into())),
        };
        ClusterName { prefixes: Vec::new(), labels, place, trust_domain: trust_domain.into() }
    }

    /// The target after a redirect or failover. Another service clears the subset, because subsets belong to a service.
    pub(super) fn changed(&self, change: Change<'_>) -> Self {
        let mut target = self.clone();
        if !change.service.is_empty() && change.service != target.service.as_str() {
            target.service = change.service.into();
            target.subset.clear();
        }
        if !change.subset.is_empty() {
            change.subset.clone_into(&mut target.subset);
        }
        if !change.datacenter.is_empty() {
            target.datacenter = change.datacenter.into();
        }
        if !change.peer.is_empty() {
            change.peer.clone_into(&mut target.peer);
            target.subset.clear();
        }
        target
    }
}

/// Whether the name of a service is also that of another target's cluster: `v1.api` if `api` has the subset `v1`, or a name
/// with one of the prefixes that proxies put before the names of clusters.
#[must_use]
pub fn is_ambiguous(entries: &dyn Entries, service: &str) -> bool {
    let (namespace, service) = namespace::split(service);
    // Gateways compare server names in lower case.
    let is_subset = |(subset, parent): (&str, &str)| {
        let entry = entries.entry(Kind::ServiceResolver, &namespace::join(namespace, parent));
        let resolver = entry.as_ref().and_then(|entry| entry.document::<ServiceResolver>());
        resolver.is_some_and(|resolver| resolver.subsets.contains_key(&subset.to_ascii_lowercase()))
    };
    has_prefix(service) || service.trim_start_matches(ESCAPE).split_once('.').is_some_and(is_subset)
}
