//! The HTTP filter that lets HTTP/1.1 clients call gRPC services.

use weft_model::config_entry::Protocol;
use weft_proto::any;
use weft_proto::envoy::filter::http::grpc_http1_bridge::Config;

use super::{FilterSettings, Listener};

pub(super) const NAME: &str = "envoy.filters.http.grpc_http1_bridge";

pub(super) fn config(listener: &Listener<'_>) -> Option<FilterSettings> {
    (listener.protocol() == Protocol::Grpc).then(|| FilterSettings::Fixed(any(&Config::default())))
}
