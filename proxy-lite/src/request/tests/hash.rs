//! Requests that go to a cluster by their hash.

use weft_proto::envoy::route::route::Action;
use weft_proto::envoy::route::route_action::hash_policy::{Cookie, PolicySpecifier};
use weft_proto::envoy::route::route_action::{ClusterSpecifier, HashPolicy};
use weft_proto::envoy::route::weighted_cluster::{ClusterWeight, RandomValueSpecifier};
use weft_proto::envoy::route::{RouteAction, WeightedCluster};
use weft_proto::google::protobuf::{BoolValue, Duration, UInt32Value};
use weft_proto::message;

use super::harness::{Endpoint, Proxy, route, run, table};

#[test]
fn a_client_stays_with_its_cluster_by_the_cookie_that_the_proxy_sets() {
    run(async {
        let one = Endpoint::with_body("one").await;
        let other = Endpoint::with_body("other").await;
        let cookie = message!(Cookie { name: "sid".to_owned(), ttl: Some(Duration::default()) });
        let cluster = |name: &str| {
            message!(ClusterWeight { name: name.to_owned(), weight: Some(message!(UInt32Value { value: 1 })) })
        };
        let clusters = message!(WeightedCluster {
            clusters: vec![cluster("one"), cluster("other")],
            random_value_specifier: Some(RandomValueSpecifier::UseHashPolicy(message!(BoolValue { value: true }))),
        });
        let action = message!(RouteAction {
            cluster_specifier: Some(ClusterSpecifier::WeightedClusters(clusters)),
            hash_policy: vec![message!(HashPolicy {
                terminal: false,
                policy_specifier: Some(PolicySpecifier::Cookie(cookie)),
            })],
        });
        let table = table(vec![route(Action::Route(action))]);
        let proxy = Proxy::new(&table, &[("one", &[one.address]), ("other", &[other.address])]);
        for _ in 0..20 {
            let first = proxy.ask("GET /a HTTP/1.1\r\nhost: a\r\n\r\n").await;
            let (head, body) = first.split_once("\r\n\r\n").unwrap();
            let cookie = head.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
            let (cookie, _) = cookie.split_once("; ").unwrap();
            let next = proxy.ask(&format!("GET /a HTTP/1.1\r\nhost: a\r\ncookie: {cookie}\r\n\r\n")).await;
            assert!(next.ends_with(body) && !next.contains("set-cookie"), "{first} {next}");
        }
    });
}
