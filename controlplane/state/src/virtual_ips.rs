//! The automatic virtual IPs of mesh destinations, out of 240.0.0.0/4.
//!
//! An address is derived from the service name. A service that returns therefore gets its former address, and servers
//! agree even if they started to assign addresses at different log entries. The table is stored because the order of
//! assignment matters when the same address is derived from two names.

use std::net::{IpAddr, Ipv4Addr};

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use weft_model::catalog::Service;
use weft_model::{ServiceName, Topic};

use crate::state::State;
use crate::view::StateView;

const NET: u32 = 0xf000_0000;

/// The number of assignable virtual IPs: the range without its first and last address.
const COUNT: u32 = 0x0fff_fffe;

/// The assigned virtual IPs, as offsets into the range 240.0.0.0/4.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct VirtualIps {
    pub(crate) by_name: OrdMap<ServiceName, u32>,
    #[serde(skip)]
    taken: OrdSet<u32>,
}

impl VirtualIps {
    /// Assigns a virtual IP to a service name that has none.
    pub(crate) fn assign(&mut self, name: &ServiceName) {
        if self.by_name.contains_key(name) || name.is_empty() {
            return;
        }
        let preferred = preferred_offset(name);
        let mut offsets = (preferred..COUNT).chain(0..preferred);
        if let Some(free) = offsets.find(|offset| !self.taken.contains(offset)) {
            self.by_name.insert(name.clone(), free);
            self.taken.insert(free);
        }
    }

    pub(crate) fn free(&mut self, name: &ServiceName) {
        if let Some(offset) = self.by_name.remove(name) {
            self.taken.remove(&offset);
        }
    }

    pub(crate) fn of(&self, name: &ServiceName) -> Option<Ipv4Addr> {
        self.by_name.get(name).map(|offset| Ipv4Addr::from(NET + 1 + offset))
    }
}

/// The offset of the virtual IP that a service name gets unless another name has it.
fn preferred_offset(name: &ServiceName) -> u32 {
    let digest = Sha256::digest(name.as_str().as_bytes());
    let head = digest.iter().take(8).fold(0_u64, |head, byte| head << 8 | u64::from(*byte));
    // The remainder is below `COUNT`, so it fits into 32 bits.
    (head % u64::from(COUNT)) as u32
}

impl State {
    /// Assigns or frees the virtual IP of a mesh destination after an instance was added or removed: a destination has
    /// one while it has instances in the mesh.
    pub(crate) fn update_virtual_ip(&mut self, destination: &ServiceName) {
        if self.derived.is_served(destination) {
            self.virtual_ips.assign(destination);
        } else {
            self.virtual_ips.free(destination);
        }
    }

    /// Completes the virtual IPs of a decoded state. States that former versions of weft encoded contain none.
    pub(crate) fn derive_virtual_ips(&mut self) {
        self.virtual_ips.taken = self.virtual_ips.by_name.values().copied().collect();
        let names = self.virtual_ips.by_name.keys().chain(self.derived.by_destination.iter().map(|(name, ..)| name));
        for name in names.cloned().collect::<Vec<_>>() {
            self.update_virtual_ip(&name);
        }
    }
}

impl StateView<'_> {
    /// The virtual IP of a mesh destination that has instances.
    #[must_use]
    pub fn virtual_ip(&self, destination: &ServiceName) -> Option<Ipv4Addr> {
        self.note(Topic::Connect(destination.clone()));
        self.state.virtual_ips.of(destination)
    }

    /// The virtual IP of the service that an instance serves in the mesh. The answer needs no topic to watch: the
    /// address stays the same while the instance exists and serves the same destination.
    #[must_use]
    pub fn virtual_ip_of(&self, instance: &Service) -> Option<Ipv4Addr> {
        instance.mesh_destination().and_then(|destination| self.state.virtual_ips.of(destination))
    }

    /// The manually assigned virtual IPs of a service.
    #[must_use]
    pub fn chosen_ips(&self, service: &ServiceName) -> &[IpAddr] {
        self.note(Topic::Connect(service.clone()));
        self.state.chosen_ips.get(service).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_derived_from_the_name_unless_it_is_taken() {
        let (api, web) = (ServiceName::from("api"), ServiceName::from("web"));
        let mut ips = VirtualIps::default();
        ips.assign(&api);
        ips.assign(&web);
        let first = ips.of(&api);
        assert!(first.is_some_and(|address| address.octets()[0] >= 240) && first != ips.of(&web));
        ips.free(&api);
        assert_eq!(ips.of(&api), None);
        // Another service has taken the virtual IP of `api`, which therefore gets the next one, and keeps it when the
        // first is free again.
        ips.taken.insert(preferred_offset(&api));
        ips.assign(&api);
        let second = ips.of(&api);
        assert!(second.is_some() && second != first);
        ips.taken.remove(&preferred_offset(&api));
        ips.assign(&api);
        assert_eq!(ips.of(&api), second);
    }

    #[test]
    fn taken_addresses_are_skipped() {
        let web = ServiceName::from("web");
        let mut ips = VirtualIps {
            taken: (preferred_offset(&web)..preferred_offset(&web) + 3).collect(),
            ..VirtualIps::default()
        };
        ips.assign(&web);
        assert_eq!(ips.by_name.get(&web), Some(&(preferred_offset(&web) + 3)));
        assert_eq!(Ipv4Addr::from(NET + COUNT), Ipv4Addr::new(255, 255, 255, 254));
    }
}
