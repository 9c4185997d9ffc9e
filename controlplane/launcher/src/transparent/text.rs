//! The pieces of nftables text from which the rules of a machine are assembled.

use std::fmt::Display;
use std::net::IpAddr;

use weft_names::caller_address::{HOP_LIMIT, OF_PROXY, PROBE, REPLY_HOP_LIMIT};

/// Matches the first packet of a TCP connection. The kernel also shows a chain of type `nat` a later packet of a connection
/// that is older than the rules, and a redirection would break that connection.
pub(crate) const SYN: &str = "tcp flags & (syn | ack) == syn";

/// Matches a packet of any process. One of a closed socket has no owner any more, and must still arrive.
pub(crate) const OF_ANYBODY: &str = "meta skuid != 4294967295";

/// The packets that no deny of the outside concerns: replies, those within the machine, and queries of DNS.
pub(crate) const NOT_OUTSIDE: [&str; 3] = ["ct direction reply", "fib daddr type local", "udp dport 53"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    Ipv4,
    Ipv6,
}

impl Family {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Ipv4 => "ip",
            Self::Ipv6 => "ip6",
        }
    }

    pub(crate) const fn loopback(self) -> &'static str {
        match self {
            Self::Ipv4 => "127.0.0.0/8",
            Self::Ipv6 => "::1",
        }
    }

    const fn hop_limit(self) -> &'static str {
        match self {
            Self::Ipv4 => "ip ttl",
            Self::Ipv6 => "ip6 hoplimit",
        }
    }
}

/// The first rules of a chain for the destinations of local packets. With [`exchanged_source`], they exchange the addresses
/// of the connections that the user `proxy` opens [for an application](weft_names::caller_address).
pub(crate) fn exchange(families: &[Family], proxy: &str) -> Vec<String> {
    let probe =
        families.contains(&Family::Ipv4).then(|| format!("ip daddr {} udp dport {} drop", PROBE.ip(), PROBE.port()));
    let of_family = families.iter().map(|family| {
        let ip = family.name();
        let limit = family.hop_limit();
        format!("{limit} {HOP_LIMIT} {proxy} {SYN} dnat {ip} to {ip} saddr")
    });
    probe.into_iter().chain(of_family).collect()
}

/// The chain that gives these connections the address of the caller, or that of the proxy instead of 127.0.0.1.
pub(crate) fn exchanged_source(families: &[Family]) -> String {
    let rules = families.iter().flat_map(|family| {
        let ip = family.name();
        let is_exchanged = format!("{} {HOP_LIMIT} meta l4proto tcp", family.hop_limit());
        let local = (*family == Family::Ipv4)
            .then(|| format!("{is_exchanged} ct original ip daddr 127.0.0.0/8 snat ip to {OF_PROXY}"));
        local.into_iter().chain([format!("{is_exchanged} oif lo ct status dnat snat {ip} to ct original {ip} daddr")])
    });
    chain("exchanged", "type nat hook postrouting priority 100", rules)
}

/// The rules for arriving packets that mark the replies on these connections.
pub(crate) fn exchanged_replies(families: &[Family]) -> Vec<String> {
    let rule = |family: &Family| format!("iif lo ct direction reply {} set {REPLY_HOP_LIMIT}", family.hop_limit());
    families.iter().map(rule).collect()
}

pub(crate) fn excluded<T: Display>(what: &str, values: &[T]) -> Option<String> {
    (!values.is_empty()).then(|| format!("{what} {{ {} }} return", listed(values)))
}

pub(crate) fn chain(name: &str, hook: &str, rules: impl IntoIterator<Item = String>) -> String {
    let rules: String = rules.into_iter().map(|rule| format!("    {rule}\n")).collect();
    format!("  chain {name} {{\n    {hook}; policy accept;\n{rules}  }}\n")
}

/// Whether a text is a network such as `10.0.0.0/8` or `fd00::/8`, or an address.
pub(crate) fn is_network(text: &str) -> bool {
    text.parse::<IpAddr>().is_ok() || (weft_names::Network::parse(text).is_some() && !text.contains('+'))
}

pub(crate) fn listed(values: &[impl ToString]) -> String {
    values.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
