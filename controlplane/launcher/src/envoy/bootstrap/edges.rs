//! The statistics sink with which Envoy reports its calls to the control plane.

use serde_json::{Value, json};

use super::{Proxy, agent_service};

const SINK: &str = "type.googleapis.com/envoy.extensions.stat_sinks.open_telemetry.v3.SinkConfig";

/// The statistics of clusters that the control plane needs. They follow the cluster's name directly, because Envoy
/// counts the same requests again below `.external.`, `.retry.` and others.
const REPORTED: &str = concat!(
    r"upstream_rq_(?:[1-5]xx|total|time|retry|timeout|per_try_timeout)|",
    r"upstream_rq_(?:40[13]|429|rx_reset|(?:pending|active)_overflow)|",
    r"upstream_cx_(?:overflow|protocol_error|destroy_remote_with_active_rq)|",
    r"upstream_cx_(?:total|active|connect_fail|none_healthy|[rt]x_bytes_total)|",
    r"grpc\.(?:.+\.)?failure",
);

/// An OpenTelemetry sink that sends the changes of these statistics under their full names, so that it does not depend
/// on the tags of statistics, which users can replace.
pub(super) fn sink(proxy: &Proxy, token: &str, interval_ms: Option<u64>) -> Value {
    json!({
        "name": "envoy.stat_sinks.open_telemetry",
        "typed_config": {
            "@type": SINK,
            "grpc_service": agent_service(token),
            "report_counters_as_deltas": true,
            "report_histograms_as_deltas": true,
            "emit_tags_as_attributes": false,
            "use_tag_extracted_name": false,
            "resource_detectors": [{ "name": "static", "typed_config": identity(proxy, interval_ms) }],
            "custom_metric_conversions": { "matcher_list": { "matchers": [drop_unreported()] } },
        },
    })
}

/// A matcher that drops the statistics that the control plane does not need.
fn drop_unreported() -> Value {
    // `server.live` is sent even without traffic.
    let regex =
        format!(r"server\.live|(?:cluster\.local_app[^.]*\.|{})(?:{REPORTED})", weft_names::stats::service_cluster());
    let is_reported = json!({
        "input": {
            "name": "name",
            "typed_config": {
                "@type": "type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatFullNameMatchInput",
            },
        },
        "value_match": { "safe_regex": { "google_re2": {}, "regex": regex } },
    });

    json!({
        "predicate": { "not_matcher": { "single_predicate": is_reported } },
        "on_match": { "action": { "name": "drop", "typed_config": { "@type": format!("{SINK}.DropAction") } } },
    })
}

/// The attributes that tell the control plane which proxy a report is from.
fn identity(proxy: &Proxy, interval_ms: Option<u64>) -> Value {
    let mut identity = json!({
        "@type": "type.googleapis.com/envoy.extensions.tracers.opentelemetry.resource_detectors.v3.StaticConfigResourceDetectorConfig",
        "attributes": { "service.name": proxy.service, "service.instance.id": proxy.id, "weft.node": proxy.node },
    });

    // A report without calls has no data point from which the interval could be derived.
    if let Some(ms) = interval_ms {
        identity["attributes"][weft_names::stats::REPORT_INTERVAL_ATTRIBUTE] = json!(ms.to_string());
    }
    identity
}
