//! The filters that ask the authorization services of a gateway's routes. The settings are in the routes, so a listener
//! changes only when it gets its first such route.
//!
//! Envoy's `ext_authz` asks gRPC services. It takes only status 200 for an approval and cannot redirect to a sign-in page, so
//! a script asks HTTP services.

use weft_mesh::plan::{EdgeHttp, HttpCheck, ListenerForm, RouteAuthorizer};
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::core::{ApiVersion, DataSource, GrpcService};
use weft_proto::envoy::extension::filter_state::FilterStateValue;
use weft_proto::envoy::extension::filter_state::filter_state_value::SharedWithUpstream;
use weft_proto::envoy::filter::http::ext_authz::check_settings::ServiceOverride;
use weft_proto::envoy::filter::http::ext_authz::ext_authz::Services;
use weft_proto::envoy::filter::http::ext_authz::{CheckSettings, ExtAuthz, ExtAuthzPerRoute, ext_authz_per_route};
use weft_proto::envoy::filter::http::lua::{Lua, LuaPerRoute};
use weft_proto::envoy::filter::http::set_filter_state;
use weft_proto::envoy::filter::network::http_connection_manager::HttpFilter;
use weft_proto::envoy::filter::network::http_connection_manager::http_filter::ConfigType;
use weft_proto::envoy::kind::HttpStatus;
use weft_proto::envoy::route::{FilterConfig, Route};
use weft_proto::google::protobuf::value::Kind;
use weft_proto::google::protobuf::{Struct, Value};
use weft_proto::message;
use weft_proto::{Any, ROUTE_AUTHORIZER, any};

use crate::resources::common::{boolean, grpc_service, millis};

const GRPC: &str = "weft.grpc_authorizer";

/// The filter, and the key in the filter state, which show that a listener has the other two filters. The connections of a
/// draining listener get new routes too, and must not use those whose filters it lacks.
pub(in crate::resources) const PRESENT: &str = "weft.has_authorizers";
pub(in crate::resources) const PRESENT_VALUE: &str = "true";

fn are_needed(spec: &EdgeHttp) -> bool {
    spec.policy_filters.has_authorizers && spec.form != ListenerForm::BuiltInProxy
}

/// The filter that must precede the RBAC filter.
pub(super) fn marker(spec: &EdgeHttp) -> Option<HttpFilter> {
    let value = message!(FilterStateValue {
        factory_key: "envoy.string".to_owned(),
        ..super::set_filter_state::value(PRESENT, PRESENT_VALUE, SharedWithUpstream::None)
    });
    let config = message!(set_filter_state::Config { on_request_headers: vec![value] });
    are_needed(spec).then(|| of_routes(PRESENT, any(&config)))
}

pub(super) fn filters(spec: &EdgeHttp) -> Vec<HttpFilter> {
    if !are_needed(spec) {
        return Vec::new();
    }

    let script = Specifier::InlineString(include_str!("route_authorizer.lua").to_owned());
    let http = message!(Lua {
        default_source_code: Some(message!(DataSource { specifier: Some(script) })),
        clear_route_cache: Some(boolean(false)),
    });
    // Each route replaces this cluster, which does not exist.
    let grpc = message!(ExtAuthz {
        services: Some(Services::GrpcService(grpc_service(GRPC.to_owned()))),
        transport_api_version: ApiVersion::V3.into(),
        status_on_error: Some(message!(HttpStatus { code: 503 })),
    });
    vec![of_routes(ROUTE_AUTHORIZER, any(&http)), of_routes(GRPC, any(&grpc))]
}

fn of_routes(name: &str, config: Any) -> HttpFilter {
    let config_type = Some(ConfigType::TypedConfig(config));
    message!(HttpFilter { name: name.to_owned(), config_type, disabled: true })
}

pub(in crate::resources) fn enable(
    route: &mut Route,
    authorizer: &RouteAuthorizer,
    trust_domain: &str,
    is_for_built_in_proxy: bool,
) {
    let filters = &mut route.typed_per_filter_config;
    let cluster = authorizer.cluster.name(trust_domain);
    if is_for_built_in_proxy {
        filters.insert(ROUTE_AUTHORIZER.to_owned(), any(&settings(authorizer, cluster)));
        return;
    }

    let enabled = message!(FilterConfig { config: Some(Any::default()) });
    filters.insert(PRESENT.to_owned(), any(&enabled));

    if authorizer.http.is_some() {
        let config = message!(LuaPerRoute { filter_context: Some(settings(authorizer, cluster)) });
        filters.insert(ROUTE_AUTHORIZER.to_owned(), any(&config));
    } else {
        let service = message!(GrpcService { timeout: Some(millis(authorizer.timeout_ms)), ..grpc_service(cluster) });
        let check = message!(CheckSettings { service_override: Some(ServiceOverride::GrpcService(service)) });
        let config =
            message!(ExtAuthzPerRoute { r#override: Some(ext_authz_per_route::Override::CheckSettings(check)) });
        filters.insert(GRPC.to_owned(), any(&config));
    }
}

/// The settings for the script and for the built-in proxy. Those of a gRPC service have no `path`.
#[allow(clippy::cast_precision_loss)]
fn settings(authorizer: &RouteAuthorizer, cluster: String) -> Struct {
    let mut fields =
        vec![("cluster", Kind::StringValue(cluster)), ("timeout_ms", Kind::NumberValue(authorizer.timeout_ms as f64))];

    if let Some(HttpCheck { is_forward_auth, host, path, sign_in_url, headers, client_headers }) = &authorizer.http {
        fields.extend([
            ("is_forward_auth", Kind::BoolValue(*is_forward_auth)),
            ("host", Kind::StringValue(host.clone())),
            ("path", Kind::StringValue(path.clone())),
            ("sign_in_url", Kind::StringValue(sign_in_url.clone())),
            ("headers", Kind::StringValue(headers.join(","))),
            ("client_headers", Kind::StringValue(client_headers.join(","))),
        ]);
    }
    message!(Struct {
        fields: fields
            .into_iter()
            .map(|(name, kind)| (name.to_owned(), message!(Value { kind: Some(kind) })))
            .collect(),
    })
}
