//! The text of transactions, sets and single rules, as `nft -f` reads it.

use crate::Statement::{Accept, RememberSource, SetTcpPort};
use crate::{Cgroup, Chain, IpVersion, Operand, RecentAddresses, Script, Side, Table, TableId, Tag, packets};

const ID: TableId = TableId::REDIRECT_IPV4;
const RECENT: RecentAddresses = RecentAddresses { name: "recent", version: IpVersion::V4, seconds: 3 };

#[test]
fn a_script_that_keeps_chains_flushes_instead_of_deleting() {
    let mut script = Script::default();
    script.replace_table(Table::new(ID, Vec::new()));

    assert_eq!(script.to_string(), "table ip weft\ndelete table ip weft\ntable ip weft {\n}\n");
    assert_eq!(script.keeping_chains().to_string(), "table ip weft\nflush table ip weft\ntable ip weft {\n}\n");
}

#[test]
fn a_script_for_one_table_ends_by_listing_it() {
    let script = Script::replacing_only(Table::new(ID, Vec::new()));
    assert_eq!(script.to_string(), "table ip weft\ndelete table ip weft\ntable ip weft {\n}\nlist table ip weft\n");
}

#[test]
fn appended_commands_come_last() {
    let mut flush = Script::default();
    flush.flush_table(ID);

    let mut script = Script::default();
    script.comment("first".to_owned());
    script.append(flush);
    assert_eq!(script.to_string(), "# first\ntable ip weft\nflush table ip weft\n");
}

#[test]
fn an_inserted_rule_names_its_table_and_chain() {
    let mut script = Script::default();
    script.insert_rule(ID, "inbound".into(), packets().then(Accept));
    assert_eq!(script.to_string(), "insert rule ip weft inbound accept\n");
}

#[test]
fn a_chain_keeps_the_order_of_its_rules() {
    let mut chain = Chain::regular("inbound");
    chain.add(packets().ip_version(IpVersion::V6).then(Accept));
    chain.add(packets().then(Accept));

    let expected = "table ip weft {\n  chain inbound {\n    meta nfproto ipv6 accept\n    accept\n  }\n}\n";
    assert_eq!(Table::new(ID, vec![chain]).to_string(), expected);
}

#[test]
fn a_set_has_the_type_of_its_ip_version() {
    for (version, element) in [(IpVersion::V4, "ipv4_addr"), (IpVersion::V6, "ipv6_addr")] {
        let mut table = Table::new(ID, Vec::new());
        table.declare(RecentAddresses { version, ..RECENT });

        let set = format!("set recent {{ type {element}; flags dynamic, timeout; timeout 3s; size 1024; }}");
        assert_eq!(table.to_string(), format!("table ip weft {{\n  {set}\n}}\n"));
    }
}

#[test]
fn a_rule_prints_its_conditions_and_then_its_statements() {
    for (rule, expected) in [
        (packets().ip_version(IpVersion::V6).then(Accept), "meta nfproto ipv6 accept"),
        (packets().payload_bits(13, 4).then(Accept), "@th,104,8 & 0x04 == 0x04 accept"),
        (packets().recent_daddr(RECENT).then(RememberSource(RECENT)), "ip daddr @recent update @recent { ip saddr }"),
        (packets().then(SetTcpPort(Side::Source, Operand::Packet(Side::Destination))), "tcp sport set tcp dport"),
        (
            packets().interface(Side::Source, &[7, 0x4000_0009]).then(Accept),
            "iif | 0x40000000 == { 1073741831, 1073741833 } accept",
        ),
    ] {
        assert_eq!(rule.to_string(), expected);
    }
}

#[test]
fn a_socket_and_a_rule_agree_on_a_tag() {
    assert_eq!(Tag(0x5209).priority(), 0x7765_5209);
    assert_eq!(Tag(0x5209).to_string(), "\"7765:5209\"");
}

#[test]
fn the_level_of_a_cgroup_is_independent_of_its_path() {
    let cgroup = Cgroup::new(2, "unified/a.slice/a-b.slice".to_owned()).unwrap();
    assert_eq!((cgroup.level(), cgroup.relative_path()), (2, "unified/a.slice/a-b.slice"));
}
