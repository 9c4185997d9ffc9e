//! Connects Envoy to its [advisor](crate::envoy::advisor).

use std::path::Path;

use serde_json::{Value, json};
use weft_client::Address;
use weft_resilience::wire::ADVISOR_CLUSTER;

use super::endpoint;

pub(super) fn cluster(socket: &Path) -> Value {
    let mut cluster = endpoint::http2_cluster(ADVISOR_CLUSTER, &[Address::Unix(socket.to_owned())]);
    // Each held request has a stream.
    cluster["circuit_breakers"] = json!({ "thresholds": [{ "max_requests": 20_000 }] });
    cluster
}

/// Makes Envoy send its load reports to the advisor, and take a runtime layer from it.
pub(super) fn add_streams(bootstrap: &mut Value) {
    let source = json!({
        "api_type": "GRPC",
        "transport_api_version": "V3",
        "set_node_on_first_message_only": true,
        "grpc_services": [{ "envoy_grpc": { "cluster_name": ADVISOR_CLUSTER } }],
    });
    bootstrap["cluster_manager"] = json!({ "load_stats_config": source });

    let config = json!({ "api_config_source": source, "resource_api_version": "V3", "initial_fetch_timeout": "1s" });
    let layer = json!({ "name": ADVISOR_CLUSTER, "rtds_layer": { "name": ADVISOR_CLUSTER, "rtds_config": config } });
    if let Some(layers) = bootstrap["layered_runtime"]["layers"].as_array_mut() {
        layers.push(layer);
    }
}
