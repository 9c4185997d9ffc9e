//! `Config` of the extension `builtin/otel-access-logging`, with Consul's field names.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::Deserialize;

use super::header_edits::command_fault;
use crate::faults::Faults;
use crate::names::WILDCARD;
use crate::time::GoDuration;

/// An access log that Envoy sends to an OpenTelemetry collector. Durations and sizes of 0 mean Envoy's defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct OtelAccessLog {
    pub log_name: String,
    pub grpc_service: LogService,
    pub buffer_flush_interval: GoDuration,
    pub buffer_size_bytes: u32,
    pub filter_state_objects_to_log: Vec<String>,
    pub retry_policy: Option<LogRetries>,
    /// A format with Envoy's `%…%` operators, like the values of `attributes`.
    pub body: String,
    pub attributes: BTreeMap<String, String>,
    pub resource_attributes: BTreeMap<String, String>,
}

/// `GrpcService`: the collector of an access log.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LogService {
    pub target: LogTarget,
    pub authority: String,
    pub initial_metadata: Vec<LogHeader>,
}

/// `Target`: either a service of the mesh or an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LogTarget {
    pub service: TargetService,
    #[serde(rename = "URI")]
    pub uri: String,
    pub timeout: GoDuration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TargetService {
    pub name: String,
    namespace: String,
    partition: String,
}

/// A header of the requests to the collector.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LogHeader {
    pub key: String,
    pub value: String,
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

/// The address of a collector of traces or logs, which is called without TLS.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CollectorAddress {
    /// An IP address or a host name.
    pub host: String,
    pub port: u16,
}

impl OtelAccessLog {
    pub(super) fn validate(&self, faults: &mut Faults) {
        const SERVICE: &str = "Arguments.Config.GrpcService";
        let LogService { target: LogTarget { service, uri, .. }, authority, initial_metadata } = &self.grpc_service;
        if service.name.is_empty() == uri.is_empty() {
            faults.add(format!("{SERVICE}.Target"), "must have either Service.Name or URI");
        } else if service.name.contains(WILDCARD) {
            faults.add(format!("{SERVICE}.Target.Service.Name"), "must be the name of a service");
        } else if let (false, Err(reason)) = (uri.is_empty(), uri.parse::<CollectorAddress>()) {
            faults.add(format!("{SERVICE}.Target.URI"), format!("is invalid: {reason}"));
        }
        for (field, name) in [("Namespace", &service.namespace), ("Partition", &service.partition)] {
            if !["", "default"].contains(&name.as_str()) {
                faults.add(format!("{SERVICE}.Target.Service.{field}"), "must be \"default\"");
            }
        }
        if !authority.bytes().all(|byte| byte.is_ascii_graphic()) {
            faults.add(format!("{SERVICE}.Authority"), "must be a host name");
        }
        for (position, LogHeader { key, value }) in initial_metadata.iter().enumerate() {
            // Envoy parses a value as a format, on a worker thread, but sends it unchanged: `%` cannot be escaped.
            if !is_name(key) || !value.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'%') {
                let reason =
                    "must have a Key of letters, digits, '-', '_' and '.', and a Value of printable ASCII without '%'";
                faults.add(format!("{SERVICE}.InitialMetadata[{position}]"), reason);
            }
        }
        let attributes = self.attributes.iter().map(|(key, format)| (format!("Attributes[{key:?}]"), format));
        for (field, format) in attributes.chain([("Body".to_owned(), &self.body)]) {
            if let Some(reason) = command_fault(format) {
                faults.add(format!("Arguments.Config.{field}"), format!("is invalid: {reason}"));
            }
        }
    }
}

impl FromStr for CollectorAddress {
    type Err = String;

    /// Parses `HOST:PORT`, which may follow `http://` or `grpc://`.
    fn from_str(text: &str) -> Result<Self, String> {
        if text.starts_with("https://") {
            return Err(format!("expected HOST:PORT of a collector without TLS, found {text:?}"));
        }
        let address = ["http://", "grpc://"].iter().find_map(|scheme| text.strip_prefix(scheme)).unwrap_or(text);
        let address = address.strip_suffix('/').unwrap_or(address);
        let named = || {
            let (host, port) = address.rsplit_once(':').filter(|(host, _)| is_name(host))?;
            Some(Self { host: host.to_owned(), port: port.parse().ok()? })
        };
        let ip = address.parse::<SocketAddr>().ok().map(|ip| Self { host: ip.ip().to_string(), port: ip.port() });
        let found = ip.or_else(named).filter(|address| address.port > 0);
        found.ok_or_else(|| format!("expected HOST:PORT, found {text:?}"))
    }
}

impl fmt::Display for CollectorAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.parse::<IpAddr>() {
            Ok(ip) => SocketAddr::new(ip, self.port).fmt(f),
            Err(_) => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// Whether a text can be the name of a host or of a gRPC header.
fn is_name(text: &str) -> bool {
    (1..=253).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_that_envoy_rejects_or_that_read_its_environment_are_refused() {
        let mut log = OtelAccessLog { body: "%ENVIRONMENT(CONSUL_HTTP_TOKEN)%".to_owned(), ..OtelAccessLog::default() };
        log.grpc_service.target.uri = "otel:4317".to_owned();
        log.attributes = [("a", "100%"), ("b", "%DURATION% 100%%")].map(|(key, text)| (key.into(), text.into())).into();
        log.grpc_service.initial_metadata = vec![LogHeader { key: "key".into(), value: "a%3D".into() }];
        let mut faults = Faults::default();
        log.validate(&mut faults);
        let text = faults.to_string();
        assert!(faults.0.len() == 3 && text.contains("Config.Body") && text.contains("Attributes[\"a\"]"), "{text}");
    }

    #[test]
    fn the_address_of_a_collector_has_a_host_and_a_port() {
        let read = |text: &str| text.parse::<CollectorAddress>().map(|address| address.to_string());
        assert_eq!(read("http://otel.example:4317/").as_deref(), Ok("otel.example:4317"));
        assert_eq!(read("[::1]:4317").as_deref(), Ok("[::1]:4317"));
        for wrong in ["otel", ":4317", "otel:0", "otel:70000", "::1:4317", "a b:1", "otel:4318/v1/traces"] {
            assert_eq!(read(wrong), Err(format!("expected HOST:PORT, found {wrong:?}")));
        }
        assert!(read("https://otel:4317").is_err_and(|reason| reason.contains("without TLS")));
    }
}
