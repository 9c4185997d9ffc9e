//! The tracer of an HTTP listener. It never makes the listener fail: with a tracer that is not supported, trace headers
//! pass unchanged.

use weft_proto::envoy::core::grpc_service::TargetSpecifier;
use weft_proto::envoy::extension::trace_samplers::{ParentBasedSamplerConfig, TraceIdRatioBasedSamplerConfig};
use weft_proto::envoy::filter::network::http_connection_manager::http_connection_manager::Tracing;
use weft_proto::envoy::trace::tracing::http::ConfigType;
use weft_proto::envoy::trace::{OpenTelemetryConfig, ZipkinConfig};

use crate::decode::unpack;
use crate::matcher::Fraction;

#[derive(Clone, Debug)]
pub(crate) struct Tracer {
    pub(crate) protocol: TraceProtocol,
    /// The cluster of the collector, and the host and the path of the requests to it.
    pub(crate) cluster: String,
    pub(crate) host: String,
    pub(crate) path: String,
    /// The share of the requests without a trace for which the listener begins one.
    pub(crate) share: Fraction,
    /// A request has one span as a server and one as a client, as at gateways.
    pub(crate) has_upstream_span: bool,
    /// Whether the proxy writes trace headers for the endpoint.
    pub(crate) propagates: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TraceProtocol {
    /// The header `traceparent`, and OTLP over gRPC.
    Otlp,
    /// B3's headers and `traceparent`, and Zipkin's JSON.
    Zipkin,
}

impl Tracer {
    /// Reads the tracers that the control plane makes of the setting `tracing`.
    pub(super) fn read(wire: &Tracing) -> Option<Self> {
        let ConfigType::TypedConfig(config) = wire.provider.as_ref()?.config_type.as_ref()? else { return None };
        let tracer = match unpack::<ZipkinConfig>(config) {
            Ok(zipkin) => Self {
                protocol: TraceProtocol::Zipkin,
                cluster: zipkin.collector_cluster,
                host: zipkin.collector_hostname,
                path: zipkin.collector_endpoint,
                share: Fraction::of_percent(wire.random_sampling.map_or(100.0, |percent| percent.value)),
                has_upstream_span: false,
                propagates: true,
            },
            Err(_) => Self::open_telemetry(unpack(config).ok()?)?,
        };

        let has_upstream_span = wire.spawn_upstream_span.is_some_and(|on| on.value);
        let tracer = Self { has_upstream_span, propagates: !wire.no_context_propagation, ..tracer };

        let is_word = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        if !is_word(&tracer.host) || !is_word(&tracer.path) {
            return None;
        }
        Some(tracer)
    }

    fn open_telemetry(config: OpenTelemetryConfig) -> Option<Self> {
        let TargetSpecifier::EnvoyGrpc(service) = config.grpc_service?.target_specifier? else { return None };
        let by_parent: ParentBasedSamplerConfig = unpack(&config.sampler?.typed_config?).ok()?;
        let by_id: TraceIdRatioBasedSamplerConfig = unpack(&by_parent.wrapped_sampler?.typed_config?).ok()?;
        Some(Self {
            protocol: TraceProtocol::Otlp,
            cluster: service.cluster_name,
            host: service.authority,
            path: "/opentelemetry.proto.collector.trace.v1.TraceService/Export".to_owned(),
            share: Fraction::read(&by_id.sampling_percentage?).ok()?,
            has_upstream_span: false,
            propagates: true,
        })
    }
}
