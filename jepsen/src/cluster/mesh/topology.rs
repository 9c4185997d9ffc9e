//! The clusters, services and routes of the workload W12, with their registrations and config entries.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::cluster::programs::HOST;

/// One of the three clusters. The discriminant is its number as a datacenter of the harness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Site {
    /// The first primary, which also has the peering.
    Dc1 = 1,
    Dc2,
    Peer,
}

use Site::{Dc1, Dc2, Peer};

/// All clusters.
pub const SITES: [Site; 3] = [Dc1, Dc2, Peer];

/// The pairs of a calling and a called cluster.
pub const PATHS: [(Site, Site); 7] =
    [(Dc1, Dc1), (Dc2, Dc2), (Peer, Peer), (Dc1, Dc2), (Dc2, Dc1), (Dc1, Peer), (Peer, Dc1)];

const SERVICES: [&str; 2] = ["web", "db"];

/// The instance of a service in one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Instance {
    site: Site,
    /// The position in [`SERVICES`].
    service: u16,
}

/// The calls of one instance to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub source: Instance,
    pub destination: Instance,
}

impl Site {
    /// The cluster's name in the history, and as a peer.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Dc1 => "dc1",
            Dc2 => "dc2",
            Peer => "peer",
        }
    }

    pub(super) fn instances(self) -> [Instance; 2] {
        [0, 1].map(|service| Instance { site: self, service })
    }

    /// The routes from each service of this cluster to each service of another one.
    pub fn routes_to(self, to: Self) -> impl Iterator<Item = Route> {
        let from = move |source| to.instances().map(|destination| Route { source, destination });
        self.instances().into_iter().flat_map(from)
    }

    fn address(self, offset: u16) -> SocketAddr {
        (HOST, 21_000 + 1000 * self as u16 + offset).into()
    }

    pub(super) fn gateway_id(self) -> String {
        format!("{}-gateway", self.name())
    }

    pub(super) fn gateway_admin(self) -> SocketAddr {
        self.address(901)
    }

    pub(super) fn gateway_registration(self) -> Value {
        let port = self.address(900).port();
        json!({"Kind": "mesh-gateway", "Name": "mesh-gateway", "ID": self.gateway_id(), "Address": HOST, "Port": port})
    }
}

/// The config entries that export both services to each possible peer, and allow each service to call the other one.
pub(super) fn config_entries() -> [Value; 3] {
    let intentions = |source: &str, destination: &str| {
        let sources = ["", Dc1.name(), Dc2.name(), Peer.name()]
            .map(|peer| json!({"Name": source, "Peer": peer, "Action": "allow"}));
        json!({"Kind": "service-intentions", "Name": destination, "Sources": sources})
    };
    let exports =
        SERVICES.map(|name| json!({"Name": name, "Consumers": SITES.map(|peer| json!({"Peer": peer.name()}))}));
    let exports = json!({"Kind": "exported-services", "Name": "default", "Services": exports});
    let [web, db] = SERVICES;
    [intentions(web, db), intentions(db, web), exports]
}

impl Instance {
    /// The ID of the instance's sidecar, with which its application answers.
    #[must_use]
    pub fn id(self) -> String {
        format!("{}-{}", self.site.name(), self.service_name())
    }

    fn service_name(self) -> &'static str {
        SERVICES[usize::from(self.service)]
    }

    /// Whether the sidecar is Envoy. Each allowed route has one, because two of weft's own proxies would share a
    /// connection instead of making a handshake for each call.
    pub(super) fn has_envoy(self) -> bool {
        self.service == 1
    }

    /// Whether the sidecar gets its configuration from the client agent instead of the servers.
    pub(super) fn uses_client_agent(self) -> bool {
        self.has_envoy() == (self.site == Dc2)
    }

    pub(super) fn application(self) -> SocketAddr {
        self.address(0)
    }

    pub(super) fn admin(self) -> SocketAddr {
        self.address(2)
    }

    fn address(self, offset: u16) -> SocketAddr {
        self.site.address(100 * self.service + offset)
    }

    /// The registrations of the service and of its sidecar.
    pub(super) fn registrations(self) -> [Value; 2] {
        let name = self.service_name();
        let port = self.application().port();
        let upstreams = Route::all().filter(|route| route.source == self).flat_map(Route::registrations);
        let sidecar = json!({
            "Kind": "connect-proxy",
            "Name": format!("{name}-proxy"),
            "ID": self.id(),
            "Address": HOST,
            "Port": self.address(1).port(),
            "Proxy": {
                "DestinationServiceName": name,
                "DestinationServiceID": name,
                "LocalServiceAddress": HOST,
                "LocalServicePort": port,
                "MeshGateway": {"Mode": if self.service == 0 { "local" } else { "remote" }},
                "Upstreams": upstreams.collect::<Value>(),
            },
        });
        [json!({"Name": name, "Address": HOST, "Port": port}), sidecar]
    }
}

impl Route {
    /// The routes of all paths.
    pub fn all() -> impl Iterator<Item = Self> {
        PATHS.into_iter().flat_map(|(from, to)| from.routes_to(to))
    }

    /// The route's name in the history.
    #[must_use]
    pub fn key(self) -> String {
        format!("{}-to-{}", self.source.id(), self.destination.id())
    }

    /// Whether an intention allows the calls. The default policy denies the others.
    #[must_use]
    pub fn is_allowed(self) -> bool {
        self.source.service != self.destination.service
    }

    /// The address at which the source's sidecar accepts the calls.
    #[must_use]
    pub fn upstream(self) -> SocketAddr {
        self.source.address(10 * self.destination.site as u16 + self.destination.service)
    }

    /// The same for the calls between the two datacenters while they are peers.
    pub(super) fn upstream_as_peer(self) -> SocketAddr {
        self.source.address(50 + self.destination.service)
    }

    fn registrations(self) -> Vec<Value> {
        let upstream = |address: SocketAddr, field: &str, place: &str| {
            json!({
                "DestinationName": self.destination.service_name(),
                field: place,
                "LocalBindAddress": HOST,
                "LocalBindPort": address.port(),
                // A busy machine can exceed the default of one second for other datacenters.
                "Config": {"connect_timeout_ms": 10_000},
            })
        };

        let to = self.destination.site.name();
        match (self.source.site, self.destination.site) {
            (Dc1, Dc1) | (Dc2, Dc2) | (Peer, Peer) => vec![upstream(self.upstream(), "Datacenter", "")],
            (Peer, _) | (_, Peer) => vec![upstream(self.upstream(), "DestinationPeer", to)],
            (Dc1, Dc2) | (Dc2, Dc1) => vec![
                upstream(self.upstream(), "Datacenter", to),
                upstream(self.upstream_as_peer(), "DestinationPeer", to),
            ],
        }
    }
}
