//! The action of a route: clusters, rewrites, header changes, timeouts, retries and hash policies.

use std::collections::{BTreeMap, BTreeSet};

use weft_mesh::plan::delivery_mark;
use weft_mesh::routing::{
    self, DefaultTimeout, Forward, HashPolicy, Hashed, HeaderEdits, Leg, Mirror, Redirect, RedirectPath, Retries,
    Rewrite, Route as Spec, Timeouts,
};
use weft_model::config_entry::Protocol;
use weft_model::discovery_chain::Target;
use weft_names::CONSTANT_HASH_HEADER;
use weft_proto::any;
use weft_proto::envoy::core::header_value_option::HeaderAppendAction;
use weft_proto::envoy::core::{DataSource, HeaderValue, HeaderValueOption, RuntimeFractionalPercent, data_source};
use weft_proto::envoy::extension::previous_hosts::PreviousHostsPredicate;
use weft_proto::envoy::matcher::RegexMatchAndSubstitute;
use weft_proto::envoy::route::redirect_action::{PathRewriteSpecifier, RedirectResponseCode, SchemeRewriteSpecifier};
use weft_proto::envoy::route::retry_policy::{RetryBackOff, RetryHostPredicate, retry_host_predicate};
use weft_proto::envoy::route::route::Action;
use weft_proto::envoy::route::route_action::hash_policy::{
    ConnectionProperties, Cookie, Header, PolicySpecifier, QueryParameter,
};
use weft_proto::envoy::route::route_action::{self, ClusterSpecifier, HostRewriteSpecifier, RequestMirrorPolicy};
use weft_proto::envoy::route::weighted_cluster::{ClusterWeight, RandomValueSpecifier};
use weft_proto::envoy::route::{
    DirectResponseAction, HedgePolicy, RedirectAction, RetryPolicy, Route, RouteAction, WeightedCluster,
};
use weft_proto::message;
use weft_resilience::wire::{REDELIVERIES_MAX, retries_key};

use super::draw::Draw;
use super::{criteria, deadlines};
use crate::resources::common::{CONNECT_ATTEMPTS, boolean, millis, regex, runtime_percent, uint};
use crate::resources::filter::fault;
use crate::resources::marks;

/// The methods that may be repeated (RFC 9110, 9.2.2).
const IDEMPOTENT: [&str; 5] = ["GET", "HEAD", "OPTIONS", "PUT", "DELETE"];

/// How often a retry selects another endpoint if it gets one that the request was sent to before.
const RESELECT_MAX: i64 = 5;

/// The same for an undelivered request. An instance that is down has the fewest active requests, so Envoy often draws it.
const REDELIVERY_RESELECT_MAX: i64 = 20;

/// The first and the longest pause before an undelivered request is sent again.
const REDELIVERY_PAUSE_MS: u64 = 5;
const REDELIVERY_PAUSE_MAX_MS: u64 = 50;

/// The clusters to which routes send requests.
pub(in crate::resources) struct Clusters<'a> {
    pub(in crate::resources) protocol: Protocol,
    pub(in crate::resources) is_for_built_in_proxy: bool,
    pub(in crate::resources) default_timeout: DefaultTimeout,
    pub(in crate::resources) retries_connects: bool,
    pub(in crate::resources) redelivers: bool,
    pub(in crate::resources) failover_targets: &'a BTreeMap<Target, Vec<Target>>,
    /// Returns the name of a target's cluster.
    pub(in crate::resources) name: &'a dyn Fn(&Target) -> String,
}

impl Clusters<'_> {
    /// Whether undelivered requests need a retry policy. The built-in proxy finds the marks in its clusters.
    const fn redelivers_by_policy(&self) -> bool {
        self.redelivers && !self.is_for_built_in_proxy
    }

    /// The marks of the sidecars that can get the requests of a route.
    fn marks(&self, forward: &Forward) -> BTreeSet<String> {
        let mut targets = Vec::new();
        for leg in &forward.legs {
            targets.push(&leg.target);
            targets.extend(self.failover_targets.get(&leg.target).into_iter().flatten());
        }
        targets.into_iter().filter(|target| !target.is_plain()).map(|target| delivery_mark(&target.service)).collect()
    }
}

/// The Envoy routes for one route. Envoy repeats each request after `HedgeAfter`, whatever its method, and has one list of
/// methods for all other retries. So the first of two routes matches the methods whose requests may be sent again, and the
/// second one only retries requests that were never sent. The built-in proxy does that without a policy.
pub(in crate::resources) fn routes(spec: &Spec, draw: &Draw, to: &Clusters<'_>) -> Vec<Route> {
    let whole = route(spec, draw, to);
    let Some(Action::Route(action)) = &whole.action else { return vec![whole] };
    let routing::Action::Forward(forward) = &spec.action else { return vec![whole] };
    let Some(policy) = &action.retry_policy else { return vec![whole] };

    // The advisor switches the first route off for most requests while the service fails them all.
    let has_share = whole.r#match.as_ref().is_some_and(|criteria| criteria.runtime_fraction.is_some());
    let budgeted =
        if to.redelivers_by_policy() && forward.retries.is_some() && !has_share { forward.legs.first() } else { None };

    // One route is enough if all methods are retried alike, or if the other methods need no policy of their own.
    if policy.retriable_request_headers.is_empty() && budgeted.is_none() {
        return vec![whole];
    }
    let retry_policy = unsent_retries(forward, policy, to);
    if retry_policy.is_none() && action.hedge_policy.is_none() {
        return vec![whole];
    }
    let rest_action = Action::Route(message!(RouteAction { hedge_policy: None, retry_policy, ..action.clone() }));
    let rest = message!(Route { action: Some(rest_action), ..whole.clone() });

    let mut repeatable = whole.clone();
    if let Some(criteria) = &mut repeatable.r#match {
        criteria.headers.extend(policy.retriable_request_headers.clone());
        if let Some(leg) = budgeted {
            criteria.runtime_fraction = Some(runtime_percent(retries_key(&delivery_mark(&leg.target.service)), 100));
        }
    }
    vec![repeatable, rest]
}

/// The part of a route's policy under which no application has received the request, so that any method is safe to retry.
fn unsent_retries(forward: &Forward, policy: &RetryPolicy, to: &Clusters<'_>) -> Option<RetryPolicy> {
    if to.is_for_built_in_proxy {
        return None;
    }
    let conditions = forward.retries.as_ref()?.of_unsent();
    if conditions.is_empty() && !to.redelivers {
        return None;
    }

    let unsent = message!(RetryPolicy {
        retry_on: conditions.join(","),
        per_try_timeout: to.default_timeout.for_route(forward, to.protocol).try_ms.map(millis),
        retriable_status_codes: Vec::new(),
        retriable_request_headers: Vec::new(),
        ..policy.clone()
    });
    Some(with_redelivery(unsent, forward, to))
}

/// Lets a policy also retry the requests that have not reached an application, if the proxy does that.
fn with_redelivery(policy: RetryPolicy, forward: &Forward, to: &Clusters<'_>) -> RetryPolicy {
    if !to.redelivers_by_policy() {
        return policy;
    }

    let mut conditions: Vec<&str> = policy.retry_on.split_terminator(',').collect();
    let of_connections = to.retries_connects.then_some("connect-failure");
    for condition in of_connections.into_iter().chain(["refused-stream", "retriable-headers"]) {
        if !conditions.contains(&condition) {
            conditions.push(condition);
        }
    }
    let retry_on = conditions.join(",");

    message!(RetryPolicy {
        retry_on,
        retriable_headers: to.marks(forward).into_iter().map(marks::undelivered).collect(),
        host_selection_retry_max_attempts: REDELIVERY_RESELECT_MAX,
        ..policy
    })
}

/// The number and the pauses of the retries of undelivered requests, for a route without a policy.
fn redeliveries(timeouts: Timeouts) -> RetryPolicy {
    let base_interval = Some(millis(REDELIVERY_PAUSE_MS));
    message!(RetryPolicy {
        retry_on: String::new(),
        num_retries: Some(uint(REDELIVERIES_MAX)),
        retry_back_off: Some(message!(RetryBackOff {
            base_interval,
            max_interval: Some(millis(REDELIVERY_PAUSE_MAX_MS)),
        })),
        ..connect_retries(timeouts)
    })
}

/// Converts a route that forwards, redirects or answers requests into one Envoy route.
fn route(route: &Spec, draw: &Draw, to: &Clusters<'_>) -> Route {
    let plain = message!(Route { name: route.name.clone(), r#match: Some(criteria::matching(&route.criteria)) });

    match &route.action {
        routing::Action::Forward(forward) => message!(Route {
            action: Some(Action::Route(forwarding(forward, draw, to))),
            request_headers_to_add: added(&forward.request_headers),
            request_headers_to_remove: forward.request_headers.remove.clone(),
            response_headers_to_add: added(&forward.response_headers),
            response_headers_to_remove: forward.response_headers.remove.clone(),
            typed_per_filter_config: forward
                .fault
                .iter()
                .map(|settings| (fault::NAME.to_owned(), fault::of_route(settings)))
                .collect(),
            ..plain
        }),
        routing::Action::Redirect(redirect) => {
            let headers = HeaderEdits { set: redirect.headers.clone(), ..HeaderEdits::default() };
            let action = Some(Action::Redirect(self::redirect(redirect)));
            message!(Route { action, response_headers_to_add: added(&headers), ..plain })
        }
        routing::Action::Respond(respond) => {
            let body = data_source::Specifier::InlineString(respond.body.clone());
            let response = message!(DirectResponseAction {
                status: respond.status,
                body: (!respond.body.is_empty()).then(|| message!(DataSource { specifier: Some(body) })),
            });
            let headers = HeaderEdits { set: respond.headers.clone(), ..HeaderEdits::default() };
            message!(Route {
                action: Some(Action::DirectResponse(response)),
                response_headers_to_add: added(&headers),
                ..plain
            })
        }
    }
}

/// The action of a route that forwards requests: clusters, rewrites, timeouts, retries, hash policies and mirrors.
fn forwarding(forward: &Forward, draw: &Draw, to: &Clusters<'_>) -> RouteAction {
    let (prefix_rewrite, regex_rewrite) = match &forward.rewrite {
        Some(Rewrite::Prefix(prefix)) => (prefix.clone(), None),
        Some(Rewrite::Regex { pattern, substitution }) => (String::new(), Some(regex_rewrite(pattern, substitution))),
        None => (String::new(), None),
    };
    let host = (!forward.host.is_empty()).then(|| HostRewriteSpecifier::HostRewriteLiteral(forward.host.clone()));

    let mirror = |mirror: &Mirror| {
        message!(RequestMirrorPolicy {
            cluster: (to.name)(&mirror.target),
            runtime_fraction: Some(message!(RuntimeFractionalPercent {
                default_value: Some(draw.fraction(mirror.share)),
            })),
            // The copy has the same host as the request.
            disable_shadow_host_suffix_append: true,
        })
    };

    let timeouts = to.default_timeout.for_route(forward, to.protocol);
    let retry_policy = match &forward.retries {
        Some(retries) => Some(with_redelivery(retry_policy(retries, timeouts, to.protocol), forward, to)),
        None if to.redelivers_by_policy() => Some(with_redelivery(redeliveries(timeouts), forward, to)),
        // The built-in proxy retries failed connections without a policy.
        None if to.retries_connects && !to.is_for_built_in_proxy => Some(connect_retries(timeouts)),
        None => one_try(timeouts),
    };
    let is_hedged = forward.retries.as_ref().is_some_and(|retries| retries.hedge_ms.is_some());

    message!(RouteAction {
        cluster_specifier: Some(clusters(forward, draw, to)),
        prefix_rewrite,
        regex_rewrite,
        host_rewrite_specifier: host,
        timeout: timeouts.request_ms.map(millis),
        idle_timeout: timeouts.idle_ms.map(millis),
        max_stream_duration: deadlines(to.protocol, timeouts.request_ms, to.is_for_built_in_proxy),
        retry_policy,
        hedge_policy: is_hedged.then(|| message!(HedgePolicy { hedge_on_per_try_timeout: true })),
        hash_policy: forward.hash.iter().map(|policy| hash_policy(policy, to.is_for_built_in_proxy)).collect(),
        request_mirror_policies: forward.mirrors.iter().map(mirror).collect(),
    })
}

fn regex_rewrite(pattern: &str, substitution: &str) -> RegexMatchAndSubstitute {
    message!(RegexMatchAndSubstitute { pattern: Some(regex(pattern)), substitution: substitution.to_owned() })
}

fn redirect(redirect: &Redirect) -> RedirectAction {
    let code = match redirect.status {
        302 => RedirectResponseCode::Found,
        303 => RedirectResponseCode::SeeOther,
        307 => RedirectResponseCode::TemporaryRedirect,
        308 => RedirectResponseCode::PermanentRedirect,
        _ => RedirectResponseCode::MovedPermanently,
    };
    message!(RedirectAction {
        host_redirect: redirect.host.clone(),
        port_redirect: redirect.port.unwrap_or_default().into(),
        response_code: code.into(),
        strip_query: redirect.strip_query,
        scheme_rewrite_specifier: (!redirect.scheme.is_empty())
            .then(|| SchemeRewriteSpecifier::SchemeRedirect(redirect.scheme.clone())),
        path_rewrite_specifier: redirect.path.as_ref().map(|path| match path {
            RedirectPath::Whole(path) => PathRewriteSpecifier::PathRedirect(path.clone()),
            RedirectPath::Rewrite(Rewrite::Prefix(prefix)) => PathRewriteSpecifier::PrefixRewrite(prefix.clone()),
            RedirectPath::Rewrite(Rewrite::Regex { pattern, substitution }) => {
                PathRewriteSpecifier::RegexRewrite(regex_rewrite(pattern, substitution))
            }
        }),
    })
}

fn clusters(forward: &Forward, draw: &Draw, to: &Clusters<'_>) -> ClusterSpecifier {
    let name = |leg: &Leg| (to.name)(&leg.target);
    if let [leg] = forward.legs.as_slice()
        && leg.request_headers.is_empty()
        && leg.response_headers.is_empty()
    {
        return ClusterSpecifier::Cluster(name(leg));
    }

    // A sticky split reads a hash, and another total weight would move its clients.
    let mut weights: Vec<u32> = forward.legs.iter().map(|leg| leg.share).collect();
    if !forward.is_sticky {
        draw.separate(&mut weights, forward.mirrors.iter().map(|mirror| mirror.share));
    }

    let weight = |(leg, share): (&Leg, u32)| {
        message!(ClusterWeight {
            name: name(leg),
            weight: Some(uint(share)),
            request_headers_to_add: added(&leg.request_headers),
            request_headers_to_remove: leg.request_headers.remove.clone(),
            response_headers_to_add: added(&leg.response_headers),
            response_headers_to_remove: leg.response_headers.remove.clone(),
        })
    };
    ClusterSpecifier::WeightedClusters(message!(WeightedCluster {
        clusters: forward.legs.iter().zip(weights).map(weight).collect(),
        random_value_specifier: forward.is_sticky.then(|| RandomValueSpecifier::UseHashPolicy(boolean(true))),
    }))
}

pub(in crate::resources) fn added(edits: &HeaderEdits) -> Vec<HeaderValueOption> {
    let option = |action: HeaderAppendAction| {
        move |(name, value): &(String, String)| {
            message!(HeaderValueOption {
                header: Some(message!(HeaderValue { key: name.clone(), value: value.clone() })),
                append_action: action.into(),
                // Without this, Envoy keeps the value of the request if the new one is empty, which a caller could forge.
                keep_empty_value: action == HeaderAppendAction::OverwriteIfExistsOrAdd,
            })
        }
    };
    let set = edits.set.iter().map(option(HeaderAppendAction::OverwriteIfExistsOrAdd));
    set.chain(edits.add.iter().map(option(HeaderAppendAction::AppendIfExistsOrAdd))).collect()
}

/// Proxies have the timeout of a try only in a retry policy, so a route with this timeout alone gets one without retries.
pub(super) fn one_try(timeouts: Timeouts) -> Option<RetryPolicy> {
    let per_try_timeout = Some(millis(timeouts.try_ms?));
    Some(message!(RetryPolicy { num_retries: Some(uint(0)), per_try_timeout }))
}

/// Sends a request to another instance if there is no connection for it.
fn connect_retries(timeouts: Timeouts) -> RetryPolicy {
    let predicate = message!(RetryHostPredicate {
        name: "envoy.retry_host_predicates.previous_hosts".to_owned(),
        config_type: Some(retry_host_predicate::ConfigType::TypedConfig(any(&PreviousHostsPredicate::default()))),
    });
    message!(RetryPolicy {
        retry_on: "connect-failure".to_owned(),
        num_retries: Some(uint(CONNECT_ATTEMPTS - 1)),
        per_try_timeout: timeouts.try_ms.map(millis),
        retry_host_predicate: vec![predicate],
        host_selection_retry_max_attempts: RESELECT_MAX,
    })
}

fn retry_policy(retries: &Retries, timeouts: Timeouts, protocol: Protocol) -> RetryPolicy {
    let methods = match retries.methods.as_slice() {
        // All gRPC calls are POST requests, and their callers choose the conditions for retries by status.
        [] if protocol == Protocol::Grpc => None,
        [] => Some(criteria::method(&IDEMPOTENT.map(str::to_owned))),
        methods => Some(criteria::method(methods)),
    };
    message!(RetryPolicy {
        retry_on: retries.on.join(","),
        num_retries: Some(uint(retries.count)),
        per_try_timeout: retries.hedge_ms.or(timeouts.try_ms).map(millis),
        retry_back_off: retries.back_off.map(|(base, max)| message!(RetryBackOff {
            base_interval: Some(millis(base)),
            max_interval: Some(millis(max)),
        })),
        retriable_status_codes: retries.status_codes.clone(),
        retriable_request_headers: methods.into_iter().collect(),
        ..connect_retries(timeouts)
    })
}

pub(super) fn hash_policy(policy: &HashPolicy, is_for_built_in_proxy: bool) -> route_action::HashPolicy {
    let header = |name: &str, regex_rewrite| {
        PolicySpecifier::Header(message!(Header { header_name: name.to_owned(), regex_rewrite }))
    };
    let specifier = match &policy.hashed {
        Hashed::Header(name) => header(name, None),
        Hashed::SourceIp => header("x-forwarded-for", None),
        // Older versions of the built-in proxy reject a rewrite, but skip a header that no request has.
        Hashed::Caller(address) if is_for_built_in_proxy => header(&format!("{CONSTANT_HASH_HEADER}{address}"), None),
        Hashed::Caller(address) => header(":method", Some(regex_rewrite("^.+$", &address.to_ascii_lowercase()))),
        Hashed::Connection => PolicySpecifier::ConnectionProperties(message!(ConnectionProperties { source_ip: true })),
        Hashed::Cookie { name, path, ttl_ms } => PolicySpecifier::Cookie(message!(Cookie {
            name: name.clone(),
            path: path.clone(),
            ttl: ttl_ms.map(millis),
        })),
        Hashed::QueryParameter(name) => {
            PolicySpecifier::QueryParameter(message!(QueryParameter { name: name.clone() }))
        }
    };
    message!(route_action::HashPolicy { terminal: policy.is_terminal, policy_specifier: Some(specifier) })
}
