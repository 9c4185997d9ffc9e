//! Turns off the HTTP filters that a service does not use, so that Envoy does not create them for each request.
//!
//! A uniform listener has all filters, because a change of it would close its connections. The switches are in its route
//! table instead. They only ever turn a filter off: a table without them is slower, but enforces the same rules.
//!
//! A filter that only some requests need is turned off by a narrower copy of a route, which precedes it.

use weft_mesh::Scope;
use weft_mesh::authz::Authorization;
use weft_mesh::plan::Inbound;
use weft_model::config_entry::Protocol;
use weft_names::spiffe;
use weft_proto::envoy::matcher::string_matcher::MatchPattern;
use weft_proto::envoy::route::header_matcher::HeaderMatchSpecifier;
use weft_proto::envoy::route::{FilterConfig, HeaderMatcher, Route, VirtualHost};
use weft_proto::message;
use weft_proto::{Any, any};

use super::{
    ext_authz, fault, grpc_http1_bridge, grpc_stats, jwt_authn, local_ratelimit, ratelimit, rbac, rule, websocket,
};
use crate::resources::common::{header, pattern};

/// The most callers, or routes of an upstream, that get a copy each. Envoy tries routes one by one, so many copies would
/// cost more than they save.
const COPIES_MAX: usize = 6;

/// Turns off the unused filters of a public listener, whose virtual host already has its route and intentions.
pub(in crate::resources) fn skip_inbound(
    host: &mut VirtualHost,
    inbound: &Inbound,
    authorization: &Authorization,
    scope: &Scope,
) {
    let Some(unused) = inbound.unused_filters else { return };
    let Some(route) = host.routes.first().cloned() else { return };

    let names_rules = host.typed_per_filter_config.contains_key(rule::NAME);
    let filters = [
        (jwt_authn::NAME, unused.tokens),
        (rule::NAME, !names_rules),
        (rbac::TRIAL, !inbound.form.is_lean()),
        (local_ratelimit::NAME, unused.rate_limits),
        (ratelimit::NAME, unused.shared_limit),
        (ext_authz::NAME, unused.authorizer),
    ];
    for (name, is_unused) in filters {
        if is_unused {
            host.typed_per_filter_config.extend([disabled(name)]);
        }
    }

    let mut narrowest = without_upgrades(route);
    host.routes.insert(0, narrowest.clone());

    // An extension or an authorization service may turn a request into a gRPC call, after Envoy has chosen the filters.
    if inbound.protocol != Protocol::Grpc && inbound.extensions.is_empty() && unused.authorizer {
        narrowest = without_grpc(narrowest);
        host.routes.insert(0, narrowest.clone());
    }

    if names_rules && authorization.admitted.len() <= COPIES_MAX {
        for caller in authorization.callers_without_denials() {
            let id = spiffe::service_id(caller.as_str(), scope.datacenter.as_str(), &authorization.trust_domain);
            host.routes.insert(0, without_rule_names(narrowest.clone(), &id));
        }
    }
}

/// Turns off the unused filters of an upstream's listener, whose virtual host already has its routes.
pub(in crate::resources) fn skip_outbound(host: &mut VirtualHost, protocol: Protocol) {
    let has_faults = host.routes.iter().any(|route| route.typed_per_filter_config.contains_key(fault::NAME));
    if !has_faults {
        host.typed_per_filter_config.extend([disabled(fault::NAME)]);
    }

    if protocol != Protocol::Grpc && host.routes.len() <= COPIES_MAX {
        let routes = std::mem::take(&mut host.routes);
        host.routes = routes.into_iter().flat_map(|route| [without_grpc(route.clone()), route]).collect();
    }
}

/// Narrows a route to the requests that open no WebSocket. Envoy gives an extended CONNECT of HTTP/2 the header
/// `upgrade` too.
fn without_upgrades(route: Route) -> Route {
    narrowed(route, vec![header("upgrade", HeaderMatchSpecifier::PresentMatch(false))], &[websocket::NAME])
}

/// Narrows a route to the requests that are neither gRPC nor Connect RPC, which Envoy counts like gRPC.
fn without_grpc(route: Route) -> Route {
    let other_type = |prefix: &str| {
        message!(HeaderMatcher {
            invert_match: true,
            treat_missing_header_as_empty: true,
            ..header(
                "content-type",
                HeaderMatchSpecifier::StringMatch(pattern(MatchPattern::Prefix(prefix.to_owned())))
            )
        })
    };
    let conditions = vec![
        other_type("application/grpc"),
        other_type("application/connect"),
        header("connect-protocol-version", HeaderMatchSpecifier::PresentMatch(false)),
    ];
    narrowed(route, conditions, &[grpc_http1_bridge::NAME, grpc_stats::NAME])
}

/// Narrows a route to a caller that no rule denies. Routes cannot match a certificate, but Envoy sets this header from it
/// before it chooses one. The filter that enforces intentions stays on.
fn without_rule_names(route: Route, caller_id: &str) -> Route {
    let is_caller = HeaderMatchSpecifier::StringMatch(pattern(MatchPattern::Suffix(format!(";URI={caller_id}"))));
    narrowed(route, vec![header("x-forwarded-client-cert", is_caller)], &[rule::NAME])
}

/// The new conditions come first, so that other requests leave the route early.
fn narrowed(mut route: Route, conditions: Vec<HeaderMatcher>, unused: &[&str]) -> Route {
    route.r#match.get_or_insert_default().headers.splice(..0, conditions);
    route.typed_per_filter_config.extend(unused.iter().copied().map(disabled));
    route
}

fn disabled(name: &str) -> (String, Any) {
    (name.to_owned(), any(&message!(FilterConfig { disabled: true })))
}
