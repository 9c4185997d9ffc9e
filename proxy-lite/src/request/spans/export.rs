//! Sends the spans of a worker thread to their collector, in batches. Requests never wait for it: spans are lost if the
//! queue is full or the collector fails, which the statistics of its cluster show.

use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value, json};
use tokio::sync::mpsc;
use weft_proto::Message as _;
use weft_proto::envoy::core::Node;
use weft_proto::otlp::collector::trace::v1::ExportTraceServiceRequest;
use weft_proto::otlp::common::v1::{AnyValue, KeyValue, any_value};
use weft_proto::otlp::resource::v1::Resource;
use weft_proto::otlp::trace::v1 as wire;
use weft_proto::otlp::trace::v1::span::SpanKind;
use weft_proto::otlp::trace::v1::status::StatusCode;
use weft_proto::otlp::trace::v1::{ResourceSpans, ScopeSpans, Status};

use super::Span;
use super::headers::b3_trace_id;
use crate::config::{TraceProtocol, Tracer};
use crate::control_plane::node_name;
use crate::http1::body::{Body, Framing};
use crate::request::local_request::LocalRequest;
use crate::routes::Timeouts;
use crate::upstream::Pools;

const QUEUE_MAX: usize = 2048;
const BATCH_MAX: usize = 512;
/// The pause after a batch that is not full, in which the next one grows.
const PAUSE: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(5);

thread_local! {
    static QUEUE: OnceCell<mpsc::Sender<Span>> = const { OnceCell::new() };
}

pub(super) fn enqueue(span: Span) {
    QUEUE.with(|queue| {
        if let Some(queue) = queue.get() {
            drop(queue.try_send(span));
        }
    });
}

/// Sends the spans of this thread, forever.
pub(crate) async fn export(node: Node, pools: Rc<Pools>) {
    let (sender, mut queue) = mpsc::channel(QUEUE_MAX);
    QUEUE.with(|queue| drop(queue.set(sender)));

    let mut waiting = Vec::new();
    let mut has_failed = false;
    while queue.recv_many(&mut waiting, BATCH_MAX).await > 0 {
        let of_node = [("node_id", node.id.clone()), ("host.name", node_name(&node).to_owned())];
        for span in &mut waiting {
            span.attributes.extend(of_node.iter().filter(|(_, text)| !text.is_empty()).cloned());
        }

        for batch in waiting.chunk_by(|span, next| Arc::ptr_eq(&span.collector, &next.collector)) {
            let is_lost = send(&node.cluster, batch, &pools).await.is_none();
            if is_lost && !has_failed {
                tracing::warn!("spans are lost: the collector {} does not answer", batch[0].tracer.host);
            }
            has_failed = is_lost;
        }

        if std::mem::take(&mut waiting).len() < BATCH_MAX {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

async fn send(service: &str, batch: &[Span], pools: &Rc<Pools>) -> Option<()> {
    let Span { tracer, collector, .. } = batch.first()?;
    let Tracer { protocol, host, path, .. } = &**tracer;
    let (content, input) = match protocol {
        TraceProtocol::Otlp => ("application/grpc\r\nte: trailers", otlp(service, batch)),
        TraceProtocol::Zipkin => ("application/json", zipkin(service, batch)),
    };
    let length = input.len();
    let head =
        format!("POST {path} HTTP/1.1\r\nhost: {host}\r\ncontent-type: {content}\r\ncontent-length: {length}\r\n\r\n");
    let request = LocalRequest {
        target: Arc::clone(collector.member()),
        head: head.into_bytes(),
        body: (Body::Length(length as u64), Framing::Same),
        timeouts: Timeouts { response: Some(TIMEOUT), attempt: None, idle: None, caller_max: None },
    };
    request.send(input, false, pools).await.map(drop)
}

/// Encodes a batch of spans as the body of an OTLP export call.
fn otlp(service: &str, batch: &[Span]) -> Vec<u8> {
    let attribute = |key: &str, text: &str| KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(any_value::Value::StringValue(text.to_owned())) }),
        ..KeyValue::default()
    };
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);

    let spans = batch.iter().map(|span| wire::Span {
        trace_id: span.trace_id.to_be_bytes().into(),
        span_id: span.id.to_be_bytes().into(),
        parent_span_id: span.parent_id.map(|id| id.to_be_bytes().into()).unwrap_or_default(),
        name: span.name.clone(),
        kind: if span.is_server { SpanKind::Server } else { SpanKind::Client }.into(),
        start_time_unix_nano: nanos(span.start),
        end_time_unix_nano: nanos(span.start + span.duration),
        attributes: span.attributes.iter().map(|(key, text)| attribute(key, text)).collect(),
        status: span.has_failed.then(|| Status { code: StatusCode::Error.into(), message: String::new() }),
        ..wire::Span::default()
    });

    let resource_spans = vec![ResourceSpans {
        resource: Some(Resource { attributes: vec![attribute("service.name", service)], ..Resource::default() }),
        scope_spans: vec![ScopeSpans { spans: spans.collect(), ..ScopeSpans::default() }],
        ..ResourceSpans::default()
    }];
    let message = ExportTraceServiceRequest { resource_spans }.encode_to_vec();

    // gRPC's framing: a flag for "not compressed", and the length of the message.
    [&[0][..], &u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes(), &message].concat()
}

/// Encodes spans as Zipkin's JSON.
fn zipkin(service: &str, batch: &[Span]) -> Vec<u8> {
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let mut spans = Vec::with_capacity(batch.len());
    for span in batch {
        let tags = span.attributes.iter().map(|(key, text)| (*key, text.as_str()));
        let tags = tags.chain(span.has_failed.then_some(("error", "true")));
        let mut json = json!({
            "traceId": b3_trace_id(span.trace_id),
            "id": format!("{:016x}", span.id),
            "name": span.name,
            "kind": if span.is_server { "SERVER" } else { "CLIENT" },
            "timestamp": micros(span.start),
            // Zipkin requires a duration above 0.
            "duration": micros(span.duration).max(1),
            "localEndpoint": { "serviceName": service },
            "tags": tags.map(|(key, text)| (key.to_owned(), text.into())).collect::<Map<_, _>>(),
        });
        if let Some(id) = span.parent_id {
            json["parentId"] = format!("{id:016x}").into();
        }
        spans.push(json);
    }

    Value::Array(spans).to_string().into_bytes()
}
