//! Access logs.

use serde_json::Value;
use weft_mesh::settings::{AccessLog as Asked, Format, Sink};
use weft_proto::envoy::accesslog::access_log_filter::FilterSpecifier;
use weft_proto::envoy::accesslog::{
    AccessLog, AccessLogFilter, AndFilter, ExtensionFilter, ResponseFlagFilter, RuntimeFilter, access_log,
    extension_filter,
};
use weft_proto::envoy::core::{ApiVersion, SubstitutionFormatString, substitution_format_string};
use weft_proto::envoy::extension::access_log_expression::ExpressionFilter;
use weft_proto::envoy::extension::file_access_log::{FileAccessLog, file_access_log};
use weft_proto::envoy::extension::grpc_access_log::{CommonGrpcAccessLogConfig, HttpGrpcAccessLogConfig};
use weft_proto::envoy::extension::stream_access_log::{
    StderrAccessLog, StdoutAccessLog, stderr_access_log, stdout_access_log,
};
use weft_proto::envoy::kind::FractionalPercent;
use weft_proto::google::protobuf::{self, ListValue, NullValue, Struct, value};
use weft_proto::{Any, any};

use super::common::{AGENT, grpc_service};

/// The access log of a listener's filter, if the `proxy-defaults` entry enables it.
pub(super) fn of_filter(asked: Option<&Asked>) -> Vec<AccessLog> {
    asked.into_iter().map(log).collect()
}

/// The access log of a listener, if the `proxy-defaults` entry enables it. It contains only connections that match no
/// filter chain; the filters log the others.
pub(super) fn of_listener(asked: Option<&Asked>) -> Vec<AccessLog> {
    let unrouted = ResponseFlagFilter { flags: vec!["NR".to_owned()] };
    let only = AccessLogFilter { filter_specifier: Some(FilterSpecifier::ResponseFlagFilter(unrouted)) };
    let logs = of_filter(asked.filter(|asked| asked.listener)).into_iter();
    logs.map(|log| AccessLog { filter: Some(only.clone()), ..log }).collect()
}

/// Sends a share of all requests to the agent.
pub(super) fn of_tap() -> AccessLog {
    AccessLog { filter: Some(switch("weft.tap")), ..to_agent("tap") }
}

/// Sends the requests that RBAC denies to the agent.
pub(super) fn of_refusals() -> AccessLog {
    let expression = "response.code_details.startsWith('rbac_access_denied')".to_owned();
    let config = any(&ExpressionFilter { expression, ..ExpressionFilter::default() });
    let denied = FilterSpecifier::ExtensionFilter(ExtensionFilter {
        name: "envoy.access_loggers.extension_filters.cel".to_owned(),
        config_type: Some(extension_filter::ConfigType::TypedConfig(config)),
    });
    let filters = vec![switch("weft.refusals"), AccessLogFilter { filter_specifier: Some(denied) }];
    let both = FilterSpecifier::AndFilter(AndFilter { filters });
    AccessLog { filter: Some(AccessLogFilter { filter_specifier: Some(both) }), ..to_agent("refusals") }
}

/// Selects the percentage of requests that the runtime layer has under this key; 0 by default.
fn switch(key: &str) -> AccessLogFilter {
    let filter = RuntimeFilter {
        runtime_key: key.to_owned(),
        percent_sampled: Some(FractionalPercent::default()),
        use_independent_randomness: true,
    };
    AccessLogFilter { filter_specifier: Some(FilterSpecifier::RuntimeFilter(filter)) }
}

fn to_agent(name: &str) -> AccessLog {
    let config = HttpGrpcAccessLogConfig {
        common_config: Some(CommonGrpcAccessLogConfig {
            log_name: name.to_owned(),
            grpc_service: Some(grpc_service(AGENT.to_owned())),
            transport_api_version: ApiVersion::V3.into(),
            ..CommonGrpcAccessLogConfig::default()
        }),
        ..HttpGrpcAccessLogConfig::default()
    };
    AccessLog {
        name: "envoy.access_loggers.http_grpc".to_owned(),
        config_type: Some(access_log::ConfigType::TypedConfig(any(&config))),
        ..AccessLog::default()
    }
}

fn log(asked: &Asked) -> AccessLog {
    let format = format(&asked.format);
    let (name, config): (&str, Any) = match &asked.sink {
        Sink::Stdout => {
            let format = Some(stdout_access_log::AccessLogFormat::LogFormat(format));
            ("envoy.access_loggers.stdout", any(&StdoutAccessLog { access_log_format: format }))
        }
        Sink::Stderr => {
            let format = Some(stderr_access_log::AccessLogFormat::LogFormat(format));
            ("envoy.access_loggers.stderr", any(&StderrAccessLog { access_log_format: format }))
        }
        Sink::File(path) => {
            let format = Some(file_access_log::AccessLogFormat::LogFormat(format));
            ("envoy.access_loggers.file", any(&FileAccessLog { path: path.clone(), access_log_format: format }))
        }
    };
    AccessLog {
        name: name.to_owned(),
        config_type: Some(access_log::ConfigType::TypedConfig(config)),
        ..Default::default()
    }
}

fn format(format: &Format) -> SubstitutionFormatString {
    use substitution_format_string::Format as Wire;
    let format = match format {
        Format::Text(text) => {
            let text = weft_proto::envoy::core::data_source::Specifier::InlineString(text.clone());
            let source = weft_proto::envoy::core::DataSource { specifier: Some(text), ..Default::default() };
            Wire::TextFormatSource(source)
        }
        Format::Json(fields) => Wire::JsonFormat(to_struct(fields)),
    };
    SubstitutionFormatString { format: Some(format), ..SubstitutionFormatString::default() }
}

fn to_struct(fields: &serde_json::Map<String, Value>) -> Struct {
    Struct { fields: fields.iter().map(|(name, value)| (name.clone(), to_value(value))).collect() }
}

fn to_value(value: &Value) -> protobuf::Value {
    let kind = match value {
        Value::Null => value::Kind::NullValue(NullValue::NullValue.into()),
        Value::Bool(value) => value::Kind::BoolValue(*value),
        Value::Number(number) => value::Kind::NumberValue(number.as_f64().unwrap_or_default()),
        Value::String(text) => value::Kind::StringValue(text.clone()),
        Value::Array(items) => value::Kind::ListValue(ListValue { values: items.iter().map(to_value).collect() }),
        Value::Object(fields) => value::Kind::StructValue(to_struct(fields)),
    };
    protobuf::Value { kind: Some(kind) }
}
