//! Lists the addresses of this machine with their interfaces.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;

use if_addrs::{IfAddr, get_if_addrs};

/// An IP address of this machine and its network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Interface {
    pub(super) name: String,
    pub(super) address: IpAddr,
    /// The prefix length of the network.
    pub(super) bits: u8,
    pub(super) flags: Flags,
    /// Whether the default route uses this interface.
    pub(super) is_default: bool,
}

/// The kernel's interface flags (`IFF_…`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Flags(u32);

impl Flags {
    pub(super) const UP: Self = Self(0x1);

    /// The interface flag with this name; `None` if there is none.
    pub(super) fn named(name: &str) -> Option<Self> {
        match name {
            "up" => Some(Self::UP),
            "broadcast" => Some(Self(0x2)),
            "loopback" => Some(Self(0x8)),
            "point-to-point" => Some(Self(0x10)),
            "multicast" => Some(Self(0x1000)),
            _ => None,
        }
    }

    pub(super) fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(super) fn has(self, all: Self) -> bool {
        self.0 & all.0 == all.0
    }

    /// Reads `/sys/class/net/NAME/flags`. If that fails, an interface with an address counts as up.
    fn of(name: &str) -> Self {
        let text = fs::read_to_string(format!("/sys/class/net/{name}/flags")).unwrap_or_default();
        u32::from_str_radix(text.trim().trim_start_matches("0x"), 16).map_or(Self::UP, Self)
    }
}

/// All IP addresses of this machine, ordered by network interface.
pub(super) fn all() -> Result<Vec<Interface>, String> {
    let known = get_if_addrs().map_err(|error| format!("cannot list the network interfaces: {error}"))?;
    // A unit with `ProcSubset=pid` has no /proc/net.
    let default = default_interface(&fs::read_to_string("/proc/self/net/route").unwrap_or_default());
    let flags: BTreeMap<String, Flags> =
        known.iter().map(|entry| (entry.name.clone(), Flags::of(&entry.name))).collect();

    let mut indexed: Vec<(Option<u32>, Interface)> = known
        .into_iter()
        .map(|entry| {
            let bits = match &entry.addr {
                IfAddr::V4(address) => address.prefixlen,
                IfAddr::V6(address) => address.prefixlen,
            };
            let is_default = default.as_ref() == Some(&entry.name);
            let flags = flags.get(&entry.name).copied();
            let address = entry.addr.ip();
            let flags = flags.unwrap_or_default();
            (entry.index, Interface { name: entry.name, address, bits, flags, is_default })
        })
        .collect();

    // Order the addresses by interface: the system lists them by address family.
    indexed.sort_by_key(|(index, _)| *index);
    Ok(indexed.into_iter().map(|(_, interface)| interface).collect())
}

/// The interface of the first default route in `/proc/net/route`.
fn default_interface(route: &str) -> Option<String> {
    let is_default_route = |words: &Vec<&str>| words.get(1) == Some(&"00000000") && words.get(7) == Some(&"00000000");
    let rows = route.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.into_iter().find(is_default_route).map(|words| words[0].to_owned())
}

/// An interface for tests: `ADDRESS/BITS`, with flags by their names in templates.
#[cfg(test)]
#[allow(clippy::unwrap_used)]
pub(super) fn interface(name: &str, network: &str, flags: &[&str]) -> Interface {
    let (address, bits) = network.split_once('/').unwrap();
    Interface {
        name: name.to_owned(),
        address: address.parse().unwrap(),
        bits: bits.parse().unwrap(),
        flags: flags.iter().filter_map(|name| Flags::named(name)).fold(Flags::default(), Flags::with),
        is_default: flags.contains(&"default"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_route_names_its_interface() {
        let rows = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\n\
            eth1\t0000010A\t00000000\t0001\t0\t0\t0\t0000FFFF\n\
            eth0\t00000000\t0100010A\t0003\t0\t0\t0\t00000000\n";
        assert_eq!(default_interface(rows).as_deref(), Some("eth0"));
        assert_eq!(default_interface(""), None);
    }
}
