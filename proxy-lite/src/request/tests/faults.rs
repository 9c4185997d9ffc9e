//! The faults that a route injects.

use std::time::Duration;

use tokio::time::Instant;
use weft_proto::any;
use weft_proto::envoy::filter::http::fault::fault_abort::ErrorType;
use weft_proto::envoy::filter::http::fault::{FaultAbort, HttpFault};
use weft_proto::envoy::filter::http::fault_common::FaultDelay;
use weft_proto::envoy::filter::http::fault_common::fault_delay::FaultDelaySecifier;
use weft_proto::envoy::kind::FractionalPercent;
use weft_proto::envoy::route::Route;
use weft_proto::envoy::route::route::Action;
use weft_proto::google::protobuf;
use weft_proto::message;

use super::harness::{Endpoint, Proxy, route, run, table, to, until};

#[test]
fn requests_are_delayed_and_aborted() {
    run(async {
        let endpoint = Endpoint::with_body("ok").await;
        let percentage = Some(message!(FractionalPercent { numerator: 100 }));
        let time = message!(protobuf::Duration { seconds: 0, nanos: 50_000_000 });
        let delay =
            message!(FaultDelay { percentage, fault_delay_secifier: Some(FaultDelaySecifier::FixedDelay(time)) });
        let abort = |error_type| message!(FaultAbort { percentage, error_type: Some(error_type) });
        let http = Some(abort(ErrorType::HttpStatus(418)));
        let grpc = Some(abort(ErrorType::GrpcStatus(5)));
        for (delay, abort, kind, wanted) in [
            (Some(delay), None, "text/plain", "ok"),
            (None, http.clone(), "text/plain", "HTTP/1.1 418 I'm a teapot"),
            (Some(delay), http, "application/grpc", "grpc-status: 2\r\ngrpc-message: fault filter abort\r\n"),
            (None, grpc, "application/grpc", "grpc-status: 5\r\n"),
        ] {
            let faults = message!(HttpFault { delay, abort });
            let config = [("envoy.filters.http.fault".to_owned(), any(&faults))].into();
            let route = message!(Route { typed_per_filter_config: config, ..route(Action::Route(to("up"))) });
            let proxy = Proxy::new(&table(vec![route]), &[("up", &[endpoint.address])]);
            let begun = Instant::now();
            let response = proxy.ask(&format!("GET /a HTTP/1.1\r\nhost: a\r\ncontent-type: {kind}\r\n\r\n")).await;
            assert!(response.contains(wanted), "{faults:?}: {response}");
            assert_eq!(begun.elapsed() >= Duration::from_millis(50), delay.is_some());
            assert_eq!(endpoint.requests().len(), usize::from(faults.abort.is_none()));
        }
    });
}

#[test]
fn a_client_that_leaves_during_a_delay_gets_no_response() {
    run(async {
        let percentage = Some(message!(FractionalPercent { numerator: 100 }));
        let time = message!(protobuf::Duration { seconds: 60, nanos: 0 });
        let faults = message!(HttpFault {
            delay: Some(message!(FaultDelay {
                percentage,
                fault_delay_secifier: Some(FaultDelaySecifier::FixedDelay(time)),
            })),
            abort: Some(message!(FaultAbort { percentage, error_type: Some(ErrorType::HttpStatus(418)) })),
        });
        let config = [("envoy.filters.http.fault".to_owned(), any(&faults))].into();
        let route = message!(Route { typed_per_filter_config: config, ..route(Action::Route(to("up"))) });
        let proxy = Proxy::new(&table(vec![route]), &[]);
        let client = proxy.send("GET /a HTTP/1.1\r\nhost: a\r\n\r\n").await;
        until(async || proxy.stats("http.*rq_active").ends_with(": 1\n")).await;
        drop(client);
        until(async || proxy.stats("http.*rq_active").ends_with(": 0\n")).await;
        assert!(proxy.stats("http.*rq_4xx").ends_with(": 0\n"));
    });
}
