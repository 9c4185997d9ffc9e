//! HTTP paths of the application that anybody can call through the sidecar, without a certificate: for health checks
//! and metrics.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use weft_model::catalog::REDIRECTED_PORTS_META;
use weft_model::catalog::{ExposePath, Proxy, Service};
use weft_model::config_entry::Protocol;
use weft_model::discovery_chain::digest;
use weft_state::StateView;

use super::gateway::Gateway;
use super::{ListenerForm, Part, Plan, Source};
use crate::address::{Bind, Local};
use crate::routing::DefaultTimeout;
use crate::{Mesh, names};

/// A listener for some paths. It answers requests for other paths with status 404.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ExposedPort {
    pub bind: Bind,
    /// The listener depends only on this path, so that the others come and go without closing a connection.
    pub first: ExposedPath,
    pub others: Vec<ExposedPath>,
    pub form: ListenerForm,
    pub default_timeout: DefaultTimeout,
    /// The addresses from which clients may connect, besides loopback; `None`: all.
    pub sources: Option<BTreeSet<IpAddr>>,
    /// The address from which the proxy connects to an application on 127.0.0.1.
    pub source: Source,
}

/// A path that can be called.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ExposedPath {
    pub path: String,
    /// The protocol of the application, `http` or `http2`.
    pub protocol: Protocol,
    /// The address of the application.
    pub local: Local,
}

impl ExposedPort {
    /// The name of the listener and of its route table.
    #[must_use]
    pub fn name(&self) -> String {
        names::exposed_listener(&self.first.path, &self.bind)
    }

    /// Each path with the name of its cluster.
    pub fn clusters(&self) -> impl Iterator<Item = (String, &ExposedPath)> {
        let others = self.others.iter().map(|other| (format!("{}_{}", self.name(), digest(&other.path)), other));
        std::iter::once((self.name(), &self.first)).chain(others)
    }

    /// Adds the path of another listener on the same address.
    fn merge(&mut self, other: Self) -> Result<(), String> {
        if other.sources != self.sources {
            return Err(format!("the port of {} is open to other clients", self.first.path));
        }
        let known = std::iter::once(&self.first).chain(&self.others).find(|known| known.path == other.first.path);
        match known.map(|known| *known == other.first) {
            Some(true) => {}
            Some(false) => return Err("an earlier item has the same Path and ListenerPort".to_owned()),
            None => self.others.push(other.first),
        }
        Ok(())
    }
}

/// Adds the listeners of the exposed paths to the plan of a proxy. `proxy` is the effective configuration.
///
/// Adds nothing if the plan has no public listener.
pub(super) fn add(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    sidecar: &Service,
    proxy: &Proxy,
    form: ListenerForm,
) {
    // The listeners have the IP address of the public listener.
    let public = plan.parts.iter().find_map(|part| {
        let Part::Inbound(inbound) = part.inner() else { return None };
        Some(inbound.bind.clone())
    });
    let ip = match public {
        // These listeners have one address, and the kubelet calls the first one of a pod.
        Some(Bind::Tcp { ip, .. }) if ip.is_unspecified() && sidecar.meta.contains_key(REDIRECTED_PORTS_META) => {
            sidecar.address.parse().ok().filter(IpAddr::is_ipv6).unwrap_or(ip)
        }
        Some(Bind::Tcp { ip, .. }) => ip,
        Some(Bind::Pipe { .. }) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        None => return,
    };

    let mut paths: Vec<_> = proxy.expose.paths.iter().map(|path| (path.clone(), None)).collect();
    if proxy.expose.checks {
        paths.extend(of_checks(plan, mesh, view, sidecar));
    }
    add_paths(plan, view, paths, proxy, ip, form);
}

/// Adds the listeners of the paths in a gateway's own registration, such as that of its metrics. Envoy has
/// `envoy_prometheus_bind_addr` for that, and an upgrade must not open a port of a running gateway.
pub(super) fn add_to_gateway(plan: &mut Plan, view: &StateView<'_>, gateway: &Gateway<'_>) {
    let Some(proxy) = gateway.service.proxy.as_deref().filter(|proxy| !proxy.expose.paths.is_empty()) else { return };
    if gateway.form != ListenerForm::BuiltInProxy {
        // Lint plans for Envoy, but the Kubernetes controller gives paths only to pods with the built-in proxy.
        if !gateway.service.meta.contains_key("pod-uid") {
            plan.notice(&gateway.about, "Expose.Paths has no effect if Envoy runs the gateway");
        }
    } else if let Some(address) = gateway.addresses.first() {
        let paths = proxy.expose.paths.iter().map(|path| (path.clone(), None)).collect();
        add_paths(plan, view, paths, proxy, address.ip, gateway.form);
    }
}

/// Adds one listener for each port of the exposed paths. Each path comes with the addresses that may call it; `None`
/// means all. An invalid path is left out with a notice.
fn add_paths(
    plan: &mut Plan,
    view: &StateView<'_>,
    paths: Vec<(ExposePath, Option<BTreeSet<IpAddr>>)>,
    proxy: &Proxy,
    ip: IpAddr,
    form: ListenerForm,
) {
    let mut ports = BTreeMap::<u16, ExposedPort>::new();
    let source = if plan.registration.kind.is_gateway() { Source::Localhost } else { Source::of_exposed(view, proxy) };

    for (path, sources) in paths {
        let added = exposed(&path, proxy).and_then(|first| {
            let bind = Bind::Tcp { ip, port: path.listener_port };
            let default_timeout = DefaultTimeout::of(view);
            plan.check_bind(&bind)?;

            // Paths with the same port share a listener.
            let port = ExposedPort { bind, first, others: Vec::new(), form, default_timeout, sources, source };
            match ports.entry(path.listener_port) {
                Entry::Occupied(mut known) => known.get_mut().merge(port)?,
                Entry::Vacant(free) => _ = free.insert(port),
            }
            Ok(())
        });
        if let Err(reason) = added {
            plan.notice(format!("exposed path {}", path.path), format!("{reason}; the path is not exposed"));
        }
    }

    plan.parts.extend(ports.into_values().map(|port| Part::Exposed(Arc::new(port))));
}

/// The paths of the application's checks, which only the machine of the agent may call.
fn of_checks(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    sidecar: &Service,
) -> Vec<(ExposePath, Option<BTreeSet<IpAddr>>)> {
    let node = view.node(&plan.proxy.node);
    let addresses = node.iter().map(|node| &node.value.address).chain([&sidecar.address]);
    let sources: BTreeSet<IpAddr> = addresses.filter_map(|address| address.parse().ok()).collect();
    let mut paths = Vec::new();
    for exposed in mesh.exposed_checks(view, &plan.proxy.node).value.iter().filter(|check| check.sidecar == sidecar.id)
    {
        match exposed.path.clone() {
            Ok(path) => paths.push((path, Some(sources.clone()))),
            Err(why) => plan.notice(format!("check {}", exposed.check), format!("{why}; the check is not exposed")),
        }
    }
    paths
}

fn exposed(path: &ExposePath, proxy: &Proxy) -> Result<ExposedPath, String> {
    if path.listener_port == 0 {
        return Err("ListenerPort is not set".into());
    }
    if !path.path.starts_with('/') {
        return Err("the path does not begin with '/'".into());
    }
    let port = if path.local_path_port == 0 { proxy.local_service_port } else { path.local_path_port };
    if port == 0 {
        return Err("LocalPathPort is not set".into());
    }
    let host = if proxy.local_service_address.is_empty() { "127.0.0.1" } else { &proxy.local_service_address };
    Ok(ExposedPath {
        path: path.path.clone(),
        protocol: if path.protocol == "http2" { Protocol::Http2 } else { Protocol::Http },
        local: Local::Tcp { host: host.to_owned(), port },
    })
}
