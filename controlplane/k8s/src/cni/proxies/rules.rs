//! The rules of nftables that a proxy of the node needs beside those of a sidecar. No IO.
//!
//! The probes of a running pod cannot be rewritten. So the node gives the connections of its root user to probed ports a source
//! address that nothing else has, and the rules of the pod let this address pass. That user could enter the pod anyway.
//! The node drops all packets that arrive with this address, so no neighbour can forge it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

pub(crate) const PROBE_SOURCES: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(169, 254, 119, 102)), IpAddr::V6(Ipv6Addr::new(0xfd77, 0x6566, 0x7400, 0, 0, 0, 0, 1))];

const CLOSED: &str = "inet weft_closed";
const PROBES: &str = "inet weft_probes";
const BRIDGES: &str = "bridge weft_probes";
const OF_POD: [&str; 5] = ["ip weft", "ip6 weft", "inet weft_unproxied", CLOSED, PROBES];

/// The first line prevents an error if there is no such table.
fn removal(table: &str) -> String {
    format!("table {table}\ndelete table {table}\n")
}

/// Drops new connections, except those of the proxy. Clients repeat their first packet, so they get through when the proxy runs.
pub(super) fn closed(proxy: u32) -> String {
    const SYN: &str = "tcp flags & (syn | ack) == syn";
    format!(
        "{}table {CLOSED} {{\n  chain arriving {{ type filter hook input priority 0; iif != lo {SYN} drop; }}\n  \
         chain leaving {{ type filter hook output priority 0; meta skuid {proxy} return; oif != lo {SYN} drop; }}\n}}\n",
        removal(CLOSED)
    )
}

/// Replaces all rules of a pod by these.
pub(super) fn replacing(script: &str) -> String {
    OF_POD.map(removal).concat() + script
}

/// Removes the rules of a pod, and keeps their chains.
pub(super) fn emptied() -> String {
    OF_POD.map(|table| format!("table {table}\nflush table {table}\n")).concat()
}

/// Keeps the sources of probes from the other ports of a pod.
pub(super) fn only_probes(probed: &[SocketAddr]) -> String {
    let ports: String = probed.iter().map(|it| format!("    tcp dport {} return\n", it.port())).collect();
    format!("table {PROBES} {{\n{}}}\n", dropping_sources(&ports))
}

/// The rules of the node for all probed ports.
pub(super) fn of_probes(probed: &[SocketAddr]) -> String {
    let rules = PROBE_SOURCES.into_iter().filter_map(|source| {
        let own = probed
            .iter()
            .filter(|it| it.is_ipv4() == source.is_ipv4())
            .map(|it| format!("{} . {}", it.ip(), it.port()));
        let own = own.collect::<Vec<_>>().join(", ");
        let ip = if source.is_ipv4() { "ip" } else { "ip6" };
        (!own.is_empty())
            .then(|| format!("    meta skuid 0 {ip} daddr . tcp dport {{ {own} }} snat {ip} to {source}\n"))
    });
    // A connection to a cluster IP is no probe.
    let chain =
        format!("    type nat hook postrouting priority 90\n    ct status dnat return\n{}", rules.collect::<String>());
    let table = format!("table {PROBES} {{\n  chain probes {{\n{chain}  }}\n{}}}\n", dropping_sources(""));
    removal(PROBES) + if probed.is_empty() { "" } else { &table }
}

/// The rules of the node for the packets between the pods of one bridge.
pub(super) fn of_bridges(has_probes: bool) -> String {
    let table = format!("table {BRIDGES} {{\n{}}}\n", dropping_sources(""));
    removal(BRIDGES) + if has_probes { &table } else { "" }
}

/// A chain that drops the packets which arrive from the sources of probes, after the rules `exceptions`.
fn dropping_sources(exceptions: &str) -> String {
    let [four, six] = PROBE_SOURCES;
    format!(
        "  chain arriving {{\n    type filter hook prerouting priority -300\n{exceptions}    \
         ip saddr {four} drop\n    ip6 saddr {six} drop\n  }}\n"
    )
}
