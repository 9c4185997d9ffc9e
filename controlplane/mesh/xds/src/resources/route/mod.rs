//! The route configurations of the public listener, which contain its intentions, and of upstreams.

pub(super) mod action;
mod criteria;
pub(super) mod draw;

use weft_mesh::Scope;
use weft_mesh::authz::Authorization;
use weft_mesh::plan::{ExposedPath, ExposedPort, ExtensionKind, Inbound, InstanceRequests, ListenerForm, RouteTable};
use weft_mesh::routing::{Criteria, PathCriterion, Timeouts};
use weft_mesh::settings::HttpRules;
use weft_model::config_entry::Protocol;
use weft_model::discovery_chain::Target;
use weft_proto::envoy::route::route::Action;
use weft_proto::envoy::route::route_action::{ClusterSpecifier, HostRewriteSpecifier, MaxStreamDuration};
use weft_proto::envoy::route::{Route, RouteAction, RouteConfiguration, VirtualHost};
use weft_proto::message;

use self::draw::EarlierShares;
use super::agent_log::RULE_HEADER;
use super::common::{boolean, millis};
use super::filter::{admission, drain, ratelimit, rbac, rule, unused};
use super::marks;
use crate::set::Resource;

/// The routes of the public listener: all allowed requests go to the local application, or to the linked service.
pub(super) fn inbound(
    name: &str,
    inbound: &Inbound,
    authorization: &Authorization,
    http: HttpRules,
    scope: &Scope,
) -> Resource {
    let route = message!(Route {
        r#match: Some(criteria::matching(&Criteria::any())),
        action: Some(Action::Route(inbound_action(inbound))),
    });
    let mut host = host("public_listener", vec![route.clone()]);
    host.typed_per_filter_config
        .insert(rbac::HTTP.to_owned(), rbac::http_rules(authorization, inbound.form, inbound.revoked_search));

    // A refusal names its rule in a header, which the application must not set. The built-in proxy removes it from the
    // application's responses without a setting.
    if inbound.form.reports() {
        host.typed_per_filter_config.extend(rule::of_host(authorization, inbound.form));
        if inbound.form != ListenerForm::BuiltInProxy {
            host.response_headers_to_remove.push(RULE_HEADER.to_owned());
        }
    }
    if http.drop_client_cert_header && inbound.form.is_tolerant() {
        host.request_headers_to_remove.push("x-forwarded-client-cert".to_owned());
    }
    unused::skip_inbound(&mut host, inbound, authorization, scope);
    drain::add_to_host(&mut host, inbound);
    // The user's own listener, which has no `unused_filters`, lacks the filter.
    if inbound.is_adaptive && inbound.has_admission_filter() && inbound.unused_filters.is_some() {
        host.routes.insert(0, admission::route(route, inbound.cluster()));
    }

    // An application must not say that its own request was undelivered.
    let removes_marks = inbound.is_adaptive || inbound.form.is_marking();
    Resource::of(&message!(RouteConfiguration {
        name: name.to_owned(),
        virtual_hosts: vec![host],
        response_headers_to_remove: if removes_marks { marks::removed() } else { Vec::new() },
    }))
}

/// Forwards the requests of a public listener to its cluster, with the service's timeouts and shared rate limit.
#[expect(deprecated, reason = "all supported Envoys and older built-in proxies read rate limits from these fields")]
fn inbound_action(inbound: &Inbound) -> RouteAction {
    let is_for_built_in_proxy = inbound.form == ListenerForm::BuiltInProxy;
    let has_shared_limit =
        inbound.has_rate_limits || inbound.extensions.iter().any(|filter| filter.kind == ExtensionKind::SharedLimit);
    let mut action = message!(RouteAction {
        cluster_specifier: Some(ClusterSpecifier::Cluster(inbound.cluster())),
        // No timeout (0) unless the service sets one. The caller's proxy already limits the request, and a default here
        // would end requests for which the caller allows more time.
        timeout: Some(inbound.request_timeout_ms.map(millis).unwrap_or_default()),
        idle_timeout: inbound.limits.idle_ms.map(millis),
        max_stream_duration: deadlines(inbound.protocol, inbound.request_timeout_ms, is_for_built_in_proxy),
        rate_limits: if has_shared_limit { vec![ratelimit::of_route()] } else { Vec::new() },
    });

    // A terminating gateway also chooses the instance of the service.
    if let Some(linked) = &inbound.linked {
        action.hash_policy =
            linked.hash.iter().map(|policy| action::hash_policy(policy, is_for_built_in_proxy)).collect();
        if linked.rewrites_host {
            action.host_rewrite_specifier = Some(HostRewriteSpecifier::AutoHostRewrite(boolean(true)));
        }
    }
    action
}

/// The routes of exposed paths. Requests for other paths get status 404.
pub(super) fn exposed(name: &str, exposed: &ExposedPort) -> Resource {
    let route = |(cluster, path): (String, &ExposedPath)| {
        let timeouts = exposed.default_timeout.complete(Timeouts::default(), path.protocol);
        let action = message!(RouteAction {
            cluster_specifier: Some(ClusterSpecifier::Cluster(cluster)),
            timeout: timeouts.request_ms.map(millis),
            retry_policy: action::one_try(timeouts),
        });
        let criteria = Criteria { path: PathCriterion::Exact(path.path.clone()), ..Criteria::any() };
        message!(Route { r#match: Some(criteria::matching(&criteria)), action: Some(Action::Route(action)) })
    };
    let hosts = vec![host(name, exposed.clusters().map(route).collect())];
    Resource::of(&message!(RouteConfiguration { name: name.to_owned(), virtual_hosts: hosts }))
}

/// The route of all requests to one instance. They have no time limit, as they had none without the mesh.
pub(super) fn to_instance(to: &InstanceRequests, cluster: String) -> Option<Resource> {
    let name = to.routes.clone()?;
    let action = message!(RouteAction {
        cluster_specifier: Some(ClusterSpecifier::Cluster(cluster)),
        timeout: Some(millis(0)),
        idle_timeout: Some(millis(0)),
    });
    let route =
        message!(Route { r#match: Some(criteria::matching(&Criteria::any())), action: Some(Action::Route(action)) });

    let mut host = host(to.target.service.as_str(), vec![route]);
    if to.skips_unused_filters {
        unused::skip_outbound(&mut host, to.protocol);
    }
    Some(Resource::of(&message!(RouteConfiguration { name, virtual_hosts: vec![host] })))
}

/// The routes of an upstream.
pub(super) fn outbound(table: &RouteTable, trust_domain: &str) -> Resource {
    let name = |target: &Target| match table.dialed.get(target) {
        Some(instance) => weft_mesh::names::passthrough(instance, trust_domain),
        None => table.cluster(target).name(trust_domain),
    };
    Resource::of(&to_clusters(table, name))
}

/// The routes of an upstream. `name` returns the name of a target's cluster.
pub(super) fn to_clusters(table: &RouteTable, name: impl Fn(&Target) -> String) -> RouteConfiguration {
    let clusters = action::Clusters {
        protocol: table.protocol,
        is_for_built_in_proxy: table.is_for_built_in_proxy,
        default_timeout: table.default_timeout,
        retries_connects: table.retries_connects,
        redelivers: table.redelivers,
        failover_targets: &table.routing.failover_targets(),
        name: &name,
    };

    let mut routes = Vec::new();
    let mut earlier = EarlierShares::default();
    for route in &table.routing.routes {
        let draw = earlier.draw(&route.criteria);
        routes.extend(action::routes(route, &draw, &clusters));
    }

    let mut host = host(&table.name, routes);
    if table.skips_unused_filters {
        unused::skip_outbound(&mut host, table.protocol);
    }
    message!(RouteConfiguration {
        name: table.name.clone(),
        virtual_hosts: vec![host],
        response_headers_to_remove: if table.redelivers { marks::removed() } else { Vec::new() },
    })
}

/// The time limit of gRPC calls: that in the caller's header `grpc-timeout`, but at most `limit_ms`.
///
/// Envoy ignores the `timeout` of a route with these settings, so they repeat the limit. The built-in proxy takes it from
/// `timeout`, and its version 0.1.0 would reject a route with `max_stream_duration`.
fn deadlines(protocol: Protocol, limit_ms: Option<u64>, is_for_built_in_proxy: bool) -> Option<MaxStreamDuration> {
    let limit = limit_ms.filter(|ms| *ms > 0).map(millis);
    (protocol == Protocol::Grpc).then(|| {
        message!(MaxStreamDuration {
            max_stream_duration: if is_for_built_in_proxy { None } else { limit },
            grpc_timeout_header_max: Some(limit.unwrap_or_default()),
        })
    })
}

pub(super) fn host(name: &str, routes: Vec<Route>) -> VirtualHost {
    message!(VirtualHost { name: name.to_owned(), domains: vec!["*".to_owned()], routes })
}
