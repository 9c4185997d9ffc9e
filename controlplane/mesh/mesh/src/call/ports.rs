//! The protocols of the ports of a service. Intentions decide about requests on an HTTP port and about connections on a
//! TCP port, so one intention can allow a caller on one port and refuse it on another one.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::ServiceName;
use weft_model::catalog::{ConfigKey, ServiceKind};
use weft_model::config_entry::Protocol;
use weft_model::discovery_chain::protocol;
use weft_state::StateView;

use crate::effective;

/// The data on which an answer about policy rests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Basis {
    /// Only config entries, so that the answer also holds for sidecars that do not exist yet.
    Entries,
    /// Also the settings in the registrations of sidecars.
    Registrations,
}

/// The ports of a service. The default port has the empty name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ports {
    /// The protocol of each sidecar on each port; without sidecars, that of the config entries.
    protocols: BTreeMap<String, Vec<Protocol>>,
    /// The same without repetitions, because a service can have thousands of sidecars.
    distinct: BTreeMap<String, BTreeSet<Protocol>>,
}

impl Ports {
    /// Collects the protocols of a service's ports. The default port has the empty name.
    ///
    /// With `Basis::Registrations`, the ports and protocols of registered sidecars count; otherwise only config entries
    /// do.
    #[must_use]
    pub fn of(view: &StateView<'_>, service: &ServiceName, basis: Basis) -> Self {
        let defaults = view.service_defaults(service.as_str()).unwrap_or_default();
        let configured = Protocol::parse(&protocol(view, service.as_str()));
        let mut ports = Self { protocols: BTreeMap::new(), distinct: BTreeMap::new() };

        let instances = (basis == Basis::Registrations).then(|| view.mesh_registrations(service)).into_iter().flatten();
        for (_, sidecar) in instances.filter(|(_, sidecar)| sidecar.kind == ServiceKind::ConnectProxy) {
            let with_protocol = sidecar.proxy.as_ref().filter(|proxy| ConfigKey::Protocol.get(&proxy.config).is_some());
            let sidecar_protocol = with_protocol.map_or(configured, |proxy| effective::protocol(view, proxy));
            let port_protocol = |name: &str| defaults.port_protocol(name).map_or(sidecar_protocol, Protocol::parse);

            let default = sidecar.ports.iter().find(|port| port.default).map_or("", |port| &port.name);
            ports.add("", port_protocol(default));
            for port in sidecar.ports.iter().filter(|port| !port.default) {
                ports.add(&port.name, port_protocol(&port.name));
            }
        }

        // Without sidecars, the config entries alone decide.
        if ports.protocols.is_empty() {
            ports.add("", configured);
            for (name, protocol) in &defaults.port_protocols {
                ports.add(name, Protocol::parse(protocol));
            }
        }
        ports
    }

    fn add(&mut self, port: &str, protocol: Protocol) {
        self.protocols.entry(port.to_ascii_lowercase()).or_default().push(protocol);
        self.distinct.entry(port.to_ascii_lowercase()).or_default().insert(protocol);
    }

    /// The names of the ports in lower case, the default port first.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.protocols.keys()
    }

    /// The protocol of each sidecar on a port. A port without settings of its own has those of the default port.
    #[must_use]
    pub fn of_sidecars(&self, port: &str) -> &[Protocol] {
        let of_port = self.protocols.get(&port.to_ascii_lowercase());
        of_port.or_else(|| self.protocols.get("")).map_or(&[], Vec::as_slice)
    }

    /// The different protocols on a port; one unless the registrations of sidecars disagree.
    #[must_use]
    pub fn protocols(&self, port: &str) -> BTreeSet<Protocol> {
        let of_port = self.distinct.get(&port.to_ascii_lowercase());
        of_port.or_else(|| self.distinct.get("")).cloned().unwrap_or_default()
    }

    /// The protocol of a port. If the sidecars have different ones, TCP counts: it refuses all that HTTP refuses.
    #[must_use]
    pub fn strictest(&self, port: &str) -> Protocol {
        self.protocols(port).into_iter().min_by_key(|protocol| protocol.is_http()).unwrap_or(Protocol::Tcp)
    }

    #[must_use]
    pub fn has_http(&self) -> bool {
        self.distinct.values().flatten().any(|protocol| protocol.is_http())
    }

    #[must_use]
    pub fn has_tcp(&self) -> bool {
        self.distinct.values().flatten().any(|protocol| !protocol.is_http())
    }
}
