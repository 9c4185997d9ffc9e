//! The addresses that a node advertises: the default address and Consul's tagged addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;

use weft_model::Faults;

/// The configured advertised addresses by network and address family; `None`: the default address is advertised.
#[derive(Debug, Default)]
pub(super) struct AdvertiseAddresses {
    pub(super) lan_ipv4: Option<IpAddr>,
    pub(super) lan_ipv6: Option<IpAddr>,
    pub(super) wan: Option<IpAddr>,
    pub(super) wan_ipv4: Option<IpAddr>,
    pub(super) wan_ipv6: Option<IpAddr>,
    pub(super) tagged: BTreeMap<String, String>,
}

impl AdvertiseAddresses {
    /// The default advertised address if `advertise_addr` is not set. `found` is the machine's own in the family of `bind`.
    /// Nobody reaches an IPv4 listener at an IPv6 address, so that one is only a second address.
    pub(super) fn lan(&self, bind: IpAddr, found: Option<IpAddr>) -> Option<IpAddr> {
        if bind.is_ipv6() {
            self.lan_ipv6.or(self.lan_ipv4).or(found)
        } else {
            self.lan_ipv4.or(found).or(self.lan_ipv6)
        }
    }

    pub(super) fn validate(&self, faults: &mut Faults) {
        for (key, address, of_family) in [
            ("advertise_addr_ipv4", self.lan_ipv4, IpAddr::is_ipv4 as fn(&IpAddr) -> bool),
            ("advertise_addr_ipv6", self.lan_ipv6, IpAddr::is_ipv6),
            ("advertise_addr_wan_ipv4", self.wan_ipv4, IpAddr::is_ipv4),
            ("advertise_addr_wan_ipv6", self.wan_ipv6, IpAddr::is_ipv6),
        ] {
            if let Some(address) = address.filter(|address| !of_family(address)) {
                let family = if address.is_ipv4() { "IPv6" } else { "IPv4" };
                faults.say(format!("{key}: expected an {family} address, found {address}"));
            }
        }
    }

    /// The node's `TaggedAddresses`. Addresses that are not set default to `lan`.
    pub(super) fn tags(&self, lan: IpAddr) -> BTreeMap<String, String> {
        let wan = self.wan.or(if lan.is_ipv6() { self.wan_ipv6 } else { self.wan_ipv4 }).unwrap_or(lan);
        let mut tags = self.tagged.clone();
        let mut tag = |name: &str, address: IpAddr| drop(tags.insert(name.to_owned(), address.to_string()));
        for (network, address) in [("lan", lan), ("wan", wan)] {
            tag(network, address);
            tag(&format!("{network}_{}", if address.is_ipv4() { "ipv4" } else { "ipv6" }), address);
        }
        let given = [("lan_ipv4", self.lan_ipv4), ("lan_ipv6", self.lan_ipv6)];
        let given = given.into_iter().chain([("wan_ipv4", self.wan_ipv4), ("wan_ipv6", self.wan_ipv6)]);
        for (name, address) in given {
            if let Some(address) = address {
                tag(name, address);
            }
        }
        tags
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tags(addresses: &AdvertiseAddresses, lan: &str) -> Vec<String> {
        let lan = lan.parse().unwrap_or(IpAddr::from([0; 4]));
        addresses.tags(lan).into_iter().map(|(name, address)| format!("{name}={address}")).collect()
    }

    #[test]
    fn an_ipv6_address_does_not_replace_the_ipv4_address() {
        let [any, four, six] = ["0.0.0.0", "10.0.0.1", "fd00::1"].map(|text| text.parse::<IpAddr>().ok());
        let addresses = AdvertiseAddresses { lan_ipv6: six, ..AdvertiseAddresses::default() };
        assert_eq!([four, None].map(|found| addresses.lan(any?, found)), [four, six]);
    }

    #[test]
    fn unset_addresses_default_to_the_lan_address() {
        let one = tags(&AdvertiseAddresses::default(), "10.0.0.1");
        assert_eq!(one, ["lan=10.0.0.1", "lan_ipv4=10.0.0.1", "wan=10.0.0.1", "wan_ipv4=10.0.0.1"]);
        let six = Some("2001:db8::1".parse().unwrap_or(IpAddr::from([0; 4])));
        let addresses =
            AdvertiseAddresses { wan: Some([1, 2, 3, 4].into()), lan_ipv6: six, ..AdvertiseAddresses::default() };
        let tagged = BTreeMap::from([("foo".to_owned(), "5.6.7.8".to_owned())]);
        let all = ["foo=5.6.7.8", "lan=10.0.0.1", "lan_ipv4=10.0.0.1", "lan_ipv6=2001:db8::1", "wan=1.2.3.4"];
        let found = tags(&AdvertiseAddresses { tagged, ..addresses }, "10.0.0.1");
        assert_eq!(found[..5], all);
        assert_eq!(found[5..], ["wan_ipv4=1.2.3.4"]);
    }
}
