//! CIDR blocks.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

/// A CIDR block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Network {
    address: IpAddr,
    bits: u32,
}

impl Network {
    /// The network of the first `bits` bits of an address, or of all that it has.
    #[must_use]
    pub fn around(address: IpAddr, bits: u32) -> Self {
        let prefix_length = u8::try_from(bits).unwrap_or(u8::MAX);
        let network = IpNet::new(address, prefix_length).unwrap_or_else(|_| IpNet::from(address));
        Self { address: network.network(), bits: network.prefix_len().into() }
    }

    /// Parses `ADDRESS/BITS`, and clears the host bits of the address.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        // The parser of `IpNet` would accept octets with leading zeros, which other programs read as octal.
        let (address, bits) = text.split_once('/')?;
        let network = IpNet::new(address.parse().ok()?, bits.parse().ok()?).ok()?;
        Some(Self { address: network.network(), bits: network.prefix_len().into() })
    }

    /// The first address.
    #[must_use]
    pub const fn address(&self) -> IpAddr {
        self.address
    }

    /// The length of the prefix.
    #[must_use]
    pub const fn bits(&self) -> u32 {
        self.bits
    }

    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        Self::around(address, self.bits) == *self
    }

    /// Whether this is `0.0.0.0/0` or `::/0`.
    #[must_use]
    pub const fn is_everybody(&self) -> bool {
        self.bits == 0
    }

    /// Whether this network contains every address of another one.
    #[must_use]
    pub fn covers(&self, other: Self) -> bool {
        self.bits <= other.bits && self.contains(other.address)
    }
}

/// The network of one address.
impl From<IpAddr> for Network {
    fn from(address: IpAddr) -> Self {
        Self::around(address, u32::MAX)
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.bits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_contains_the_addresses_with_its_prefix() {
        let cases = [
            ("10.0.0.0/8", "10.255.0.1", true),
            ("10.0.0.0/8", "11.0.0.1", false),
            ("10.1.2.3/32", "10.1.2.3", true),
            ("10.1.2.3/32", "10.1.2.2", false),
            ("0.0.0.0/0", "203.0.113.9", true),
            ("0.0.0.0/0", "::1", false),
            ("2001:db8::/32", "2001:db8:1::9", true),
            ("2001:db8::/32", "2001:db9::", false),
            ("::/0", "::1", true),
        ];
        for (network, address, within) in cases {
            let network = Network::parse(network).unwrap();
            assert_eq!(network.contains(address.parse().unwrap()), within, "{network:?} {address}");
        }
        for text in ["10.0.0.0", "10.0.0.0/33", "::/129", "a/8", "10.0.0.0/-1", ""] {
            assert_eq!(Network::parse(text), None, "{text}");
        }
    }
}
