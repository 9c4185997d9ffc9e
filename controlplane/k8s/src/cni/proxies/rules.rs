//! The nftables rules that a node proxy needs in addition to those of a sidecar. No IO.
//!
//! The kubelet's probes of a running pod cannot be rewritten, so they have to bypass the proxy. The node gives its root user's
//! connections to probed ports a source address that nothing else has, and the pod's rules let this address pass. That user
//! could enter the pod anyway. The node drops all packets that arrive with this address, so no neighbour can forge it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use weft_nftables::Statement::{Drop, Return, SnatTo};
use weft_nftables::{Chain, Conntrack, Family, Hook, IpVersion, Priority, Script, Table, TableId, packets};

/// The source addresses that the node gives to probes.
pub(crate) const PROBE_SOURCES: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(169, 254, 119, 102)), IpAddr::V6(Ipv6Addr::new(0xfd77, 0x6566, 0x7400, 0, 0, 0, 0, 1))];

const CLOSED: TableId = TableId { family: Family::Inet, name: "weft_closed" };
const PROBES: TableId = TableId { family: Family::Inet, name: "weft_probes" };
const BRIDGES: TableId = TableId { family: Family::Bridge, name: "weft_probes" };

/// All tables that weft may have created in a pod.
const POD_TABLES: [TableId; 5] = [TableId::REDIRECT_IPV4, TableId::REDIRECT_IPV6, TableId::UNPROXIED, CLOSED, PROBES];

const ROOT: u32 = 0;

/// This is `raw`, a name that the bridge family does not know.
const BEFORE_CONNTRACK: Priority = Priority::Number(-300);
const BEFORE_OTHER_SNAT: Priority = Priority::Number(90);

/// Drops a pod's new connections, except those of its proxy. Clients retransmit their first packet, so they get through once
/// the proxy runs.
pub(super) fn closed(proxy_user: u32) -> Script {
    let mut arriving = Chain::filter("arriving", Hook::Input, Priority::FILTER);
    arriving.add(packets().arriving_from_network().syn().then(Drop));

    let mut leaving = Chain::filter("leaving", Hook::Output, Priority::FILTER);
    leaving.add(packets().user(proxy_user).then(Return));
    leaving.add(packets().leaving_to_network().syn().then(Drop));

    let mut script = Script::default();
    script.replace_table(Table::new(CLOSED, vec![arriving, leaving]));
    script
}

/// Replaces all rules of a pod with `redirection`, and lets probes reach only the `probed` ports.
pub(super) fn redirected(redirection: Script, probed: &[SocketAddr]) -> Script {
    let mut script = removed();
    script.append(redirection);
    script.add_table(Table::new(PROBES, vec![drop_probe_sources(probed)]));
    script
}

/// Removes the rules of a pod, but keeps their chains, so that existing connections are still translated.
pub(super) fn emptied() -> Script {
    let mut script = Script::default();
    for table in POD_TABLES {
        script.flush_table(table);
    }
    script
}

/// Removes all of weft's tables from a pod.
pub(super) fn removed() -> Script {
    let mut script = Script::default();
    for table in POD_TABLES {
        script.remove_table(table);
    }
    script
}

/// The node's rules for the probed ports of all its pods: they give probes their source address, and drop forged ones.
pub(super) fn of_probes(probed: &[SocketAddr]) -> Script {
    if probed.is_empty() {
        return Script::replacing_only(Table::new(PROBES, Vec::new()));
    }

    let mut probes = Chain::nat("probes", Hook::Postrouting, BEFORE_OTHER_SNAT);
    // A connection to a cluster IP is not a probe.
    probes.add(packets().conntrack(Conntrack::DestinationTranslated).then(Return));
    for source in PROBE_SOURCES {
        let version = IpVersion::of(source);
        let targets: Vec<_> = probed.iter().copied().filter(|target| IpVersion::of(target.ip()) == version).collect();
        if !targets.is_empty() {
            probes.add(packets().user(ROOT).tcp_destinations(version, targets).then(SnatTo(source)));
        }
    }

    Script::replacing_only(Table::new(PROBES, vec![probes, drop_probe_sources(&[])]))
}

/// The node's rules against forged probes between the pods of one bridge.
pub(super) fn of_bridges(has_probes: bool) -> Script {
    let chains = if has_probes { vec![drop_probe_sources(&[])] } else { Vec::new() };
    Script::replacing_only(Table::new(BRIDGES, chains))
}

/// Removes the node's tables. Each has its own script, because a kernel may lack the bridge family.
pub(super) fn removed_from_node() -> [Script; 2] {
    [PROBES, BRIDGES].map(|table| {
        let mut script = Script::default();
        script.remove_table(table);
        script
    })
}

/// A chain that drops the packets which arrive from [`PROBE_SOURCES`], unless they go to the port of an `allowed` socket.
fn drop_probe_sources(allowed: &[SocketAddr]) -> Chain {
    let mut chain = Chain::filter("arriving", Hook::Prerouting, BEFORE_CONNTRACK);
    for socket in allowed {
        chain.add(packets().tcp_dport(socket.port()).then(Return));
    }
    for source in PROBE_SOURCES {
        chain.add(packets().saddr(source).then(Drop));
    }
    chain
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{compare, repository};

    #[test]
    fn rulesets_are_as_recorded() {
        let probed = ["10.244.0.5:8080", "10.244.0.5:9090", "[fd00::5]:8080"].map(|socket| socket.parse().unwrap());
        let mut redirection = Script::default();
        redirection.comment("the redirection, as in launcher/testdata/nftables/pod_with_node_proxy.nft".to_owned());

        let cases = [
            ("pod_closed", closed(1_900_000_001)),
            ("pod_redirected", redirected(redirection, &probed)),
            ("pod_emptied", emptied()),
            ("pod_removed", removed()),
            ("node_dual_stack", of_probes(&probed)),
            ("node_ipv4", of_probes(&probed[..2])),
            ("node_without_probes", of_probes(&[])),
            ("bridges", of_bridges(true)),
            ("bridges_without_probes", of_bridges(false)),
        ];
        for (name, script) in cases {
            compare(&repository().join(format!("controlplane/k8s/testdata/nftables/{name}.nft")), &script.to_string());
        }
    }
}
