//! The access logs that proxies send to their agent: refused calls, and all requests while a proxy is tapped. A request
//! that is allowed passes none of their filters. Envoy also sends its advisor a sample of response times.

use weft_mesh::plan::ListenerForm;
use weft_names::outside;
use weft_proto::envoy::access_log_entry::{AccessLogType, HttpAccessLogEntry};
use weft_proto::envoy::accesslog::access_log_filter::FilterSpecifier;
use weft_proto::envoy::accesslog::{
    AccessLog, AccessLogFilter, AndFilter, ComparisonFilter, DurationFilter, ExtensionFilter, GrpcStatusFilter,
    LogTypeFilter, RuntimeFilter, access_log, comparison_filter, extension_filter, grpc_status_filter,
};
use weft_proto::envoy::core::{ApiVersion, RuntimeUInt32};
use weft_proto::envoy::extension::access_log_expression::ExpressionFilter;
use weft_proto::envoy::extension::grpc_access_log::{
    CommonGrpcAccessLogConfig, HttpGrpcAccessLogConfig, TcpGrpcAccessLogConfig,
};
use weft_proto::envoy::filter::network::tcp_proxy::TcpProxy;
use weft_proto::envoy::filter::network::tcp_proxy::tcp_proxy::TcpAccessLogOptions;
use weft_proto::envoy::kind::FractionalPercent;
use weft_proto::envoy::kind::fractional_percent::DenominatorType;
use weft_proto::google::protobuf::value::Kind;
use weft_proto::message;
use weft_proto::{Any, any};
use weft_resilience::wire::{ADVISOR_CLUSTER, CALLERS_LOG, OUTBOUND_LOG, SLOW_LOG, SLOW_MS};

use super::common::{AGENT, grpc_service, millis, uint};
use super::filter::rbac;
use super::runtime;

/// The names of the logs.
pub const REFUSALS: &str = "refusals";
pub const TAP: &str = "tap";
pub const PLAIN_CALLERS: &str = "plain";
pub const UNKNOWN_KEYS: &str = "unknown-keys";

/// The header of a proxy's own reply that names the rule which denies the request.
pub const RULE_HEADER: &str = weft_mesh::names::RULE_HEADER;

/// The prefix of the keys under which the RBAC filter records the result of a trial's shadow rules. It keeps the result
/// apart from those of audit mode and of earlier trials.
pub(super) fn trial_prefix(trial: u64) -> String {
    format!("trial_{trial}_")
}

/// Whether the candidate of a trial would allow the request of a log entry; `None` if the proxy has not judged it.
#[must_use]
pub fn trial_result(entry: &HttpAccessLogEntry, trial: u64) -> Option<bool> {
    let of_rbac = entry.common_properties.as_ref()?.metadata.as_ref()?.filter_metadata.get(rbac::HTTP)?;
    let result = of_rbac.fields.get(&format!("{}shadow_engine_result", trial_prefix(trial)))?;
    Some(matches!(&result.kind, Some(Kind::StringValue(text)) if text == "allowed"))
}

/// Sends the share of all requests that the runtime layer asks for. Listeners of the form `Uniform` have a log that stays
/// off, and keep it because they must not change.
pub(super) fn tap(form: ListenerForm) -> AccessLog {
    of_requests(TAP, form, switch(runtime::TAP))
}

/// Sends the requests that RBAC denies. As with [`tap`], the log of the form `Uniform` stays off.
pub(super) fn refused_requests(form: ListenerForm) -> AccessLog {
    let filters = vec![if form.reports() { is_forbidden() } else { switch("weft.refusals") }, is_denied()];
    let filter = message!(AccessLogFilter {
        filter_specifier: Some(FilterSpecifier::AndFilter(message!(AndFilter { filters }))),
    });
    of_requests(REFUSALS, form, filter)
}

/// Sends the requests with a JWT that none of the proxy's keys verifies, so that the leader looks for new keys. Envoy
/// checks the form, the issuer, the times and the audience of a token first, and has other texts for those faults.
pub(super) fn unknown_keys() -> AccessLog {
    let has_unknown_key = expression(
        "response.code_details.startsWith('jwt_authn_access_denied') && \
         (response.code_details.contains('key_to_match') || response.code_details.contains('verification_fails'))",
    );
    let filters = vec![has_status(grpc_status_filter::Status::Unauthenticated), has_unknown_key];
    let filter = message!(AccessLogFilter {
        filter_specifier: Some(FilterSpecifier::AndFilter(message!(AndFilter { filters }))),
    });

    let config = message!(HttpGrpcAccessLogConfig { common_config: Some(to_agent(UNKNOWN_KEYS)) });
    log("envoy.access_loggers.http_grpc", any(&config), filter)
}

/// Sends the advisor the share of the outbound requests that it asks for.
pub(super) fn outbound_times() -> AccessLog {
    to_advisor(OUTBOUND_LOG, sample(OUTBOUND_LOG, DenominatorType::Million))
}

/// The same for the inbound requests that were slow.
pub(super) fn slow_requests() -> AccessLog {
    let value = Some(message!(RuntimeUInt32 { default_value: SLOW_MS, runtime_key: "weft.slow_ms".to_owned() }));
    let comparison = Some(message!(ComparisonFilter { op: comparison_filter::Op::Ge.into(), value }));
    let is_slow = message!(AccessLogFilter {
        filter_specifier: Some(FilterSpecifier::DurationFilter(message!(DurationFilter { comparison }))),
    });

    let filters = vec![is_slow, sample(SLOW_LOG, DenominatorType::Million)];
    to_advisor(
        SLOW_LOG,
        message!(AccessLogFilter {
            filter_specifier: Some(FilterSpecifier::AndFilter(message!(AndFilter { filters }))),
        }),
    )
}

/// Sends the advisor the connections whose client has a verified certificate. It reports each caller only once in a while.
pub(super) fn callers() -> AccessLog {
    let is_verified = expression(
        "has(connection.uri_san_peer_certificate) && \
         !(has(connection.transport_failure_reason) && connection.transport_failure_reason != '')",
    );
    let common = message!(CommonGrpcAccessLogConfig {
        grpc_service: Some(grpc_service(ADVISOR_CLUSTER.to_owned())),
        ..to_agent(CALLERS_LOG)
    });
    log(
        "envoy.access_loggers.tcp_grpc",
        any(&message!(TcpGrpcAccessLogConfig { common_config: Some(common) })),
        is_verified,
    )
}

fn to_advisor(name: &str, filter: AccessLogFilter) -> AccessLog {
    let common = message!(CommonGrpcAccessLogConfig {
        grpc_service: Some(grpc_service(ADVISOR_CLUSTER.to_owned())),
        // Each entry is sent immediately. With the size 0, Envoy would keep all entries while the advisor does not read.
        buffer_size_bytes: Some(uint(1)),
        buffer_flush_interval: Some(millis(60_000)),
        ..to_agent(name)
    });
    let config = message!(HttpGrpcAccessLogConfig { common_config: Some(common) });
    log("envoy.access_loggers.http_grpc", any(&config), filter)
}

fn is_forbidden() -> AccessLogFilter {
    has_status(grpc_status_filter::Status::PermissionDenied)
}

/// Selects the responses with a status of gRPC, or its counterpart in HTTP. This is cheaper than an expression.
fn has_status(status: grpc_status_filter::Status) -> AccessLogFilter {
    let filter = message!(GrpcStatusFilter { statuses: vec![status.into()], exclude: false });
    message!(AccessLogFilter { filter_specifier: Some(FilterSpecifier::GrpcStatusFilter(filter)) })
}

/// Sends the connections that RBAC denies, or whose client has no certificate that the listener accepts. Other failures
/// of the handshake are left out: health checks of the port cause them.
pub(super) fn refused_connections() -> AccessLog {
    let is_refused = expression(
        "(has(connection.transport_failure_reason) && connection.transport_failure_reason.contains('CERTIFICATE')) || \
         (has(connection.termination_details) && connection.termination_details.startsWith('rbac_access_denied'))",
    );
    let config = message!(TcpGrpcAccessLogConfig { common_config: Some(to_agent(REFUSALS)) });
    log("envoy.access_loggers.tcp_grpc", any(&config), is_refused)
}

/// Lets the TCP proxy for connections without TLS report each one when it begins, and every minute while it lasts.
pub(super) fn with_plain_callers(proxy: TcpProxy, form: ListenerForm) -> TcpProxy {
    with_open_connections(proxy, PLAIN_CALLERS, form)
}

/// Lets Envoy report the connections to hosts outside the mesh likewise, or at their end if it closes them.
pub(super) fn with_outside(mut proxy: TcpProxy, is_allowed: bool) -> TcpProxy {
    if is_allowed {
        return with_open_connections(proxy, outside::LOG, ListenerForm::LATEST);
    }
    let config = message!(TcpGrpcAccessLogConfig { common_config: Some(to_agent(outside::LOG)) });
    proxy.access_log.push(message!(AccessLog {
        filter: None,
        ..log("envoy.access_loggers.tcp_grpc", any(&config), AccessLogFilter::default())
    }));
    proxy
}

/// Adds the access log `name`, which reports each connection to the agent when it opens and periodically afterwards.
fn with_open_connections(mut proxy: TcpProxy, name: &str, form: ListenerForm) -> TcpProxy {
    let of_types = |types: &[AccessLogType]| {
        let filter =
            message!(LogTypeFilter { types: types.iter().map(|kind| (*kind).into()).collect(), exclude: false });
        message!(AccessLogFilter { filter_specifier: Some(FilterSpecifier::LogTypeFilter(filter)) })
    };

    // The built-in proxy needs no options, and its earlier versions would reject them.
    if form != ListenerForm::BuiltInProxy {
        // The options below apply to all logs, so restrict the existing ones to the end of a connection.
        for log in &mut proxy.access_log {
            let at_end = of_types(&[AccessLogType::TcpConnectionEnd]);
            log.filter = Some(match log.filter.take() {
                Some(existing) => message!(AccessLogFilter {
                    filter_specifier: Some(FilterSpecifier::AndFilter(message!(AndFilter {
                        filters: vec![existing, at_end],
                    }))),
                }),
                None => at_end,
            });
        }
        let access_log_flush_interval = Some(millis(60_000));
        proxy.access_log_options =
            Some(message!(TcpAccessLogOptions { access_log_flush_interval, flush_access_log_on_connected: true }));
    }

    let config = message!(TcpGrpcAccessLogConfig { common_config: Some(to_agent(name)) });
    let while_open = of_types(&[AccessLogType::TcpUpstreamConnected, AccessLogType::TcpPeriodic]);
    proxy.access_log.push(log("envoy.access_loggers.tcp_grpc", any(&config), while_open));
    proxy
}

/// Selects the requests that RBAC denies.
pub(super) fn is_denied() -> AccessLogFilter {
    expression("response.code_details.startsWith('rbac_access_denied')")
}

pub(super) fn expression(expression: &str) -> AccessLogFilter {
    let config = any(&message!(ExpressionFilter { expression: expression.to_owned() }));
    let filter = message!(ExtensionFilter {
        name: "envoy.access_loggers.extension_filters.cel".to_owned(),
        config_type: Some(extension_filter::ConfigType::TypedConfig(config)),
    });
    message!(AccessLogFilter { filter_specifier: Some(FilterSpecifier::ExtensionFilter(filter)) })
}

/// Selects the percentage of requests that the runtime layer has under this key; 0 by default.
pub(super) fn switch(key: &str) -> AccessLogFilter {
    sample(key, DenominatorType::Hundred)
}

fn sample(key: &str, denominator: DenominatorType) -> AccessLogFilter {
    let filter = message!(RuntimeFilter {
        runtime_key: key.to_owned(),
        percent_sampled: Some(message!(FractionalPercent { numerator: 0, denominator: denominator.into() })),
        use_independent_randomness: true,
    });
    message!(AccessLogFilter { filter_specifier: Some(FilterSpecifier::RuntimeFilter(filter)) })
}

fn of_requests(name: &str, form: ListenerForm, filter: AccessLogFilter) -> AccessLog {
    let config = message!(HttpGrpcAccessLogConfig {
        common_config: Some(to_agent(name)),
        additional_response_headers_to_log: form.reports().then(|| RULE_HEADER.to_owned()).into_iter().collect(),
    });
    log("envoy.access_loggers.http_grpc", any(&config), filter)
}

fn to_agent(name: &str) -> CommonGrpcAccessLogConfig {
    message!(CommonGrpcAccessLogConfig {
        log_name: name.to_owned(),
        grpc_service: Some(grpc_service(AGENT.to_owned())),
        transport_api_version: ApiVersion::V3.into(),
    })
}

fn log(name: &str, config: Any, filter: AccessLogFilter) -> AccessLog {
    let config_type = Some(access_log::ConfigType::TypedConfig(config));
    message!(AccessLog { name: name.to_owned(), filter: Some(filter), config_type })
}
