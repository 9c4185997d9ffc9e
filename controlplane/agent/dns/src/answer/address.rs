//! The IPv4 and IPv6 addresses with which DNS answers for nodes and service instances.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use weft_model::catalog::{Node, Service};

/// The IP addresses with which DNS answers for a node or a service instance. Empty if it is registered with a host name
/// and has neither of the tagged addresses `lan_ipv4` and `lan_ipv6`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HostAddresses {
    v4: Option<Ipv4Addr>,
    v6: Option<Ipv6Addr>,
}

impl HostAddresses {
    pub(super) fn of_node(node: &Node) -> Self {
        Self::read(&node.address, |tag| node.tagged_addresses.get(tag).map(String::as_str))
    }

    /// The addresses of a service instance. If it has no address of its own, those of its node apply.
    pub(super) fn of_instance(service: &Service, node: &Node) -> Self {
        let tagged = |tag: &str| service.tagged_addresses.get(tag).map(|tagged| tagged.address.as_str());
        let own = Self::read(&service.address, tagged);
        if !service.address.is_empty() {
            return own;
        }
        let of_node = Self::of_node(node);
        Self { v4: own.v4.or(of_node.v4), v6: own.v6.or(of_node.v6) }
    }

    /// Reads the registered address, and the tagged addresses for the other IP family. As in Consul, the tags
    /// `lan_ipv4` and `lan_ipv6` take precedence over the registered address. If that is a host name or empty, only
    /// these two tags count.
    fn read<'a>(address: &'a str, tagged: impl Fn(&str) -> Option<&'a str>) -> Self {
        let has_address = address.parse::<IpAddr>().is_ok();
        let candidates = |lan: &str, wan: &str| {
            let all = [tagged(lan), Some(address), tagged("lan"), tagged(wan), tagged("wan")];
            all.into_iter().take(if has_address { 5 } else { 1 }).flatten()
        };
        Self {
            v4: candidates("lan_ipv4", "wan_ipv4").find_map(|text| text.parse().ok()),
            v6: candidates("lan_ipv6", "wan_ipv6").find_map(|text| text.parse().ok()),
        }
    }

    /// The IPv4 address, then the IPv6 address, if the node or service instance has them.
    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        let v4 = self.v4.map(IpAddr::V4);
        let v6 = self.v6.map(IpAddr::V6);
        v4.into_iter().chain(v6)
    }
}

#[cfg(test)]
mod tests {
    use weft_model::catalog::ServiceAddress;

    use super::*;

    fn node(address: &str, tagged: &[(&str, &str)]) -> Node {
        let tagged = tagged.iter().map(|(tag, address)| ((*tag).to_owned(), (*address).to_owned()));
        Node { address: address.to_owned(), tagged_addresses: tagged.collect(), ..Node::default() }
    }

    fn service(address: &str, tagged: &[(&str, &str)]) -> Service {
        let tagged = tagged.iter().map(|(tag, address)| {
            ((*tag).to_owned(), ServiceAddress { address: (*address).to_owned(), ..ServiceAddress::default() })
        });
        Service { address: address.to_owned(), tagged_addresses: tagged.collect(), ..Service::default() }
    }

    fn texts(addresses: &HostAddresses) -> Vec<String> {
        addresses.addresses().map(|address| address.to_string()).collect()
    }

    #[test]
    fn tagged_addresses_provide_the_other_ip_family() {
        type Case = (&'static str, &'static [(&'static str, &'static str)], &'static [&'static str]);
        let cases: [Case; 10] = [
            ("10.0.0.1", &[], &["10.0.0.1"]),
            ("10.0.0.1", &[("lan_ipv6", "::1")], &["10.0.0.1", "::1"]),
            ("::1", &[("lan_ipv4", "10.0.0.1")], &["10.0.0.1", "::1"]),
            ("::1", &[("lan", "10.0.0.1")], &["10.0.0.1", "::1"]),
            ("10.0.0.1", &[("wan_ipv6", "::9")], &["10.0.0.1", "::9"]),
            ("::1", &[("wan", "10.0.0.9"), ("wan_ipv4", "10.0.0.8")], &["10.0.0.8", "::1"]),
            // As in Consul, the tagged address `lan_ipv4` takes precedence over the registered address.
            ("10.0.0.1", &[("lan_ipv4", "10.0.0.2"), ("wan_ipv4", "10.0.0.3")], &["10.0.0.2"]),
            ("db.example.com", &[("lan", "10.0.0.1"), ("wan", "10.0.0.2")], &[]),
            ("db.example.com", &[("lan_ipv4", "10.0.0.1")], &["10.0.0.1"]),
            ("", &[], &[]),
        ];
        for (address, tagged, expected) in cases {
            assert_eq!(texts(&HostAddresses::of_node(&node(address, tagged))), expected, "{address} {tagged:?}");
            let instance = HostAddresses::of_instance(&service(address, tagged), &node("", &[]));
            assert_eq!(texts(&instance), expected, "{address} {tagged:?}");
        }
    }

    #[test]
    fn an_instance_has_the_addresses_of_its_node_unless_it_has_its_own() {
        let node = node("10.0.0.1", &[("lan_ipv6", "::1")]);
        assert_eq!(texts(&HostAddresses::of_instance(&service("", &[]), &node)), ["10.0.0.1", "::1"]);
        assert_eq!(
            texts(&HostAddresses::of_instance(&service("", &[("lan_ipv6", "::2")]), &node)),
            ["10.0.0.1", "::2"]
        );
        assert_eq!(
            texts(&HostAddresses::of_instance(&service("", &[("wan", "10.9.9.9")]), &node)),
            ["10.0.0.1", "::1"]
        );
        assert_eq!(texts(&HostAddresses::of_instance(&service("::3", &[]), &node)), ["::3"]);
        assert!(texts(&HostAddresses::of_instance(&service("db.example.com", &[]), &node)).is_empty());
    }
}
