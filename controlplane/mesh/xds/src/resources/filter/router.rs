//! The HTTP router filter, which forwards requests to the cluster of their route.

use weft_proto::any;
use weft_proto::envoy::filter::http::router::Router;

use super::{FilterSettings, Listener};

pub(in crate::resources) const NAME: &str = "envoy.filters.http.router";

pub(super) fn config(_: &Listener<'_>) -> Option<FilterSettings> {
    Some(FilterSettings::Fixed(any(&Router::default())))
}
