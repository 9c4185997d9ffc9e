//! `Config` of the extension `builtin/otel-access-logging`, with Consul's field names.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::extension_target::ExtensionGrpcService;
use super::header_edits::command_fault;
use crate::faults::Faults;
use crate::time::GoDuration;

/// An access log that Envoy sends to an OpenTelemetry collector. Durations and sizes of 0 mean Envoy's defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct OtelAccessLog {
    pub log_name: String,
    pub grpc_service: ExtensionGrpcService,
    pub buffer_flush_interval: GoDuration,
    pub buffer_size_bytes: u32,
    pub filter_state_objects_to_log: Vec<String>,
    pub retry_policy: Option<LogRetries>,
    /// A format with Envoy's `%…%` operators, like the values of `attributes`.
    pub body: String,
    pub attributes: BTreeMap<String, String>,
    pub resource_attributes: BTreeMap<String, String>,
}

/// `RetryPolicy`: how Envoy repeats a request to the collector.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LogRetries {
    pub retry_back_off: LogBackOff,
    pub num_retries: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LogBackOff {
    pub base_interval: GoDuration,
    pub max_interval: GoDuration,
}

impl OtelAccessLog {
    pub(super) fn validate(&self, faults: &mut Faults) {
        self.grpc_service.validate("Arguments.Config.GrpcService", faults);
        let attributes = self.attributes.iter().map(|(key, format)| (format!("Attributes[{key:?}]"), format));
        for (field, format) in attributes.chain([("Body".to_owned(), &self.body)]) {
            if let Some(reason) = command_fault(format) {
                faults.add(format!("Arguments.Config.{field}"), format!("is invalid: {reason}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config_entry::{CollectorAddress, ExtensionHeader};

    #[test]
    fn formats_that_envoy_rejects_or_that_read_its_environment_are_refused() {
        let mut log = OtelAccessLog { body: "%ENVIRONMENT(CONSUL_HTTP_TOKEN)%".to_owned(), ..OtelAccessLog::default() };
        log.grpc_service.target.uri = "otel:4317".to_owned();
        log.attributes = [("a", "100%"), ("b", "%DURATION% 100%%")].map(|(key, text)| (key.into(), text.into())).into();
        log.grpc_service.initial_metadata = vec![ExtensionHeader { key: "key".into(), value: "a%3D".into() }];
        let mut faults = Faults::default();
        log.validate(&mut faults);
        let text = faults.to_string();
        assert!(faults.0.len() == 3 && text.contains("Config.Body") && text.contains("Attributes[\"a\"]"), "{text}");
    }

    #[test]
    fn the_address_of_a_collector_has_a_host_and_a_port() {
        let read =
            |text: &str| text.parse::<CollectorAddress>().map(|address| address.to_string()).map_err(String::from);
        assert_eq!(read("http://otel.example:4317/").as_deref(), Ok("otel.example:4317"));
        assert_eq!(read("[::1]:4317").as_deref(), Ok("[::1]:4317"));
        for wrong in ["otel", ":4317", "otel:0", "otel:70000", "::1:4317", "a b:1", "otel:4318/v1/traces"] {
            assert_eq!(read(wrong), Err(format!("expected HOST:PORT, found {wrong:?}")));
        }
        assert!(read("https://otel:4317").is_err_and(|reason| reason.contains("without TLS")));
    }
}
