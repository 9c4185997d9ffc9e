//! `Backends` and `Ports` of a `service-resolver`: a name that stands for chosen endpoints, as a Service of Kubernetes does.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::shared::is_default;
use crate::faults::Faults;

/// The most backends of a name or a port.
pub const BACKENDS_MAX: usize = 32;

/// A port at the assigned virtual IPs of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct VirtualPort {
    /// The port that callers dial.
    pub port: u16,
    /// The protocol of the calling proxy; empty means `tcp`.
    #[serde(skip_serializing_if = "is_default")]
    pub protocol: String,
    #[serde(skip_serializing_if = "is_default")]
    pub backends: Vec<Backend>,
}

/// Instances of one service, or endpoints without a sidecar, at one port.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Backend {
    /// Empty for `endpoints` that are called without mutual TLS.
    #[serde(skip_serializing_if = "is_default")]
    pub service: String,
    /// A subset with the same instances, for mesh gateways, which know only subsets.
    #[serde(skip_serializing_if = "is_default")]
    pub service_subset: String,
    /// The first entry of the service that applies: `router` or `splitter`. Empty: only the resolver, without its default subset.
    #[serde(skip_serializing_if = "is_default")]
    pub start_at: String,
    /// The port of the application; 0: that with `port_name`.
    #[serde(skip_serializing_if = "is_default")]
    pub port: u16,
    /// The name of the port where its number does not apply; empty: the default port.
    #[serde(skip_serializing_if = "is_default")]
    pub port_name: String,
    /// The tags of which a sidecar needs all.
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Vec<String>,
    /// If set, all instances without this tag belong to the backend too.
    #[serde(skip_serializing_if = "is_default")]
    pub scope_tag: String,
    /// With a service: if not empty, only the instances with these addresses.
    #[serde(skip_serializing_if = "is_default")]
    pub endpoints: Vec<BackendEndpoint>,
    /// The datacenter of a standby, or the only one whose proxies can reach endpoints without a sidecar; empty: all.
    #[serde(skip_serializing_if = "is_default")]
    pub datacenter: String,
    /// Whether the backend is in another datacenter, and gets calls only while no earlier backend has a healthy instance.
    #[serde(skip_serializing_if = "is_default")]
    pub standby: bool,
    /// Also sends calls to instances with failing checks.
    #[serde(skip_serializing_if = "is_default")]
    pub include_unhealthy: bool,
    /// Whether all calls of a sidecar go to one endpoint.
    #[serde(skip_serializing_if = "is_default")]
    pub client_affinity: bool,
    /// Whether a sidecar calls only the endpoints on its own node.
    #[serde(skip_serializing_if = "is_default")]
    pub node_local: bool,
}

/// An address of a backend.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct BackendEndpoint {
    /// The IP address of the endpoint.
    pub address: String,
    /// The node of the endpoint.
    #[serde(skip_serializing_if = "is_default")]
    pub node: String,
}

impl Backend {
    /// The value of `start_at` for the whole discovery chain.
    pub const ROUTER: &str = "router";
    /// The value of `start_at` for the discovery chain without its router.
    pub const SPLITTER: &str = "splitter";

    /// Whether a mesh gateway finds the instances by the names of the service and the subset.
    #[must_use]
    pub fn is_known_to_gateways(&self) -> bool {
        let is_whole = !self.scope_tag.is_empty() || (self.tags.is_empty() && self.endpoints.is_empty());
        !self.service.is_empty() && (is_whole || !self.service_subset.is_empty())
    }
}

pub(super) fn validate_ports(ports: &[VirtualPort], faults: &mut Faults) {
    let mut seen = BTreeSet::from([0]);
    for (position, VirtualPort { port, protocol, backends }) in ports.iter().enumerate() {
        let path = |field: &str| format!("Ports[{position}].{field}");
        if !seen.insert(*port) {
            faults.add(path("Port"), format!("must be between 1 and 65535 and used once, not {port}"));
        }
        if !matches!(protocol.as_str(), "" | "tcp" | "http" | "http2" | "grpc") {
            faults.add(path("Protocol"), format!("must be tcp, http, http2 or grpc, not {protocol:?}"));
        }
        validate(&path("Backends"), backends, faults);
    }
}

/// Checks a list of backends: its length, that no two select the same instances, and the fields of each.
pub(super) fn validate(place: &str, backends: &[Backend], faults: &mut Faults) {
    if backends.len() > BACKENDS_MAX {
        faults.add(place, format!("cannot contain more than {BACKENDS_MAX} backends, has {}", backends.len()));
    }

    let mut seen = std::collections::BTreeSet::new();
    for (position, backend) in backends.iter().enumerate() {
        let Backend { service, service_subset, port, port_name, tags, datacenter, .. } = backend;
        if !seen.insert((service, service_subset, port, port_name, tags, datacenter)) {
            faults.add(
                format!("{place}[{position}]"),
                "has the service, port and tags of an earlier backend: join the two",
            );
        }

        let path = |field: &str| format!("{place}[{position}].{field}");
        if !matches!(backend.start_at.as_str(), "" | Backend::ROUTER | Backend::SPLITTER) {
            faults.add(path("StartAt"), format!("must be router, splitter or empty, not {:?}", backend.start_at));
        }
        if backend.service.is_empty() && !backend.endpoints.is_empty() && backend.port == 0 {
            faults.add(path("Port"), "is required for Endpoints without a Service");
        }
        if backend.standby && (backend.service.is_empty() || crate::Datacenter::parse(datacenter).is_err()) {
            faults.add(path("Standby"), "needs a Service and a Datacenter");
        }
        if !backend.standby && position > 0 && backends[position - 1].standby {
            faults.add(format!("{place}[{position}]"), "must come before the standbys");
        }
        if let Some(wrong) = backend.endpoints.iter().find(|endpoint| endpoint.address.parse::<IpAddr>().is_err()) {
            faults.add(path("Endpoints"), format!("Address must be an IP address, not {:?}", wrong.address));
        }
    }
}
