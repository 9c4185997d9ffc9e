//! Reports the calls of this proxy to the control plane over OTLP, as an Envoy of `weft connect envoy` does.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use weft_metrics::limits::{self, reports};
use weft_names::stats::REPORT_INTERVAL_HEADER;
use weft_proto::envoy::core::Node;
use weft_proto::otlp::collector::metrics::v1::ExportMetricsServiceRequest;
use weft_proto::otlp::collector::metrics::v1::metrics_service_client::MetricsServiceClient;
use weft_proto::otlp::common::v1::{AnyValue, KeyValue, any_value};
use weft_proto::otlp::metrics::v1::{ResourceMetrics, ScopeMetrics};
use weft_proto::otlp::resource::v1::Resource;

use crate::control_plane::{describe, node_name};
use crate::stats::{Deltas, Stats};

/// Envoy's default `stats_flush_interval`. The control plane can name another one in its responses.
const INTERVAL: Duration = Duration::from_secs(5);

/// How long a proxy that ends waits for the answer to its last report.
pub(crate) const LAST_REPORT_MAX: Duration = Duration::from_millis(500);

/// Sends a report of calls after each interval, and a last one at `end`, so that even a short job reports its calls.
/// A report that cannot be sent is lost, and the control plane shows a gap.
pub(crate) async fn send(
    node: Node,
    token: Option<AsciiMetadataValue>,
    stats: Arc<Stats>,
    connection: watch::Receiver<Option<Channel>>,
    mut end: oneshot::Receiver<()>,
) {
    let mut deltas = Deltas::new(SystemTime::now());
    let mut interval = INTERVAL;
    let mut last = Instant::now();
    let mut has_ended = false;

    while !has_ended {
        has_ended = timeout_at(last + interval, &mut end).await.is_ok();
        last = Instant::now();
        let metrics = deltas.next(&stats, SystemTime::now());
        let Some(channel) = connection.borrow().clone() else { continue };

        let scope_metrics = vec![ScopeMetrics { metrics, ..ScopeMetrics::default() }];
        let report = ResourceMetrics { resource: Some(resource(&node)), scope_metrics, ..ResourceMetrics::default() };
        let mut request = Request::new(ExportMetricsServiceRequest { resource_metrics: vec![report] });
        if let Some(token) = token.clone() {
            request.metadata_mut().insert("x-consul-token", token);
        }

        match timeout(interval, MetricsServiceClient::new(channel).export(request)).await {
            Ok(Ok(response)) => {
                // The control plane chooses the interval.
                let wanted = response
                    .metadata()
                    .get(REPORT_INTERVAL_HEADER)
                    .and_then(|ms| ms.to_str().ok()?.parse::<u32>().ok());
                interval = wanted.map_or(INTERVAL, |ms| Duration::from_millis(ms.into()));
            }
            Ok(Err(status)) => {
                tracing::debug!("the control plane has refused a report of calls: {}", describe(&status))
            }
            Err(_) => {}
        }
    }
}

/// The attributes that identify the proxy, and its limits that are nearly reached.
fn resource(node: &Node) -> Resource {
    let attribute = |(key, text): (&str, &str)| KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(any_value::Value::StringValue(text.to_owned())) }),
        ..KeyValue::default()
    };
    let names = [("service.name", &*node.cluster), ("service.instance.id", &node.id), ("weft.node", node_name(node))];
    let mut attributes = Vec::from(names.map(attribute));

    let near = reports::write(&limits::of_process());
    if !near.is_empty() {
        attributes.push(attribute((reports::ATTRIBUTE, near.as_str())));
    }
    Resource { attributes, ..Resource::default() }
}
