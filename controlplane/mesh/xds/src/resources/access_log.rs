//! Access logs.

use serde_json::Value;
use weft_mesh::settings::{AccessLog as Asked, Format, Sink};
use weft_proto::envoy::accesslog::access_log_filter::FilterSpecifier;
use weft_proto::envoy::accesslog::{AccessLog, AccessLogFilter, AndFilter, ResponseFlagFilter, access_log};
use weft_proto::envoy::core::{SubstitutionFormatString, substitution_format_string};
use weft_proto::envoy::extension::file_access_log::{FileAccessLog, file_access_log};
use weft_proto::envoy::extension::stream_access_log::{
    StderrAccessLog, StdoutAccessLog, stderr_access_log, stdout_access_log,
};
use weft_proto::google::protobuf::{self, ListValue, NullValue, Struct, value};
use weft_proto::message;
use weft_proto::{Any, any};

use super::agent_log::switch;
use super::runtime;

/// The access log of a listener's filter, if the `proxy-defaults` entry enables it.
pub(super) fn of_filter(asked: Option<&Asked>) -> Vec<AccessLog> {
    asked.into_iter().map(log).collect()
}

/// The access log of a listener, if the `proxy-defaults` entry enables it. It contains only connections that match no
/// filter chain; the filters log the others.
pub(super) fn of_listener(asked: Option<&Asked>) -> Vec<AccessLog> {
    let unrouted = message!(ResponseFlagFilter { flags: vec!["NR".to_owned()] });
    let only = message!(AccessLogFilter { filter_specifier: Some(FilterSpecifier::ResponseFlagFilter(unrouted)) });
    let Some(asked) = asked.filter(|asked| asked.listener) else { return Vec::new() };
    let both =
        FilterSpecifier::AndFilter(message!(AndFilter { filters: vec![only.clone(), switch(runtime::LISTENER_LOG)] }));
    let filter = if asked.is_switched { message!(AccessLogFilter { filter_specifier: Some(both) }) } else { only };
    vec![message!(AccessLog { filter: Some(filter), ..log(asked) })]
}

fn log(asked: &Asked) -> AccessLog {
    let format = format(&asked.format);
    let (name, config): (&str, Any) = match &asked.sink {
        Sink::Stdout => {
            let format = Some(stdout_access_log::AccessLogFormat::LogFormat(format));
            ("envoy.access_loggers.stdout", any(&message!(StdoutAccessLog { access_log_format: format })))
        }
        Sink::Stderr => {
            let format = Some(stderr_access_log::AccessLogFormat::LogFormat(format));
            ("envoy.access_loggers.stderr", any(&message!(StderrAccessLog { access_log_format: format })))
        }
        Sink::File(path) => {
            let format = Some(file_access_log::AccessLogFormat::LogFormat(format));
            (
                "envoy.access_loggers.file",
                any(&message!(FileAccessLog { path: path.clone(), access_log_format: format })),
            )
        }
    };
    message!(AccessLog {
        name: name.to_owned(),
        config_type: Some(access_log::ConfigType::TypedConfig(config)),
        filter: asked.is_switched.then(|| switch(runtime::ACCESS_LOG)),
    })
}

fn format(format: &Format) -> SubstitutionFormatString {
    use substitution_format_string::Format as Wire;
    let format = match format {
        Format::Text(text) => {
            let text = weft_proto::envoy::core::data_source::Specifier::InlineString(text.clone());
            let source = message!(weft_proto::envoy::core::DataSource { specifier: Some(text) });
            Wire::TextFormatSource(source)
        }
        Format::Json(fields) => Wire::JsonFormat(to_struct(fields)),
    };
    message!(SubstitutionFormatString { format: Some(format) })
}

fn to_struct(fields: &serde_json::Map<String, Value>) -> Struct {
    message!(Struct { fields: fields.iter().map(|(name, value)| (name.clone(), to_value(value))).collect() })
}

fn to_value(value: &Value) -> protobuf::Value {
    let kind = match value {
        Value::Null => value::Kind::NullValue(NullValue::NullValue.into()),
        Value::Bool(value) => value::Kind::BoolValue(*value),
        Value::Number(number) => value::Kind::NumberValue(number.as_f64().unwrap_or_default()),
        Value::String(text) => value::Kind::StringValue(text.clone()),
        Value::Array(items) => {
            value::Kind::ListValue(message!(ListValue { values: items.iter().map(to_value).collect() }))
        }
        Value::Object(fields) => value::Kind::StructValue(to_struct(fields)),
    };
    message!(protobuf::Value { kind: Some(kind) })
}
