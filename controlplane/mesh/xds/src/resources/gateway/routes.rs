//! Builds the route tables of ingress and API gateways. Each virtual host is encoded once, and a table is the concatenation
//! of its hosts. So a table changes at once for all hosts, and a new version encodes only the changed ones.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use weft_mesh::authz::Expr;
use weft_mesh::plan::{self, EdgeRoutes, RouteGroup, SharedHost};
use weft_mesh::routing::Action;
use weft_model::discovery_chain::Target;
use weft_proto::envoy::route::{Route, RouteConfiguration, VirtualHost};
use weft_proto::message;

use crate::resources::agent_log;
use crate::resources::filter::{body_limit, client_limits, grpc_web, jwt_authn, ratelimit, rbac, route_authorizer};
use crate::resources::route::action::{self, Clusters};
use crate::resources::route::draw::EarlierShares;
use crate::set::Resource;

/// The encodings of the virtual hosts that plans have.
#[derive(Debug, Default)]
pub(in crate::resources) struct EncodedHosts(Mutex<Cache>);

#[derive(Debug, Default)]
struct Cache {
    trust_domain: String,
    /// By the address of the host, which the weak pointer keeps from being used again.
    hosts: HashMap<usize, (Weak<plan::VirtualHost>, Arc<Resource>)>,
    /// The number of hosts at which the cache next drops those that no plan has.
    sweep_at: usize,
    encoded: u64,
}

impl EncodedHosts {
    pub(in crate::resources) fn table(&self, table: &EdgeRoutes, trust_domain: &str) -> Resource {
        let name = Resource::of(&message!(RouteConfiguration { name: table.name.clone() }));
        let mut rest: Vec<_> = table.hosts.iter().map(|host| self.0.lock().get(host, trust_domain)).collect();

        // Clients outside the mesh do not learn the names of its services and rules.
        let mut response_headers_to_remove = vec![agent_log::RULE_HEADER.to_owned()];
        if table.hosts.iter().any(|SharedHost(host)| host.redelivers) {
            response_headers_to_remove.extend(crate::resources::marks::removed());
        }
        rest.push(Arc::new(Resource::of(&message!(RouteConfiguration {
            // A load balancer in front of the gateway may have another port than the listener.
            ignore_port_in_host_matching: true,
            // Envoy removes these from all requests, because the listeners count no address as internal.
            internal_only_headers: table.reserved_headers.iter().cloned().collect(),
            response_headers_to_remove,
        }))));
        name.merged(&rest)
    }

    /// How many hosts have been encoded so far.
    pub(in crate::resources) fn encoded(&self) -> u64 {
        self.0.lock().encoded
    }
}

impl Cache {
    fn get(&mut self, SharedHost(host): &SharedHost, trust_domain: &str) -> Arc<Resource> {
        if self.trust_domain != trust_domain {
            *self = Self { trust_domain: trust_domain.to_owned(), ..Self::default() };
        }
        if self.hosts.len() > self.sweep_at {
            self.hosts.retain(|_, (host, _)| host.strong_count() > 0);
            self.sweep_at = self.hosts.len() + self.hosts.len() / 8;
        }
        let (_, encoded) = self.hosts.entry(Arc::as_ptr(host).addr()).or_insert_with(|| {
            self.encoded += 1;
            let table = message!(RouteConfiguration { virtual_hosts: vec![virtual_host(host, trust_domain)] });
            (Arc::downgrade(host), Arc::new(Resource::of(&table)))
        });
        Arc::clone(encoded)
    }
}

#[expect(deprecated, reason = "all supported Envoys and older built-in proxies read rate limits from these fields")]
fn virtual_host(host: &plan::VirtualHost, trust_domain: &str) -> VirtualHost {
    let mut earlier = EarlierShares::default();
    let routes = host.groups.iter().flat_map(|group| of_group(host, group, &mut earlier, trust_domain)).collect();

    message!(VirtualHost {
        name: host.name.clone(),
        domains: host.domains.iter().cloned().chain(host.absolute_domains()).collect(),
        routes,
        request_headers_to_add: action::added(&host.request_headers),
        request_headers_to_remove: host.request_headers.remove.clone(),
        response_headers_to_add: action::added(&host.response_headers),
        response_headers_to_remove: host.response_headers.remove.clone(),
        rate_limits: host.has_shared_limit.then(ratelimit::of_route).into_iter().collect(),
    })
}

/// The Envoy routes of a group, each with the filter settings for its JWTs, address lists, policy, body limit and gRPC-Web.
/// `earlier` collects the host's routes that match only a share of requests, because the rest also reaches later groups.
fn of_group(
    host: &plan::VirtualHost,
    group: &RouteGroup,
    earlier: &mut EarlierShares,
    trust_domain: &str,
) -> Vec<Route> {
    let name = |target: &Target| group.clusters.get(target).map(|id| id.name(trust_domain)).unwrap_or_default();
    let clusters = Clusters {
        protocol: group.protocol,
        is_for_built_in_proxy: host.is_for_built_in_proxy,
        default_timeout: host.default_timeout,
        retries_connects: host.retries_connects,
        redelivers: host.redelivers,
        failover_targets: &group.failover_targets,
        name: &name,
    };

    let providers = Some(group.providers()).filter(|providers| !providers.is_empty());
    let verify = providers.map(|providers| (jwt_authn::NAME.to_owned(), jwt_authn::of_route(&providers)));
    let rules = |condition: Option<Expr>, needs_authorizers: bool| {
        let config = rbac::of_route(condition.as_ref(), &group.sources, host.client_address, needs_authorizers)?;
        Some((rbac::HTTP.to_owned(), config))
    };
    let require = rules(host.condition(group), group.authorizer.is_some() && !host.is_for_built_in_proxy);

    let mut routes = Vec::new();
    for planned in &group.routes {
        let draw = earlier.draw(&planned.criteria);

        let mut planned = Cow::Borrowed(planned);
        if group.translates_grpc_web {
            planned.to_mut().criteria.include_grpc_web();
        }

        for mut route in action::routes(&planned, &draw, &clusters) {
            // Browsers send CORS preflight requests without credentials.
            if planned.answers_preflights() {
                route.typed_per_filter_config.extend(rules(None, false));
            } else {
                route.typed_per_filter_config.extend(verify.iter().chain(&require).cloned());
                if let Some(authorizer) = &group.authorizer {
                    route_authorizer::enable(&mut route, authorizer, trust_domain, host.is_for_built_in_proxy);
                }
            }
            if let Some(limit) = &group.client_limit {
                client_limits::enable(&mut route, limit, host);
            }
            if let Some(bytes) = group.body_limit
                && matches!(planned.action, Action::Forward(_))
            {
                body_limit::enable(&mut route, bytes, host.is_for_built_in_proxy);
            }
            if group.translates_grpc_web {
                grpc_web::enable(&mut route, host.is_for_built_in_proxy);
            }
            routes.push(route);
        }
    }
    routes
}
