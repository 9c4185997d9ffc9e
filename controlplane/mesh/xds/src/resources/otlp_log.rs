//! The access logs of `builtin/otel-access-logging`.

use std::collections::BTreeMap;

use weft_mesh::plan::OtlpLog;
use weft_model::GoDuration;
use weft_model::config_entry::{ExtensionGrpcService, ExtensionHeader, LogRetries};
use weft_proto::any;
use weft_proto::envoy::accesslog::{AccessLog, access_log};
use weft_proto::envoy::core::{BackoffStrategy, GrpcService, HeaderValue, RetryPolicy};
use weft_proto::envoy::extension::open_telemetry_access_log::OpenTelemetryAccessLogConfig;
use weft_proto::envoy::otlp_values::{AnyValue, KeyValue, KeyValueList, any_value};
use weft_proto::google::protobuf::Duration;
use weft_proto::message;

use super::common::{grpc_service_at, millis, uint};

const BACK_OFF_BASE_MS: u64 = 1000;
const BACK_OFF_MAX_MS: u64 = 30_000;

pub(super) fn log(OtlpLog { cluster, settings }: &OtlpLog) -> AccessLog {
    let config = message!(OpenTelemetryAccessLogConfig {
        grpc_service: Some(message!(GrpcService {
            retry_policy: settings.retry_policy.map(retries),
            ..service(cluster, &settings.grpc_service)
        })),
        log_name: settings.log_name.clone(),
        buffer_flush_interval: duration(settings.buffer_flush_interval),
        buffer_size_bytes: Some(settings.buffer_size_bytes).filter(|bytes| *bytes > 0).map(uint),
        filter_state_objects_to_log: settings.filter_state_objects_to_log.clone(),
        body: (!settings.body.is_empty()).then(|| text(&settings.body)),
        attributes: Some(pairs(&settings.attributes)),
        resource_attributes: Some(pairs(&settings.resource_attributes)),
    });
    message!(AccessLog {
        name: "envoy.access_loggers.open_telemetry".to_owned(),
        config_type: Some(access_log::ConfigType::TypedConfig(any(&config))),
    })
}

fn service(cluster: &str, service: &ExtensionGrpcService) -> GrpcService {
    let header = |ExtensionHeader { key, value }: &ExtensionHeader| {
        message!(HeaderValue { key: key.to_ascii_lowercase(), value: value.clone() })
    };
    message!(GrpcService {
        timeout: duration(service.target.timeout),
        initial_metadata: service.initial_metadata.iter().map(header).collect(),
        ..grpc_service_at(cluster.to_owned(), service.authority.clone())
    })
}

fn retries(LogRetries { retry_back_off, num_retries }: LogRetries) -> RetryPolicy {
    let base = set_ms(retry_back_off.base_interval).unwrap_or(BACK_OFF_BASE_MS);
    // Envoy rejects a maximum below the base.
    let max = set_ms(retry_back_off.max_interval).unwrap_or(BACK_OFF_MAX_MS).max(base);
    message!(RetryPolicy {
        retry_back_off: Some(message!(BackoffStrategy {
            base_interval: Some(millis(base)),
            max_interval: Some(millis(max)),
        })),
        num_retries: Some(uint(num_retries)),
    })
}

fn set_ms(duration: GoDuration) -> Option<u64> {
    u64::try_from(duration.0.as_millis()).ok().filter(|ms| *ms > 0)
}

fn duration(duration: GoDuration) -> Option<Duration> {
    set_ms(duration).map(millis)
}

fn pairs(pairs: &BTreeMap<String, String>) -> KeyValueList {
    let pair = |(key, value): (&String, &String)| {
        message!(KeyValue { key: key.clone(), value: Some(text(value)), key_strindex: 0 })
    };
    message!(KeyValueList { values: pairs.iter().map(pair).collect() })
}

fn text(text: &str) -> AnyValue {
    message!(AnyValue { value: Some(any_value::Value::StringValue(text.to_owned())) })
}
