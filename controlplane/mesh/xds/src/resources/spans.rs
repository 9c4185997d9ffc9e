//! The `tracing` of HTTP connection managers.

use std::collections::BTreeSet;
use std::sync::Arc;

use weft_mesh::plan::{CollectorProtocol, GatewayPart, Tracer, Tracing as Asked};
use weft_mesh::{Notice, Part};
use weft_model::envoy::EnvoyVersion;
use weft_proto::envoy::core::TypedExtensionConfig;
use weft_proto::envoy::extension::trace_samplers::{ParentBasedSamplerConfig, TraceIdRatioBasedSamplerConfig};
use weft_proto::envoy::filter::network::http_connection_manager::http_connection_manager::Tracing;
use weft_proto::envoy::kind::Percent;
use weft_proto::envoy::trace::tracing::{Http as Provider, http::ConfigType};
use weft_proto::envoy::trace::zipkin_config::{CollectorEndpointVersion, TraceContextOption};
use weft_proto::envoy::trace::{OpenTelemetryConfig, ZipkinConfig};
use weft_proto::message;
use weft_proto::{Any, any};

use super::common::{boolean, grpc_service_at, millionths, millis};
use super::custom_json;

/// How long Envoy waits for the collector to accept a batch of spans.
const EXPORT_TIMEOUT_MS: u64 = 5000;

/// The first version of Envoy with the field `no_context_propagation`.
const NO_PROPAGATION_SINCE: EnvoyVersion = EnvoyVersion { major: 1, minor: 38 };

/// The place of a listener on the way of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// A sidecar is one hop together with its application, so it makes one span.
    Sidecar,
    /// A gateway into the mesh makes a span as a server and one as a client.
    Ingress,
    /// A terminating gateway also makes both, and writes no trace headers for services outside the mesh.
    Egress,
}

/// The `tracing` of a listener. `None` if the user's JSON is invalid.
pub(super) fn tracing(asked: &Asked, place: Place) -> Option<Tracing> {
    match asked {
        Asked::Plain(tracer) => Some(message!(Tracing {
            spawn_upstream_span: Some(boolean(place != Place::Sidecar)),
            no_context_propagation: place == Place::Egress,
            ..plain(tracer)
        })),
        // As with Consul, Envoy only traces requests that already have the headers of a sampled trace.
        Asked::Bootstrap => Some(message!(Tracing { random_sampling: Some(message!(Percent { value: 0.0 })) })),
        Asked::Custom(json) => custom_json::read(json).ok(),
    }
}

/// Turns off the tracer of a terminating gateway whose Envoy would write trace headers for services outside the mesh,
/// and returns a notice if the gateway had one.
pub(super) fn adapt_to(envoy: EnvoyVersion, parts: &mut BTreeSet<Part>) -> Option<Notice> {
    if envoy >= NO_PROPAGATION_SINCE || !parts.iter().any(is_of_gateway) {
        return None;
    }

    let mut had_tracer = false;
    for mut part in std::mem::take(parts) {
        had_tracer |= remove_egress_tracer(&mut part);
        parts.insert(part);
    }

    let reason = format!(
        "Envoy {envoy} would write trace headers for services outside the mesh, so the gateway records no spans; \
         upgrade to Envoy {NO_PROPAGATION_SINCE} or newer"
    );
    had_tracer.then(|| Notice::new("tracing", reason))
}

fn is_of_gateway(part: &Part) -> bool {
    if let Part::Patched(patched) = part {
        return is_of_gateway(&patched.part);
    }
    matches!(part, Part::Gateway(_))
}

/// Whether the part is the listener of a terminating gateway, and had a tracer.
fn remove_egress_tracer(part: &mut Part) -> bool {
    if let Part::Patched(patched) = part {
        return remove_egress_tracer(&mut Arc::make_mut(patched).part);
    }
    let Part::Gateway(part) = part else { return false };
    let GatewayPart::Terminating(listener) = Arc::make_mut(part) else { return false };

    let mut had_tracer = false;
    for chain in listener.chains.iter_mut().filter(|chain| matches!(chain.tracing, Some(Asked::Plain(_)))) {
        Arc::make_mut(chain).tracing = None;
        had_tracer = true;
    }
    had_tracer
}

/// A notice if `envoy_listener_tracing_json` is invalid.
pub(super) fn check(json: &str) -> Option<Notice> {
    let reason = custom_json::read::<Tracing>(json).err()?;
    Some(Notice::new("envoy_listener_tracing_json", format!("{reason}; the proxy traces no requests")))
}

fn plain(tracer: &Tracer) -> Tracing {
    let (name, config, percent) = match tracer.collector.protocol {
        // Envoy offers all requests to the tracer, whose sampler decides.
        CollectorProtocol::Otlp => ("envoy.tracers.opentelemetry", open_telemetry(tracer), 100.0),
        CollectorProtocol::Zipkin => ("envoy.tracers.zipkin", zipkin(tracer), f64::from(tracer.millionths) / 10_000.0),
    };
    message!(Tracing {
        random_sampling: Some(message!(Percent { value: percent })),
        provider: Some(message!(Provider {
            name: name.to_owned(),
            config_type: Some(ConfigType::TypedConfig(config)),
        })),
    })
}

fn open_telemetry(Tracer { service, collector, millionths: share }: &Tracer) -> Any {
    let sampler = |name: &str, config| {
        message!(TypedExtensionConfig {
            name: format!("envoy.tracers.opentelemetry.samplers.{name}"),
            typed_config: Some(config),
        })
    };
    let by_id = any(&message!(TraceIdRatioBasedSamplerConfig { sampling_percentage: Some(millionths(*share)) }));
    let by_parent =
        any(&message!(ParentBasedSamplerConfig { wrapped_sampler: Some(sampler("trace_id_ratio_based", by_id)) }));
    let mut grpc_service = grpc_service_at(collector.cluster(), collector.address.to_string());
    grpc_service.timeout = Some(millis(EXPORT_TIMEOUT_MS));
    any(&message!(OpenTelemetryConfig {
        grpc_service: Some(grpc_service),
        service_name: service.to_string(),
        sampler: Some(sampler("parent_based", by_parent)),
    }))
}

/// Zipkin's tracer takes the service name from the `cluster` of Envoy's node.
fn zipkin(Tracer { collector, .. }: &Tracer) -> Any {
    any(&message!(ZipkinConfig {
        collector_cluster: collector.cluster(),
        collector_hostname: collector.address.to_string(),
        collector_endpoint: "/api/v2/spans".to_owned(),
        collector_endpoint_version: CollectorEndpointVersion::HttpJson.into(),
        trace_id_128bit: true,
        // OpenTelemetry does not allow two spans with one ID.
        shared_span_context: Some(boolean(false)),
        trace_context_option: TraceContextOption::UseB3WithW3cPropagation.into(),
    }))
}
