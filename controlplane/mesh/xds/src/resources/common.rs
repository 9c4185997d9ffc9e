//! Protobuf messages that are part of many xDS resources.

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration as StdDuration;

use weft_mesh::address::{Bind, Local};
use weft_mesh::text::{Form, Text};
use weft_proto::any;
use weft_proto::envoy::core::RuntimeFractionalPercent;
use weft_proto::envoy::core::grpc_service::{EnvoyGrpc, TargetSpecifier};
use weft_proto::envoy::core::http1_protocol_options::HeaderKeyFormat;
use weft_proto::envoy::core::http1_protocol_options::header_key_format::HeaderFormat;
use weft_proto::envoy::core::{
    Address, AggregatedConfigSource, ApiVersion, ConfigSource, GrpcService, Http1ProtocolOptions, Metadata, Pipe,
    SocketAddress, TypedExtensionConfig, address, config_source, socket_address,
};
use weft_proto::envoy::extension::preserve_case::PreserveCaseFormatterConfig;
use weft_proto::envoy::kind::FractionalPercent;
use weft_proto::envoy::kind::fractional_percent::DenominatorType;
use weft_proto::envoy::listener::AdditionalAddress;
use weft_proto::envoy::matcher::{RegexMatcher, StringMatcher, string_matcher};
use weft_proto::envoy::route::HeaderMatcher;
use weft_proto::envoy::route::header_matcher::HeaderMatchSpecifier;
use weft_proto::google::protobuf::{BoolValue, Duration, UInt32Value};
use weft_proto::message;

/// The number of instances to which Envoy tries to connect, as the built-in proxy does. A mesh gateway always tries them, because
/// its callers do not see the failures of single instances behind it.
pub(super) const CONNECT_ATTEMPTS: u32 = 3;

/// The cluster of the agent in the bootstrap configuration of a proxy.
pub(super) const AGENT: &str = "local_agent";

/// A reference to an xDS resource on the same ADS stream. Envoy waits for the resource without a timeout, because a
/// listener or cluster without it would not be protected.
pub(super) fn ads() -> ConfigSource {
    message!(ConfigSource {
        config_source_specifier: Some(config_source::ConfigSourceSpecifier::Ads(AggregatedConfigSource::default())),
        resource_api_version: ApiVersion::V3.into(),
        initial_fetch_timeout: Some(Duration::default()),
    })
}

pub(super) fn millis(ms: u64) -> Duration {
    let duration = StdDuration::from_millis(ms);
    message!(Duration {
        seconds: i64::try_from(duration.as_secs()).unwrap_or(i64::MAX),
        nanos: i32::try_from(duration.subsec_nanos()).unwrap_or(0),
    })
}

/// A share of requests.
pub(super) fn millionths(share: u32) -> FractionalPercent {
    message!(FractionalPercent { numerator: share, denominator: DenominatorType::Million.into() })
}

pub(super) fn uint(value: u32) -> UInt32Value {
    message!(UInt32Value { value })
}

pub(super) fn boolean(value: bool) -> BoolValue {
    message!(BoolValue { value })
}

pub(super) fn exact(text: &str) -> StringMatcher {
    pattern(string_matcher::MatchPattern::Exact(text.to_owned()))
}

pub(super) fn regex(pattern: &str) -> RegexMatcher {
    message!(RegexMatcher { regex: pattern.to_owned() })
}

pub(super) fn matching(pattern: &str) -> StringMatcher {
    self::pattern(string_matcher::MatchPattern::SafeRegex(regex(pattern)))
}

pub(super) fn pattern(pattern: string_matcher::MatchPattern) -> StringMatcher {
    message!(StringMatcher { ignore_case: false, match_pattern: Some(pattern) })
}

/// A gRPC service that Envoy reaches through this cluster.
pub(super) fn grpc_service(cluster_name: String) -> GrpcService {
    grpc_service_at(cluster_name, String::new())
}

/// Like [`grpc_service`], with the `:authority` of the requests; empty: the name of the cluster.
pub(super) fn grpc_service_at(cluster_name: String, authority: String) -> GrpcService {
    let target = message!(EnvoyGrpc { cluster_name, authority });
    message!(GrpcService { target_specifier: Some(TargetSpecifier::EnvoyGrpc(target)) })
}

/// The options of HTTP/1.1 connections. By default, Envoy writes the names of headers in lower case.
pub(super) fn http1_protocol_options(keeps_header_case: bool) -> Http1ProtocolOptions {
    let formatter = || {
        HeaderFormat::StatefulFormatter(message!(TypedExtensionConfig {
            name: "preserve_case".to_owned(),
            typed_config: Some(any(&PreserveCaseFormatterConfig::default())),
        }))
    };
    message!(Http1ProtocolOptions {
        header_key_format: keeps_header_case.then(|| message!(HeaderKeyFormat { header_format: Some(formatter()) })),
    })
}

/// The matcher of a text.
pub(super) fn string_matcher(text: &Text) -> StringMatcher {
    let value = text.value.clone();
    let pattern = match text.form {
        Form::Exact => string_matcher::MatchPattern::Exact(value),
        Form::Prefix => string_matcher::MatchPattern::Prefix(value),
        Form::Suffix => string_matcher::MatchPattern::Suffix(value),
        Form::Contains => string_matcher::MatchPattern::Contains(value),
        Form::Regex => string_matcher::MatchPattern::SafeRegex(regex(&value)),
    };
    message!(StringMatcher { ignore_case: text.ignore_case, match_pattern: Some(pattern) })
}

pub(super) fn bind_address(bind: &Bind) -> Address {
    match bind {
        Bind::Tcp { ip, port } => ip_address(*ip, *port),
        Bind::Pipe { path, mode } => pipe(path, *mode),
    }
}

/// The further address of a listener: this one of IPv6, if it has one, at the same port.
pub(super) fn with_ipv6(bind: &Bind, ip: Option<Ipv6Addr>) -> Vec<AdditionalAddress> {
    let Bind::Tcp { port, .. } = bind else { return Vec::new() };
    let Some(ip) = ip else { return Vec::new() };
    vec![message!(AdditionalAddress { address: Some(ip_address(ip.into(), *port)) })]
}

pub(super) fn local_address(local: &Local) -> Address {
    match local {
        Local::Tcp { host, port } => socket(host, *port),
        Local::Pipe { path } => pipe(path, 0),
    }
}

pub(super) fn ip_address(ip: IpAddr, port: u16) -> Address {
    socket(&ip.to_string(), port)
}

/// An Envoy socket address. `host` is an IP address; only in clusters that resolve names can it be a host name.
pub(super) fn socket(host: &str, port: u16) -> Address {
    let port = Some(socket_address::PortSpecifier::PortValue(port.into()));
    let socket = message!(SocketAddress { address: host.to_owned(), port_specifier: port });
    message!(Address { address: Some(address::Address::SocketAddress(socket)) })
}

fn pipe(path: &str, mode: u32) -> Address {
    message!(Address { address: Some(address::Address::Pipe(message!(Pipe { path: path.to_owned(), mode }))) })
}

/// Metadata with a key that tells the built-in proxy something.
pub(super) fn marked(key: &str) -> Metadata {
    message!(Metadata { filter_metadata: [(key.into(), Default::default())].into() })
}

pub(super) fn header(name: &str, specifier: HeaderMatchSpecifier) -> HeaderMatcher {
    message!(HeaderMatcher { name: name.to_owned(), header_match_specifier: Some(specifier) })
}

/// The percentage that Envoy's runtime has under a key.
pub(super) fn runtime_percent(runtime_key: String, default: u32) -> RuntimeFractionalPercent {
    let default_value = Some(message!(FractionalPercent { numerator: default }));
    message!(RuntimeFractionalPercent { default_value, runtime_key })
}
