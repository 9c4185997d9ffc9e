//! `Expose.Checks`: the HTTP and gRPC checks that an agent sends through the sidecar of their service, and their ports.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use weft_model::catalog::{ExposePath, Service, ServiceKind};
use weft_model::discovery_chain::digest;
use weft_model::health::Check;
use weft_model::{CheckId, NodeName, ServiceId};
use weft_state::{Instance, StateView};

use crate::effective;

/// Consul's default range.
pub const PORTS: RangeInclusive<u16> = 21500..=21755;

/// A check that passes a sidecar.
#[derive(Clone, Debug, PartialEq)]
pub struct ExposedCheck {
    pub check: CheckId,
    pub sidecar: ServiceId,
    /// The error says why the agent calls the application itself.
    pub path: Result<ExposePath, &'static str>,
}

/// Assigns listener ports to the HTTP and gRPC checks of a node whose sidecars set `Expose.Checks`. A hash of the
/// check's ID chooses the port, so that it stays the same when other checks come and go. On a collision, the older
/// check gets the port and the newer one the next free port.
#[must_use]
pub fn of_node(view: &StateView<'_>, node: &NodeName) -> Vec<ExposedCheck> {
    // Find the ports that are in use, and the sidecars that expose the checks of their application.
    let services = view.node_services(node);
    let mut sidecars = BTreeMap::new();
    let mut taken = BTreeSet::new();
    for service in services.iter().map(|service| &*service.value) {
        taken.insert(service.port);
        if service.kind == ServiceKind::ConnectProxy {
            let proxy = effective::proxy(view, service);
            taken.extend(proxy.expose.paths.iter().map(|path| path.listener_port));
            taken.extend(proxy.upstreams.iter().map(|upstream| upstream.local_bind_port));
            if proxy.expose.checks && !proxy.destination_service_id.is_empty() {
                sidecars.insert(proxy.destination_service_id, &service.id);
            }
        }
    }

    let mut checks = view.node_checks(node);
    checks.sort_by_key(|check| check.create_index);
    let mut exposed = Vec::new();
    for check in checks.iter().map(|check| &*check.value).filter(|check| is_request(check)) {
        if let Some(&sidecar) = sidecars.get(&check.service_id) {
            let path = with_free_port(check, &mut taken);
            exposed.push(ExposedCheck { check: check.id.clone(), sidecar: sidecar.clone(), path });
        }
    }
    exposed
}

/// The path of a check, exposed on the first free port from the one that its ID chooses. Adds the port to `taken`.
fn with_free_port(check: &Check, taken: &mut BTreeSet<u16>) -> Result<ExposePath, &'static str> {
    let path = path(check).ok_or("the check uses TLS, or has no valid port")?;
    let first = usize::from_str_radix(&digest(check.id.as_str()), 16).unwrap_or_default() % PORTS.len();
    let free = PORTS.cycle().skip(first).take(PORTS.len()).find(|port| taken.insert(*port));
    Ok(ExposePath { listener_port: free.ok_or("all ports from 21500 to 21755 are in use")?, ..path })
}

/// The sidecar that could expose a check.
#[must_use]
pub fn sidecar(view: &StateView<'_>, check: &Check) -> Option<Instance> {
    if !is_request(check) {
        return None;
    }

    let represents = |proxy: &Service| {
        proxy.proxy.as_ref().is_some_and(|settings| settings.destination_service_id == check.service_id)
    };
    let is_sidecar = |proxy: &Instance| proxy.node.value.name == check.node && represents(&proxy.service.value);

    // Most sidecars have this ID, which saves the search among all instances.
    let usual_id = format!("{}-sidecar-proxy", check.service_id);
    let by_id = view.instance(&check.node, &usual_id.as_str().into()).filter(is_sidecar);
    by_id.or_else(|| view.connect_instances(&check.service_name).into_iter().find(is_sidecar))
}

/// The `host:port` at which a sidecar takes the requests of a check; `None` if the check is not exposed.
#[must_use]
pub fn address(view: &StateView<'_>, check: &Check) -> Option<String> {
    let Instance { node, service, .. } =
        sidecar(view, check).filter(|sidecar| effective::proxy(view, &sidecar.service.value).expose.checks)?;
    let port =
        of_node(view, &check.node).into_iter().find(|exposed| exposed.check == check.id)?.path.ok()?.listener_port;
    let host = if service.value.address.is_empty() { &node.value.address } else { &service.value.address };
    Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

/// Splits a URL without TLS into its `host:port`, and its path with the query.
#[must_use]
pub fn split_url(url: &str) -> Option<(&str, &str)> {
    let (_, rest) = url.split_once("://").filter(|(scheme, _)| scheme.eq_ignore_ascii_case("http"))?;
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    Some((authority.rsplit('@').next()?, path))
}

fn is_request(check: &Check) -> bool {
    !check.definition_public && matches!(check.kind.as_str(), "http" | "grpc")
}

/// The path, port and protocol that an HTTP or gRPC check calls; `None` if it uses TLS or has no valid port.
fn path(check: &Check) -> Option<ExposePath> {
    let definition = &*check.definition;
    let (authority, path, protocol) = if check.kind == "grpc" {
        if definition.grpc_use_tls {
            return None;
        }
        let authority = definition.grpc.split('/').next()?;
        (authority, "/grpc.health.v1.Health/Check", "http2")
    } else {
        let (authority, rest) = split_url(&definition.http)?;
        (authority, rest.split(['?', '#']).next().filter(|path| !path.is_empty()).unwrap_or("/"), "http")
    };

    // The colons of a bracketed IPv6 address do not begin a port.
    let port = match authority.rsplit_once(':') {
        Some((_, port)) if !authority.ends_with(']') => port,
        Some(_) | None => "80",
    };
    Some(ExposePath {
        listener_port: 0,
        path: path.to_owned(),
        local_path_port: port.parse().ok()?,
        protocol: protocol.to_owned(),
        parsed_from_check: true,
    })
}
