//! The HTTP filter that lets browsers call gRPC services through a gateway. Only the routes to such services turn it on.

use weft_mesh::plan::ListenerForm;
use weft_proto::envoy::filter::http::grpc_web::GrpcWeb;
use weft_proto::envoy::route::{FilterConfig, Route};
use weft_proto::{Any, any};

use super::{FilterSettings, Listener};
use crate::resources::common::marked;

pub(super) const NAME: &str = "envoy.filters.http.grpc_web";

pub(super) fn config(listener: &Listener<'_>) -> Option<FilterSettings> {
    matches!(listener, Listener::Edge(spec) if spec.has_grpc_web && spec.form != ListenerForm::BuiltInProxy)
        .then(|| FilterSettings::Fixed(any(&GrpcWeb::default())))
}

/// The built-in proxy gets metadata instead of a filter, so that its older versions keep serving all other requests.
pub(in crate::resources) fn enable(route: &mut Route, is_for_built_in_proxy: bool) {
    if is_for_built_in_proxy {
        route.metadata = Some(marked(NAME));
    } else {
        let enabled = FilterConfig { config: Some(Any::default()), ..FilterConfig::default() };
        route.typed_per_filter_config.insert(NAME.to_owned(), any(&enabled));
    }
}
