//! The spans and OpenTelemetry access logs of a proxy's HTTP listeners, and the collectors that receive them.

use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::catalog::Service;
use weft_model::config_entry::{CollectorAddress, OtelAccessLog};
use weft_state::StateView;

use super::callout::{self, CalloutProtocol, CalloutRequest};
use super::{Part, Plan};
use crate::opaque::Opaque;
use crate::{Mesh, Notice};

/// The percentage of requests for which a proxy begins a trace by default.
const SAMPLING_PERCENT: f64 = 1.0;

/// The attributes of an access log for which the user has set neither `Body` nor `Attributes`.
const DEFAULT_ATTRIBUTES: [(&str, &str); 10] = [
    ("authority", "%REQ(:AUTHORITY)%"),
    ("caller", "%DOWNSTREAM_PEER_URI_SAN%"),
    ("duration", "%DURATION%"),
    ("method", "%REQ(:METHOD)%"),
    ("path", "%REQ(X-ENVOY-ORIGINAL-PATH?:PATH)%"),
    ("response_code", "%RESPONSE_CODE%"),
    ("response_code_details", "%RESPONSE_CODE_DETAILS%"),
    ("response_flags", "%RESPONSE_FLAGS%"),
    ("trace_id", "%TRACE_ID%"),
    ("upstream_host", "%UPSTREAM_HOST%"),
];

/// How an HTTP listener traces requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Tracing {
    /// The setting `tracing`.
    Plain(Arc<Tracer>),
    /// `envoy_tracing_json`: the bootstrap configuration has the tracer.
    Bootstrap,
    /// `envoy_listener_tracing_json`: the `tracing` of the connection manager, in the JSON form of Envoy's types.
    Custom(Arc<str>),
}

/// The setting `tracing` of one proxy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tracer {
    /// The service name of the spans.
    pub service: ServiceName,
    /// Its protocol also decides the headers: W3C's with OTLP; B3 and W3C's with Zipkin.
    pub collector: Collector,
    /// The share of the requests without a trace for which the proxy begins one.
    pub millionths: u32,
}

/// A collector outside the mesh.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Collector {
    pub address: CollectorAddress,
    pub protocol: CollectorProtocol,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CollectorProtocol {
    /// OTLP over gRPC.
    Otlp,
    /// Zipkin's JSON over HTTP/1.1.
    Zipkin,
}

/// An access log that a listener sends over OTLP.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OtlpLog {
    /// The name of the collector's cluster.
    pub cluster: String,
    /// The settings of the user, with defaults applied.
    pub settings: OtelAccessLog,
}

impl Collector {
    /// The name of the collector's cluster. It has no dot, because dots separate the parts of the names of statistics.
    #[must_use]
    pub fn cluster(&self) -> String {
        let protocol = match self.protocol {
            CollectorProtocol::Otlp => "otlp",
            CollectorProtocol::Zipkin => "zipkin",
        };
        format!("collector~{protocol}~{}~{}", self.address.host.replace(['.', ':'], "~"), self.address.port)
    }
}

/// Reads how a proxy traces requests from its effective `Config`, and adds the parts that this needs to its plan.
pub(super) fn add_tracing(plan: &mut Plan, config: &Opaque<'_>) -> Option<Tracing> {
    let tracing = tracing(&plan.service, config, &mut plan.notices)?;
    plan.parts.extend(match &tracing {
        Tracing::Plain(tracer) => Some(Part::Collector(tracer.collector.clone())),
        Tracing::Custom(json) => Some(Part::CustomTracing(Arc::clone(json))),
        Tracing::Bootstrap => None,
    });
    Some(tracing)
}

/// Reads how the proxies of a service trace requests.
fn tracing(service: &ServiceName, config: &Opaque<'_>, notices: &mut Vec<Notice>) -> Option<Tracing> {
    let (custom, plain) = settings(config, notices);
    let plain = plain.map(|(collector, millionths)| Tracer { service: service.clone(), collector, millionths });
    let bootstrap = config.text("envoy_tracing_json", &mut Vec::new()).map(|_| Tracing::Bootstrap);
    custom.map(|json| Tracing::Custom(json.into())).or(plain.map(Arc::new).map(Tracing::Plain)).or(bootstrap)
}

/// Reports invalid tracing settings.
pub(crate) fn check_tracing(config: &Opaque<'_>, notices: &mut Vec<Notice>) {
    settings(config, notices);
}

/// Returns `envoy_listener_tracing_json`, and the collector of the `tracing` block with its sampling rate in
/// millionths. Both are returned even if the JSON overrides the block.
fn settings<'a>(config: &Opaque<'a>, notices: &mut Vec<Notice>) -> (Option<&'a str>, Option<(Collector, u32)>) {
    let custom = config.text("envoy_listener_tracing_json", notices);
    config.check_blocks(&["tracing"], notices);
    let block = config.section("tracing");
    block.report_unknown(&["endpoint", "sampling", "propagation"], notices);

    let percent = block.percent("sampling", notices).unwrap_or(SAMPLING_PERCENT);
    let protocol = block.parsed("propagation", notices, |name| match name.to_ascii_lowercase().as_str() {
        "w3c" => Ok(CollectorProtocol::Otlp),
        "b3" => Ok(CollectorProtocol::Zipkin),
        _ => Err(format!("expected \"w3c\" or \"b3\", found {name:?}")),
    });
    let address = block.parsed("endpoint", notices, |text| Ok(text.parse::<CollectorAddress>()?));

    let has_block = config.find("tracing").and_then(|block| block.as_object()).is_some_and(|block| !block.is_empty());
    if has_block {
        if custom.is_some() {
            notices.push(config.notice("Config tracing has no effect: envoy_listener_tracing_json replaces it"));
        } else if address.is_none() {
            notices.push(config.notice("Config tracing has no effect: it needs a valid endpoint, HOST:PORT"));
        }
    }

    let protocol = protocol.unwrap_or(CollectorProtocol::Otlp);
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // from 0 to a million
    let millionths = (percent * 10_000.0).round() as u32;
    (custom, address.map(|address| (Collector { address, protocol }, millionths)))
}

/// Adds the cluster of an access log's collector to the plan of a sidecar. `direction` is the default name of the log.
/// `None` if the sidecar cannot call the collector.
pub(super) fn add_log(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    sidecar: &Service,
    mut settings: OtelAccessLog,
    direction: &str,
) -> Option<OtlpLog> {
    // The collector is given by its address, or else it is a service of the mesh.
    let target = &settings.grpc_service.target;
    let (cluster, authority) = match target.uri.parse::<CollectorAddress>() {
        Ok(address) => {
            let collector = Collector { address, protocol: CollectorProtocol::Otlp };
            plan.parts.insert(Part::Collector(collector.clone()));
            (collector.cluster(), collector.address.to_string())
        }
        Err(_) => {
            let about = format!("builtin/otel-access-logging of {}", plan.service);
            let service = &target.service.name;
            let request = CalloutRequest {
                proxy: sidecar,
                service,
                protocol: CalloutProtocol::Any,
                about: &about,
                effect: "not logged",
            };
            let call = callout::add(plan, mesh, view, &request);
            if call.is_planned && !call.is_grpc {
                plan.notice(&about, format!("{service} must have the protocol grpc; all requests are not logged"));
            }
            let trust_domain = view.trust_domain()?;
            if !call.is_grpc {
                return None;
            }
            (call.cluster.name(trust_domain), service.clone())
        }
    };

    // Fill in the settings that the user has left out.
    if settings.grpc_service.authority.is_empty() {
        settings.grpc_service.authority = authority;
    }
    if settings.log_name.is_empty() {
        direction.clone_into(&mut settings.log_name);
    }
    if settings.body.is_empty() && settings.attributes.is_empty() {
        settings.attributes = DEFAULT_ATTRIBUTES.map(|(name, format)| (name.to_owned(), format.to_owned())).into();
    }
    settings.resource_attributes.entry("service.name".to_owned()).or_insert_with(|| plan.service.to_string());
    Some(OtlpLog { cluster, settings })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::{Value, json};

    use super::*;

    fn read(config: &Value) -> (Option<Tracing>, Vec<String>) {
        let mut notices = Vec::new();
        let found = tracing(&"web".into(), &Opaque::new("proxy", config.as_object()), &mut notices);
        (found, notices.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn invalid_values_give_notices_and_the_defaults_apply() {
        let config = json!({"tracing": {"endpoint": "otel:4317", "sampling": 101, "propagation": "w4c", "samplng": 1}});
        let (Some(Tracing::Plain(tracer)), notices) = read(&config) else { panic!("no tracer") };
        assert_eq!((tracer.millionths, tracer.collector.protocol), (10_000, CollectorProtocol::Otlp));
        let expected = [
            "proxy: Config tracing.samplng is unknown and has no effect; did you mean \"sampling\"?",
            "proxy: Config tracing.sampling has no effect: expected a percentage from 0 to 100, found 101",
            "proxy: Config tracing.propagation has no effect: expected \"w3c\" or \"b3\", found \"w4c\"",
        ];
        assert_eq!(notices, expected);
    }

    #[test]
    fn without_a_valid_endpoint_nothing_is_traced() {
        for block in [json!({"sampling": 5}), json!({"endpoint": "otel"}), json!({"endpoint": 4317}), json!("otel:1")] {
            let (found, notices) = read(&json!({"tracing": block}));
            assert_eq!(found, None);
            assert!(notices.last().unwrap().contains("Config tracing has no effect"), "{notices:?}");
        }
        assert_eq!(read(&json!({"protocol": "http"})), (None, Vec::new()));
    }

    #[test]
    fn the_json_of_listeners_comes_first_and_that_of_the_bootstrap_last() {
        let mut config = json!({"envoy_tracing_json": "{}"});
        assert_eq!(read(&config).0, Some(Tracing::Bootstrap));
        config["tracing"] = json!({"endpoint": "otel:4317"});
        assert!(matches!(read(&config).0, Some(Tracing::Plain(_))));
        config["envoy_listener_tracing_json"] = json!("{}");
        let (found, notices) = read(&config);
        assert_eq!((found, notices.len()), (Some(Tracing::Custom("{}".into())), 1));
    }
}
