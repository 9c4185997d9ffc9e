//! Sends the agent's own spans to `telemetry.otlp_endpoint`, with OTLP over gRPC. Requests never wait for the collector:
//! spans that it does not accept are lost and counted.

use std::time::Duration;

use tonic::transport::Endpoint;
use tracing::{info, warn};
use weft_host::spans::{Span, Work};
use weft_host::{AgentInfo, Host};
use weft_proto::otlp::collector::trace::v1::ExportTraceServiceRequest;
use weft_proto::otlp::collector::trace::v1::trace_service_client::TraceServiceClient;
use weft_proto::otlp::common::v1::any_value::Value;
use weft_proto::otlp::common::v1::{AnyValue, KeyValue};
use weft_proto::otlp::resource::v1::Resource;
use weft_proto::otlp::trace::v1 as wire;
use weft_proto::otlp::trace::v1::span::SpanKind;
use weft_proto::otlp::trace::v1::status::StatusCode;
use weft_proto::otlp::trace::v1::{ResourceSpans, ScopeSpans, Status};

const BATCH_MAX: usize = 1024;
/// The pause between two batches. With [`BATCH_MAX`], it limits the spans that callers can cause by their `traceparent`.
const PAUSE: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the agent's spans if a collector is configured, and returns the task that sends them.
pub fn start(host: &Host) -> Option<impl Future<Output = ()> + use<>> {
    let telemetry = &host.agent.telemetry;
    let address = telemetry.otlp_endpoint.clone()?;
    // The configuration has checked the address.
    let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;

    let dropped = host.metrics.all.counter("spans.dropped", vec![]);
    let mut queue = host.metrics.spans.start(telemetry.trace_millionths, dropped.clone());
    let resource = resource(&host.agent);

    Some(async move {
        let mut client = TraceServiceClient::new(endpoint.connect_timeout(TIMEOUT).timeout(TIMEOUT).connect_lazy());
        let mut batch = Vec::new();
        let mut was_accepted = true;
        while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
            let answer = client.export(request(&resource, &batch)).await;
            // Log only changes, so that a collector that is down does not flood the log.
            match &answer {
                Ok(_) if !was_accepted => info!(%address, "the collector accepts spans again"),
                Err(status) if was_accepted => {
                    warn!(%address, reason = status.message(), "the collector accepts no spans; they are dropped");
                }
                Ok(_) | Err(_) => {}
            }

            was_accepted = answer.is_ok();
            if !was_accepted {
                for _span in &batch {
                    dropped.increment();
                }
            }

            batch.clear();
            tokio::time::sleep(PAUSE).await;
        }
    })
}

fn resource(agent: &AgentInfo) -> Resource {
    let attributes = [
        ("service.name", "weft"),
        ("service.version", agent.weft_version.as_str()),
        ("service.instance.id", agent.node.name.as_str()),
        ("weft.datacenter", agent.node.datacenter.as_str()),
    ];
    Resource { attributes: attributes.map(|(key, value)| text(key, value)).into(), ..Resource::default() }
}

fn request(resource: &Resource, batch: &[Span]) -> ExportTraceServiceRequest {
    let scope_spans = vec![ScopeSpans { spans: batch.iter().map(span).collect(), ..ScopeSpans::default() }];
    let spans = ResourceSpans { resource: Some(resource.clone()), scope_spans, ..ResourceSpans::default() };
    ExportTraceServiceRequest { resource_spans: vec![spans] }
}

fn span(span: &Span) -> wire::Span {
    let start = u64::try_from(span.start.0).unwrap_or_default();
    wire::Span {
        trace_id: span.trace_id.to_be_bytes().into(),
        span_id: span.id.to_be_bytes().into(),
        parent_span_id: span.parent_id.map(|id| id.to_be_bytes().into()).unwrap_or_default(),
        start_time_unix_nano: start,
        end_time_unix_nano: start.saturating_add(u64::try_from(span.duration.as_nanos()).unwrap_or(u64::MAX)),
        ..described(span.work)
    }
}

/// A span without IDs and times. Requests have the names of OpenTelemetry's semantic conventions for HTTP servers.
fn described(work: Work) -> wire::Span {
    let (name, kind, attributes, has_failed) = match work {
        Work::Request { method, route, is_blocking, status } => {
            let mut attributes = vec![text("http.request.method", method), text("http.route", route)];
            if let Some(code) = status {
                attributes.push(attribute("http.response.status_code", Value::IntValue(code.into())));
            }
            if is_blocking {
                attributes.push(attribute("weft.blocking", Value::BoolValue(true)));
            }
            (format!("{method} {route}"), SpanKind::Server, attributes, status.is_some_and(|code| code >= 500))
        }
        Work::Command { kind, index } => {
            let number = index.and_then(|index| i64::try_from(index).ok());
            let attributes = Vec::from_iter(number.map(|index| attribute("weft.index", Value::IntValue(index))));
            (format!("command {kind}"), SpanKind::Internal, attributes, index.is_none())
        }
    };

    let status = has_failed.then(|| Status { code: StatusCode::Error.into(), message: String::new() });
    wire::Span { name, kind: kind.into(), attributes, status, ..wire::Span::default() }
}

fn text(key: &str, value: &str) -> KeyValue {
    attribute(key, Value::StringValue(value.to_owned()))
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
}
