//! The HTTP filter that counts gRPC calls and their results for metrics.

use weft_model::config_entry::Protocol;
use weft_proto::any;
use weft_proto::envoy::filter::http::grpc_stats::FilterConfig;
use weft_proto::envoy::filter::http::grpc_stats::filter_config::PerMethodStatSpecifier;
use weft_proto::message;

use super::{FilterSettings, Listener};
use crate::resources::common::boolean;

pub(super) const NAME: &str = "envoy.filters.http.grpc_stats";

/// Counts the calls of all methods together.
pub(super) fn by_cluster(listener: &Listener<'_>) -> Option<FilterSettings> {
    config(listener, false)
}

/// Counts the calls of each method, except at a gateway: its clients can invent names, and Envoy never drops a counter.
pub(super) fn by_method(listener: &Listener<'_>) -> Option<FilterSettings> {
    config(listener, !matches!(listener, Listener::Edge(_)))
}

fn config(listener: &Listener<'_>, counts_methods: bool) -> Option<FilterSettings> {
    let has_filter = if let Listener::Edge(edge) = listener {
        edge.form.is_tolerant()
    } else {
        listener.protocol() == Protocol::Grpc
    };
    let config = message!(FilterConfig {
        per_method_stat_specifier: Some(PerMethodStatSpecifier::StatsForAllMethods(boolean(counts_methods))),
    });
    has_filter.then(|| FilterSettings::Fixed(any(&config)))
}
