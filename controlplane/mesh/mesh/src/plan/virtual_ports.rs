//! The filter chains for the `Ports` of a resolver. A chain belongs to one port of one name, whatever its backends are, so
//! that open connections survive a change of the backends, and their requests follow it.

use std::sync::Arc;

use weft_model::catalog::{Proxy, Service, Upstream};
use weft_model::config_entry::{Backend, Protocol, ServiceResolver, VirtualPort};
use weft_model::discovery_chain::Target;
use weft_names::stats;
use weft_state::{MeshDestination, StateView};

use super::outbound::NamedChain;
use super::transparent::{Access, SidecarContext, upstream};
use super::{Plan, TransparentChain, TransparentListener, detection, outbound};
use crate::effective::protocol_in;

impl TransparentListener {
    /// Adds a filter chain for each of a resolver's `Ports` at the destination's manually assigned virtual IPs
    /// (`chosen_ips`), such as the cluster IP of a Kubernetes Service. Closes all other ports of these addresses.
    pub(super) fn add_ports(
        &mut self,
        plan: &mut Plan,
        context: SidecarContext<'_>,
        access: &Access<'_>,
        destination: &MeshDestination,
        resolver: &ServiceResolver,
    ) {
        // A proxy with all destinations may not call most Services. If all backends of all ports are denied, one rule
        // for each address is enough.
        let is_denied = |backend: &Backend| {
            backend.port != 0 && !backend.service.is_empty() && !access.reaches(&(&backend.service).into())
        };
        let is_closed = |port: &VirtualPort| !port.backends.is_empty() && port.backends.iter().all(is_denied);
        if access.is_for_all && resolver.ports.iter().all(is_closed) {
            for ip in &destination.chosen_ips {
                self.deny(access, *ip, None, || Protocol::Tcp);
            }
            return;
        }

        // Close the addresses by default. The chains of single ports take precedence.
        self.refuse(destination);
        if !destination.chosen_ips.is_empty() {
            for port in &resolver.ports {
                self.add_port(plan, context, access, destination, resolver, port);
            }
        }
    }

    /// Adds the filter chain for one port at the assigned addresses of a destination. Denies the port instead if the
    /// application may call none of its targets.
    fn add_port(
        &mut self,
        plan: &mut Plan,
        context: SidecarContext<'_>,
        access: &Access<'_>,
        destination: &MeshDestination,
        resolver: &ServiceResolver,
        port: &VirtualPort,
    ) {
        let SidecarContext { mesh, view, listeners, .. } = context;
        let upstream = port_upstream(context, resolver, port);
        let protocol = protocol_in(&upstream.config);
        let chain = mesh.port_chain(view, &destination.name, port.port, protocol);

        // This mesh's intentions do not apply to endpoints without a sidecar (`is_plain`) or to peers. A Kubernetes
        // Service without ready endpoints (`is_absent`) keeps its chain, and so its open connections.
        let is_open =
            |to: &Target| to.is_plain() || !to.peer.is_empty() || access.is_allowed(&to.service) || is_absent(view, to);
        if let Ok(routing) = &chain.value.requests
            && !routing.targets.keys().any(is_open)
        {
            for ip in &destination.chosen_ips {
                self.deny(access, *ip, Some(port.port), || protocol);
            }
            return;
        }

        let name = format!("{}:{}", destination.name, port.port);
        let about = format!("calls of {} to {name}", plan.proxy.id);
        let called = NamedChain { upstream: &upstream, name: name.clone(), chain: &chain.value };
        match outbound::prepare_chain(plan, mesh, view, &about, listeners, called, self.bind.clone()) {
            Ok((mut outbound, parts)) => {
                plan.parts.extend(parts);
                for address in &destination.chosen_ips {
                    self.addresses.entry(*address).or_default().by_port.insert(port.port, name.clone());
                }
                outbound.stat_prefix = stats::upstream_prefix(&resolver.name, mesh.scope().datacenter.as_str());
                self.chains.insert(name, TransparentChain::Upstream(Arc::new(outbound)));
            }
            Err(reason) => plan.notice(about, format!("{reason}; the port is closed")),
        }
    }
}

/// The upstream through which a sidecar calls a virtual port. It has the caller's settings for the first backend.
fn port_upstream(context: SidecarContext<'_>, resolver: &ServiceResolver, port: &VirtualPort) -> Upstream {
    let SidecarContext { view, sidecar, proxy, .. } = context;
    let first = port.backends.first().filter(|backend| !backend.service.is_empty());
    let called = Upstream {
        destination_name: first.map_or(&resolver.name, |backend| &backend.service).into(),
        destination_port: first.map(|backend| backend.port_name.clone()).unwrap_or_default(),
        ..Upstream::default()
    };
    let of_any_caller = upstream(view, &Service::default(), &Proxy::default(), called.clone());
    let mut upstream = Upstream { destination_port: String::new(), ..upstream(view, sidecar, proxy, called) };

    // The port's protocol applies unless the caller has chosen another one. A port has `tcp` even if nobody declared
    // it.
    let is_overridden = protocol_in(&upstream.config) != protocol_in(&of_any_caller.config);
    let is_undeclared = !Protocol::parse(&port.protocol).is_http() && detection::is_undeclared(&upstream.config);
    if !is_overridden && !is_undeclared {
        upstream.config.insert("protocol".to_owned(), port.protocol.as_str().into());
    }
    upstream
}

/// Whether a target only stands in for the pods of a Service that has none.
pub(super) fn is_absent(view: &StateView<'_>, to: &Target) -> bool {
    to.selection.as_ref().is_some_and(|selection| !selection.backend.tags.is_empty() && selection.backend.port == 0)
        && !view.is_in_mesh(&to.service)
}
