//! The gate on the host's bridges. It holds each new container until the machine has written its rules, or knows that root
//! has not named it. Packets are dropped, so that connections wait instead of failing.

use std::collections::BTreeSet;

use weft_nftables::Statement::{Accept, Drop, Goto};
use weft_nftables::{Chain, Family, Hook, Priority, Protocol, Script, Side, Table, TableId, any_of, not, packets};

use super::dns::mesh_queries;
use crate::nftables::DNS_PORT;

/// How Docker and Podman name the host's end of a container's link.
pub(in crate::transparent) const LINK_PREFIX: &str = "veth";

const TABLE: TableId = TableId { family: Family::Bridge, name: "weft_gate" };
const FIRST: Priority = Priority::Number(-400);
const QUERIES_CHAIN: &str = "queries";

pub(in crate::transparent) fn script(released: &BTreeSet<u32>, dns_domains: &[String]) -> Script {
    let mut from = Chain::filter("from_containers", Hook::Prerouting, FIRST);
    let mut to = Chain::filter("to_containers", Hook::Postrouting, FIRST);
    if !released.is_empty() {
        let released: Vec<_> = released.iter().copied().collect();
        from.add(packets().interface(Side::Source, any_of(&released)).then(Accept));
        to.add(packets().interface(Side::Destination, any_of(&released)).then(Accept));
    }

    // A lost query would cost five seconds. But another resolver would deny that a name of the mesh exists.
    let mut queries = Chain::regular(QUERIES_CHAIN);
    for query in mesh_queries(dns_domains) {
        queries.add(query.then(Drop));
    }

    // ARP and the neighbour discovery of IPv6 pass too.
    let held = packets().interface_named(Side::Source, LINK_PREFIX);
    from.add(held.clone().udp_dport(DNS_PORT).then(Goto(QUERIES_CHAIN.into())));
    from.add(held.protocol(not(Protocol::IcmpV6)).then(Drop));
    to.add(packets().interface_named(Side::Destination, LINK_PREFIX).tcp().then(Drop));

    let mut script = Script::default();
    script.replace_table(Table::new(TABLE, vec![queries, from, to]));
    script.keeping_chains()
}

pub(in crate::transparent) fn removal() -> Script {
    let mut script = Script::default();
    script.remove_table(TABLE);
    script
}
