//! Turns off the HTTP filters that a service does not use, so that Envoy does not create them for each request.
//!
//! A uniform listener has all filters, because a change of it would close its connections. The switches are in its route
//! table instead. They only ever turn a filter off: a table without them is slower, but enforces the same rules.

use weft_mesh::plan::UnusedFilters;
use weft_proto::envoy::route::header_matcher::HeaderMatchSpecifier;
use weft_proto::envoy::route::{FilterConfig, HeaderMatcher, Route, VirtualHost};
use weft_proto::{Any, any};

use super::{ext_authz, fault, jwt_authn, local_ratelimit, ratelimit, rbac, rule, websocket};

/// Turns off the unused filters of a public listener, whose virtual host already has its routes and intentions.
pub(in crate::resources) fn skip_inbound(host: &mut VirtualHost, unused: UnusedFilters) {
    let names_rules = host.typed_per_filter_config.contains_key(rule::NAME);
    let filters = [
        (jwt_authn::NAME, unused.tokens),
        (rule::NAME, !names_rules),
        (rbac::TRIAL, true),
        (local_ratelimit::NAME, unused.rate_limits),
        (ratelimit::NAME, unused.shared_limit),
        (ext_authz::NAME, unused.authorizer),
    ];
    for (name, is_unused) in filters {
        if is_unused {
            host.typed_per_filter_config.extend([disabled(name)]);
        }
    }

    let ordinary: Vec<Route> = host.routes.iter().cloned().map(without_upgrades).collect();
    host.routes.splice(..0, ordinary);
}

/// Turns off the unused filters of an upstream's listener, whose virtual host already has its routes.
pub(in crate::resources) fn skip_outbound(host: &mut VirtualHost) {
    let has_faults = host.routes.iter().any(|route| route.typed_per_filter_config.contains_key(fault::NAME));
    if !has_faults {
        host.typed_per_filter_config.extend([disabled(fault::NAME)]);
    }
}

/// Narrows a route to the requests that open no WebSocket. Envoy gives an extended CONNECT of HTTP/2 the header
/// `upgrade` too.
fn without_upgrades(mut route: Route) -> Route {
    route.r#match.get_or_insert_default().headers.push(HeaderMatcher {
        name: "upgrade".to_owned(),
        header_match_specifier: Some(HeaderMatchSpecifier::PresentMatch(false)),
        ..HeaderMatcher::default()
    });
    route.typed_per_filter_config.extend([disabled(websocket::NAME)]);
    route
}

fn disabled(name: &str) -> (String, Any) {
    (name.to_owned(), any(&FilterConfig { disabled: true, ..FilterConfig::default() }))
}
