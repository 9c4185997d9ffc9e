//! The retries of requests.

use std::rc::Rc;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::sync::Notify;
use tokio::time::Instant;
use weft_proto::any;
use weft_proto::envoy::cluster::circuit_breakers::Thresholds;
use weft_proto::envoy::cluster::cluster::{ClusterDiscoveryType, CommonLbConfig, CustomClusterType, LbPolicy};
use weft_proto::envoy::cluster::{CircuitBreakers, Cluster, OutlierDetection};
use weft_proto::envoy::extension::aggregate_cluster::ClusterConfig;
use weft_proto::envoy::extension::previous_hosts::PreviousHostsPredicate;
use weft_proto::envoy::kind::Percent;
use weft_proto::envoy::matcher::StringMatcher;
use weft_proto::envoy::matcher::string_matcher::MatchPattern;
use weft_proto::envoy::route::header_matcher::HeaderMatchSpecifier;
use weft_proto::envoy::route::retry_policy::{RetryHostPredicate, retry_host_predicate};
use weft_proto::envoy::route::route::Action;
use weft_proto::envoy::route::route_action::HashPolicy;
use weft_proto::envoy::route::route_action::hash_policy::{Header, PolicySpecifier};
use weft_proto::envoy::route::{HeaderMatcher, HedgePolicy, RetryPolicy, RouteAction};
use weft_proto::google::protobuf::{self, UInt32Value};
use weft_proto::message;

use super::harness::{Endpoint, Proxy, cluster, message, response, route, run, table, to, until};

const GET: &str = "GET /a HTTP/1.1\r\nhost: a\r\n\r\n";

fn policy(retry_on: &str, count: u32) -> RetryPolicy {
    message!(RetryPolicy { retry_on: retry_on.to_owned(), num_retries: Some(message!(UInt32Value { value: count })) })
}

/// A policy for `GET` requests only.
fn of_get(policy: RetryPolicy) -> RetryPolicy {
    let get = message!(StringMatcher { match_pattern: Some(MatchPattern::Exact("GET".to_owned())) });
    let is_get = message!(HeaderMatcher {
        name: ":method".to_owned(),
        header_match_specifier: Some(HeaderMatchSpecifier::StringMatch(get)),
    });
    message!(RetryPolicy { retriable_request_headers: vec![is_get], ..policy })
}

/// Sends a request to an endpoint that responds to the attempts with these statuses, where 0 closes the connection.
/// Returns the response, and the requests that the endpoint has received.
async fn ask(retry_policy: RetryPolicy, plan: &'static [u16], request: &str) -> (String, Vec<String>) {
    let respond = |before: usize| Some(plan[before]).filter(|status| *status > 0).map(|status| response(status, "ok"));
    let endpoint = Endpoint::start(respond).await;
    let action = Action::Route(message!(RouteAction { retry_policy: Some(retry_policy), ..to("up") }));
    let proxy = Proxy::new(&table(vec![route(action)]), &[("up", &[endpoint.address])]);
    (proxy.ask(request).await, endpoint.requests())
}

#[test]
fn the_client_gets_the_first_response_that_is_not_retried() {
    run(async {
        for (policy, plan, status, attempts) in [
            (policy("5xx", 2), [500, 0, 200].as_slice(), 200, 3),
            (policy("5xx", 1), &[500, 501, 200], 501, 2),
            (policy("5xx", 0), &[500, 200], 500, 1),
            (policy("gateway-error", 1), &[500, 200], 500, 1),
            (policy("reset", 1), &[0, 503], 503, 2),
            (policy("connect-failure", 1), &[0, 200], 503, 1),
        ] {
            let (response, requests) = ask(policy.clone(), plan, GET).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{policy:?}: {response}");
            assert_eq!(requests.len(), attempts, "{policy:?}");
        }
    });
}

#[test]
fn the_body_is_sent_again() {
    run(async {
        let long = "x".repeat(1 << 20);
        for (body, attempts) in [
            ("content-length: 4\r\n\r\ndata".to_owned(), 2),
            ("transfer-encoding: chunked\r\n\r\n4\r\ndata\r\n0\r\n\r\n".to_owned(), 2),
            (format!("content-length: {}\r\n\r\n{long}", long.len()), 2),
            (format!("content-length: {}\r\n\r\n{long}x", long.len() + 1), 1),
        ] {
            let request = format!("POST /a HTTP/1.1\r\nhost: a\r\n{body}");
            let (_, requests) = ask(policy("5xx", 1), &[500, 200], &request).await;
            assert_eq!(requests.len(), attempts);
            assert!(requests.iter().all(|sent| sent.ends_with(body.split_once("\r\n\r\n").unwrap().1)));
        }
    });
}

#[test]
fn only_requests_that_fulfil_a_condition_are_retried() {
    run(async {
        let policy = of_get(policy("5xx", 1));
        for (request, attempts) in [(GET.to_owned(), 2), (GET.replace("GET", "POST"), 1)] {
            assert_eq!(ask(policy.clone(), &[500, 200], &request).await.1.len(), attempts, "{request}");
        }
    });
}

#[test]
fn all_attempts_together_stay_within_the_timeout_of_the_route() {
    run(async {
        let ms = |ms: i32| Some(message!(protobuf::Duration { seconds: 0, nanos: ms * 1_000_000 }));
        let silent = Endpoint::start(|_| Some(String::new())).await;
        let policy = message!(RetryPolicy { per_try_timeout: ms(100), ..policy("5xx", 10) });
        let action = message!(RouteAction { timeout: ms(250), retry_policy: Some(policy), ..to("up") });
        let proxy = Proxy::new(&table(vec![route(Action::Route(action))]), &[("up", &[silent.address])]);
        let begun = Instant::now();
        let response = proxy.ask(GET).await;
        assert!(response.ends_with("\r\n\r\nupstream request timeout"), "{response}");
        assert!(begun.elapsed() >= Duration::from_millis(250));
        assert!((2..=3).contains(&silent.requests().len()));
    });
}

#[test]
fn the_timeout_of_an_attempt_also_applies_without_retries() {
    run(async {
        let silent = Endpoint::start(|_| Some(String::new())).await;
        let per_try_timeout = Some(message!(protobuf::Duration { seconds: 0, nanos: 50_000_000 }));
        let policy = of_get(message!(RetryPolicy { per_try_timeout, ..policy("5xx", 1) }));
        let action = message!(RouteAction { retry_policy: Some(policy), ..to("up") });
        let proxy = Proxy::new(&table(vec![route(Action::Route(action))]), &[("up", &[silent.address])]);
        let begun = Instant::now();
        let response = proxy.ask(&GET.replace("GET", "POST")).await;
        assert!(response.starts_with("HTTP/1.1 504 "), "{response}");
        assert!(begun.elapsed() < Duration::from_secs(5), "the timeout of the route is 15 s");
        assert_eq!(silent.requests().len(), 1);
    });
}

#[test]
fn a_body_that_no_second_endpoint_gets_is_not_taken_for_a_request() {
    run(async {
        let released = Rc::new(Notify::new());
        let slow = Endpoint::start_held(Some(Rc::clone(&released)), |_| Some(response(200, "ok"))).await;
        let per_try_timeout = Some(message!(protobuf::Duration { seconds: 0, nanos: 20_000_000 }));
        let action = message!(RouteAction {
            retry_policy: Some(message!(RetryPolicy { per_try_timeout, ..policy("5xx", 1) })),
            hedge_policy: Some(message!(HedgePolicy { hedge_on_per_try_timeout: true })),
            ..to("up")
        });
        // The circuit breaker refuses the second attempt.
        let one = message!(Thresholds { max_requests: Some(message!(UInt32Value { value: 1 })) });
        let circuit_breakers = Some(message!(CircuitBreakers { thresholds: vec![one] }));
        let up = message!(Cluster { circuit_breakers, ..cluster("up", &[slow.address]) });
        let proxy = Proxy::with_clusters(&table(vec![route(Action::Route(action))]), &[up]);
        let body = GET.replace("/a", "/a?hidden");
        let put = format!("PUT /a HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let mut client = proxy.send(&put).await;
        until(async || proxy.stats("upstream_rq_pending_overflow").contains(": 1")).await;
        released.notify_one();
        let first = message(&mut client).await.unwrap();
        assert!(first.ends_with("ok"), "{first}");
        released.notify_one();
        client.write_all(GET.replace("/a", "/a?next").as_bytes()).await.unwrap();
        let second = message(&mut client).await;
        assert!(second.as_ref().is_some_and(|second| second.ends_with("ok")), "{second:?} {:?}", slow.requests());
        let seen: Vec<_> = slow.requests().iter().map(|seen| seen.split(' ').nth(1).unwrap().to_owned()).collect();
        assert_eq!(seen, ["/a", "/a?next"]);
    });
}

#[test]
fn a_retry_goes_to_the_next_member_of_an_aggregate_cluster() {
    run(async {
        let bad = Endpoint::start(|_| Some(response(503, "bad"))).await;
        let good = Endpoint::with_body("good").await;
        let config = message!(ClusterConfig { clusters: vec!["first".to_owned(), "second".to_owned()] });
        let kind = message!(CustomClusterType {
            name: "envoy.clusters.aggregate".to_owned(),
            typed_config: Some(any(&config)),
        });
        let all = message!(Cluster {
            name: "all".to_owned(),
            cluster_discovery_type: Some(ClusterDiscoveryType::ClusterType(kind)),
        });
        let first = message!(Cluster {
            common_lb_config: Some(message!(CommonLbConfig {
                healthy_panic_threshold: Some(message!(Percent { value: 0.0 })),
            })),
            outlier_detection: Some(message!(OutlierDetection {
                consecutive_5xx: Some(message!(UInt32Value { value: 1 })),
                max_ejection_percent: Some(message!(UInt32Value { value: 100 })),
            })),
            ..cluster("first", &[bad.address])
        });
        let action = message!(RouteAction { retry_policy: Some(policy("5xx", 1)), ..to("all") });
        let clusters = [all, first, cluster("second", &[good.address])];
        let proxy = Proxy::with_clusters(&table(vec![route(Action::Route(action))]), &clusters);
        let response = proxy.ask(GET).await;
        assert!(response.ends_with("\r\n\r\ngood"), "{response}");
        assert_eq!(bad.requests().len(), 1);
    });
}

#[test]
fn a_closed_idle_connection_does_not_move_a_user_to_another_endpoint() {
    run(async {
        // The endpoints close each connection when its second request comes.
        let endpoint = |body| Endpoint::start(move |before| (before % 2 == 0).then(|| response(200, body)));
        let one = endpoint("one").await;
        let other = endpoint("other").await;
        let config = retry_host_predicate::ConfigType::TypedConfig(any(&PreviousHostsPredicate::default()));
        let other_host = message!(RetryHostPredicate { config_type: Some(config) });
        let by_user = message!(Header { header_name: "x-user".to_owned() });
        let action = message!(RouteAction {
            retry_policy: Some(message!(RetryPolicy { retry_host_predicate: vec![other_host], ..policy("5xx", 1) })),
            hash_policy: vec![message!(HashPolicy {
                terminal: false,
                policy_specifier: Some(PolicySpecifier::Header(by_user)),
            })],
            ..to("up")
        });
        let up =
            message!(Cluster { lb_policy: LbPolicy::RingHash.into(), ..cluster("up", &[one.address, other.address]) });
        let proxy = Proxy::with_clusters(&table(vec![route(Action::Route(action))]), &[up]);
        let request = GET.replace("host", "x-user: u\r\nhost");
        let first = proxy.ask(&request).await;
        for _ in 0..3 {
            assert_eq!(proxy.ask(&request).await, first);
        }
        assert!(one.requests().is_empty() || other.requests().is_empty());
    });
}

#[test]
fn a_response_tells_that_a_circuit_breaker_has_refused_the_request() {
    run(async {
        let endpoint = Endpoint::with_body("ok").await;
        let none = message!(Thresholds { max_requests: Some(message!(UInt32Value { value: 0 })) });
        let circuit_breakers = Some(message!(CircuitBreakers { thresholds: vec![none] }));
        let up = message!(Cluster { circuit_breakers, ..cluster("up", &[endpoint.address]) });
        let response = Proxy::with_clusters(&table(vec![route(Action::Route(to("up")))]), &[up]).ask(GET).await;
        assert!(response.starts_with("HTTP/1.1 503 ") && response.contains("\r\nx-envoy-overloaded: true\r\n"));
    });
}
