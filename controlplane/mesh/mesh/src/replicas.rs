//! Groups the sidecars of a service that differ only in their IDs, addresses and ports. The plans of such replicas have the
//! same notices and change at the same time, so lint and dry runs plan one sidecar of each group.

use std::collections::BTreeMap;
use std::net::IpAddr;

use weft_model::catalog::{ConfigKey, Locality, Proxy, Service, ServiceKind, ServicePort, TransparentProxy, Upstream};
use weft_model::config_entry::{PROXY_DEFAULTS_NAME, ProxyDefaults, ServiceDefaults};
use weft_model::{NodeName, ServiceName};
use weft_state::StateView;

use crate::ProxyId;

/// The number of earlier groups with which a sidecar is compared.
pub const COMPARED_MAX: usize = 64;

/// A registered sidecar or gateway.
#[derive(Clone, Copy, Debug)]
pub struct Replica<'a> {
    pub node: &'a NodeName,
    pub registration: &'a Service,
    /// The service that the proxy represents.
    pub service: &'a ServiceName,
}

/// The inputs of a sidecar's plan that are not in its `Proxy` block, as far as they must be equal among replicas.
#[derive(PartialEq)]
struct Surroundings<'a> {
    locality: Option<Locality>,
    socket_path: &'a str,
    /// The names of the ports; whether each is the default one; whether the application has it.
    ports: Vec<(&'a str, bool, bool)>,
}

/// The addresses that config entries give the listeners of a service's sidecars.
#[derive(Default)]
struct CentralListeners {
    ports: Vec<u16>,
    addresses: Vec<IpAddr>,
    exposes_checks: bool,
}

impl<'a> Replica<'a> {
    pub fn of((node, registration): (&'a NodeName, &'a Service)) -> Option<Self> {
        Some(Self { node, registration, service: registration.proxy_identity()? })
    }

    #[must_use]
    pub fn id(&self) -> ProxyId {
        ProxyId { node: self.node.clone(), id: self.registration.id.clone() }
    }

    /// The `Proxy` block; `None` for a gateway.
    pub fn sidecar(&self) -> Option<&'a Proxy> {
        if self.registration.kind == ServiceKind::ConnectProxy { self.registration.proxy.as_deref() } else { None }
    }

    pub fn locality(&self, view: &StateView<'_>) -> Option<Locality> {
        Locality::read(&self.registration.meta).or_else(|| Locality::read(&view.node(self.node)?.value.meta))
    }

    /// The inputs of a sidecar's plan outside its `Proxy` block, which must be equal within a group of replicas. `None`
    /// if the proxy cannot be grouped: it is a gateway, exposes checks, or has a port or address that may collide with
    /// another of its listeners. `central` has the listeners that config entries add.
    fn surroundings(&self, view: &StateView<'_>, central: &CentralListeners) -> Option<Surroundings<'a>> {
        let registration = self.registration;
        let proxy = self.sidecar()?;

        let named = registration.ports.iter().filter(|port| !port.default).map(|port| port.port);
        let of_upstreams = proxy.upstreams.iter().map(|upstream| upstream.local_bind_port).filter(|port| *port != 0);
        let mut ports: Vec<_> = named.chain([registration.port]).chain(of_upstreams).collect();
        ports.sort_unstable();
        let exposed = proxy.expose.paths.iter().map(|path| path.listener_port);
        let transparent = proxy.transparent_proxy.as_ref().map(TransparentProxy::port);
        let mut fixed = exposed.chain(transparent).chain(bind_port(&proxy.config)).chain(central.ports.iter().copied());
        if central.exposes_checks
            || proxy.expose.checks
            || ports.windows(2).any(|pair| pair[0] == pair[1])
            || fixed.any(|port| ports.binary_search(&port).is_ok())
            || central.addresses.iter().any(|ip| *ip == registration.address.parse().unwrap_or(IpAddr::from([0; 4])))
        {
            return None;
        }

        let application =
            registration.ports.first().and_then(|_| view.own_service(self.node, &proxy.destination_service_id));
        let is_served = |port: &ServicePort| {
            application.as_ref().is_some_and(|application| application.value.port_named(&port.name).is_some())
        };
        let ports = registration.ports.iter().map(|port| (port.name.as_str(), port.default, is_served(port))).collect();
        Some(Surroundings { locality: self.locality(view), socket_path: &registration.socket_path, ports })
    }
}

impl CentralListeners {
    fn of(views: &[&StateView<'_>], service: &ServiceName) -> Self {
        let mut central = Self { ports: vec![0, TransparentProxy::PORT], ..Self::default() };
        for view in views {
            let service_settings = view
                .document::<ServiceDefaults>(service.as_str())
                .map(|defaults| (&defaults.expose, &defaults.transparent_proxy));
            let global = view.document::<ProxyDefaults>(PROXY_DEFAULTS_NAME);
            let global_settings = global.map(|defaults| (&defaults.expose, &defaults.transparent_proxy));
            for (expose, transparent) in service_settings.into_iter().chain(global_settings) {
                central.exposes_checks |= expose.checks;
                central.ports.extend(expose.paths.iter().map(|path| path.listener_port));
                central.ports.extend(transparent.as_ref().map(TransparentProxy::port));
            }

            let Some(global) = global else { continue };
            central.ports.extend(bind_port(&global.config));
            let bind_address = ConfigKey::BindAddress.get(&global.config).and_then(|value| value.as_str());
            central.addresses.extend(bind_address.and_then(|address| address.parse::<IpAddr>().ok()));
        }
        central
    }
}

fn bind_port(config: &serde_json::Map<String, serde_json::Value>) -> Option<u16> {
    ConfigKey::BindPort.port(config)
}

/// Groups the sidecars that differ only in IDs, addresses and ports, so that planning one of each group is enough. The
/// groups are sorted by service, and each gateway is a group of its own. `views` must not be empty; they have the same
/// catalog, and may have different config entries.
pub fn groups<'a>(views: &[&StateView<'_>], proxies: impl Iterator<Item = Replica<'a>>) -> Vec<Vec<Replica<'a>>> {
    let mut by_service = BTreeMap::<_, Vec<Replica<'a>>>::new();
    for proxy in proxies {
        by_service.entry(proxy.service).or_default().push(proxy);
    }

    let mut finished = Vec::new();
    for (service, proxies) in by_service {
        let central = CentralListeners::of(views, service);
        let mut groups: Vec<(Surroundings<'a>, &Proxy, Vec<Replica<'a>>)> = Vec::new();
        for proxy in proxies {
            let Some((surroundings, block)) = proxy.surroundings(views[0], &central).zip(proxy.sidecar()) else {
                finished.push(vec![proxy]);
                continue;
            };

            // Compare only with the latest groups, so that the work stays linear.
            let mut recent = groups.iter_mut().rev().take(COMPARED_MAX);
            match recent.find(|(group_surroundings, group_block, _)| {
                *group_surroundings == surroundings && is_alike(block, group_block)
            }) {
                Some((.., group)) => group.push(proxy),
                None => groups.push((surroundings, block, vec![proxy])),
            }
        }
        finished.extend(groups.into_iter().map(|(.., group)| group));
    }
    finished
}

/// The `Proxy` blocks of all sidecars, without most of those that repeat the upstreams of another sidecar of their service.
pub(crate) fn with_distinct_upstreams<'a>(view: &StateView<'a>) -> impl Iterator<Item = &'a Proxy> + use<'a> {
    let mut last = BTreeMap::new();
    let sidecars = view.registrations().filter_map(|registration| Replica::of(registration)?.sidecar());
    sidecars.filter(move |&proxy| {
        !proxy.upstreams.is_empty()
            && last.insert(&proxy.destination_service_name, proxy).is_none_or(|other| !has_same_upstreams(proxy, other))
    })
}

fn is_alike(left: &Proxy, right: &Proxy) -> bool {
    let application = |proxy: &Proxy| (proxy.local_service_port == 0, proxy.local_service_socket_path.is_empty());
    calls_alike(left, right)
        && has_same_upstreams(left, right)
        && left.expose == right.expose
        && application(left) == application(right)
}

/// Whether two sidecars have the same settings for the services that their upstreams do not name.
pub fn calls_alike(left: &Proxy, right: &Proxy) -> bool {
    // The pattern names every field, so that a new one cannot be left out.
    let Proxy {
        destination_service_name: _,
        destination_service_id: _,
        local_service_address: _,
        local_service_port: _,
        local_service_socket_path: _,
        upstreams: _,
        expose: _,
        mode,
        transparent_proxy,
        config,
        mesh_gateway,
        access_logs,
        envoy_extensions,
    } = left;
    (mode, transparent_proxy, config) == (&right.mode, &right.transparent_proxy, &right.config)
        && (mesh_gateway, access_logs, envoy_extensions)
            == (&right.mesh_gateway, &right.access_logs, &right.envoy_extensions)
}

pub(crate) fn has_same_upstreams(left: &Proxy, right: &Proxy) -> bool {
    let is_same = |(left, right): (&Upstream, &Upstream)| match (left.local_bind_port, right.local_bind_port) {
        (port @ 1.., local_bind_port @ 1..) if port != local_bind_port => {
            Upstream { local_bind_port, ..left.clone() } == *right
        }
        _ => left == right,
    };
    left.upstreams.len() == right.upstreams.len() && left.upstreams.iter().zip(&right.upstreams).all(is_same)
}
