//! The addresses at which other datacenters reach nodes and service instances.

use super::{Node, Service};

/// The tag of these addresses in `TaggedAddresses`.
const WAN: &str = "wan";

impl Node {
    /// The node's address for other datacenters.
    #[must_use]
    pub fn wan_address(&self) -> &str {
        self.tagged_addresses.get(WAN).filter(|address| !address.is_empty()).unwrap_or(&self.address)
    }

    /// The node as other datacenters reach it, without the tagged addresses of its LAN.
    #[must_use]
    pub fn at_wan_address(&self) -> Self {
        let mut node = Self { address: self.wan_address().to_owned(), ..self.clone() };
        node.tagged_addresses.retain(|tag, _| tag.starts_with(WAN));
        node
    }
}

impl Service {
    /// The instance's address and port for other datacenters. Both come from the same tagged address.
    #[must_use]
    pub fn wan_address<'a>(&'a self, node: &'a Node) -> (&'a str, u16) {
        match self.tagged_addresses.get(WAN).filter(|wan| !wan.address.is_empty()) {
            Some(wan) => (&wan.address, if wan.port == 0 { self.port } else { wan.port }),
            None if self.address.is_empty() => (node.wan_address(), self.port),
            None => (&self.address, self.port),
        }
    }
}
