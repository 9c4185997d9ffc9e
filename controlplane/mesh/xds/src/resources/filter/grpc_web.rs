//! The HTTP filter that lets browsers call gRPC services through a gateway. Only the routes to such services turn it on.

use weft_mesh::plan::ListenerForm;
use weft_proto::envoy::core::DataSource;
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::filter::http::grpc_web::GrpcWeb;
use weft_proto::envoy::filter::http::lua::Lua;
use weft_proto::envoy::route::{FilterConfig, Route};
use weft_proto::message;
use weft_proto::{Any, any};

use super::{FilterSettings, Listener};
use crate::resources::common::{boolean, marked};

pub(super) const NAME: &str = "envoy.filters.http.grpc_web";

/// Envoy's filter keeps the name of every method in memory for its statistics, even one that a client has invented, and
/// has no setting against that. It skips paths with more than two segments, so two scripts around it add and remove some.
pub(super) const HIDE_METHOD: &str = "weft.grpc_web.hide_method";
pub(super) const RESTORE_METHOD: &str = "weft.grpc_web.restore_method";

pub(super) const FILTERS: [&str; 3] = [HIDE_METHOD, NAME, RESTORE_METHOD];

pub(super) fn config(listener: &Listener<'_>) -> Option<FilterSettings> {
    matches!(listener, Listener::Edge(spec) if spec.has_grpc_web && spec.form != ListenerForm::BuiltInProxy)
        .then(|| FilterSettings::Fixed(any(&GrpcWeb::default())))
}

pub(super) fn hide_method(listener: &Listener<'_>) -> Option<FilterSettings> {
    config(listener).map(|_| set_path("'/-/-/-' .. path"))
}

pub(super) fn restore_method(listener: &Listener<'_>) -> Option<FilterSettings> {
    config(listener).map(|_| set_path("path:sub(7)"))
}

fn set_path(expression: &str) -> FilterSettings {
    let script = format!(
        "function envoy_on_request(handle) local path = handle:headers():get(':path') \
         handle:headers():replace(':path', {expression}) end"
    );
    let code = message!(DataSource { specifier: Some(Specifier::InlineString(script)) });
    FilterSettings::Fixed(any(&message!(Lua {
        default_source_code: Some(code),
        clear_route_cache: Some(boolean(false)),
    })))
}

/// The built-in proxy gets metadata instead of a filter, so that its older versions keep serving all other requests.
pub(in crate::resources) fn enable(route: &mut Route, is_for_built_in_proxy: bool) {
    if is_for_built_in_proxy {
        route.metadata = Some(marked(NAME));
    } else {
        let enabled = message!(FilterConfig { config: Some(Any::default()) });
        route.typed_per_filter_config.extend(FILTERS.map(|name| (name.to_owned(), any(&enabled))));
    }
}
