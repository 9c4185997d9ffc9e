//! The HTTP filters that a request passes in two Envoy sidecars. Each one costs every request, so a new filter has to be
//! turned off for the services that do not use it.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weft_mesh::ProxyId;
use weft_mesh::plan::ListenerForm;
use weft_names::spiffe::service_id;
use weft_proto::envoy::core::TrafficDirection;
use weft_proto::envoy::filter::network::http_connection_manager::HttpConnectionManager;
use weft_proto::envoy::filter::network::http_connection_manager::http_connection_manager::RouteSpecifier;
use weft_proto::envoy::listener::Listener;
use weft_proto::envoy::listener::filter::ConfigType;
use weft_proto::envoy::matcher::string_matcher::MatchPattern;
use weft_proto::envoy::route::header_matcher::HeaderMatchSpecifier;
use weft_proto::envoy::route::{FilterConfig, HeaderMatcher, Route, RouteConfiguration};
use weft_proto::{Message as _, Name as _};
use weft_xds::resources::ProxyCompiler;
use weft_xds::set::{ResourceSet, ResourceType};

use super::authority;
use super::world::Case;

type Headers<'a> = [(&'a str, &'a str)];

const PLAIN: [&str; 2] = ["router", "rbac router"];
const GRPC: [&str; 2] = ["grpc_http1_bridge grpc_stats router", "rbac grpc_http1_bridge grpc_stats router"];

#[test]
fn a_plain_request_passes_only_the_intentions_and_the_routers() {
    for protocol in ["http", "http2"] {
        let case = case(protocol, &[]);
        assert_eq!(passed(&case, &[]), PLAIN);
        assert_eq!(passed(&case, &[("content-type", "application/json")]), PLAIN);
    }
}

#[test]
fn grpc_calls_and_websockets_get_their_filters_with_any_protocol() {
    for protocol in ["http", "http2", "grpc"] {
        let case = case(protocol, &[]);
        for content_type in ["application/grpc", "application/grpc+proto", "application/connect+json"] {
            assert_eq!(passed(&case, &[("content-type", content_type)]), GRPC);
        }
        assert_eq!(passed(&case, &[("connect-protocol-version", "1")]), GRPC);
        assert!(passed(&case, &[("upgrade", "websocket")])[1].contains("weft.websocket"));
    }
}

#[test]
fn the_grpc_filters_stay_on_after_an_extension() {
    let script = "function envoy_on_request(handle) end";
    let extensions = ["inbound", "outbound"].map(|listener| {
        let arguments = json!({ "ProxyType": "connect-proxy", "Listener": listener, "Script": script });
        json!({ "Name": "builtin/lua", "Arguments": arguments })
    });
    let defaults = json!({ "Kind": "proxy-defaults", "Name": "global", "EnvoyExtensions": extensions });
    for filters in passed(&case("http", &[defaults]), &[]) {
        assert!(filters.ends_with(GRPC[0]), "{filters}");
    }
}

#[test]
fn only_callers_that_a_rule_may_deny_pass_the_filter_that_names_it() {
    let sources = json!([
        { "Name": "web", "Action": "allow" },
        { "Name": "shop", "Permissions": [{ "Action": "deny", "HTTP": { "PathPrefix": "/admin" } }] },
        { "Name": "*", "Action": "deny" },
    ]);
    let case = case("http", &[json!({ "Kind": "service-intentions", "Name": "api", "Sources": sources })]);
    let of_caller = |name: &str| {
        let id = service_id(name, "dc1", &format!("{}.consul", authority::CLUSTER));
        passed(&case, &[("x-forwarded-client-cert", format!("Hash=0;URI={id}").as_str())])
    };

    assert_eq!(of_caller("web"), PLAIN);
    for name in ["shop", "web2", "other"] {
        assert_eq!(of_caller(name), ["router", "weft.rule rbac router"], "{name}");
    }
}

/// `web` has `api` as an upstream.
fn case(protocol: &str, entries: &[Value]) -> Case {
    let proxy = json!({ "Upstreams": [{ "DestinationName": "api", "LocalBindPort": 5000 }] });
    let services = json!([
        { "Name": "web", "Port": 80, "Connect": { "SidecarService": { "Port": 21000, "Proxy": proxy } } },
        { "Name": "api", "Port": 81, "Connect": { "SidecarService": { "Port": 21001 } } },
    ]);
    let mut config = vec![json!({ "Kind": "service-defaults", "Name": "api", "Protocol": protocol })];
    config.extend_from_slice(entries);

    let nodes = json!([{ "name": "n1", "address": "10.0.0.1", "services": services }]);
    Case::parse(&json!({ "default": "deny", "nodes": nodes, "config": config, "proxies": [] }).to_string())
}

/// The filters that a request passes in the sidecar of `web`, and in that of `api`.
fn passed(case: &Case, headers: &Headers<'_>) -> [String; 2] {
    let state = case.state(authority::fixed());
    let sides = [("web-sidecar-proxy", TrafficDirection::Outbound), ("api-sidecar-proxy", TrafficDirection::Inbound)];
    sides.map(|(id, direction)| {
        let proxy = ProxyId { node: "n1".into(), id: id.into() };
        let mut compiler = ProxyCompiler::new(case.shared(), proxy).with_listeners(ListenerForm::LATEST);
        let _ = compiler.update(&state, &BTreeSet::new());
        enabled(compiler.compiled(), direction, headers)
    })
}

fn enabled(set: &ResourceSet, direction: TrafficDirection, headers: &Headers<'_>) -> String {
    let mut listeners = set.iter(ResourceType::Listener).map(|found| Listener::decode(found.body().clone()).unwrap());
    let listener = listeners.find(|listener| listener.traffic_direction == i32::from(direction)).unwrap();
    let [filter] = &listener.filter_chains[0].filters[..] else { panic!("further network filters") };
    let Some(ConfigType::TypedConfig(config)) = &filter.config_type else { panic!("no inline settings") };
    let manager = HttpConnectionManager::decode(&config.value[..]).unwrap();

    let Some(RouteSpecifier::Rds(rds)) = &manager.route_specifier else { panic!("inline routes") };
    let table = set.get(ResourceType::RouteConfiguration, &rds.route_config_name).unwrap();
    let host = RouteConfiguration::decode(table.body().clone()).unwrap().virtual_hosts.remove(0);
    let applies = |route: &&Route| {
        let criteria = route.r#match.as_ref().unwrap();
        let share = criteria.runtime_fraction.as_ref().and_then(|fraction| fraction.default_value.as_ref());
        share.is_none_or(|share| share.numerator > 0) && criteria.headers.iter().all(|wanted| holds(wanted, headers))
    };
    let route = host.routes.iter().find(applies).unwrap();

    let mut names = Vec::new();
    for filter in &manager.http_filters {
        let name = &filter.name;
        let config = route.typed_per_filter_config.get(name).or_else(|| host.typed_per_filter_config.get(name));
        if config.map_or(!filter.disabled, |config| config.type_url != FilterConfig::type_url()) {
            names.push(name.trim_start_matches("envoy.filters.http."));
        }
    }
    names.join(" ")
}

fn holds(wanted: &HeaderMatcher, headers: &Headers<'_>) -> bool {
    let value = headers.iter().find(|(name, _)| *name == wanted.name).map(|(_, value)| *value);
    let pattern = match &wanted.header_match_specifier {
        Some(HeaderMatchSpecifier::PresentMatch(is_present)) => return value.is_some() == *is_present,
        Some(HeaderMatchSpecifier::StringMatch(text)) => &text.match_pattern,
        _ => panic!("an unknown condition for {}", wanted.name),
    };
    if value.is_none() && !wanted.treat_missing_header_as_empty {
        return false;
    }

    let is_match = match pattern {
        Some(MatchPattern::Prefix(prefix)) => value.unwrap_or_default().starts_with(prefix.as_str()),
        Some(MatchPattern::Suffix(suffix)) => value.unwrap_or_default().ends_with(suffix.as_str()),
        _ => panic!("an unknown pattern for {}", wanted.name),
    };
    is_match != wanted.invert_match
}
