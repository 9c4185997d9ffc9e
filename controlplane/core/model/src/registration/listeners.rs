//! Finds address conflicts between the listeners of a sidecar proxy and its application. Envoy does not fail if two
//! listeners have the same address: it sets `SO_REUSEPORT`, so each would get some of the other's connections.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use crate::catalog::{
    ConfigKey, Proxy, Service, ServiceKind, ServicePort, TransparentProxy, Upstream, as_whole_number,
};

/// A listener of a sidecar proxy or its application, with its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The listener's name in error messages: `the public listener`, `upstream api`.
    pub what: String,
    pub place: Place,
}

/// The address of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// An IP address and a port other than 0.
    Tcp { ip: IpAddr, port: u16 },
    /// The path of a Unix domain socket.
    Socket(String),
}

impl Place {
    /// The TCP port of the listener. `None` for a Unix domain socket.
    #[must_use]
    pub fn port(&self) -> Option<u16> {
        match self {
            Self::Tcp { port, .. } => Some(*port),
            Self::Socket(_) => None,
        }
    }

    /// The same IP address with this port.
    fn with_port(&self, port: u16) -> Self {
        match self {
            Self::Tcp { ip, .. } => Self::Tcp { ip: *ip, port },
            Self::Socket(_) => self.clone(),
        }
    }

    fn tcp(address: &str, port: u16) -> Option<Self> {
        let ip = if address == "localhost" { Ipv4Addr::LOCALHOST.into() } else { address.parse().ok()? };
        (port != 0).then_some(Self::Tcp { ip, port })
    }

    /// Whether the addresses of two listeners conflict. A wildcard address conflicts with all addresses, also those of
    /// the other address family, because callers may use `localhost`, which can be either family.
    #[must_use]
    pub fn meets(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Tcp { ip: one, port }, Self::Tcp { ip: two, port: other }) => {
                let one = one.to_canonical();
                let two = two.to_canonical();
                port == other && (one == two || one.is_unspecified() || two.is_unspecified())
            }
            (Self::Socket(one), Self::Socket(two)) => one == two,
            (Self::Tcp { .. }, Self::Socket(_)) | (Self::Socket(_), Self::Tcp { .. }) => false,
        }
    }
}

/// Values by the address of a listener, for the search of conflicts.
#[derive(Debug)]
pub struct ByPlace<T>(BTreeMap<(u16, String), Vec<(Place, T)>>);

impl<T> Default for ByPlace<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> ByPlace<T> {
    pub fn insert(&mut self, place: Place, value: T) {
        self.0.entry(Self::key(&place)).or_default().push((place, value));
    }

    /// The values whose address conflicts with `place`, in the order of their insertion.
    pub fn meeting(&self, place: &Place) -> impl Iterator<Item = &T> {
        let near = self.0.get(&Self::key(place)).into_iter().flatten();
        near.filter(move |(other, _)| other.meets(place)).map(|(_, value)| value)
    }

    fn key(place: &Place) -> (u16, String) {
        match place {
            Place::Tcp { port, .. } => (*port, String::new()),
            Place::Socket(path) => (0, path.clone()),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { ip: IpAddr::V6(ip), port } => write!(f, "[{ip}]:{port}"),
            Self::Tcp { ip, port } => write!(f, "{ip}:{port}"),
            Self::Socket(path) => f.write_str(path),
        }
    }
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.what, self.place)
    }
}

/// The listeners of a sidecar proxy: the public one and one for each upstream. Listeners whose address is not assigned
/// yet or invalid are left out.
#[must_use]
pub fn of_sidecar(service: &Service) -> Vec<Listener> {
    if service.kind != ServiceKind::ConnectProxy {
        return Vec::new();
    }
    let Some(proxy) = service.proxy.as_deref() else { return Vec::new() };

    let mut listeners = Vec::new();
    if let Some(place) = public(service, proxy) {
        listeners.push(Listener { what: "the public listener".into(), place });
    }
    for port in service.ports.iter().filter(|port| !port.default) {
        if let Some(place) = Place::tcp(bind_address(service, proxy), port.port) {
            listeners.push(Listener { what: format!("the public listener of port {}", port.name), place });
        }
    }

    // Upstreams with server names share one listener for each address.
    let mut shared = BTreeSet::new();
    for upstream in &proxy.upstreams {
        let needs_listener =
            upstream.server_names().is_empty() || shared.insert((upstream.bind_address(), upstream.local_bind_port));
        if needs_listener && let Some(place) = upstream_place(upstream) {
            listeners.push(Listener { what: format!("upstream {}", upstream.destination_name), place });
        }
    }

    if proxy.is_transparent() {
        let place = Place::Tcp { ip: Ipv4Addr::LOCALHOST.into(), port: transparent_port(proxy) };
        listeners.push(Listener { what: "the listener for redirected connections".into(), place });
    }
    listeners
}

fn upstream_place(upstream: &Upstream) -> Option<Place> {
    match upstream.local_bind_socket_path.as_str() {
        "" => Place::tcp(upstream.bind_address(), upstream.local_bind_port),
        path => Some(Place::Socket(path.to_owned())),
    }
}

/// The ports that the listeners of a sidecar proxy possibly use; 0 for a Unix domain socket.
pub fn possible_ports(service: &Service) -> impl Iterator<Item = u16> {
    service.proxy.iter().flat_map(move |proxy| {
        let of_upstreams = proxy.upstreams.iter().map(|upstream| upstream.local_bind_port);
        let mut sockets =
            proxy.upstreams.iter().map(|upstream| &upstream.local_bind_socket_path).chain([&service.socket_path]);
        let socket = sockets.any(|path| !path.is_empty()).then_some(0);

        let transparent = proxy.is_transparent().then(|| transparent_port(proxy));
        service.port_numbers().chain(of_upstreams).chain(bind_port(proxy)).chain(transparent).chain(socket)
    })
}

fn transparent_port(proxy: &Proxy) -> u16 {
    proxy.transparent_proxy.as_ref().map_or(TransparentProxy::PORT, TransparentProxy::port)
}

/// Two listeners with conflicting addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Clash(pub Listener, pub Listener);

impl fmt::Display for Clash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} and {} cannot listen on the same address: give one of them another port", self.0, self.1)
    }
}

/// The first address conflict between the listeners of a sidecar proxy and its application, which also has these ports.
#[must_use]
pub fn clash(service: &Service, named: &[ServicePort]) -> Option<Clash> {
    let listeners = of_sidecar(service);
    if listeners.is_empty() {
        return None;
    }

    let mut by_place = ByPlace::default();
    if let Some(application) = service.proxy.as_deref().and_then(application) {
        for port in named.iter().filter(|port| !port.default && port.port != 0) {
            let what = format!("port {} of {}", port.name, application.what);
            let place = application.place.with_port(port.port);
            by_place.insert(place.clone(), Listener { what, place });
        }
        by_place.insert(application.place.clone(), application);
    }

    for listener in listeners {
        let earlier = by_place.meeting(&listener.place).next().cloned();
        if let Some(earlier) = earlier {
            return Some(Clash(listener, earlier));
        }
        by_place.insert(listener.place.clone(), listener);
    }
    None
}

fn public(service: &Service, proxy: &Proxy) -> Option<Place> {
    if !service.socket_path.is_empty() && service.port == 0 {
        return Some(Place::Socket(service.socket_path.clone()));
    }
    Place::tcp(bind_address(service, proxy), bind_port(proxy).unwrap_or(service.port))
}

fn bind_port(proxy: &Proxy) -> Option<u16> {
    let port = ConfigKey::BindPort.get(&proxy.config).and_then(as_whole_number)?;
    u16::try_from(port).ok().filter(|port| *port != 0)
}

/// The address of a sidecar proxy's public listener. A host name counts as the wildcard address, because it is not
/// resolved here.
fn bind_address<'a>(service: &'a Service, proxy: &'a Proxy) -> &'a str {
    let configured = ConfigKey::BindAddress.get(&proxy.config).and_then(serde_json::Value::as_str);
    let address = configured.filter(|address| !address.is_empty()).unwrap_or(&service.address);
    if address.parse::<IpAddr>().is_ok() { address } else { "0.0.0.0" }
}

/// The application's listener, if its address shows that it runs on the same host as the sidecar proxy.
fn application(proxy: &Proxy) -> Option<Listener> {
    let place = match proxy.local_service_socket_path.as_str() {
        "" => Place::tcp(&proxy.local_service_address, proxy.local_service_port)?,
        path => Place::Socket(path.to_owned()),
    };
    let is_here = match &place {
        Place::Tcp { ip, .. } => ip.to_canonical().is_loopback(),
        Place::Socket(_) => true,
    };
    is_here.then(|| Listener { what: format!("the application {}", proxy.destination_service_name), place })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn place(text: &str) -> Place {
        let at: std::net::SocketAddr = text.parse().unwrap();
        Place::Tcp { ip: at.ip(), port: at.port() }
    }

    #[test]
    fn a_wildcard_address_conflicts_with_specific_addresses() {
        for (one, other, meets) in [
            ("0.0.0.0:1", "127.0.0.1:1", true),
            ("[::]:1", "[::1]:1", true),
            ("[::]:1", "127.0.0.1:1", true),
            ("0.0.0.0:1", "[::1]:1", true),
            ("[::ffff:127.0.0.1]:1", "127.0.0.1:1", true),
            ("[::ffff:0.0.0.0]:1", "10.0.0.1:1", true),
            ("127.0.0.1:1", "127.0.0.2:1", false),
            ("127.0.0.1:1", "[::1]:1", false),
            ("0.0.0.0:1", "127.0.0.1:2", false),
        ] {
            assert_eq!(place(one).meets(&place(other)), meets, "{one} {other}");
            assert_eq!(place(other).meets(&place(one)), meets, "{other} {one}");
        }
    }
}
