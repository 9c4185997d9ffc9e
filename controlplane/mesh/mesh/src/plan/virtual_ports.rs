//! The filter chains for the `Ports` of a resolver. A chain belongs to one port of one name, whatever its backends are, so
//! that open connections survive a change of the backends, and their requests follow it.

use std::sync::Arc;

use weft_model::catalog::{Proxy, Service, Upstream};
use weft_model::config_entry::{Backend, Protocol, ServiceResolver, VirtualPort};
use weft_model::discovery_chain::Target;
use weft_names::stats;
use weft_state::{MeshDestination, StateView};

use super::transparent::{Access, upstream};
use super::{Listeners, Outbound, Plan, TransparentChain, TransparentListener, detection, outbound};
use crate::effective::protocol_in;

impl TransparentListener {
    /// Adds the ports at the assigned addresses of a destination, and closes its other ports.
    pub(super) fn add_ports(
        &mut self,
        plan: &mut Plan,
        access: &Access<'_>,
        (sidecar, proxy, listeners): (&Service, &Proxy, &Listeners),
        (destination, resolver): (&MeshDestination, &ServiceResolver),
    ) {
        let Access { mesh, view, .. } = *access;
        // With all destinations, most Services are denied. One rule for each address needs none of their chains.
        let is_denied = |it: &Backend| it.port != 0 && !it.service.is_empty() && !access.reaches(&(&it.service).into());
        let is_closed = |port: &VirtualPort| !port.backends.is_empty() && port.backends.iter().all(is_denied);
        if access.is_for_all && resolver.ports.iter().all(is_closed) {
            return destination.chosen_ips.iter().for_each(|ip| self.deny(access, (*ip, None), || Protocol::Tcp));
        }
        self.refuse(destination);
        for port in resolver.ports.iter().filter(|_| !destination.chosen_ips.is_empty()) {
            // The caller's settings for the first backend apply.
            let first = port.backends.first().filter(|backend| !backend.service.is_empty());
            let called = Upstream {
                destination_name: first.map_or(&resolver.name, |backend| &backend.service).into(),
                destination_port: first.map(|backend| backend.port_name.clone()).unwrap_or_default(),
                ..Upstream::default()
            };
            let usual = protocol_in(&upstream(view, &Service::default(), &Proxy::default(), called.clone()).config);
            let mut upstream = Upstream { destination_port: String::new(), ..upstream(view, sidecar, proxy, called) };
            // A port of a resolver has `tcp` also if nobody has declared it.
            let is_undeclared =
                !Protocol::parse(&port.protocol).is_http() && detection::is_undeclared(&upstream.config);
            if protocol_in(&upstream.config) == usual && !is_undeclared {
                upstream.config.insert("protocol".to_owned(), port.protocol.as_str().into());
            }
            let protocol = protocol_in(&upstream.config);
            let chain = mesh.port_chain(view, &destination.name, port.port, protocol);
            // A Service without ready endpoints keeps its chain, and so its open connections.
            let is_open = |to: &Target| {
                to.is_plain() || !to.peer.is_empty() || access.is_allowed(&to.service) || is_absent(view, to)
            };
            if chain.value.requests.as_ref().is_ok_and(|routing| !routing.targets.keys().any(is_open)) {
                destination.chosen_ips.iter().for_each(|ip| self.deny(access, (*ip, Some(port.port)), || protocol));
                continue;
            }
            let name = format!("{}:{}", destination.name, port.port);
            let about = format!("calls of {} to {name}", plan.proxy.id);
            let called = (&upstream, name.clone(), &chain.value);
            match outbound::prepare_chain(plan, mesh, view, &about, listeners, called, self.bind.clone()) {
                Ok((outbound, parts)) => {
                    plan.parts.extend(parts);
                    for address in &destination.chosen_ips {
                        self.addresses.entry(*address).or_default().by_port.insert(port.port, name.clone());
                    }
                    let stat_prefix = stats::upstream_prefix(&resolver.name, mesh.scope().datacenter.as_str());
                    let outbound = Outbound { stat_prefix, ..outbound };
                    self.chains.insert(name, TransparentChain::Upstream(Arc::new(outbound)));
                }
                Err(reason) => plan.notice(about, format!("{reason}; the port is closed")),
            }
        }
    }
}

/// Whether a target only stands in for the pods of a Service that has none.
pub(super) fn is_absent(view: &StateView<'_>, to: &Target) -> bool {
    to.selection.as_ref().is_some_and(|it| !it.backend.tags.is_empty() && it.backend.port == 0)
        && !view.is_in_mesh(&to.service)
}
