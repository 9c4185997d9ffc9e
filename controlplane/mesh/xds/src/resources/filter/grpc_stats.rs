//! The HTTP filter that counts gRPC calls and their results for metrics.

use weft_model::config_entry::Protocol;
use weft_proto::any;
use weft_proto::envoy::filter::http::grpc_stats::FilterConfig;
use weft_proto::envoy::filter::http::grpc_stats::filter_config::PerMethodStatSpecifier;

use super::{FilterSettings, Listener};
use crate::resources::common::boolean;

pub(super) const NAME: &str = "envoy.filters.http.grpc_stats";

/// Counts gRPC calls per service and method. The number of these metrics is limited, because only services of the mesh
/// can call. The clients of a gateway can invent names, so it has one counter for all methods.
pub(super) fn config(listener: &Listener<'_>) -> Option<FilterSettings> {
    if let Listener::Edge(edge) = listener {
        let config = FilterConfig {
            per_method_stat_specifier: Some(PerMethodStatSpecifier::StatsForAllMethods(boolean(false))),
            ..FilterConfig::default()
        };
        return edge.form.is_tolerant().then(|| FilterSettings::Fixed(any(&config)));
    }
    let config = FilterConfig {
        per_method_stat_specifier: Some(PerMethodStatSpecifier::StatsForAllMethods(boolean(true))),
        ..FilterConfig::default()
    };
    (listener.protocol() == Protocol::Grpc).then(|| FilterSettings::Fixed(any(&config)))
}
