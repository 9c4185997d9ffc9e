//! The copies of requests for mirrors.

use weft_proto::envoy::cluster::{Cluster, OutlierDetection};
use weft_proto::envoy::core::{HeaderValue, HeaderValueOption};
use weft_proto::envoy::mutation_rules::{HeaderMutation, header_mutation};
use weft_proto::envoy::route::RouteAction;
use weft_proto::envoy::route::route::Action;
use weft_proto::envoy::route::route_action::RequestMirrorPolicy;
use weft_proto::google::protobuf;
use weft_proto::message;

use super::harness::{Endpoint, Proxy, cluster, route, run, table, to, until};

#[test]
fn a_mirror_gets_copies_and_does_not_touch_the_client() {
    run(async {
        let endpoint = Endpoint::with_body("ok").await;
        let mirror = Endpoint::with_body("no").await;
        let broken = Endpoint::start(|_| None).await;
        let policy = |cluster: &str| message!(RequestMirrorPolicy { cluster: cluster.to_owned() });
        let header = message!(HeaderValue { key: "x-mirror".to_owned(), value: "%REQ(:path)%".to_owned() });
        let append = message!(HeaderValueOption { header: Some(header) });
        let marked = message!(RequestMirrorPolicy {
            request_headers_mutations: vec![message!(HeaderMutation {
                action: Some(header_mutation::Action::Append(append)),
            })],
            ..policy("mirror")
        });
        let policies = vec![marked, policy("broken"), policy("unknown")];
        let action = message!(RouteAction { request_mirror_policies: policies, ..to("up") });
        let endpoints = [endpoint.address, mirror.address, broken.address];
        let clusters = ["up", "mirror", "broken"].into_iter().zip(endpoints.chunks(1)).collect::<Vec<_>>();
        let proxy = Proxy::new(&table(vec![route(Action::Route(action))]), &clusters);
        for (method, body) in [
            ("GET", "\r\n"),
            ("POST", "content-length: 4\r\n\r\ndata"),
            ("POST", "transfer-encoding: chunked\r\n\r\n4\r\ndata\r\n0\r\n\r\n"),
        ] {
            let response = proxy.ask(&format!("{method} /a HTTP/1.1\r\nhost: a:80\r\n{body}")).await;
            assert!(response.ends_with("\r\n\r\nok"), "{response}");
            let mut copies = Vec::new();
            until(async || {
                copies = mirror.requests();
                !copies.is_empty()
            })
            .await;
            let sent = endpoint.requests().remove(0);
            let copy = sent.replace("host: a:80\r\n", "");
            let (head, body) = copy.split_once("\r\n\r\n").unwrap();
            assert_eq!(copies, [format!("{head}\r\nhost: a-shadow:80\r\nx-mirror: /a\r\n\r\n{body}")]);
        }
    });
}

#[test]
fn the_copy_of_a_stream_ends_and_is_no_failure_of_the_mirror() {
    run(async {
        let stream = "HTTP/1.1 200 X\r\ntransfer-encoding: chunked\r\n\r\n1\r\nx\r\n";
        let endpoint = Endpoint::with_body("ok").await;
        let mirror = Endpoint::start(|_| Some(stream.to_owned())).await;
        let policy = message!(RequestMirrorPolicy { cluster: "mirror".to_owned() });
        let action = message!(RouteAction {
            timeout: Some(message!(protobuf::Duration { seconds: 0, nanos: 50_000_000 })),
            request_mirror_policies: vec![policy],
            ..to("up")
        });
        let one = |value| Some(message!(protobuf::UInt32Value { value }));
        let outliers = message!(OutlierDetection { consecutive_5xx: one(1), max_ejection_percent: one(100) });
        let mirrors = message!(Cluster { outlier_detection: Some(outliers), ..cluster("mirror", &[mirror.address]) });
        let clusters = [cluster("up", &[endpoint.address]), mirrors];
        let proxy = Proxy::with_clusters(&table(vec![route(Action::Route(action))]), &clusters);
        proxy.ask("GET /a HTTP/1.1\r\nhost: a\r\n\r\n").await;
        until(async || !mirror.requests().is_empty()).await;
        until(async || proxy.stats("mirror.*rq_active").ends_with(": 0\n")).await;
        assert!(proxy.stats("mirror.*ejections_enforced_total").ends_with(": 0\n"));
    });
}
