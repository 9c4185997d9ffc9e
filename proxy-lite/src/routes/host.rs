//! A virtual host: the routes for some domains.

use std::sync::Arc;

use weft_proto::envoy::route::{RouteConfiguration, VirtualHost};

use super::criteria::Random;
use super::forward::ClusterNames;
use super::route::{Route, Shared};
use crate::decode::Fault;
use crate::decode::refuse::only;
use crate::matcher::RequestAttributes;

#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) name: String,
    /// In lower case.
    pub(crate) domains: Vec<Arc<str>>,
    pub(crate) list: Vec<Arc<Route>>,
    /// The indexes in [`Routes::clusters`](super::Routes::clusters) that the routes use.
    pub(super) clusters: Vec<usize>,
    /// The message, by which the next version of the table finds this host unchanged. Empty if the table has no other host.
    pub(super) encoded: Box<[u8]>,
}

impl Host {
    /// Converts Envoy's `VirtualHost` message with its routes, and registers their clusters in `names`.
    ///
    /// The caller reads `typed_per_filter_config`. A listener with a shared rate limit counts all its requests, whatever
    /// `rate_limits` says.
    pub(super) fn read(
        wire: &VirtualHost,
        table: &RouteConfiguration,
        names: &mut ClusterNames,
    ) -> Result<Self, Fault> {
        only!(
            wire,
            reads [
                name, domains, routes, typed_per_filter_config, request_headers_to_add, request_headers_to_remove,
                response_headers_to_add, response_headers_to_remove, rate_limits
            ],
            ignores [virtual_clusters, metadata]
        );

        let shared = Shared::read(table, wire)?;
        let mut routes = Vec::with_capacity(wire.routes.len());
        for (number, route) in (1..).zip(&wire.routes) {
            match Route::read(route, &shared, names) {
                Ok(route) => routes.push(Arc::new(route)),
                Err(fault) => return Err(format!("route {number} ({:?}): {fault}", route.name)),
            }
        }

        Ok(Self {
            name: wire.name.clone(),
            domains: wire.domains.iter().map(|domain| domain.to_ascii_lowercase().into()).collect(),
            list: routes,
            clusters: names.take_used(),
            encoded: Box::default(),
        })
    }

    /// The first route that matches a request.
    pub(super) fn find(&self, request: &dyn RequestAttributes, random: &Random) -> Option<&Arc<Route>> {
        if let Some(first) = self.list.first().filter(|route| route.criteria.is_any()) {
            return Some(first);
        }
        let path = request.path();
        self.list.iter().find(|route| route.criteria.hold(path, request, random))
    }
}
