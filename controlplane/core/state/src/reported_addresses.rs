//! Which of the addresses that machines report lead to their sidecars. A report is only a claim, so it never overrides an
//! address that a node or a sidecar is registered with.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use weft_model::catalog::{AddressScope, ConfigKey, Node, REDIRECTED_PORTS_META, ReportedAddress, Service};
use weft_model::{NodeName, ServiceName, Topic, TransparentTopic};

use crate::mesh_destinations::Sidecar;
use crate::state::State;
use crate::view::StateView;

/// An address that more machines report counts for none of them.
const CLAIMANTS_MAX: usize = 8;

/// Why an address counts as one of an instance. The strongest reason comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Claim {
    /// The instance or its node is registered with it.
    Registered,
    /// Its machine reports the address, and no other does.
    Reported,
    /// Other machines report it too, as after the crash of one that had a floating address.
    Shared,
    /// A container has it, which counts only for the callers on its machine.
    Bridge,
}

/// The reported addresses of a node at which a sidecar listens. One with an address of its own has only that.
pub(crate) fn listening_addresses(node: &Node, sidecar: &Service) -> BTreeSet<IpAddr> {
    let Some(proxy) = &sidecar.proxy else { return BTreeSet::new() };
    if !sidecar.address.is_empty() || sidecar.meta.contains_key(REDIRECTED_PORTS_META) {
        return BTreeSet::new();
    }
    let bind = ConfigKey::BindAddress.get(&proxy.config).and_then(|value| value.as_str());
    if bind.is_some_and(|bind| bind.parse() != Ok(Ipv4Addr::UNSPECIFIED)) {
        return BTreeSet::new();
    }

    let reported = node.reported_addresses().filter(|reported| reported.scope == AddressScope::Network);
    let addresses = reported.map(|reported| reported.address);
    addresses.filter(|address| address.is_ipv4() || Sidecar::accepts_ipv6(sidecar)).collect()
}

impl State {
    /// The nodes that report an address with this scope.
    fn claimants(&self, address: IpAddr, scope: AddressScope) -> impl Iterator<Item = &NodeName> {
        let wanted = ReportedAddress { address, scope };
        let rows = self.derived.reported.range((wanted, NodeName::default())..);
        rows.take_while(move |(reported, _)| *reported == wanted).map(|(_, node)| node)
    }

    /// What the reports of an address are worth; `None` if it leads to none of the machines that report it.
    fn claim(&self, address: IpAddr) -> Option<Claim> {
        let count = self.claimants(address, AddressScope::Network).take(CLAIMANTS_MAX + 1).count();
        if !(1..=CLAIMANTS_MAX).contains(&count) {
            return None;
        }
        for nodes in [&self.derived.nodes_at, &self.derived.nodes_also_at] {
            if nodes.range((address, NodeName::default())..).next().is_some_and(|(at, _)| *at == address) {
                return None;
            }
        }

        let is_shared = count > 1 || self.claimants(address, AddressScope::Node).next().is_some();
        Some(if is_shared { Claim::Shared } else { Claim::Reported })
    }

    /// The addresses of a node that some machine reports. A change of the node can change where they lead.
    pub(crate) fn claimed_addresses(&self, name: &NodeName) -> Vec<IpAddr> {
        let Some(node) = self.nodes.get(name).map(|node| &node.value) else { return Vec::new() };
        let registered = node.address.parse::<IpAddr>().ok().into_iter().chain(Sidecar::second_address(node));
        let all = registered.chain(node.reported_addresses().map(|reported| reported.address));
        all.filter(|address| self.claimants(*address, AddressScope::Network).next().is_some()).collect()
    }
}

impl StateView<'_> {
    /// The addresses at which other machines reach this instance and no other, beginning with the registered one.
    #[must_use]
    pub fn instance_addresses(&self, node: &NodeName, sidecar: &Service) -> Vec<IpAddr> {
        let Some(node) = self.node(node) else { return Vec::new() };
        let sidecar = Arc::new(sidecar.clone());
        let registered = Sidecar::at_each_address(self, &node.value, &sidecar);
        let all = registered.chain(self.at_reported_addresses(&node.value, &sidecar));
        all.filter(|place| place.claim != Claim::Shared).map(|place| place.address).collect()
    }

    /// Whether a node reports an address that leads to sidecars, with any scope.
    #[must_use]
    pub fn reports_address(&self, node: &NodeName, address: IpAddr) -> bool {
        self.note(Topic::Transparent(TransparentTopic::Address(address)));
        let node = self.state.nodes.get(node);
        node.is_some_and(|node| node.value.reported_addresses().any(|reported| reported.address == address))
    }

    /// A sidecar at each reported address of its node that leads to it.
    pub(crate) fn at_reported_addresses(&self, node: &Node, sidecar: &Arc<Service>) -> Vec<Sidecar> {
        let addresses = listening_addresses(node, sidecar).into_iter();
        addresses.filter_map(|address| self.at_reported(node, sidecar, address)).collect()
    }

    /// The sidecars of the machines that report an address, with their services.
    pub(crate) fn reporting_sidecars_at(&self, address: IpAddr) -> Vec<(ServiceName, Sidecar)> {
        let mut sidecars = Vec::new();
        for name in self.state.claimants(address, AddressScope::Network).take(CLAIMANTS_MAX) {
            let Some(node) = self.state.nodes.get(name) else { continue };
            for service in self.state.services_on(name).map(|service| &service.value) {
                if let Some(destination) = service.mesh_destination()
                    && listening_addresses(&node.value, service).contains(&address)
                    && let Some(sidecar) = self.at_reported(&node.value, service, address)
                {
                    sidecars.push((destination.clone(), sidecar));
                }
            }
        }
        sidecars
    }

    /// A sidecar at a reported address, without the ports of the instances that are registered there.
    fn at_reported(&self, node: &Node, service: &Arc<Service>, address: IpAddr) -> Option<Sidecar> {
        self.note(Topic::Transparent(TransparentTopic::Address(address)));
        let claim = self.state.claim(address)?;
        let mut sidecar = Sidecar { claim, ..Sidecar::of(self, node, service)?.at(address) };

        for (_, registered) in self.registered_sidecars_at(address) {
            // A pod has all ports of its address.
            sidecar.ports.retain(|port, _| registered.redirection.is_none() && !registered.ports.contains_key(port));
        }
        (!sidecar.ports.is_empty()).then_some(sidecar)
    }
}
