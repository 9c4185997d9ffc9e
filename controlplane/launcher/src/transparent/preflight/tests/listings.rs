//! How the rules in a listing of nft act on a connection, and which of its tables count.

use serde_json::{Value, json};

use super::machine;
use crate::transparent::preflight::conflicts::{find, syn};
use crate::transparent::preflight::ruleset::{Chain, Ruleset, Syn};
use crate::transparent::preflight::{iptables, nft};

/// Whether a rule ends the way of a packet through its chain.
#[derive(Debug, PartialEq)]
enum Decides {
    Always,
    Maybe,
    Never,
}
use Decides::{Always, Maybe, Never};

/// A table `filter` with the set `web` and one chain, which has one rule.
fn listed(family: &str, chain: &str, hook: &str, statements: Value) -> Vec<Chain> {
    let web = json!([80, {"elem": {"val": 443, "timeout": 60}}, {"range": [8000, 8080]}]);
    let listing = json!({"nftables": [
        {"set": {"family": family, "table": "filter", "name": "web", "elem": web}},
        {"chain": {"family": family, "table": "filter", "name": chain, "hook": hook, "policy": "accept"}},
        {"rule": {"family": family, "table": "filter", "chain": chain, "expr": statements}},
    ]});
    nft::parse(&serde_json::from_value(listing).unwrap(), "")
}

fn input(statements: Value) -> Ruleset {
    Ruleset::new(listed("ip", "INPUT", "input", statements))
}

fn dropping(field: Value, operator: &str, operand: Value) -> Ruleset {
    input(json!([{"match": {"left": field, "op": operator, "right": operand}}, {"drop": null}]))
}

fn drop_all() -> Value {
    json!([{"drop": null}])
}

fn dport() -> Value {
    json!({"payload": {"protocol": "tcp", "field": "dport"}})
}

fn decides(ruleset: &Ruleset, syn: Syn) -> Decides {
    let trace = ruleset.trace(ruleset.chains().next().unwrap(), syn);
    match trace.last {
        Some(_) => Always,
        None if trace.rules.is_empty() => Never,
        None => Maybe,
    }
}

#[test]
fn each_comparison_of_a_port_has_its_exact_bound() {
    for (operator, expected) in [
        ("==", [Never, Always, Never]),
        ("!=", [Always, Never, Always]),
        ("<", [Always, Never, Never]),
        ("<=", [Always, Always, Never]),
        (">", [Never, Never, Always]),
        (">=", [Never, Always, Always]),
        ("unknown", [Maybe, Maybe, Maybe]),
    ] {
        let ruleset = dropping(dport(), operator, json!(80));
        assert_eq!([79, 80, 81].map(|port| decides(&ruleset, syn(port))), expected, "{operator}");
    }
}

#[test]
fn a_named_set_matches_its_elements_and_ranges() {
    let ruleset = dropping(dport(), "==", json!("@web"));
    let decisions = [80, 443, 7999, 8000, 8080, 8081].map(|port| decides(&ruleset, syn(port)));
    assert_eq!(decisions, [Always, Always, Never, Always, Always, Never]);
}

#[test]
fn a_table_judges_only_the_destinations_of_its_ip_version() {
    let daddr = json!({"payload": {"protocol": "ip", "field": "daddr"}});
    let ruleset = dropping(daddr, "!=", json!({"prefix": {"addr": "10.0.0.0", "len": 8}}));

    for (address, expected) in [("10.255.0.1", Never), ("11.0.0.0", Always), ("fd00::1", Never)] {
        assert_eq!(decides(&ruleset, Syn { destination: address.parse().ok(), ..syn(80) }), expected, "{address}");
    }
}

#[test]
fn a_concatenation_may_match_only_the_ports_in_its_column() {
    let field = json!({"concat": [{"payload": {"protocol": "ip", "field": "saddr"}}, dport()]});
    let ruleset = dropping(field, "==", json!({"set": [{"concat": ["10.0.0.9", 80]}]}));

    assert_eq!([80, 81].map(|port| decides(&ruleset, syn(port))), [Maybe, Never]);
    assert_eq!(ruleset.distinct_ports(&ruleset.chains().next().unwrap().table), [1, 80, 81].into());
}

#[test]
fn a_verdict_map_gives_each_key_its_own_verdict() {
    let ruleset =
        input(json!([{"vmap": {"key": dport(), "data": {"set": [[22, {"accept": null}], [80, {"drop": null}]]}}}]));
    let chain = ruleset.chains().next().unwrap();

    assert_eq!([22, 80, 81].map(|port| decides(&ruleset, syn(port))), [Always, Always, Never]);
    assert_eq!([22, 80].map(|port| ruleset.trace(chain, syn(port)).final_refusal().is_some()), [false, true]);
}

#[test]
fn a_translation_by_a_map_applies_only_to_its_keys() {
    let statements = json!([{"dnat": {"addr": {"map": {"key": dport(), "data": {"set": [[80, "10.0.0.2"]]}}}}}]);
    let ruleset = Ruleset::new(listed("ip", "PREROUTING", "prerouting", statements));
    assert_eq!([80, 81].map(|port| decides(&ruleset, syn(port))), [Always, Never]);
}

#[test]
fn a_rate_limit_is_a_condition_but_counters_and_logs_are_not() {
    for (statement, expected) in [("limit", Maybe), ("counter", Always), ("log", Always)] {
        assert_eq!(decides(&input(json!([{statement: {}}, {"drop": null}])), syn(80)), expected, "{statement}");
    }
}

#[test]
fn a_chain_that_sees_no_local_connection_may_drop_everything() {
    for (family, hook, address, has_conflict) in [
        ("inet", "prerouting", "10.0.0.1", true),
        ("inet", "forward", "10.0.0.1", false),
        ("netdev", "ingress", "10.0.0.1", false),
        ("bridge", "input", "10.0.0.1", false),
        ("ip6", "input", "fd00::1", true),
        ("ip6", "input", "fe80::1", false),
        ("ip6", "input", "10.0.0.1", false),
    ] {
        let (_, mut host) = machine("");
        host.addresses = vec![address.parse().unwrap()];
        let ruleset = Ruleset::new(listed(family, "base", hook, drop_all()));

        let advice: String = find(&ruleset, &host).iter().map(ToString::to_string).collect();
        assert_eq!(advice.contains("Admit loopback"), has_conflict, "{family} {hook} {address}");
    }
}

#[test]
fn a_policy_of_firewalld_is_fixed_with_its_own_command() {
    let (_, host) = machine("");
    for suffix in ["", "_deny", "_post"] {
        let ruleset = Ruleset::new(listed("inet", &format!("filter_OUT_policy_egress{suffix}"), "output", drop_all()));
        let advice = find(&ruleset, &host)[0].to_string();
        assert!(advice.contains("--policy egress --add-port 15000/tcp --add-port 21000-21255/tcp"), "{advice}");
    }
}

#[test]
fn only_the_same_chain_of_iptables_nft_replaces_a_listed_one() {
    let native = &listed("ip", "INPUT", "input", drop_all())[0];
    assert!(!iptables::is_listed_as(native, native));

    for (program, saved, expected) in [
        ("iptables-nft", "*filter\n:INPUT ACCEPT", true),
        ("iptables-nft", "*filter\n:OUTPUT ACCEPT", false),
        ("iptables-nft", "*mangle\n:INPUT ACCEPT", false),
        ("ip6tables-nft", "*filter\n:INPUT ACCEPT", false),
        ("iptables-legacy", "*filter\n:INPUT ACCEPT", false),
    ] {
        assert_eq!(iptables::is_listed_as(&iptables::parse(program, saved)[0], native), expected, "{program} {saved}");
    }
}

#[test]
fn a_table_is_a_firewall_if_a_rule_or_a_policy_refuses_packets() {
    let mut chains = listed("inet", "base", "input", drop_all());
    chains
        .extend(iptables::parse("iptables-legacy", "*filter\n:INPUT DROP\n*nat\n:OUTPUT ACCEPT\n-A OUTPUT -j ACCEPT"));

    assert_eq!(
        Vec::from_iter(Ruleset::new(chains).refusing_tables()),
        ["iptables-legacy filter", "nftables inet filter"]
    );
}
