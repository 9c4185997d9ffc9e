//! The filters with which a transparent or isolated proxy refuses the calls that no intention allows. They reply and report as the
//! public listener of the called service would.

use weft_mesh::names;
use weft_mesh::plan::{ListenerForm, Passthrough};
use weft_mesh::settings::Settings;
use weft_proto::any;
use weft_proto::envoy::accesslog::AccessLog;
use weft_proto::envoy::core::{Http1ProtocolOptions, HttpProtocolOptions};
use weft_proto::envoy::filter::http::router::Router;
use weft_proto::envoy::filter::network::http_connection_manager::http_connection_manager::{
    RouteSpecifier, UpgradeConfig,
};
use weft_proto::envoy::filter::network::http_connection_manager::{
    HttpConnectionManager, HttpFilter, Rds, http_filter,
};
use weft_proto::envoy::listener::Filter;
use weft_proto::envoy::route::{
    DirectResponseAction, Route, RouteConfiguration, RouteMatch, VirtualHost, route, route_match,
};
use weft_proto::message;

use super::{hcm, network, rbac, router, rule, tcp_proxy};
use crate::resources::common::{ads, uint};
use crate::resources::{access_log, agent_log};
use crate::set::Resource;

const STAT_PREFIX: &str = "denied";

pub(in crate::resources) fn connections(form: ListenerForm, settings: &Settings) -> Filter {
    let mut proxy = tcp_proxy::proxy(STAT_PREFIX.to_owned(), names::passthrough(&Passthrough::Nowhere, ""), settings);
    proxy
        .access_log
        .extend(form.reports().then(|| message!(AccessLog { filter: None, ..agent_log::refused_connections() })));
    network(tcp_proxy::NAME, any(&proxy))
}

/// An HTTP connection manager that refuses every request, names `rule` in its reply, and reports the refusal.
pub(in crate::resources) fn requests(rule: &str, form: ListenerForm, settings: &Settings) -> Filter {
    let filters =
        [(rule::NAME, any(&rule::filter(None))), (rbac::HTTP, rbac::nobody()), (router::NAME, any(&Router::default()))];
    let filters = filters.map(|(name, config)| {
        message!(HttpFilter { name: name.to_owned(), config_type: Some(http_filter::ConfigType::TypedConfig(config)) })
    });

    let manager = message!(HttpConnectionManager {
        stat_prefix: STAT_PREFIX.to_owned(),
        route_specifier: Some(RouteSpecifier::Rds(message!(Rds {
            config_source: Some(ads()),
            route_config_name: routes_name(rule),
        }))),
        http_filters: filters.into(),
        // Close the connection after one request. Otherwise Envoy would keep refusing its requests even after the call
        // is allowed.
        common_http_protocol_options: (form != ListenerForm::BuiltInProxy)
            .then(|| message!(HttpProtocolOptions { max_requests_per_connection: Some(uint(1)) })),
        http_protocol_options: Some(hcm::tolerant(Http1ProtocolOptions::default())),
        upgrade_configs: vec![message!(UpgradeConfig { upgrade_type: "websocket".to_owned() })],
        local_reply_config: Some(rule::in_replies()),
        access_log: [access_log::of_filter(settings.access_log.as_ref()), vec![agent_log::refused_requests(form)]]
            .concat(),
    });
    network(hcm::NAME, any(&manager))
}

/// No request gets to the route, but Envoy applies the settings of a virtual host only to requests that have one.
pub(in crate::resources) fn routes(rule: &str) -> Resource {
    let all = message!(RouteMatch { path_specifier: Some(route_match::PathSpecifier::Prefix("/".to_owned())) });
    let reply = route::Action::DirectResponse(message!(DirectResponseAction { status: 403 }));
    let host = message!(VirtualHost {
        name: STAT_PREFIX.to_owned(),
        domains: vec!["*".to_owned()],
        routes: vec![message!(Route { r#match: Some(all), action: Some(reply) })],
        typed_per_filter_config: [rule::for_all(rule)].into(),
    });
    Resource::of(&message!(RouteConfiguration { name: routes_name(rule), virtual_hosts: vec![host] }))
}

fn routes_name(rule: &str) -> String {
    format!("denied:{rule}")
}
