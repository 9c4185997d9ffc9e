//! The access log settings of a listener. They never make a listener fail: an access log that is not supported is left
//! out with a notice.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use serde_json::{Map, Number, Value};
use weft_proto::envoy::accesslog::access_log_filter::FilterSpecifier;
use weft_proto::envoy::accesslog::{AccessLog as Wire, AccessLogFilter, access_log};
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::core::substitution_format_string::Format as WireFormat;
use weft_proto::envoy::core::{DataSource, SubstitutionFormatString};
use weft_proto::envoy::extension::file_access_log::FileAccessLog;
use weft_proto::envoy::extension::file_access_log::file_access_log::AccessLogFormat as FileFormat;
use weft_proto::envoy::extension::grpc_access_log::{HttpGrpcAccessLogConfig, TcpGrpcAccessLogConfig};
use weft_proto::envoy::extension::stream_access_log::stderr_access_log::AccessLogFormat as StderrFormat;
use weft_proto::envoy::extension::stream_access_log::stdout_access_log::AccessLogFormat as StdoutFormat;
use weft_proto::envoy::extension::stream_access_log::{StderrAccessLog, StdoutAccessLog};
use weft_proto::google::protobuf::value::Kind;
use weft_proto::google::protobuf::{self, Struct};
use weft_proto::{Any, Name as _};

use super::agent;
use crate::access_log::{Flags, Format};
use crate::decode::{Fault, unpack};

/// The access logs of a listener, or of its HTTP connection manager or TCP proxy.
#[derive(Clone, Debug, Default)]
pub(crate) struct AccessLogs {
    pub(crate) list: Vec<AccessLog>,
    /// Whether the agent gets refused calls, and whether it gets all requests while the proxy is tapped.
    pub(crate) has_refusals: bool,
    pub(crate) has_tap: bool,
    /// Warnings about configured access logs that have no effect, each with the reason.
    pub(crate) notices: Vec<String>,
}

/// An access log.
#[derive(Clone, Debug)]
pub(crate) struct AccessLog {
    pub(crate) sink: Sink,
    pub(crate) format: Arc<Format>,
    /// Only log entries with one of these response flags are logged. `None`: all entries.
    pub(crate) only: Option<Flags>,
}

/// The destination of an access log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sink {
    Stdout,
    Stderr,
    File(PathBuf),
}

impl AccessLogs {
    pub(crate) fn read(wire: &[Wire]) -> Self {
        let mut logs = Self::default();
        for wire in wire {
            match (log_name(wire).as_deref(), AccessLog::read(wire)) {
                (Some(agent::REFUSALS), _) => logs.has_refusals = true,
                (Some(agent::TAP), _) => logs.has_tap = true,
                // A listener for connections without TLS always reports them.
                (Some(agent::PLAIN_CALLERS), _) => {}
                (_, Ok(log)) => logs.list.push(log),
                (_, Err(fault)) => logs.notices.push(format!("{} has no effect: {fault}", wire.name)),
            }
        }
        logs
    }
}

impl AccessLog {
    fn read(wire: &Wire) -> Result<Self, Fault> {
        let Some(access_log::ConfigType::TypedConfig(config)) = &wire.config_type else {
            return Err("it has no typed_config".to_owned());
        };
        let (sink, format) = target(config)?;
        Ok(Self { sink, format: Arc::new(format), only: wire.filter.as_ref().map(filter).transpose()? })
    }
}

/// The name of an access log over gRPC. The logs of the agent are known by their names, which also stand for their filters.
fn log_name(wire: &Wire) -> Option<String> {
    let access_log::ConfigType::TypedConfig(config) = wire.config_type.as_ref()? else { return None };
    let http = unpack::<HttpGrpcAccessLogConfig>(config).map(|log| log.common_config);
    let common = http.or_else(|_| unpack::<TcpGrpcAccessLogConfig>(config).map(|log| log.common_config));
    Some(common.ok()??.log_name)
}

/// The response flags that the filter of an access log selects.
fn filter(wire: &AccessLogFilter) -> Result<Flags, Fault> {
    match &wire.filter_specifier {
        Some(FilterSpecifier::ResponseFlagFilter(filter)) => Ok(Flags::named(&filter.flags)),
        Some(_) | None => Err("only a filter by response flags is supported".to_owned()),
    }
}

/// Reads where an access log is written, and in which format.
fn target(config: &Any) -> Result<(Sink, Format), Fault> {
    if config.type_url == StdoutAccessLog::type_url() {
        let format = unpack::<StdoutAccessLog>(config)?.access_log_format;
        let format = match format {
            Some(StdoutFormat::LogFormat(format)) => format,
            Some(_) | None => SubstitutionFormatString::default(),
        };
        return Ok((Sink::Stdout, read_format(&format)?));
    }
    if config.type_url == StderrAccessLog::type_url() {
        let format = unpack::<StderrAccessLog>(config)?.access_log_format;
        let format = match format {
            Some(StderrFormat::LogFormat(format)) => format,
            Some(_) | None => SubstitutionFormatString::default(),
        };
        return Ok((Sink::Stderr, read_format(&format)?));
    }

    let file: FileAccessLog = unpack(config)?;
    let format = match &file.access_log_format {
        Some(FileFormat::LogFormat(format)) => read_format(format)?,
        Some(_) => return Err("its format is in a deprecated field, expected log_format".to_owned()),
        None => Format::default(),
    };

    // If standard output and standard error are sockets, as under systemd, `/dev/stdout` and `/dev/stderr` cannot be
    // opened.
    let sink = match file.path.as_str() {
        "/dev/stdout" => Sink::Stdout,
        "/dev/stderr" => Sink::Stderr,
        path => Sink::File(path.into()),
    };
    Ok((sink, format))
}

fn read_format(wire: &SubstitutionFormatString) -> Result<Format, Fault> {
    match &wire.format {
        None => Ok(Format::default()),
        Some(WireFormat::JsonFormat(fields)) => Ok(Format::json(&object(fields))),
        Some(WireFormat::TextFormatSource(DataSource { specifier: Some(Specifier::InlineString(text)), .. })) => {
            Ok(Format::text(text))
        }
        Some(_) => Err("its format has to be inline in the configuration".to_owned()),
    }
}

fn object(wire: &Struct) -> Map<String, Value> {
    wire.fields.iter().map(|(name, field)| (name.clone(), json(field))).collect()
}

fn json(wire: &protobuf::Value) -> Value {
    match &wire.kind {
        Some(Kind::BoolValue(value)) => Value::Bool(*value),
        Some(Kind::NumberValue(number)) => number_of(*number),
        Some(Kind::StringValue(text)) => Value::String(text.clone()),
        Some(Kind::ListValue(list)) => list.values.iter().map(json).collect(),
        Some(Kind::StructValue(fields)) => Value::Object(object(fields)),
        Some(_) | None => Value::Null,
    }
}

/// Converts a number to JSON. Whole numbers are written without a fraction.
fn number_of(number: f64) -> Value {
    let text = number.to_string();
    text.parse::<Number>().map_or(Value::Null, Value::Number)
}

impl fmt::Display for Sink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stdout => f.write_str("standard output"),
            Self::Stderr => f.write_str("standard error"),
            Self::File(path) => write!(f, "{}", path.display()),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use weft_proto::any;
    use weft_proto::envoy::accesslog::ResponseFlagFilter;
    use weft_proto::message;

    use super::*;

    fn wire(config: Any, filter: Option<FilterSpecifier>) -> Wire {
        message!(Wire {
            name: "log".to_owned(),
            filter: filter.map(|filter| message!(AccessLogFilter { filter_specifier: Some(filter) })),
            config_type: Some(access_log::ConfigType::TypedConfig(config)),
        })
    }

    #[test]
    fn unsupported_logs_are_left_out_with_a_notice() {
        let file = any(&message!(FileAccessLog { path: "/var/log/access.log".to_owned(), access_log_format: None }));
        let text = Specifier::InlineString("%PROTOCOL% %NONE%\n".to_owned());
        let text = WireFormat::TextFormatSource(message!(DataSource { specifier: Some(text) }));
        let text = message!(SubstitutionFormatString { format: Some(text) });
        let stdout = any(&message!(StdoutAccessLog { access_log_format: Some(StdoutFormat::LogFormat(text)) }));
        let flags = FilterSpecifier::ResponseFlagFilter(message!(ResponseFlagFilter { flags: vec!["NR".to_owned()] }));
        let logs = AccessLogs::read(&[
            wire(file.clone(), None),
            wire(stdout, Some(flags)),
            wire(file, Some(FilterSpecifier::NotHealthCheckFilter(Default::default()))),
            wire(any(&Struct::default()), None),
        ]);
        let sinks: Vec<_> = logs.list.iter().map(|log| (log.sink.clone(), log.only)).collect();
        assert_eq!(
            sinks,
            [(Sink::File("/var/log/access.log".into()), None), (Sink::Stdout, Some(Flags::NO_ROUTE_FOUND))]
        );
        assert_eq!(logs.list[1].format.unknown().collect::<Vec<_>>(), ["%NONE%"]);
        assert_eq!(
            logs.notices,
            [
                "log has no effect: only a filter by response flags is supported",
                "log has no effect: google.protobuf.Struct is not supported"
            ]
        );
    }

    #[test]
    fn numbers_keep_their_form() {
        let written = [1.0, 1.5, f64::NAN].map(|number| number_of(number).to_string());
        assert_eq!(written, ["1", "1.5", "null"]);
    }
}
