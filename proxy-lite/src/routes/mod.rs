//! A route configuration: the RBAC rules for its requests, and the virtual hosts with their routes. The first route of its
//! host that matches a request decides what happens to it.

mod criteria;
mod domains;
mod encoded;
mod fault;
mod forward;
mod hash_policy;
mod header_changes;
mod host;
mod mirror;
mod redirect;
mod retry;
mod rewrite;
mod route;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod timeouts;

use std::collections::HashMap;
use std::sync::Arc;

use weft_proto::envoy::filter::http::rbac::RbacPerRoute;
use weft_proto::envoy::rbac::Rbac;
use weft_proto::envoy::route::{RouteConfiguration, VirtualHost};
use weft_proto::{Any, Message as _};

pub(crate) use criteria::Random;
pub(crate) use fault::InjectedFaults;
pub(crate) use forward::{Forward, WeightedCluster, takes_websockets};
pub(crate) use hash_policy::{HashPolicy, RequestHash, hash_of_source};
pub(crate) use header_changes::{AppendAction, HeaderChanges};
pub(crate) use host::Host;
pub(crate) use mirror::Mirror;
pub(crate) use retry::{RetryPolicy, RetryReason};
pub(crate) use rewrite::PathRewrite;
pub(crate) use route::{Action, Route};
pub(crate) use timeouts::{Expired, Timeouts};

use crate::access_log::agent::RULE_HEADER;
use crate::decode::refuse::only;
use crate::decode::{Fault, unpack};
use crate::filter::{RBAC, Rules};
use crate::matcher::RequestAttributes;
use domains::Domains;
use forward::ClusterNames;
use redirect::split_port;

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
    pub(crate) hosts: Vec<Arc<Host>>,
    /// The names of the clusters that the routes refer to by their index in this list. An unused index has an empty name.
    pub(crate) clusters: Vec<String>,
    /// Responses lose the header with the name of a denying rule. As a header change, that would leave no route plain.
    pub(crate) hides_rules: bool,
    /// `None`: the first virtual host gets all requests.
    index: Option<Box<Index>>,
}

/// What only the tables of gateways need.
#[derive(Clone, Debug)]
struct Index {
    domains: Domains,
    /// The route configuration without its virtual hosts.
    table: RouteConfiguration,
}

impl Routes {
    /// Reads an encoded route configuration. It shares its unchanged virtual hosts with `former`, its last version.
    pub(crate) fn read(bytes: &[u8], former: Option<&Self>) -> Result<Self, Fault> {
        let damaged = |error| format!("the message cannot be decoded: {error}");
        // The virtual hosts stay encoded for now, so that unchanged ones need not be decoded.
        let (mut table, hosts) = encoded::split(bytes).map_err(damaged)?;
        only!(
            table,
            reads [
                name, request_headers_to_add, request_headers_to_remove, response_headers_to_add,
                response_headers_to_remove, most_specific_header_mutations_wins, max_direct_response_body_size_bytes,
                ignore_port_in_host_matching
            ],
            ignores [validate_clusters, metadata]
        );

        // `RULE_HEADER` names the RBAC rule that denied a request. Its removal becomes a flag, because a header change
        // would take every route off the fast path.
        let hides_rules = table.response_headers_to_remove.extract_if(.., |name| name == RULE_HEADER).count() > 0;
        // This proxy removes the marks of sidecars from all responses.
        table.response_headers_to_remove.retain(|name| !weft_resilience::wire::MARK_HEADERS.contains(&name.as_str()));

        let (kept, mut names) = former.unwrap_or(&Self::default()).unchanged(&table, &hosts);
        let mut routes = Self { hides_rules, ..Self::default() };
        let mut domains = Domains::default();
        for (position, (encoded, kept)) in hosts.iter().zip(kept).enumerate() {
            let host = if let Some(kept) = kept {
                kept
            } else {
                let wire = VirtualHost::decode(*encoded).map_err(damaged)?;
                let mut host = Host::read(&wire, &table, &mut names)?;
                // A virtual host may have RBAC rules only if it is the table's only one. If there are several, each
                // keeps its encoded form, by which the next version recognizes it as unchanged.
                if hosts.len() == 1 {
                    routes.read_rules(&wire.typed_per_filter_config)?;
                } else if wire.typed_per_filter_config.is_empty() {
                    host.encoded = (*encoded).into();
                } else {
                    return Err("typed_per_filter_config is not supported for one of several virtual hosts".to_owned());
                }
                Arc::new(host)
            };

            for domain in &host.domains {
                domains.insert(domain, position)?;
            }
            routes.hosts.push(host);
        }

        // If the first virtual host takes all requests, no lookup by host name is needed.
        let needs_index = domains.only() != Some(0);
        let index = needs_index.then(|| Box::new(Index { domains, table }));
        Ok(Self { clusters: names.list, index, ..routes })
    }

    /// Finds the virtual hosts that a new version of the routes can reuse. Returns the existing equal host, if any, for
    /// each of the encoded `hosts`, and the clusters that the reused hosts refer to.
    fn unchanged(&self, table: &RouteConfiguration, hosts: &[&[u8]]) -> (Vec<Option<Arc<Host>>>, ClusterNames) {
        let has_same_settings = self.index.as_ref().is_some_and(|index| index.table == *table);
        let known = if has_same_settings { self.hosts.as_slice() } else { &[] };
        let known: HashMap<_, _> = known.iter().map(|host| (host.name.as_bytes(), host)).collect();

        let equal =
            |new: &&[u8]| known.get(encoded::name(new)?).copied().filter(|host| *host.encoded == **new).cloned();
        let kept: Vec<_> = hosts.iter().map(equal).collect();

        let names = ClusterNames::keeping(&self.clusters, kept.iter().flatten().flat_map(|host| &host.clusters));
        (kept, names)
    }

    fn read_rules(&mut self, filters: &HashMap<String, Any>) -> Result<(), Fault> {
        if let Some(filter) = filters.keys().find(|name| ![RBAC, RULE_NAMES].contains(&name.as_str())) {
            return Err(format!("typed_per_filter_config of {filter} is not supported for a virtual host"));
        }

        let rbac = rules(filters.get(RBAC))?;
        self.rules = rbac.enforced;
        self.audit = rbac.shadow;
        self.audit_prefix = rbac.shadow_prefix;

        let FilterRules { enforced: None, shadow: denials, .. } = rules(filters.get(RULE_NAMES))? else {
            return Err(format!("the filter {RULE_NAMES} can only have shadow rules"));
        };
        self.denials = denials;
        Ok(())
    }

    /// The first route of the request's virtual host that matches the request.
    pub(crate) fn find(&self, request: &dyn RequestAttributes, random: &Random) -> Option<&Arc<Route>> {
        let position = self.index.as_ref().map_or(Some(0), |index| index.find(request))?;
        self.hosts.get(position)?.find(request, random)
    }
}

impl Index {
    fn find(&self, request: &dyn RequestAttributes) -> Option<usize> {
        let host = request.header(":authority")?;
        let host = std::str::from_utf8(&host).ok()?;
        if self.table.ignore_port_in_host_matching
            && let Some((name, _)) = split_port(host)
        {
            return self.domains.find(name);
        }
        self.domains.find(host)
    }
}

/// The rules of an RBAC filter.
#[derive(Default)]
struct FilterRules {
    enforced: Option<Rules>,
    /// Rules whose result is only reported.
    shadow: Option<Rules>,
    shadow_prefix: Option<Arc<str>>,
}

/// The configuration of a virtual host or a route for an RBAC filter.
fn rules(config: Option<&Any>) -> Result<FilterRules, Fault> {
    let Some(config) = config else { return Ok(FilterRules::default()) };
    let rbac = unpack::<RbacPerRoute>(config)?.rbac.ok_or("RBAC cannot be disabled for a virtual host or a route")?;
    if rbac.matcher.is_some() || rbac.shadow_matcher.is_some() {
        return Err("RBAC matchers are not supported".to_owned());
    }
    let read = |rules: &Option<Rbac>| rules.as_ref().map(Rules::read).transpose();
    let prefix = Some(rbac.shadow_rules_stat_prefix.as_str()).filter(|prefix| !prefix.is_empty());
    Ok(FilterRules {
        enforced: read(&rbac.rules)?,
        shadow: read(&rbac.shadow_rules)?,
        shadow_prefix: prefix.map(Arc::from),
    })
}
