//! A container as an instance of a service: its ports, its sidecar and its registration. No IO.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use weft_mesh::bridges::INTERNAL_META;
use weft_mesh::endpoints::OUTBOUND_ONLY;
use weft_model::ServiceName;
use weft_model::catalog::{
    BridgeAddress, CONTAINER_META, ConfigKey, ContainerPlaces, Meta, Proxy, ProxyMode, Published, STABLE_PORTS_META,
    ServicePort, TransparentProxy,
};
use weft_model::health::CheckStatus;
use weft_model::registration::{CheckBody, ConnectBody, SIDECAR_SUFFIX, ServiceDefinition};
use weft_model::settings::{CALLER_ADDRESS, CallerAddress, DIRECT_CALLS, DirectCalls, Networks, TRANSPARENT_NETWORKS};
use weft_model::time::GoDuration;
use weft_names::namespace;
use weft_probe::listening_ports::Listener;

use super::PROXY_USER;
use super::engine::{Condition, Container};
use super::links::Links;
use crate::transparent::registered::Sidecar;
use crate::transparent::sockets::FIRST_EPHEMERAL;
use crate::transparent::workload::Phase;

/// The most ports that an instance can have.
pub(crate) const PORTS_MAX: usize = 32;
const FIRST_LISTENER: u16 = 15100;
const LISTENERS: u16 = 800;
/// The public listener for all ports that are not registered.
const FURTHER_LISTENER: u16 = 15999;

/// The TCP listeners of a namespace.
pub(crate) type Listening = BTreeSet<Listener>;

/// It outlasts a restart or a recreation of its container, so that the proxy can start from its saved configuration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Instance {
    pub name: String,
    pub service: ServiceName,
    pub(crate) engine: String,
    pub(crate) container_id: String,
    pub(crate) netns: Option<PathBuf>,
    pub(crate) links: Links,
    pub(crate) addresses: Vec<BridgeAddress>,
    /// The addresses that its callers may not know yet.
    pub(crate) new_addresses: BTreeSet<IpAddr>,
    pub(crate) published: Vec<Published>,
    pub(crate) published_udp: Vec<Published>,
    /// See [`ContainerPlaces`].
    pub(crate) machine: Vec<IpAddr>,
    pub(crate) local_ports: Vec<u16>,
    pub(crate) direct_ports: Vec<u16>,
    pub(crate) loopback: Vec<IpAddr>,
    pub(crate) host: Vec<IpAddr>,
    pub(crate) has_ipv6: bool,
    /// Whether the agent has ever accepted it. Until then, a proxy would only exit.
    pub(crate) was_registered: bool,
    pub(crate) has_further_ports: bool,
    image: String,
    condition: Condition,
    is_one_off: bool,
    is_internal: bool,
    exposed_ports: BTreeSet<u16>,
    /// The ports on which a container of this image has listened.
    seen_ports: BTreeSet<u16>,
    /// Each port with its public listener, oldest first.
    pub(crate) ports: Vec<(u16, u16)>,
    /// The new ports that stay with the listener for further ports, until the proxy has opened their own.
    pending_ports: BTreeSet<u16>,
    pub is_proxy_listening: bool,
}

/// The ports on which the application listens outside loopback.
pub(crate) fn application_ports(listening: &Listening) -> BTreeSet<u16> {
    let public = listening.iter().filter(|socket| socket.user != PROXY_USER && !socket.address.ip().is_loopback());
    public.map(|socket| socket.address.port()).collect()
}

/// The ID of the sidecar of a container.
pub(crate) fn sidecar_id(service: &ServiceName, container: &str) -> String {
    format!("{service}-{container}{SIDECAR_SUFFIX}")
}

/// The ID of the instance that a sidecar belongs to, which is also that of its check.
pub(crate) fn instance_id(sidecar_id: &str) -> &str {
    sidecar_id.strip_suffix(SIDECAR_SUFFIX).unwrap_or(sidecar_id)
}

impl Instance {
    /// Takes over what the engine says.
    pub(crate) fn update(&mut self, container: &Container) {
        if self.image != container.image {
            self.seen_ports.clear();
        }
        self.name.clone_from(&container.name);
        self.engine.clone_from(&container.engine);
        self.container_id.clone_from(&container.id);
        self.image.clone_from(&container.image);
        self.netns.clone_from(&container.netns);
        self.condition = container.condition;
        self.is_one_off = container.is_one_off;
        if container.is_running() {
            self.is_internal = container.is_internal;
            let added = container.addresses.iter().filter(|address| !self.addresses.contains(address));
            self.new_addresses.extend(added.map(|address| address.ip));
            self.addresses.clone_from(&container.addresses);
            self.published.clone_from(&container.published);
            self.published_udp.clone_from(&container.published_udp);
            self.exposed_ports.clone_from(&container.exposed_ports);
        }
    }

    pub(crate) fn stop(&mut self) {
        self.condition = Condition::Stopped;
        self.netns = None;
        self.links.clear();
    }

    /// Chooses the ports. Many images declare none, or more than they use, so `EXPOSE` counts only until the container listens.
    ///
    /// A port that opens on demand is not worth a registration, if the proxy serves it without one. `lasting` are the ports
    /// that have been open for a while.
    pub(crate) fn observe(&mut self, listening: &Listening, lasting: &BTreeSet<u16>) {
        let of_proxy = |port| listening.iter().any(|socket| socket.address.port() == port && socket.user == PROXY_USER);
        let serves_further_ports = of_proxy(FURTHER_LISTENER);

        let mut open = application_ports(listening);
        if serves_further_ports {
            open.retain(|port| lasting.contains(port) || self.expects(*port));
        }
        if self.seen_ports.len() > PORTS_MAX {
            self.seen_ports.clear();
        }
        self.seen_ports.retain(|port| *port < FIRST_EPHEMERAL);
        self.seen_ports.extend(open.iter().take(PORTS_MAX + 1));

        let mut wanted: Vec<u16> = self.published.iter().map(|published| published.port).collect();
        let expects_exposed = self.seen_ports.is_empty() && !self.is_one_off;
        wanted.extend(if expects_exposed { &self.exposed_ports } else { &self.seen_ports });
        wanted.sort_by_key(|port| !self.seen_ports.contains(port));
        let mut distinct = BTreeSet::new();
        wanted.retain(|port| distinct.insert(*port));
        self.has_further_ports = open.len() > PORTS_MAX && !serves_further_ports;
        wanted.truncate(PORTS_MAX);

        self.ports.retain(|(port, _)| wanted.contains(port));
        for port in wanted {
            if self.ports.iter().all(|(known, _)| *known != port) {
                // The port chooses its listener, so that an older configuration of the proxy leads to no other port.
                let mut listeners = FIRST_LISTENER + port % LISTENERS..u16::MAX;
                let is_free = |free: &u16| !distinct.contains(free) && self.ports.iter().all(|(_, used)| used != free);
                let listener = listeners.find(is_free);
                self.ports.extend(listener.map(|listener| (port, listener)));
                self.pending_ports.insert(port);
            }
        }

        let lacks_listener = |port: u16| self.ports.iter().any(|&(own, listener)| own == port && !of_proxy(listener));
        self.pending_ports.retain(|port| serves_further_ports && lacks_listener(*port));

        let is_served = |(port, listener)| of_proxy(listener) || self.pending_ports.contains(&port);
        self.is_proxy_listening = of_proxy(TransparentProxy::PORT) && self.default_port().is_none_or(is_served);
    }

    /// The new ports whose own listeners the proxy has not opened yet, each with that listener.
    pub(crate) fn pending_listeners(&self) -> impl Iterator<Item = (u16, u16)> {
        self.ports.iter().copied().filter(|(port, _)| self.pending_ports.contains(port))
    }

    /// Whether a port is declared or known, or probably the main one.
    fn expects(&self, port: u16) -> bool {
        let is_first = self.seen_ports.is_empty() && port < FIRST_EPHEMERAL;
        is_first
            || self.seen_ports.contains(&port)
            || self.exposed_ports.contains(&port)
            || self.published.iter().any(|published| published.port == port)
    }

    fn further_listener(&self) -> Option<u16> {
        let is_taken = self.ports.iter().any(|&(port, listener)| [port, listener].contains(&FURTHER_LISTENER));
        if is_taken { None } else { Some(FURTHER_LISTENER) }
    }

    /// The ports without a listener at the IPv6 addresses. Callers try these first, and use IPv4 only after a refusal.
    pub(crate) fn closed_to_ipv6(&self, listening: &Listening) -> Vec<SocketAddr> {
        let mut closed = Vec::new();
        for &(port, _) in &self.ports {
            if !listening.iter().any(|socket| socket.address.is_ipv6() && socket.address.port() == port) {
                let sockets = self.addresses.iter().map(|address| SocketAddr::new(address.ip, port));
                closed.extend(sockets.filter(SocketAddr::is_ipv6));
            }
        }
        closed
    }

    /// The lowest port, preferring published ones, with its listener.
    fn default_port(&self) -> Option<(u16, u16)> {
        let is_published = |port| self.published.iter().any(|published| published.port == port);
        self.ports.iter().copied().min_by_key(|&(port, _)| (!is_published(port), port))
    }

    /// The sidecar for the rules, which must not wait for the agent.
    pub(crate) fn sidecar(&self, id: &str) -> Sidecar {
        Sidecar {
            id: id.to_owned(),
            service: self.service.clone(),
            outbound_port: Some(TransparentProxy::PORT),
            public_port: self.default_port().map_or(FIRST_LISTENER, |(_, listener)| listener),
            ports: self.ports.iter().copied().filter(|(port, _)| !self.pending_ports.contains(port)).collect(),
            further_listener: self.further_listener(),
            exposed_ports: self.direct_ports.clone(),
            is_on_loopback: true,
            application_address: Some(Ipv4Addr::LOCALHOST.into()),
            is_container: true,
            ..Sidecar::default()
        }
    }

    pub(crate) const fn health(&self) -> (CheckStatus, &'static str) {
        match self.condition {
            Condition::Stopped => (CheckStatus::Critical, "The container does not run"),
            Condition::Paused => (CheckStatus::Critical, "The container is paused"),
            Condition::Starting => (CheckStatus::Critical, "The container's health check has not passed yet"),
            Condition::Unhealthy => (CheckStatus::Critical, "The container's health check fails"),
            Condition::Healthy if self.is_proxy_listening => (CheckStatus::Passing, "The container runs"),
            Condition::Healthy => (CheckStatus::Critical, "The container's proxy does not listen"),
        }
    }

    /// Callers send TLS to these places, so a container that is open without rules has none.
    pub(crate) fn places(&self, phase: Phase) -> ContainerPlaces {
        let listeners: BTreeMap<_, _> = self.ports.iter().map(|&(port, listener)| (listener, port)).collect();
        let own = ContainerPlaces {
            listeners,
            further_listener: self.further_listener(),
            direct_ports: self.direct_ports.clone(),
            host: self.host.clone(),
            machine: self.machine.clone(),
            local_ports: self.local_ports.clone(),
            ..ContainerPlaces::default()
        };

        match phase {
            Phase::MovingIn | Phase::Joining | Phase::MovingOut => own,
            Phase::Stopped | Phase::Held | Phase::Protected => {
                let mut published = self.published.clone();
                published.retain(|published| self.ports.iter().any(|(port, _)| *port == published.port));
                ContainerPlaces { addresses: self.addresses.clone(), published, loopback: self.loopback.clone(), ..own }
            }
        }
    }

    /// `reports` is further metadata for the sidecar.
    pub(crate) fn definition(&self, sidecar_id: &str, phase: Phase, reports: Meta) -> ServiceDefinition {
        let id = namespace::split(instance_id(sidecar_id)).1.to_owned();
        let (default, public_port) = self.default_port().unwrap_or((0, FIRST_LISTENER));
        let named = |port: u16, number: u16| ServicePort {
            name: format!("tcp-{port}"),
            port: number,
            default: port == default,
        };

        // DNS and the catalog show the machine's address, so they need the published port.
        let places = self.places(phase);
        let published = places.published_for(public_port).map(|published| published.host_port);
        let shown = published.filter(|number| self.ports.iter().all(|(port, _)| port != number)).unwrap_or(default);

        let meta = Meta::from([(CONTAINER_META.to_owned(), self.name.clone())]);
        let mut sidecar_meta = meta.clone();
        sidecar_meta.extend(reports);
        places.write(&mut sidecar_meta);
        sidecar_meta.insert(STABLE_PORTS_META.to_owned(), "true".to_owned());
        if self.is_internal {
            sidecar_meta.insert(INTERNAL_META.to_owned(), "true".to_owned());
        }
        if self.ports.is_empty() || self.is_one_off {
            sidecar_meta.insert(OUTBOUND_ONLY.to_owned(), "true".to_owned());
        }

        let alias = CheckBody { name: "Container".to_owned(), alias_service: id.clone(), ..CheckBody::default() };
        let sidecar = ServiceDefinition {
            port: public_port,
            ports: self.ports.iter().map(|&(port, listener)| named(port, listener)).collect(),
            meta: sidecar_meta,
            proxy: Some(self.proxy(default)),
            check: Some(alias),
            ..ServiceDefinition::default()
        };

        let ttl = GoDuration::from_secs(60);
        ServiceDefinition {
            name: self.service.clone(),
            ports: self
                .ports
                .iter()
                .map(|&(port, _)| named(port, if port == default { shown } else { port }))
                .collect(),
            meta,
            check: Some(CheckBody { check_id: id.clone(), name: "Container".to_owned(), ttl, ..CheckBody::default() }),
            connect: Some(ConnectBody { sidecar_service: Some(Box::new(sidecar)), ..ConnectBody::default() }),
            id,
            ..ServiceDefinition::default()
        }
    }

    fn proxy(&self, local_service_port: u16) -> Proxy {
        // A running container can be connected to its first network with IPv6.
        let has_ipv6 = self.has_ipv6 || self.addresses.iter().any(|address| address.ip.is_ipv6());
        let config = [
            CALLER_ADDRESS.entry(CallerAddress::Original),
            TRANSPARENT_NETWORKS.entry(Networks::Narrow),
            // Servers that know no containers would take the container's ports for those of the machine.
            DIRECT_CALLS.entry(DirectCalls::Off),
            (ConfigKey::BindAddress.as_str().to_owned(), "0.0.0.0".into()),
            (ConfigKey::ListenIpv6.as_str().to_owned(), has_ipv6.into()),
        ];
        let transparent =
            TransparentProxy { outbound_listener_port: TransparentProxy::PORT, ..TransparentProxy::default() };
        Proxy {
            mode: ProxyMode::Transparent,
            transparent_proxy: Some(transparent),
            local_service_port,
            config: config.into_iter().collect(),
            ..Proxy::default()
        }
    }
}
