//! The further addresses of a machine, which its agent reports as tagged addresses of its node.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Node;

/// The number of addresses of each scope that count for a node.
const ADDRESSES_MAX: usize = 32;

/// From where an address leads to the machine that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AddressScope {
    /// From other machines too.
    Network,
    /// Only from the machine itself, as with the bridge of a container engine.
    Node,
}

/// An address that a machine claims to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReportedAddress {
    pub address: IpAddr,
    pub scope: AddressScope,
}

impl AddressScope {
    const ALL: [Self; 2] = [Self::Network, Self::Node];

    /// The tags of this scope are this prefix and a number.
    const fn tag_prefix(self) -> &'static str {
        match self {
            Self::Network => "weft_machine_",
            Self::Node => "weft_bridge_",
        }
    }
}

impl Node {
    /// The addresses that the node has besides its own.
    pub fn reported_addresses(&self) -> impl Iterator<Item = ReportedAddress> {
        AddressScope::ALL.into_iter().flat_map(move |scope| {
            let tagged = self.tagged_addresses.iter().filter(move |(tag, _)| tag.starts_with(scope.tag_prefix()));
            let addresses = tagged.filter_map(|(_, text)| text.parse::<IpAddr>().ok());
            let counted = addresses.filter(|address| is_reportable(*address)).take(ADDRESSES_MAX);
            counted.map(move |address| ReportedAddress { address, scope })
        })
    }

    /// Replaces the reported addresses with those of a machine.
    pub fn report_addresses(&mut self, machine: &BTreeSet<ReportedAddress>) {
        let own = self.address.parse::<IpAddr>().ok();
        for scope in AddressScope::ALL {
            self.tagged_addresses.retain(|tag, _| !tag.starts_with(scope.tag_prefix()));

            let addresses = machine.iter().filter(|found| found.scope == scope).map(|found| found.address);
            let further = addresses.filter(|address| Some(*address) != own && is_reportable(*address));
            for (position, address) in further.take(ADDRESSES_MAX).enumerate() {
                self.tagged_addresses.insert(format!("{}{position}", scope.tag_prefix()), address.to_string());
            }
        }
    }
}

/// Whether an address can stand for one machine. This also excludes the range of virtual IPs.
fn is_reportable(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(ip) => ip.is_link_local() || matches!(ip.octets(), [0 | 240.., ..]),
        IpAddr::V6(ip) => ip.is_unicast_link_local() || ip.to_ipv4_mapped().is_some(),
    };
    !(is_special || address.is_loopback() || address.is_multicast() || address.is_unspecified())
}
