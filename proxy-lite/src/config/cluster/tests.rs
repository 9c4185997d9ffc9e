#![allow(clippy::unwrap_used)]

use weft_proto::any;
use weft_proto::envoy::cluster::circuit_breakers::Thresholds;
use weft_proto::envoy::cluster::circuit_breakers::thresholds::RetryBudget;
use weft_proto::envoy::cluster::cluster::{LbConfig, LbPolicy, MaglevLbConfig, RingHashLbConfig};
use weft_proto::envoy::cluster::{CircuitBreakers, OutlierDetection, UpstreamConnectionOptions};
use weft_proto::envoy::core::{
    HealthCheck, Http2ProtocolOptions, HttpProtocolOptions as Common, Metadata, TcpKeepalive,
};
use weft_proto::envoy::extension::upstream_http::http_protocol_options::ExplicitHttpConfig;
use weft_proto::google::protobuf::{self, UInt32Value, UInt64Value};
use weft_proto::message;

use super::*;

fn eds() -> Wire {
    let kind = ClusterDiscoveryType::Type(DiscoveryType::Eds.into());
    message!(Wire { name: "api".to_owned(), cluster_discovery_type: Some(kind) })
}

fn http(common: Common) -> Wire {
    let protocol_config = Some(ProtocolConfig::Http2ProtocolOptions(Http2ProtocolOptions::default()));
    let explicit = UpstreamProtocolOptions::ExplicitHttpConfig(message!(ExplicitHttpConfig { protocol_config }));
    let options = message!(HttpProtocolOptions {
        common_http_protocol_options: Some(common),
        upstream_protocol_options: Some(explicit),
    });
    message!(Wire { typed_extension_protocol_options: [(PROTOCOL_OPTIONS.to_owned(), any(&options))].into(), ..eds() })
}

#[test]
fn settings_that_are_missing_have_envoys_defaults() {
    let cluster = Cluster::read(&eds()).unwrap();
    assert_eq!((cluster.protocol, cluster.panic_percent), (Protocol::Tcp, 50));
    assert_eq!(cluster.policy, Policy::RoundRobin { slow_start: None });
    let limits =
        Limits { connections: 1024, pending: 1024, has_pending: false, requests: 1024, retries: RetryLimit::Count(3) };
    assert_eq!(cluster.limits, limits);
    assert_eq!(cluster.outliers, None);
    let wire = message!(Wire { outlier_detection: Some(OutlierDetection::default()), ..eds() });
    let outliers = Cluster::read(&wire).unwrap().outliers.unwrap();
    assert_eq!((outliers.errors.count, outliers.errors.enforced), (5, 100));
    assert_eq!((outliers.share_max, outliers.time, outliers.time_max), (10, seconds(30), seconds(300)));
}

#[test]
fn a_cluster_without_http2_options_has_its_pings_in_its_metadata() {
    let pings = |interval_ms: f64| {
        let number = |value| message!(protobuf::Value { kind: Some(protobuf::value::Kind::NumberValue(value)) });
        let fields = [("interval_ms".to_owned(), number(interval_ms)), ("timeout_ms".to_owned(), number(3000.0))];
        let filter_metadata =
            [(weft_proto::PINGS_METADATA.to_owned(), message!(protobuf::Struct { fields: fields.into() }))].into();
        let metadata = Some(message!(Metadata { filter_metadata }));
        Cluster::read(&message!(Wire { metadata, ..eds() })).unwrap().connections.pings
    };
    assert_eq!(pings(2000.0), Some(connections::Pings { interval: seconds(2), timeout: seconds(3) }));
    assert_eq!([0.0, -1.0, f64::NAN].map(pings), [None; 3]);
}

#[test]
fn limits_of_connections_and_retries_are_read() {
    let number = |value| Some(message!(UInt32Value { value }));
    let time = |seconds| Some(message!(protobuf::Duration { seconds, nanos: 0 }));
    let budget = message!(RetryBudget { min_retry_concurrency: number(10) });
    let thresholds = message!(Thresholds { retry_budget: Some(budget), max_retries: number(1) });
    let keepalive = message!(TcpKeepalive { keepalive_time: number(60) });
    let wire = message!(Wire {
        circuit_breakers: Some(message!(CircuitBreakers { thresholds: vec![thresholds] })),
        upstream_connection_options: Some(message!(UpstreamConnectionOptions { tcp_keepalive: Some(keepalive) })),
        ..http(message!(Common {
            idle_timeout: time(0),
            max_connection_duration: time(60),
            max_requests_per_connection: number(7),
        }))
    });
    let cluster = Cluster::read(&wire).unwrap();
    assert_eq!(cluster.limits.retries, RetryLimit::Budget { percent: 20.0, min: 10 });
    let keepalive = Some(Keepalive { time: Some(seconds(60)), interval: None, probes: None });
    let expected = ConnectionSettings {
        idle_max: None,
        age_max: Some(seconds(60)),
        requests_max: Some(7),
        keepalive,
        pings: None,
        changes_until: Default::default(),
    };
    assert_eq!((cluster.protocol, cluster.connections), (Protocol::Http2, expected));
}

#[test]
fn hash_tables_have_the_sizes_that_envoy_allows() {
    let read = |policy: LbPolicy, config| {
        Cluster::read(&message!(Wire { lb_policy: policy.into(), lb_config: Some(config), ..eds() }))
            .map(|cluster| cluster.policy)
    };
    let size = |value| Some(message!(UInt64Value { value }));
    let maglev =
        |value| read(LbPolicy::Maglev, LbConfig::MaglevLbConfig(message!(MaglevLbConfig { table_size: size(value) })));
    assert_eq!(maglev(7), Ok(Policy::Maglev { size: 7 }));
    assert!([0, 1, 9, 5_000_077, 1 << 40].iter().all(|size| maglev(*size).is_err()));
    let ring = |least, most| {
        let config = message!(RingHashLbConfig { minimum_ring_size: size(least), maximum_ring_size: size(most) });
        read(LbPolicy::RingHash, LbConfig::RingHashLbConfig(config))
    };
    assert_eq!(ring(8, 16), Ok(Policy::RingHash { size_min: 8, size_max: 16 }));
    assert!(ring(16, 8).is_err() && ring(8, 1 << 24).is_err());
}

#[test]
fn settings_that_are_not_supported_are_named() {
    let error = |wire: &Wire| Cluster::read(wire).unwrap_err();
    let checked_elsewhere = message!(HealthCheck { alt_port: Some(message!(UInt32Value { value: 1 })) });
    let outliers = message!(OutlierDetection { split_external_local_origin_errors: true });
    for (wire, field) in [
        (message!(Wire { health_checks: vec![checked_elsewhere], ..eds() }), "alt_port"),
        (message!(Wire { lb_subset_config: Some(Default::default()), ..eds() }), "lb_subset_config"),
        (message!(Wire { outlier_detection: Some(outliers), ..eds() }), "split_external_local_origin_errors"),
        (http(message!(Common { max_headers_count: Some(message!(UInt32Value { value: 1 })) })), "max_headers_count"),
    ] {
        assert_eq!(error(&wire), format!("{field} is not supported"));
    }
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}
