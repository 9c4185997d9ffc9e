//! `Connect.SidecarService`: a nested service definition, whose defaults come from the outer service definition.

use std::net::Ipv6Addr;

use super::validate::META_PAIRS_MAX;
use super::{CheckBody, ServiceDefinition};
use crate::catalog::{ConfigKey, Node, Proxy, Service, ServiceKind, ServicePort, find_port, settle_ports};
use crate::faults::Faults;
use crate::names::ServiceId;
use crate::time::GoDuration;

/// The name of the default check of a sidecar's port.
pub const LISTENING_CHECK: &str = "Connect Sidecar Listening";

/// The key in the metadata of a sidecar whose application only calls others. With the value `true`, it gets no calls.
pub const OUTBOUND_ONLY: &str = "weft-outbound-only";

/// The suffix that sidecar proxies add to the id and name of their service.
pub const SIDECAR_SUFFIX: &str = "-sidecar-proxy";

/// The id of the sidecar proxy that is registered with `parent`.
#[must_use]
pub fn sidecar_id(parent: &ServiceId) -> ServiceId {
    format!("{parent}{SIDECAR_SUFFIX}").into()
}

/// Removes the nested sidecar definition from `parent` and fills in its defaults. Returns the sidecar definition with
/// the id of the parent.
pub(super) fn take(
    parent: &mut ServiceDefinition,
    node: &Node,
    faults: &mut Faults,
) -> Option<(ServiceDefinition, ServiceId)> {
    let mut sidecar = *parent.connect.as_mut()?.sidecar_service.take()?;
    if !sidecar.id.is_empty() {
        faults.list("A SidecarService cannot specify an ID as this is managed by the agent");
    }
    if sidecar.connect.as_ref().is_some_and(|connect| connect.sidecar_service.is_some()) {
        faults.list("A SidecarService cannot have a nested SidecarService");
    }

    let parent_id = parent.local_id();
    sidecar.id = sidecar_id(&parent_id).as_str().to_owned();
    sidecar.kind = ServiceKind::ConnectProxy;
    if sidecar.name.is_empty() {
        sidecar.name = format!("{}{SIDECAR_SUFFIX}", parent.name).into();
    }
    inherit(&mut sidecar, parent);
    fill_ports(&mut sidecar, parent, faults);

    let proxy = sidecar.proxy.get_or_insert_with(Proxy::default);
    fill_proxy(proxy, parent, &parent_id);
    let has_no_port = proxy.has_no_application_port();

    // Callers reach a sidecar without an address at that of its node, so it must listen on IPv6 if the node does.
    if sidecar.address.is_empty() && node.address.parse::<Ipv6Addr>().is_ok() {
        proxy.config.entry(ConfigKey::ListenIpv6.as_str()).or_insert(true.into());
    }

    if sidecar.check.is_none() && sidecar.checks.is_empty() {
        sidecar.checks = default_checks(&sidecar, &parent_id);
        if has_no_port {
            make_outbound_only(&mut sidecar);
        }
    }
    Some((sidecar, parent_id))
}

/// The sidecar of a service without a port has no public listener, so the check of that could never pass. A sidecar that
/// names its own port is meant to get calls, and keeps the check that shows the mistake.
fn make_outbound_only(sidecar: &mut ServiceDefinition) {
    if sidecar.port == 0 && sidecar.meta.len() < META_PAIRS_MAX && !sidecar.meta.contains_key(OUTBOUND_ONLY) {
        sidecar.meta.insert(OUTBOUND_ONLY.to_owned(), "true".to_owned());
    }
    if sidecar.meta.get(OUTBOUND_ONLY).is_none_or(|value| value != "true") {
        return;
    }

    sidecar.checks.retain(|check| check.name != LISTENING_CHECK);
    // The alias keeps the ID that it has as the second of two checks.
    for alias in &mut sidecar.checks {
        alias.check_id = format!("service:{}:2", sidecar.id);
    }
}

impl Proxy {
    /// Whether the proxy has neither a port nor a socket at which it could call its application.
    #[must_use]
    pub fn has_no_application_port(&self) -> bool {
        self.local_service_port == 0 && self.local_service_socket_path.is_empty()
    }
}

impl Service {
    /// Whether this is a sidecar that gets no calls.
    #[must_use]
    pub fn is_outbound_only(&self) -> bool {
        self.meta.get(OUTBOUND_ONLY).is_some_and(|value| value == "true")
    }
}

fn inherit(sidecar: &mut ServiceDefinition, parent: &ServiceDefinition) {
    if sidecar.address.is_empty() {
        sidecar.address.clone_from(&parent.address);
    }
    if sidecar.tags.is_empty() {
        sidecar.tags.clone_from(&parent.tags);
    }
    if sidecar.meta.is_empty() {
        sidecar.meta.clone_from(&parent.meta);
    }
    if sidecar.locality.is_none() {
        sidecar.locality.clone_from(&parent.locality);
    }
    if sidecar.token.is_empty() {
        sidecar.token.clone_from(&parent.token);
    }
}

/// Gives the sidecar a public listener for each port of its service. Those without a number get a free one later.
fn fill_ports(sidecar: &mut ServiceDefinition, parent: &ServiceDefinition, faults: &mut Faults) {
    let given = std::mem::take(&mut sidecar.ports);
    for port in &given {
        if !parent.ports.iter().any(|own| own.name.eq_ignore_ascii_case(&port.name)) {
            faults.add("connect.sidecar_service.ports", format!("the service has no port {:?}", port.name));
        }
    }
    let own = |port: &ServicePort| ServicePort { port: find_port(&given, &port.name).unwrap_or(0), ..port.clone() };
    sidecar.ports = parent.ports.iter().map(own).collect();
    settle_ports(&mut sidecar.port, &mut sidecar.ports, false, faults);
}

fn fill_proxy(proxy: &mut Proxy, parent: &ServiceDefinition, parent_id: &ServiceId) {
    if proxy.destination_service_name.is_empty() {
        proxy.destination_service_name = parent.name.clone();
    }
    if proxy.destination_service_id.is_empty() {
        proxy.destination_service_id = parent_id.clone();
    }
    if proxy.local_service_socket_path.is_empty() {
        if proxy.local_service_address.is_empty() {
            "127.0.0.1".clone_into(&mut proxy.local_service_address);
        }
        if proxy.local_service_port == 0 {
            proxy.local_service_port = parent.port;
        }
    }
}

/// A TCP check of the sidecar proxy's port and an alias check of its service instance. A port that is still 0 here is
/// replaced in the check when a free port is assigned.
fn default_checks(sidecar: &ServiceDefinition, parent_id: &ServiceId) -> Vec<CheckBody> {
    let address = match sidecar.address.as_str() {
        "" => "127.0.0.1".to_owned(),
        ipv6 if ipv6.parse::<Ipv6Addr>().is_ok() => format!("[{ipv6}]"),
        other => other.to_owned(),
    };
    vec![
        CheckBody {
            name: LISTENING_CHECK.into(),
            tcp: format!("{address}:{}", sidecar.port),
            interval: GoDuration::from_secs(10),
            ..CheckBody::default()
        },
        CheckBody {
            name: format!("Connect Sidecar Aliasing {parent_id}"),
            alias_service: parent_id.as_str().to_owned(),
            ..CheckBody::default()
        },
    ]
}
