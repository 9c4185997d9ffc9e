//! The names, addresses and other values that rules refer to.

use std::net::IpAddr;

use weft_names::Network;

/// The name of a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Name {
    pub(crate) stem: &'static str,
    pub(crate) number: Option<usize>,
}

impl Name {
    /// A name such as `calls_3`, for one of several chains of the same kind.
    pub const fn numbered(stem: &'static str, number: usize) -> Self {
        Self { stem, number: Some(number) }
    }
}

impl From<&'static str> for Name {
    fn from(stem: &'static str) -> Self {
        Self { stem, number: None }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IpVersion {
    V4,
    V6,
}

impl IpVersion {
    pub const BOTH: [Self; 2] = [Self::V4, Self::V6];

    pub const fn of(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(_) => Self::V4,
            IpAddr::V6(_) => Self::V6,
        }
    }

    /// All loopback addresses of this version.
    pub fn loopback(self) -> Addresses {
        let text = match self {
            Self::V4 => "127.0.0.0/8",
            Self::V6 => "::1",
        };
        Addresses { version: self, text: text.to_owned() }
    }
}

/// A single IP address or a CIDR block. It keeps its spelling, so that users recognize their input in printed rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses {
    version: IpVersion,
    pub(crate) text: String,
}

impl Addresses {
    /// Parses an address, or a network such as `10.0.0.0/8` or `fd00::/8`.
    pub fn parse(text: &str) -> Option<Self> {
        // `Network` accepts a sign before the prefix length, but nft does not.
        if text.contains('+') {
            return None;
        }
        let address = match text.parse() {
            Ok(address) => address,
            Err(_) => Network::parse(text)?.address(),
        };
        Some(Self { version: IpVersion::of(address), text: text.to_owned() })
    }

    /// The network of the first `prefix_length` bits of an address.
    pub fn network(address: impl Into<IpAddr>, prefix_length: u32) -> Self {
        let address = address.into();
        Self { version: IpVersion::of(address), text: Network::around(address, prefix_length).to_string() }
    }

    pub const fn version(&self) -> IpVersion {
        self.version
    }
}

impl<A: Into<IpAddr>> From<A> for Addresses {
    fn from(address: A) -> Self {
        let address = address.into();
        Self { version: IpVersion::of(address), text: address.to_string() }
    }
}

/// A packet mark, which routing rules know as `fwmark`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark(pub u32);

/// One of the 128 bits that connection tracking keeps for each connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label(pub u8);

/// A number that stays with one packet inside the kernel. It is stored as the packet's priority, because firewalls and
/// routing rules use the mark. A process needs privileges to set it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tag(pub u16);

impl Tag {
    /// The value of `SO_PRIORITY` that tags the packets of a socket. Its upper half is "we" in ASCII.
    pub fn priority(self) -> i32 {
        0x7765_0000 | i32::from(self.0)
    }
}

/// A cgroup of version 2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cgroup {
    pub(crate) level: usize,
    pub(crate) path: String,
}

impl Cgroup {
    /// The path below `/sys/fs/cgroup`.
    pub fn relative_path(&self) -> &str {
        &self.path
    }

    /// The cgroup at depth `level` of its hierarchy, with a `path` relative to `/sys/fs/cgroup`.
    /// Returns `None` if the path contains a quote, which nft cannot escape.
    pub fn new(level: usize, path: String) -> Option<Self> {
        if path.contains('"') {
            return None;
        }
        Some(Self { level, path })
    }

    pub const fn level(&self) -> usize {
        self.level
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_addresses_keep_their_spelling() {
        for text in ["10.1.2.3", "10.1.2.3/8", "FD00:0::/8", "::ffff:10.0.0.1"] {
            assert_eq!(Addresses::parse(text).unwrap().to_string(), text);
        }
    }

    #[test]
    fn text_that_would_change_a_rule_is_refused() {
        for text in ["", "10.0.0.0/8 }", "10.0.0.0/+8", "10.0.0.0/33", "::1\n", "localhost"] {
            assert_eq!(Addresses::parse(text), None, "{text:?}");
        }
        assert_eq!(Cgroup::new(1, "a\" accept".to_owned()), None);
    }
}
