//! Reads the addresses that this machine has now.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use weft_model::catalog::{AddressScope, ReportedAddress};

use crate::resolve::{default_advertise_addr, only_private_ipv4};

/// How the interfaces of container engines and hypervisors begin, whose addresses other machines may have too.
const LOCAL_PREFIXES: [&str; 11] =
    ["docker", "podman", "cni", "nerdctl", "virbr", "lxcbr", "lxdbr", "incusbr", "vboxnet", "vmnet", "kube-"];

/// All addresses of this machine.
///
/// # Errors
/// The interfaces cannot be listed.
pub fn addresses() -> io::Result<BTreeSet<ReportedAddress>> {
    let interfaces = if_addrs::get_if_addrs()?.into_iter();
    Ok(interfaces.map(|found| reported(&found)).collect())
}

fn reported(interface: &if_addrs::Interface) -> ReportedAddress {
    // An interface that is down keeps its address, which another host may use meanwhile.
    let scope = if interface.is_oper_up() { scope(&interface.name) } else { AddressScope::Node };
    ReportedAddress { address: interface.addr.ip(), scope }
}

/// The address that an agent without `advertise_addr` would advertise if it started now.
#[must_use]
pub fn detect(bind: IpAddr) -> Option<IpAddr> {
    let routed = default_advertise_addr(bind);
    if bind.is_ipv4() { routed.or_else(only_private_ipv4) } else { routed }
}

fn scope(interface: &str) -> AddressScope {
    // Docker names the bridge of a network after the network's ID.
    let is_id = |id: &str| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_local = interface.strip_prefix("br-").is_some_and(is_id)
        || LOCAL_PREFIXES.iter().any(|prefix| interface.starts_with(prefix));
    if is_local { AddressScope::Node } else { AddressScope::Network }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_bridges_of_engines_are_local() {
        assert_eq!(["docker0", "br-0a1b2c3d4e5f", "cni-podman0"].map(scope), [AddressScope::Node; 3]);
        assert_eq!(["eth0:1", "br0", "br-lan", "tailscale0"].map(scope), [AddressScope::Network; 4]);
    }
}
