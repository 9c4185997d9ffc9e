//! Finds the registered instances behind the addresses that proxies call.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use weft_mesh::bridges::Bridges;
use weft_mesh::{ProxyId, endpoints, withdrawal};
use weft_model::Datacenter;
use weft_model::catalog::{ContainerPlaces, ServiceKind};
use weft_model::discovery_chain::Target;
use weft_model::replication::{Listing, Origin};
use weft_state::{Instance, StateView};

use super::InstanceName;
use crate::observed::CalledTarget;

pub(super) struct Locator<'a> {
    view: &'a StateView<'a>,
    local: &'a Datacenter,
    /// Many proxies report the same address.
    found: BTreeMap<(CalledTarget, SocketAddr, Option<Bridges>), Option<InstanceName>>,
    /// The mesh gateways on the way to each peer.
    gateways: BTreeMap<String, Vec<Instance>>,
}

impl<'a> Locator<'a> {
    pub(super) const fn new(view: &'a StateView<'a>, local: &'a Datacenter) -> Self {
        Self { view, local, found: BTreeMap::new(), gateways: BTreeMap::new() }
    }

    /// The instance of a target, or the gateway on the way to it, that `caller` reaches at an address. `None` if it was
    /// taken out of service on purpose, although proxies still report it for a while.
    pub(super) fn instance_at(
        &mut self,
        target: &CalledTarget,
        address: SocketAddr,
        caller: &ProxyId,
    ) -> Option<InstanceName> {
        let view = self.view;
        let local = self.local;
        let bridges = Bridges::of(view, caller);

        let keeps_calls = |instance: &Instance| withdrawal::keeps_calls(view, &chain_target(target, local), instance);
        let is_in_service = |instance: &&Instance| match origin(target) {
            Some(_) => !withdrawal::is_shown_by(instance),
            None => !withdrawal::applies_to_local(view, instance) || keeps_calls(instance),
        };
        let locate = || {
            listening_at(&candidates(view, target), address, bridges.as_ref()).into_iter().find(is_in_service).map(name)
        };

        self.found.entry((target.clone(), address, bridges.clone())).or_insert_with(locate).clone()
    }

    /// Whether the mesh gateway at an address on the way to a peer was taken out of service on purpose. It may be one of
    /// this datacenter or of the peer.
    pub(super) fn is_withdrawn_gateway(&mut self, peer: &str, address: SocketAddr) -> bool {
        let list = || gateways_to(self.view, &Origin::Peer(peer.to_owned()));
        let gateways = self.gateways.entry(peer.to_owned()).or_insert_with(list);

        let found = listening_at(gateways, address, None);
        !found.is_empty() && found.into_iter().all(withdrawal::is_shown_by)
    }

    /// The instances of a target that get calls; `None` if its service has no instances at all.
    pub(super) fn all_instances(&self, called: &CalledTarget) -> Option<Vec<InstanceName>> {
        let origin = origin(called);
        let target = chain_target(called, self.local);
        let whole = Target { subset: String::new(), ..target.clone() };
        if endpoints::instances(self.view, origin.as_ref(), &whole).is_empty() {
            return None;
        }

        let instances = endpoints::instances(self.view, origin.as_ref(), &target);
        Some(instances.iter().filter(|(_, weight)| weight.is_some()).map(|(instance, _)| name(instance)).collect())
    }
}

/// A sidecar has the name of its application.
pub(super) fn name(instance: &Instance) -> InstanceName {
    let service = &instance.service.value;
    let id = service.application_id().clone();
    let identity = service.proxy_identity().unwrap_or(&service.name);
    InstanceName { id, node: instance.node.value.name.clone(), service: identity.clone() }
}

fn origin(target: &CalledTarget) -> Option<Origin> {
    if target.datacenter.is_empty() { None } else { Some(Origin::Datacenter(target.datacenter.clone())) }
}

fn chain_target(called: &CalledTarget, local: &Datacenter) -> Target {
    let CalledTarget { service, subset, datacenter, .. } = called.clone();
    let datacenter = if datacenter.is_empty() { local.clone() } else { datacenter };
    Target { service, subset, datacenter, ..Target::default() }
}

/// All instances to which a proxy may connect to call a target.
fn candidates(view: &StateView<'_>, target: &CalledTarget) -> Vec<Instance> {
    let Some(origin) = origin(target) else {
        // A terminating gateway calls the applications themselves.
        return [view.connect_instances(&target.service), view.instances(&target.service)].concat();
    };

    let mut candidates = gateways_to(view, &origin);
    candidates.extend(view.imported(&origin, &Listing::Connect(target.service.clone())));
    candidates
}

/// The mesh gateways of this datacenter and of another cluster.
fn gateways_to(view: &StateView<'_>, origin: &Origin) -> Vec<Instance> {
    let mut gateways = view.instances_of(ServiceKind::MeshGateway);
    gateways.extend(view.imported(origin, &Listing::MeshGateways));
    gateways
}

/// Several registrations can have one address, as when a new instance replaces an old one.
fn listening_at<'a>(candidates: &'a [Instance], address: SocketAddr, bridges: Option<&Bridges>) -> Vec<&'a Instance> {
    let listens = |instance: &Instance, ip| sockets(instance, bridges).contains(&(ip, address.port()));
    let with_ip = Vec::from_iter(candidates.iter().filter(|instance| listens(instance, Some(address.ip()))));
    if !with_ip.is_empty() {
        return with_ip;
    }

    // Only the proxy knows the address of a host name, so the port has to identify the instance.
    let with_host_name = Vec::from_iter(candidates.iter().filter(|instance| listens(instance, None)));
    if with_host_name.len() == 1 { with_host_name } else { Vec::new() }
}

/// The addresses and ports at which an instance can be reached. `None` stands for a host name.
fn sockets(instance: &Instance, bridges: Option<&Bridges>) -> Vec<(Option<IpAddr>, u16)> {
    let service = &instance.service.value;
    let node = &instance.node.value;
    let host = if service.address.is_empty() { &node.address } else { &service.address };
    let ip = host.parse().ok();
    let ports = service.ports.iter().map(|named| named.port).chain([service.port]);
    let mut sockets = Vec::new();

    if let Some(places) = ContainerPlaces::of(service) {
        for port in ports {
            let bridged = bridges.and_then(|bridges| bridges.reach(&node.name, &places, port));
            sockets.extend(bridged.map(|socket| (Some(socket.ip()), socket.port())));
            sockets.extend(places.published_for(port).map(|published| (published.address.or(ip), published.host_port)));
        }
        return sockets;
    }

    let (wan_host, default_wan_port) = service.wan_address(node);
    for port in ports {
        let wan_port = if port == service.port { default_wan_port } else { port };
        sockets.extend([(ip, port), (wan_host.parse().ok(), wan_port)]);
    }
    sockets
}
