#![allow(clippy::unwrap_used)]

use weft_proto::envoy::cluster::cluster::LbPolicy;

use super::*;
use crate::listener::test_config::TestConfig;

/// The cluster for the next connection to the listener.
fn target(proxy: &TestConfig) -> Option<Arc<Target>> {
    let Service::Tcp(tcp) = &proxy.config.listeners.get("web")?.service else { return None };
    Some(Arc::clone(tcp.target()?.member()))
}

fn target_name(proxy: &TestConfig) -> Option<String> {
    target(proxy).map(|target| target.cluster.name.clone())
}

#[test]
fn an_aggregate_cluster_uses_its_first_member_with_a_healthy_endpoint() {
    let mut proxy = TestConfig::default();
    proxy.listen_tcp(&[("all", 1)]);
    proxy.aggregate("all", &["unknown", "first", "second"]);
    ["first", "second"].iter().for_each(|name| proxy.cluster(name, Protocol::Tcp, LbPolicy::Random));
    assert!(proxy.assemble(None).is_empty());
    assert_eq!(target_name(&proxy), None, "no member has its endpoints");
    proxy.endpoints("second", &[2]);
    assert_eq!(target_name(&proxy).unwrap(), "second");
    proxy.endpoints("first", &[1]);
    let first = target(&proxy).unwrap();
    assert_eq!(first.cluster.name, "first");
    assert_eq!((0..5).map(|_| first.balance.report(0, 503).count()).sum::<usize>(), 1);
    assert_eq!(target_name(&proxy).unwrap(), "second", "the endpoint of the first member is ejected");
    proxy.endpoints("first", &[1, 3]);
    assert_eq!(target_name(&proxy).unwrap(), "first");
    proxy.endpoints("first", &[]);
    assert_eq!(target_name(&proxy).unwrap(), "second");
    let before = Arc::clone(proxy.config.listeners.get("web").unwrap());
    proxy.assemble(None);
    assert!(Arc::ptr_eq(proxy.config.listeners.get("web").unwrap(), &before), "nothing has changed");
}

#[test]
fn a_cluster_that_becomes_an_aggregate_uses_members_whose_endpoints_come_later() {
    let mut proxy = TestConfig::default();
    proxy.listen_tcp(&[("all", 1)]);
    ["all", "first"].iter().for_each(|name| proxy.cluster(name, Protocol::Tcp, LbPolicy::Random));
    proxy.endpoints("all", &[1]);
    proxy.aggregate("all", &["first"]);
    proxy.assemble(None);
    assert_eq!(target_name(&proxy).unwrap(), "all");
    proxy.endpoints("first", &[2]);
    assert_eq!(target_name(&proxy).unwrap(), "first");
}

#[test]
fn an_http_cluster_can_become_an_aggregate() {
    let mut proxy = TestConfig::default();
    proxy.listen_http();
    proxy.route("all");
    for name in ["all", "first"] {
        proxy.cluster(name, Protocol::Http2, LbPolicy::Random);
        proxy.endpoints(name, &[1]);
    }
    proxy.aggregate("all", &["first"]);
    proxy.assemble(None);
    assert_eq!(proxy.config.targets.get("all").unwrap().member().cluster.name, "first");
}

#[test]
fn an_aggregate_cluster_cannot_be_a_member() {
    let mut proxy = TestConfig::default();
    proxy.listen_tcp(&[("all", 1)]);
    proxy.aggregate("all", &["all"]);
    assert!(proxy.assemble(None).remove("web").unwrap().contains("not supported"));
}

#[test]
fn new_routes_wait_for_the_endpoints_of_their_clusters() {
    let mut proxy = TestConfig::default();
    proxy.listen_http();
    let has_newest = |proxy: &TestConfig| {
        let live = proxy.config.listeners.get("web").unwrap();
        same(live.from.routes.as_ref(), proxy.resources.routes.get("routes"))
    };
    proxy.route("unknown");
    proxy.assemble(None);
    assert!(has_newest(&proxy), "requests to an unknown cluster get an error");
    proxy.route("api");
    proxy.cluster("api", Protocol::Http1, LbPolicy::Random);
    proxy.assemble(None);
    assert!(!has_newest(&proxy));
    proxy.endpoints("api", &[1]);
    assert!(has_newest(&proxy));
}

#[test]
fn connections_are_distributed_by_the_weights_of_the_clusters() {
    let mut proxy = TestConfig::default();
    proxy.listen_tcp(&[("old", 3), ("off", 0), ("new", 1)]);
    ["old", "new"].iter().for_each(|name| proxy.cluster(name, Protocol::Tcp, LbPolicy::Random));
    proxy.assemble(None);
    proxy.endpoints("old", &[1]);
    assert_eq!(target_name(&proxy), None, "a cluster has no endpoints yet");
    proxy.endpoints("new", &[2]);
    let new = (0..4000).filter(|_| target_name(&proxy).unwrap() == "new").count();
    assert!((800..1200).contains(&new), "{new} of 4000");
}
