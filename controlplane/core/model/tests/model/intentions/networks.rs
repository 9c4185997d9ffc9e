//! Which `network-intentions` are valid, and which connections their sources stand for.

use serde_json::{Value, json};
use weft_model::config_entry::{ConfigEntry, NetworkIntentions, NetworkRule, source_network};
use weft_model::feature::SOURCE_NETWORKS;

use super::{assert_fault, entry, level};

fn to(destination: &str, sources: Value) -> ConfigEntry {
    entry("network-intentions", json!({"Name": destination, "Sources": sources}))
}

fn ports(count: u16) -> Value {
    (1..=count).map(|port| json!({"Network": "10.0.0.0/8", "Port": port})).collect()
}

fn rule(network: &str, port: Option<u16>) -> NetworkRule {
    NetworkRule { network: source_network(network).unwrap(), port }
}

#[test]
fn networks_are_stored_in_one_spelling_and_invalid_ones_allow_nothing() {
    let entry =
        to("db", json!([{"Network": "FD00:0::/8", "Port": 443}, {"Network": "office"}, {"Network": "10.0.0.0/8"}]));
    let intentions = entry.document::<NetworkIntentions>().unwrap();

    assert_eq!(
        Vec::from_iter(intentions.sources.iter().map(|source| &source.network)),
        ["fd00::/8", "office", "10.0.0.0/8"]
    );
    assert_eq!(Vec::from_iter(intentions.rules()), [rule("fd00::/8", Some(443)), rule("10.0.0.0/8", None)]);
}

#[test]
fn an_ambiguous_network_is_refused() {
    for (network, reason) in [
        ("10.0.0.5", None),
        ("::/0", None),
        ("10.0.0.5/8", Some("has host bits: write 10.0.0.0/8 for the network, or 10.0.0.5 for the one address")),
        ("::ffff:10.0.0.5", Some("must be written as the IPv4 address 10.0.0.5")),
        ("10.0.0.0/33", Some("must be an IP address or a CIDR block")),
        ("office", Some("must be an IP address or a CIDR block")),
    ] {
        assert_fault(&to("db", json!([{"Network": network}])), reason);
    }
}

#[test]
fn an_entry_has_one_service_and_a_bounded_list_of_distinct_sources() {
    let described = |length| json!({"Network": "10.0.0.0/8", "Description": "a".repeat(length)});

    for (destination, sources, reason) in [
        ("db", ports(256), None),
        ("db", ports(257), Some("Sources must have 1 to 256 items, not 257")),
        ("db", ports(0), Some("Sources must have 1 to 256 items, not 0")),
        ("*", ports(1), Some("Name must be the name of one service")),
        ("", ports(1), Some("Name must be the name of one service")),
        ("db", json!([described(512)]), None),
        ("db", json!([described(513)]), Some("Sources[0].Description cannot be longer than 512 bytes")),
        ("db", json!([described(1), described(2)]), Some("Sources[1] allows all ports from 10.0.0.0/8 more than once")),
    ] {
        assert_fault(&to(destination, sources), reason);
    }
}

#[test]
fn an_entry_needs_the_level_of_source_networks() {
    assert_eq!(level(to("db", ports(1))), SOURCE_NETWORKS);
}

#[test]
fn rules_are_compared_by_both_network_and_port() {
    for (port, other, covers, overlaps) in [
        (None, rule("10.1.2.0/24", Some(80)), true, true),
        (Some(80), rule("10.1.0.0/16", Some(80)), true, true),
        (Some(80), rule("10.1.2.0/24", None), false, true),
        (Some(80), rule("10.0.0.0/8", Some(80)), false, true),
        (Some(80), rule("10.1.0.0/16", Some(81)), false, false),
        (None, rule("10.2.0.0/16", None), false, false),
    ] {
        let own = rule("10.1.0.0/16", port);
        assert_eq!(
            [own.covers(other), own.overlaps(other), other.overlaps(own)],
            [covers, overlaps, overlaps],
            "{own}, {other}"
        );
    }
}
