//! The network filters that decide about whole connections.

use weft_mesh::plan::ConnectionFilter;
use weft_proto::any;
use weft_proto::envoy::filter::network::connection_limit::ConnectionLimit;
use weft_proto::envoy::filter::network::local_ratelimit::LocalRateLimit;
use weft_proto::envoy::kind::TokenBucket;
use weft_proto::envoy::listener::Filter;
use weft_proto::google::protobuf::UInt64Value;
use weft_proto::message;

use super::{ext_authz, extension, network};
use crate::resources::common::{millis, uint};

const STAT_PREFIX: &str = "connections";

/// These filters, and then the one that serves the connections which they accept.
pub(in crate::resources) fn before(filters: &[ConnectionFilter], last: Filter) -> Vec<Filter> {
    filters.iter().map(filter).chain([last]).collect()
}

fn filter(spec: &ConnectionFilter) -> Filter {
    let stat_prefix = STAT_PREFIX.to_owned();
    match spec {
        ConnectionFilter::Limit(most) => {
            let max_connections = Some(message!(UInt64Value { value: (*most).into() }));
            let limit = message!(ConnectionLimit { stat_prefix, max_connections });
            network("envoy.filters.network.connection_limit", any(&limit))
        }
        ConnectionFilter::Rate { per_second, burst } => {
            let tokens_per_fill = Some(uint(*per_second));
            let fill_interval = Some(millis(1000));
            let token_bucket = Some(message!(TokenBucket { max_tokens: *burst, tokens_per_fill, fill_interval }));
            let limit = message!(LocalRateLimit { stat_prefix, token_bucket });
            network("envoy.filters.network.local_ratelimit", any(&limit))
        }
        ConnectionFilter::Wasm(module) => extension::of_connections(module),
        ConnectionFilter::Authorizer(service) => network(ext_authz::NETWORK, ext_authz::of_connections(service)),
    }
}
