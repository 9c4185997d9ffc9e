//! Server names and cluster names: their bytes, their round trip, and what Envoy's expressions read from them.
#![allow(clippy::unwrap_used)]

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use regex::Regex;

use super::cluster_name::{Prefix, has_prefix, split_statistic};
use super::*;

const DOMAIN: &str = "1-2.consul";

fn labels(port: &str, subset: &str, is_escaped: bool, service: &str) -> Labels {
    Labels { port: port.into(), subset: subset.into(), is_escaped, service: service.into() }
}

fn cluster(prefixes: Vec<Prefix>, labels: Labels, place: Place) -> ClusterName {
    ClusterName { prefixes, labels, place, trust_domain: DOMAIN.into() }
}

fn dc1() -> Place {
    Place::Datacenter("dc1".into())
}

fn east() -> Place {
    Place::Peer("east".into())
}

/// Released proxies and gateways use these names.
#[test]
fn server_names_keep_their_bytes() {
    for (labels, place, text) in [
        (labels("", "", false, "api"), dc1(), "api.default.dc1.internal"),
        (labels("", "v1", false, "api"), dc1(), "v1.api.default.dc1.internal"),
        (labels("admin", "v1", false, "api"), dc1(), "_admin.v1.api.default.dc1.internal"),
        (labels("", "", true, "v1.api"), dc1(), "_.v1.api.default.dc1.internal"),
        (labels("admin", "", true, "v1.api"), dc1(), "_admin._.v1.api.default.dc1.internal"),
        (labels("admin", "", false, "a.b"), east(), "_admin.a.b.default.default.east.external"),
    ] {
        let name = ServerName { labels, place, trust_domain: DOMAIN.into() };
        let text = format!("{text}.{DOMAIN}");
        assert_eq!((name.to_string(), text.parse()), (text.clone(), Ok(name)));
    }
    assert_eq!(server_name::servers("dc1"), "server.dc1.consul");
    assert_eq!(server_name::peering("dc1", DOMAIN), "server.dc1.peering.1-2.consul");
    assert_eq!(server_name::clients("dc1"), "client.dc1.consul");
    assert_eq!(crate::server_uri("dc1", 7), "weft://dc1/server/7");
    assert_eq!(server_name::parse_servers("server.dc1.consul"), Some("dc1"));
    assert_eq!(server_name::parse_servers("client.dc1.consul"), None);
    assert_eq!(server_name::parse_peering("server.dc1.peering.1-2.consul"), Some(("dc1", DOMAIN)));
    assert_eq!(crate::parse_server_uri("weft://dc1/server/7"), Some(("dc1", 7)));
}

#[test]
fn cluster_names_keep_their_bytes() {
    let all = vec![Prefix::FailoverTarget, Prefix::Customized("3134d57b".into()), Prefix::Port("admin".into())];
    let passthrough = vec![Prefix::Passthrough];
    for (prefixes, labels, place, text) in [
        (vec![], labels("", "", false, "api"), dc1(), "api.default.dc1.internal"),
        (vec![], labels("", "", false, "a~b"), east(), "a~b.default.east.external"),
        (vec![], labels("", "", true, "passthrough~api"), east(), "_.passthrough~api.default.east.external"),
        (all, labels("", "v1", false, "api"), dc1(), "failover-target~3134d57b~_admin~v1.api.default.dc1.internal"),
        (passthrough, labels("admin", "", false, "api"), dc1(), "passthrough~_admin.api.default.dc1.internal"),
    ] {
        let name = cluster(prefixes, labels, place);
        let text = format!("{text}.{DOMAIN}");
        assert_eq!((name.to_string(), text.parse()), (text.clone(), Ok(name)));
    }
    for other in ["local_app", "server.dc1.consul", "dc2.internal.1-2.consul", "api.no_label.dc1.internal.1-2.consul"] {
        assert_eq!((other.parse::<ClusterName>(), other.parse::<ServerName>()), (Err(NameError), Err(NameError)));
    }
}

fn prefixes() -> impl Strategy<Value = Vec<Prefix>> {
    let prefix = prop_oneof![
        Just(Prefix::FailoverTarget),
        Just(Prefix::Passthrough),
        "[0-9a-f]{8}".prop_map(Prefix::Customized),
        "[a-z-]{1,3}".prop_map(Prefix::Port),
    ];
    prop::collection::vec(prefix, 0..4)
}

/// Names of services that resemble the other parts of a name.
const SERVICE: &str =
    "(a|v1|_a|passthrough|0123abcd|default|internal|consul|é)([.~](a|_|default|internal|consul)){0,3}";

/// The values of the tags that Envoy's expressions find in the name of a statistic.
fn found(tags: impl Iterator<Item = (&'static str, String)>, statistic: &str) -> Vec<(&'static str, String)> {
    let value = |regex: &str| Some(Regex::new(regex).unwrap().captures(statistic)?.get(2)?.as_str().to_owned());
    tags.filter_map(|(tag, regex)| Some((tag, value(&regex)?))).collect()
}

/// Proxies and gateways of different versions have to agree on these names.
#[test]
fn a_name_for_tls_has_only_labels_that_dns_allows() {
    let for_tls = |labels: &str| server_name::for_tls(&format!("{labels}.default.dc1.internal.{DOMAIN}"));
    assert_eq!(for_tls("_admin.v1.Api_2"), "_admin.v1.Api_2.default.dc1.internal.1-2.consul");
    assert_eq!(for_tls("v1.API-"), "v1._sha256-095a635cc2551e0ffab2734d.default.dc1.internal.1-2.consul");
    let label = Regex::new("^[[:word:]]([[:word:]-]{0,61}[[:word:]])?$").unwrap();
    let long = vec!["a".repeat(60); 5].join(".");
    let odd =
        ["db:5432", "-a", "a..b", "é", &"a".repeat(64), &"a".repeat(65), &long, &format!("b.{long}")].map(for_tls);
    for name in &odd {
        assert!(name.len() <= 253 && name.split('.').all(|part| label.is_match(part)), "{name}");
        assert!(name.ends_with(".default.dc1.internal.1-2.consul") && server_name::for_tls(name) == *name, "{name}");
    }
    assert_eq!(std::collections::BTreeSet::from_iter(&odd).len(), odd.len());
}

fn seeded(cases: u32) -> ProptestConfig {
    let seed = std::env::var("WEFT_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    eprintln!("replay with WEFT_SEED={seed}");
    ProptestConfig { cases, rng_seed: RngSeed::Fixed(seed), failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(seeded(2000))]

    #[test]
    fn names_round_trip(
        prefixes in prefixes(), port in "(admin)?", subset in "(v1)?", service in SERVICE, is_peer: bool, escapes: bool,
    ) {
        let (place, subset) = if is_peer { (east(), "") } else { (dc1(), subset.as_str()) };
        let labels = labels(&port, subset, subset.is_empty() && (escapes || has_prefix(&service)), &service);
        let server = ServerName { labels: labels.clone(), place: place.clone(), trust_domain: DOMAIN.into() };
        let cluster = cluster(prefixes, labels.clone(), place);
        let (of_server, of_cluster) = (server.to_string(), cluster.to_string());
        let (read_server, read_cluster): (ServerName, ClusterName) = (of_server.parse()?, of_cluster.parse()?);
        prop_assert_eq!((read_server.to_string(), read_cluster.to_string()), (of_server, of_cluster));
        prop_assert_eq!(&read_server.labels, &read_cluster.labels);
        if labels.is_escaped || !subset.is_empty() || !service.contains('.') {
            prop_assert_eq!((read_server, read_cluster), (server, cluster));
        } else {
            prop_assert_eq!(&read_cluster.labels.resolve(|name| name == service), &service);
        }
    }
}

proptest! {
    #![proptest_config(seeded(40))]

    /// Envoy's tags can read a dot or `~` in the name of a service only after `_.` or a subset.
    #[test]
    fn envoy_reads_the_same_tags_from_the_name_of_a_cluster(
        prefixes in prefixes(), port in "(admin)?", subset in "(v1)?", service in "[a-z_-]{1,4}|default|consul",
        is_peer: bool,
    ) {
        let (place, subset) = if is_peer { (east(), "") } else { (dc1(), subset.as_str()) };
        let name = cluster(prefixes, labels(&port, subset, false, &service), place);
        let (text, statistic) = (name.to_string(), format!("cluster.{name}.upstream_rq_total"));
        prop_assert_eq!(found(stats::cluster_tags(), &statistic), stats::of_cluster(&name));
        prop_assert_eq!(split_statistic(&statistic), Some((text.as_str(), "upstream_rq_total")));
        for pattern in [stats::service_cluster(), stats::IN_TRUST_DOMAIN.to_owned()] {
            let pattern = Regex::new(&format!("^{pattern}upstream_rq_total$")).unwrap();
            prop_assert!(pattern.is_match(&statistic));
            prop_assert!(!pattern.is_match(&statistic.replace(".upstream_rq", ".external.upstream_rq")));
        }
    }
}

#[test]
fn envoy_takes_ports_and_escapes_for_neither_subset_nor_service() {
    for (target, subset, service) in [
        ("_admin.api", None, "api"),
        ("passthrough~_admin.api", None, "api"),
        ("_admin.v1.api", Some("v1"), "api"),
        ("v1.billing.eu", Some("v1"), "billing.eu"),
        ("_admin~v1.billing.eu", Some("v1"), "billing.eu"),
        ("_.v1.api", None, "v1.api"),
        ("_admin._.v1.api", None, "v1.api"),
        ("_admin~_.v1.a.b", None, "v1.a.b"),
        ("_.passthrough~api", None, "passthrough~api"),
        ("_admin", None, "_admin"),
    ] {
        let name = format!("{target}.default.dc1.internal.{DOMAIN}");
        let tags = found(stats::cluster_tags(), &format!("cluster.{name}.upstream_rq_total"));
        let value = |wanted: &str| tags.iter().find(|(tag, _)| *tag == wanted).map(|(_, value)| value.as_str());
        assert_eq!(value("consul_destination_service_subset"), subset, "{name}");
        assert_eq!(value("consul_destination_service"), Some(service), "{name}");
        assert_eq!(tags, stats::of_cluster(&name.parse().unwrap()));
    }
}

#[test]
fn envoy_reads_the_same_tags_from_the_prefix_of_an_upstream() {
    let prefix = stats::upstream_prefix("api", "dc1");
    assert_eq!(prefix, "upstream.api.default.default.dc1");
    let tags = found(stats::upstream_tags(&["tcp", "http"]), &format!("tcp.{prefix}.downstream_cx_total"));
    assert_eq!(Some(tags), stats::of_upstream(&prefix));
}

#[test]
fn a_place_is_either_internal_or_external() {
    assert_eq!(Place::split("web.default.dc1.internal.1-2.consul"), Some(("web.default", dc1(), DOMAIN)));
    assert_eq!(Place::split("web.default.east.external.1-2.consul"), Some(("web.default", east(), DOMAIN)));
    assert_eq!(Place::split("web.default.dc1.other.1-2.consul"), None);
}

#[test]
fn a_missing_server_name_is_not_hashed() {
    assert_eq!(server_name::for_tls(""), "");
}
