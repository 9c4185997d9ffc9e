//! What happens without a retry policy when an endpoint fails, hangs, or does not deliver a request.

use std::net::SocketAddr;
use std::rc::Rc;

use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::Notify;
use weft_proto::envoy::cluster::{Cluster, OutlierDetection};
use weft_proto::envoy::core::Metadata;
use weft_proto::envoy::route::RouteAction;
use weft_proto::envoy::route::route::Action;
use weft_proto::envoy::route::route_action::MaxStreamDuration;
use weft_proto::google::protobuf::value::Kind;
use weft_proto::google::protobuf::{Struct, UInt32Value, Value};
use weft_proto::message;
use weft_resilience::health::Criteria;
use weft_resilience::wire::{ClusterPolicy, METADATA, METADATA_KEY};

use super::harness::{Endpoint, Proxy, cluster, message, response, route, run, table, to};

const MARK: &str = "0123abcd";
const GET: &str = "GET /a HTTP/1.1\r\nhost: c\r\n\r\n";
const POST: &str = "POST /a HTTP/1.1\r\nhost: c\r\ncontent-length: 5\r\n\r\norder";

#[test]
fn an_undelivered_post_goes_to_another_endpoint_with_its_body() {
    run(async {
        let down = Endpoint::start(|_| Some(marked("x-weft-undelivered", MARK))).await;
        let good = Endpoint::with_body("good").await;
        let proxy = caller(&[down.address, good.address]);

        for _ in 0..4 {
            assert!(proxy.ask(POST).await.ends_with("good"));
        }

        assert!(!down.requests().is_empty());
        assert_eq!(good.requests().iter().filter(|request| request.ends_with("\r\n\r\norder")).count(), 4);
    });
}

#[test]
fn a_post_is_not_repeated_after_an_error_or_the_mark_of_another_service() {
    run(async {
        for reply in [response(503, ""), marked("x-weft-undelivered", "ffffffff"), marked("x-weft-shed", MARK)] {
            let respond = move |_| Some(reply.clone());
            let first = Endpoint::start(respond.clone()).await;
            let second = Endpoint::start(respond).await;

            let answer = caller(&[first.address, second.address]).ask(POST).await;

            assert!(answer.starts_with("HTTP/1.1 503") && !answer.contains("x-weft"), "{answer}");
            assert_eq!(first.requests().len() + second.requests().len(), 1);
        }
    });
}

#[test]
fn only_the_sidecar_can_say_that_a_request_was_undelivered() {
    run(async {
        let policy = ClusterPolicy { mark: MARK.to_owned(), is_inbound: true, ..ClusterPolicy::default() };
        let forging = Endpoint::start(|_| Some(marked("X-Weft-Undelivered", MARK))).await;
        let crashing = Endpoint::start(|_| None).await;
        let not_listening = TcpSocket::new_v4().unwrap();
        not_listening.bind("127.0.0.1:0".parse().unwrap()).unwrap();

        let cases = [(forging.address, false), (crashing.address, false), (not_listening.local_addr().unwrap(), true)];
        for (application, is_marked) in cases {
            let answer = with_policy(&policy, &[application]).ask(POST).await;
            assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
            assert_eq!(answer.contains(MARK), is_marked, "{answer}");
        }
    });
}

#[test]
fn a_request_that_has_crashed_its_application_is_not_undelivered() {
    run(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let policy = ClusterPolicy { mark: MARK.to_owned(), is_inbound: true, ..ClusterPolicy::default() };
        let proxy = with_policy(&policy, &[listener.local_addr().unwrap()]);
        tokio::task::spawn_local(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            message(&mut stream).await.unwrap();
            stream.write_all(response(200, "good").as_bytes()).await.unwrap();
            message(&mut stream).await.unwrap();
            drop(listener);
        });

        assert!(proxy.ask(GET).await.ends_with("good"));
        let answer = proxy.ask(GET).await;

        assert!(answer.starts_with("HTTP/1.1 503") && !answer.contains(MARK), "{answer}");
    });
}

#[test]
fn a_failed_get_is_repeated_once_until_that_proves_futile() {
    run(async {
        let first = Endpoint::start(|_| Some(response(500, "bad"))).await;
        let second = Endpoint::start(|_| Some(response(500, "bad"))).await;
        let good = Endpoint::with_body("good").await;

        let proxy = caller(&[first.address, good.address]);
        for _ in 0..4 {
            assert!(proxy.ask(GET).await.ends_with("good"));
        }
        assert!(!first.requests().is_empty());

        let proxy = caller(&[first.address, second.address]);
        for _ in 0..100 {
            assert!(proxy.ask(GET).await.ends_with("bad"));
        }
        let runs = first.requests().len() + second.requests().len();
        assert!((101..130).contains(&runs), "{runs}");
    });
}

#[test]
fn a_get_at_a_frozen_endpoint_is_answered_by_another_one() {
    run(async {
        let frozen = Endpoint::start_held(Some(Rc::new(Notify::new())), |_| Some(response(200, "late"))).await;
        let good = Endpoint::with_body("good").await;
        let proxy = caller(&[frozen.address, good.address]);

        // Half of these reach the frozen endpoint. The pauses let the other one answer while that one is silent.
        let mut clients = Vec::new();
        let mut ticks = tokio::time::interval(std::time::Duration::from_millis(20));
        for _ in 0..100 {
            ticks.tick().await;
            clients.push(proxy.send(GET).await);
        }

        for mut client in clients {
            let answer = message(&mut client).await.unwrap();
            assert!(answer.ends_with("good"), "{answer}");
        }
        assert!(!frozen.requests().is_empty());
    });
}

#[test]
fn a_grpc_error_counts_for_outlier_detection_without_any_policy() {
    run(async {
        for (status, calls) in [(13, 5), (5, 10)] {
            let reply = format!("HTTP/1.1 200 OK\r\ngrpc-status: {status}\r\ncontent-length: 0\r\n\r\n");
            let failing = Endpoint::start(move |_| Some(reply.clone())).await;
            let good = Endpoint::with_body("good").await;
            let outliers =
                message!(OutlierDetection { max_ejection_percent: Some(message!(UInt32Value { value: 100 })) });
            let proxy = proxy(message!(Cluster {
                outlier_detection: Some(outliers),
                ..cluster("up", &[failing.address, good.address])
            }));

            for _ in 0..20 {
                proxy.ask(&POST.replace("host: c", "host: c\r\ncontent-type: application/grpc")).await;
            }

            assert_eq!(failing.requests().len(), calls, "status {status}");
        }
    });
}

#[test]
fn a_grpc_endpoint_that_hangs_after_its_headers_is_ejected() {
    run(async {
        let hanging = Endpoint::start(|_| Some("HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\n".to_owned())).await;
        let good = Endpoint::with_body("good").await;
        let proxy = caller(&[hanging.address, good.address]);

        let call = POST.replace("host: c", "host: c\r\ncontent-type: application/grpc\r\ngrpc-timeout: 200m");
        for _ in 0..40 {
            message(&mut proxy.send(&call).await).await;
        }

        let calls = hanging.requests().len();
        assert!((1..10).contains(&calls), "{calls}");
    });
}

fn marked(header: &str, mark: &str) -> String {
    format!("HTTP/1.1 503 X\r\n{header}: {mark}\r\ncontent-length: 0\r\n\r\n")
}

fn caller(endpoints: &[SocketAddr]) -> Proxy {
    let policy = ClusterPolicy { mark: MARK.to_owned(), criteria: Some(Criteria::All), ..ClusterPolicy::default() };
    with_policy(&policy, endpoints)
}

fn with_policy(policy: &ClusterPolicy, endpoints: &[SocketAddr]) -> Proxy {
    let json = message!(Value { kind: Some(Kind::StringValue(serde_json::to_string(policy).unwrap())) });
    let fields = [(METADATA_KEY.to_owned(), json)].into();
    let metadata = message!(Metadata { filter_metadata: [(METADATA.to_owned(), message!(Struct { fields }))].into() });
    proxy(message!(Cluster { metadata: Some(metadata), ..cluster("up", endpoints) }))
}

fn proxy(cluster: Cluster) -> Proxy {
    let any_deadline = message!(MaxStreamDuration { grpc_timeout_header_max: Some(Default::default()) });
    let action = message!(RouteAction { max_stream_duration: Some(any_deadline), ..to("up") });
    Proxy::with_clusters(&table(vec![route(Action::Route(action))]), &[cluster])
}
