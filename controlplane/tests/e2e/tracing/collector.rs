//! A collector inside the test process: OTLP over gRPC, and Zipkin's JSON.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use http::Response;
use serde_json::Value;
use weft_proto::Message as _;
use weft_proto::otlp::collector::logs::v1::ExportLogsServiceRequest;
use weft_proto::otlp::collector::trace::v1::ExportTraceServiceRequest;
use weft_proto::otlp::common::v1::{AnyValue, KeyValue, any_value};
use weft_testkit::{Backend, SECOND, grpc_message, until_ok};

/// A span or a log record.
#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    pub(super) service: String,
    /// The name of a span, or the body of a log record.
    pub(super) name: String,
    pub(super) trace: String,
    pub(super) id: String,
    pub(super) parent: String,
    pub(super) has_failed: bool,
    /// The attributes of the record and of its resource, and the header `x-tenant` of the export.
    pub(super) attributes: BTreeMap<String, String>,
}

pub(super) struct Collector {
    pub(super) backend: Backend,
    records: Arc<Mutex<Vec<Record>>>,
}

impl Collector {
    pub(super) async fn start() -> Self {
        let records = Arc::<Mutex<Vec<Record>>>::default();
        let received = Arc::clone(&records);
        let backend = Backend::answering(move |head, body| {
            let (status, mut new) = match head.uri.path() {
                "/opentelemetry.proto.collector.trace.v1.TraceService/Export" => (200, spans(&body[5..])),
                "/opentelemetry.proto.collector.logs.v1.LogsService/Export" => (200, logs(&body[5..])),
                "/api/v2/spans" => (202, zipkin_spans(&body)),
                path => panic!("a collector has no path {path}"),
            };
            let tenant = head.headers.get("x-tenant").map(|value| ("x-tenant".into(), value.to_str().unwrap().into()));
            new.iter_mut().for_each(|record| record.attributes.extend(tenant.clone()));
            received.lock().unwrap().append(&mut new);
            Response::builder()
                .status(status)
                .header("content-type", "application/grpc")
                .body(grpc_message(""))
                .unwrap()
        })
        .await;
        Self { backend, records }
    }

    pub(super) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.backend.port)
    }

    pub(super) fn all(&self) -> Vec<Record> {
        self.records.lock().unwrap().clone()
    }

    /// Waits for a record.
    pub(super) async fn find(&self, is_wanted: impl Fn(&Record) -> bool) -> Record {
        let find = async || self.all().into_iter().find(&is_wanted).ok_or_else(|| format!("{:#?}", self.all()));
        until_ok("the collector has the record", 20 * SECOND, find).await.0
    }

    /// The services of a span and of its ancestors below the span `root`, from the top.
    pub(super) async fn path(&self, root: &str, span: &str) -> Vec<String> {
        let mut services = Vec::new();
        let mut id = span.to_owned();
        while id != root {
            let found = self.find(|record| record.id == id).await;
            services.insert(0, found.service);
            id = found.parent;
        }
        services
    }
}

fn spans(message: &[u8]) -> Vec<Record> {
    let mut records = Vec::new();
    for of_resource in ExportTraceServiceRequest::decode(message).unwrap().resource_spans {
        let resource = of_resource.resource.unwrap().attributes;
        records.extend(of_resource.scope_spans.into_iter().flat_map(|scope| scope.spans).map(|span| Record {
            name: span.name,
            trace: hex(&span.trace_id),
            id: hex(&span.span_id),
            parent: hex(&span.parent_span_id),
            has_failed: span.status.is_some_and(|status| status.code == 2),
            ..with_attributes(&resource, &span.attributes)
        }));
    }
    records
}

fn logs(message: &[u8]) -> Vec<Record> {
    let mut records = Vec::new();
    for of_resource in ExportLogsServiceRequest::decode(message).unwrap().resource_logs {
        let resource = of_resource.resource.unwrap().attributes;
        records.extend(of_resource.scope_logs.into_iter().flat_map(|scope| scope.log_records).map(|log| Record {
            name: text(log.body.as_ref()),
            trace: hex(&log.trace_id),
            ..with_attributes(&resource, &log.attributes)
        }));
    }
    records
}

fn zipkin_spans(body: &[u8]) -> Vec<Record> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let spans: Vec<Value> = serde_json::from_slice(body).unwrap();
    let record = |span: &Value| Record {
        service: text(&span["localEndpoint"]["serviceName"]),
        trace: text(&span["traceId"]),
        id: text(&span["id"]),
        parent: text(&span["parentId"]),
        ..Record::default()
    };
    spans.iter().map(record).collect()
}

fn with_attributes(resource: &[KeyValue], own: &[KeyValue]) -> Record {
    let pairs = resource.iter().chain(own).map(|pair| (pair.key.clone(), text(pair.value.as_ref())));
    let attributes: BTreeMap<_, _> = pairs.collect();
    Record { service: attributes["service.name"].clone(), attributes, ..Record::default() }
}

fn text(value: Option<&AnyValue>) -> String {
    match value.and_then(|value| value.value.as_ref()) {
        Some(any_value::Value::StringValue(text)) => text.clone(),
        Some(any_value::Value::IntValue(number)) => number.to_string(),
        Some(other) => format!("{other:?}"),
        None => String::new(),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
