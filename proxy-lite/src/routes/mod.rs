//! A route configuration: the RBAC rules for its requests, and the routes. The first route that matches a request
//! decides what happens to it.

mod criteria;
mod fault;
mod forward;
mod hash_policy;
mod header_changes;
mod mirror;
mod redirect;
mod retry;
mod rewrite;
mod route;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod timeouts;

use std::sync::Arc;

use weft_proto::envoy::filter::http::rbac::RbacPerRoute;
use weft_proto::envoy::rbac::Rbac;
use weft_proto::envoy::route::{RouteConfiguration, VirtualHost};

pub(crate) use criteria::Random;
pub(crate) use fault::InjectedFaults;
pub(crate) use forward::{Forward, WeightedCluster, takes_websockets};
pub(crate) use hash_policy::{HashPolicy, RequestHash};
pub(crate) use header_changes::HeaderChanges;
pub(crate) use mirror::Mirror;
pub(crate) use retry::{RetryPolicy, RetryReason};
pub(crate) use rewrite::PathRewrite;
pub(crate) use route::{Action, Route};
pub(crate) use timeouts::{Expired, Timeouts};

use crate::decode::refuse::only;
use crate::decode::{Fault, unpack};
use crate::filter::{RBAC, Rules};
use crate::matcher::RequestAttributes;
use forward::ClusterNames;
use route::Shared;

const RULE_NAMES: &str = "weft.rule";

#[derive(Clone, Debug, Default)]
pub(crate) struct Routes {
    /// The RBAC rules of the route configuration; `None`: no request is allowed if the listener has an RBAC filter.
    pub(crate) rules: Option<Rules>,
    /// RBAC rules that only count the requests that they would refuse.
    pub(crate) audit: Option<Rules>,
    /// The prefix of the key under which the tap reports the result of `audit`; `None`: it is not reported.
    pub(crate) audit_prefix: Option<Arc<str>>,
    /// RBAC rules that only name the rule by which a request is denied.
    pub(crate) denials: Option<Rules>,
    pub(crate) list: Vec<Arc<Route>>,
    /// The names of the clusters that the routes refer to by their index in this list.
    pub(crate) clusters: Vec<String>,
}

impl Routes {
    pub(crate) fn read(wire: &RouteConfiguration) -> Result<Self, Fault> {
        only!(
            wire,
            reads [
                name, virtual_hosts, request_headers_to_add, request_headers_to_remove, response_headers_to_add,
                response_headers_to_remove, most_specific_header_mutations_wins, max_direct_response_body_size_bytes
            ],
            ignores [validate_clusters, ignore_port_in_host_matching, metadata]
        );
        let [host] = wire.virtual_hosts.as_slice() else {
            return Err("expected exactly one virtual host".to_owned());
        };
        if host.domains != ["*"] {
            return Err("the domains of the virtual host have to be *".to_owned());
        }
        only!(
            host,
            reads [
                domains, routes, typed_per_filter_config, request_headers_to_add, request_headers_to_remove,
                response_headers_to_add, response_headers_to_remove
            ],
            ignores [name, virtual_clusters, metadata]
        );
        let (shared, mut names) = (Shared::read(wire, host)?, ClusterNames::default());
        let routes = host.routes.iter().enumerate().map(|(index, route)| {
            let read = Route::read(route, &shared, &mut names).map(Arc::new);
            read.map_err(|fault| format!("route {} ({:?}): {fault}", index + 1, route.name))
        });
        if let Some(filter) =
            host.typed_per_filter_config.keys().find(|name| ![RBAC, RULE_NAMES].contains(&name.as_str()))
        {
            return Err(format!("typed_per_filter_config of {filter} is not supported for a virtual host"));
        }
        let ((rules, audit, audit_prefix), (None, denials, _)) = (rules(host, RBAC)?, rules(host, RULE_NAMES)?) else {
            return Err(format!("the filter {RULE_NAMES} can only have shadow rules"));
        };
        Ok(Self { list: routes.collect::<Result<_, _>>()?, clusters: names.list, rules, audit, audit_prefix, denials })
    }

    /// The first route that matches a request.
    pub(crate) fn find(&self, request: &dyn RequestAttributes, random: &Random) -> Option<&Arc<Route>> {
        if let Some(first) = self.list.first().filter(|route| route.criteria.is_any()) {
            return Some(first);
        }
        let path = request.path();
        self.list.iter().find(|route| route.criteria.hold(path, request, random))
    }
}

/// The rules of an RBAC filter, its shadow rules, and their prefix.
type FilterRules = (Option<Rules>, Option<Rules>, Option<Arc<str>>);

/// The configuration of a virtual host for an RBAC filter.
fn rules(host: &VirtualHost, filter: &str) -> Result<FilterRules, Fault> {
    let Some(config) = host.typed_per_filter_config.get(filter) else { return Ok((None, None, None)) };
    let own = unpack::<RbacPerRoute>(config)?.rbac.ok_or("RBAC cannot be disabled for a virtual host")?;
    if own.matcher.is_some() || own.shadow_matcher.is_some() {
        return Err("RBAC matchers are not supported".to_owned());
    }
    let read = |rules: &Option<Rbac>| rules.as_ref().map(Rules::read).transpose();
    let prefix = Some(own.shadow_rules_stat_prefix.as_str()).filter(|prefix| !prefix.is_empty());
    Ok((read(&own.rules)?, read(&own.shadow_rules)?, prefix.map(Arc::from)))
}
