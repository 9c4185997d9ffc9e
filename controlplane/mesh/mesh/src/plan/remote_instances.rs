//! The filter chains of a transparent proxy for the addresses of instances in other datacenters. Such a call is an upstream
//! whose target has only the dialed instance, and so passes mesh gateways like any other call to that datacenter.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use weft_model::Topic;
use weft_model::catalog::{REDIRECTED_PORTS_META, Service, Upstream};
use weft_model::config_entry::Protocol;
use weft_model::discovery_chain::Target;
use weft_model::replication::{Listing, Origin};
use weft_model::settings::REMOTE_DIRECT_CALLS;
use weft_state::{RemoteSidecar, StateView};

use super::inbound::admits_plain_text;
use super::instances::{is_called_by_address, is_sidecar_down, name_of_port};
use super::outbound::NamedChain;
use super::transparent::{Access, REFUSED, Services, SidecarContext, upstream};
use super::{Passthrough, Plan, TransparentChain, TransparentListener, destinations, outbound};
use crate::gateway_paths::ring_key;

/// The most remote addresses of a proxy that gets all its destinations, each of which costs a cluster.
const UNASKED_MAX: usize = 256;

pub(super) fn are_called(context: SidecarContext<'_>) -> bool {
    context.view.resolve_for(&REMOTE_DIRECT_CALLS, &context.proxy.config).value
}

fn is_pod(sidecar: &Service) -> bool {
    sidecar.meta.contains_key(REDIRECTED_PORTS_META)
}

/// Whether the calls of `caller` to the address of a remote instance belong to the mesh.
fn is_addressable(view: &StateView<'_>, caller: &Service, remote: &RemoteSidecar) -> bool {
    let registration = &remote.instance.service.value;
    // Clusters often have the same pod network, and the catalog does not know the local pods outside the mesh.
    if (is_pod(caller) && is_pod(registration)) || !is_called_by_address(view, registration) {
        return false;
    }
    if !admits_plain_text(view, &remote.service, registration, &mut Vec::new()) {
        return true;
    }

    // A permissive instance may be moving into the mesh, and still answers plaintext while its sidecar is down.
    view.note(Topic::Imported(Origin::Datacenter(remote.datacenter.clone()), Listing::Connect(remote.service.clone())));
    !remote.instance.checks.iter().any(|check| is_sidecar_down(&check.value))
}

impl TransparentListener {
    /// Adds the chains for remote instances. Whatever has the same address in this datacenter takes precedence.
    pub(super) fn add_remote_instances(
        &mut self,
        plan: &mut Plan,
        context: SidecarContext<'_>,
        access: &Access<'_>,
        services: &Services,
    ) {
        let SidecarContext { mesh, view, sidecar, .. } = context;
        if !are_called(context) {
            return;
        }

        // The services that the proxy may not call get only the room that the others leave.
        let mut imported = Vec::from_iter(&services.imported);
        imported.sort_by_cached_key(|(_, name, _)| !access.is_allowed(name));

        let mut addresses: BTreeSet<IpAddr> = services.asked.clone();
        for (origin, name, _) in imported {
            if services.are_all && matches!(origin, Origin::Datacenter(_)) {
                let mut of_service = view.remote_addresses_of(origin, name);
                of_service.retain(|address| {
                    view.remote_sidecars_at(*address).iter().any(|remote| is_addressable(view, sidecar, remote))
                });

                if addresses.len() + of_service.len() <= services.asked.len() + UNASKED_MAX {
                    addresses.extend(of_service);
                } else if access.is_allowed(name) {
                    let reason = format!(
                        "they are plaintext beyond {UNASKED_MAX} addresses: set transparent_destinations to on_demand"
                    );
                    plan.notice(format!("calls of {} to remote instances of {name}", plan.proxy.id), reason);
                }
            }
        }
        let destination_ips = destinations::ips(mesh, view);
        addresses.retain(|address| !self.addresses.contains_key(address) && !destination_ips.contains(address));

        for address in addresses {
            let sidecars = view.remote_sidecars_at(address);
            let mut by_port = BTreeMap::<u16, Vec<_>>::new();
            for remote in sidecars.iter().filter(|remote| is_addressable(view, sidecar, remote)) {
                for (port, public) in &remote.ports {
                    by_port.entry(*port).or_default().push((remote, *public));
                }
            }

            for (port, candidates) in by_port {
                let called = SocketAddr::new(address, port);
                let datacenters = BTreeSet::from_iter(candidates.iter().map(|(remote, _)| remote.datacenter.as_str()));
                if datacenters.len() > 1 {
                    let names = Vec::from_iter(datacenters).join(" and ");
                    let reason = format!(
                        "{names} have an instance at this address; call NAME.virtual.DATACENTER.consul instead"
                    );
                    plan.notice(format!("calls of {} to {called}", plan.proxy.id), reason);
                    self.forward(address, port, REFUSED, Passthrough::Nowhere);
                } else if let Some((remote, public)) =
                    candidates.iter().find(|(remote, _)| access.is_allowed(&remote.service))
                {
                    self.add_remote(plan, context, called, remote, *public);
                } else {
                    self.deny(access, address, Some(port), || Protocol::Tcp);
                }
            }
        }
    }

    /// Leads the calls to one address to the sidecar's listener `public`.
    fn add_remote(
        &mut self,
        plan: &mut Plan,
        context: SidecarContext<'_>,
        called: SocketAddr,
        remote: &RemoteSidecar,
        public: u16,
    ) {
        let SidecarContext { mesh, view, sidecar, proxy, listeners } = context;
        let RemoteSidecar { datacenter, service, instance, .. } = remote;

        let wanted = Upstream {
            destination_name: service.clone(),
            datacenter: datacenter.clone(),
            destination_port: name_of_port(&instance.service.value, public),
            ..Upstream::default()
        };
        let target = Target {
            service: service.clone(),
            datacenter: datacenter.clone(),
            instance: Some(ring_key(instance)),
            ..Target::default()
        };
        let chain = mesh.chain_in(view, service, datacenter).value.to(target.named_in(view), Vec::new());

        let name = format!("{service}?instance={called}");
        let about = format!("calls of {} to instances of {service} in {datacenter}", plan.proxy.id);
        let to = NamedChain { upstream: &upstream(view, sidecar, proxy, wanted), name: name.clone(), chain: &chain };
        let prepared = outbound::prepare_chain(plan, mesh, view, &about, listeners, to, self.bind.clone());
        let Some((outbound, parts)) = plan.ok_or_refuse(&about, prepared) else {
            return self.forward(called.ip(), called.port(), REFUSED, Passthrough::Nowhere);
        };

        plan.parts.extend(parts);
        self.select(called.ip(), called.port(), &name, TransparentChain::Upstream(Arc::new(outbound)));
    }
}
