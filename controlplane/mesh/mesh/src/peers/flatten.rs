//! Turns the discovery chain of an exported service into the routes for one peer, without what that peer may not reach or
//! read.

use std::collections::BTreeSet;

use weft_model::config_entry::{HeaderModifiers, Kind, Protocol, Route, RouteMirror, ServiceResolver, Split};
use weft_model::discovery_chain::{CompiledChain, CompiledRoute, NodeKind, Overrides};
use weft_model::peering::RoutedTarget;
use weft_model::{Datacenter, ServiceName};
use weft_state::StateView;

use super::exported::{exported_target, is_open};
use super::routes::{FlatRoute, RETRIES_MAX, Routes, has_command};
use crate::defaults::Defaults;
use crate::{chain, routing};

/// The key in the `Meta` of `exported-services`. With the value `true`, peers get the values of request headers.
const EXPORT_HEADERS: &str = "weft-export-request-headers";

/// The routes of a service for a peer, and the reasons why parts of its chain do not apply. `None`: all calls go to the
/// service itself. An empty `local` stands for any datacenter.
pub(super) fn flatten(
    view: &StateView<'_>,
    local: &Datacenter,
    peer: &str,
    service: &ServiceName,
) -> (Option<Routes>, BTreeSet<String>) {
    let mut flattener = Flattener { view, local, peer, service, omitted: BTreeSet::new() };
    let routes = flattener.routes().unwrap_or_else(|why| {
        flattener.omitted.insert(format!("the routes do not apply: {why}"));
        None
    });
    (routes, flattener.omitted)
}

struct Flattener<'a> {
    view: &'a StateView<'a>,
    local: &'a Datacenter,
    peer: &'a str,
    service: &'a ServiceName,
    omitted: BTreeSet<String>,
}

impl Flattener<'_> {
    /// Flattens the service's chain into routes for the peer. Returns `None` if all calls simply go to the service.
    fn routes(&mut self) -> Result<Option<Routes>, String> {
        let chain = chain::compiled(self.view, self.service, self.local, Overrides::only_resolver())?;
        // The gateway chooses the default subset, so that a new one replaces no listener of the peer.
        let default = exported_target(self.view, self.local, self.service, "");
        let differs_from_default = |to: &RoutedTarget| to.service != default.service || to.subset != default.subset;
        let connections =
            self.target(&chain, &chain.start_node).filter(differs_from_default).unwrap_or_else(|| self.itself());

        // Unlike connections, requests also pass through routers and splitters.
        let chain = chain::compiled(self.view, self.service, self.local, Overrides::default())?;
        let Some(start) = chain.nodes.get(&chain.start_node) else { return Ok(None) };
        let requests = match start.kind {
            NodeKind::Resolver if connections == self.itself() => return Ok(None),
            NodeKind::Resolver | NodeKind::Splitter => vec![self.forward(&chain, &chain.start_node, Route::default())],
            NodeKind::Router => start.routes.iter().filter_map(|route| self.route(&chain, route)).collect(),
        };

        let splits_connections = start.kind == NodeKind::Splitter && !Protocol::parse(&chain.protocol).is_http();
        let routes = Routes {
            connections,
            requests,
            splits_connections,
            has_consul_defaults: Defaults::of(self.view).are_consuls(),
        };
        // The peer makes the same checks.
        Routes::decode(&routes.encode())?.compile(self.service, "http")?;
        Ok(Some(routes))
    }

    fn itself(&self) -> RoutedTarget {
        RoutedTarget { service: self.service.clone(), subset: String::new() }
    }

    /// Converts a route of an exported service into the form that the peer gets: its targets move into splits, retries
    /// are capped, and mirrors and header values that the peer must not get are dropped. Returns `None` for a route
    /// with `Callers`, which are services of this mesh.
    fn route(&mut self, chain: &CompiledChain, compiled: &CompiledRoute) -> Option<FlatRoute> {
        let mut route = Route { name: String::new(), ..compiled.definition.clone() };
        if route.criteria.iter().flat_map(|criteria| &criteria.http).any(|http| !http.callers.is_empty()) {
            return None;
        }
        if route.redirect.is_some() || route.respond.is_some() {
            return Some(FlatRoute { route, ..FlatRoute::default() });
        }

        if let Some(destination) = &mut route.destination {
            destination.service = String::new();
            destination.service_subset = String::new();
            destination.request_headers = destination.request_headers.take().map(|edits| self.request_headers(edits));
            destination.response_headers =
                destination.response_headers.take().map(|edits| self.response_headers(edits));
            destination.num_retries = destination.num_retries.min(RETRIES_MAX);

            let mirrors = destination.mirror.iter().zip(&compiled.mirror_nodes).filter_map(|(mirror, node)| {
                let RoutedTarget { service, subset } = self.target(chain, node)?;
                Some(RouteMirror { service: service.to_string(), service_subset: subset, percent: mirror.percent })
            });
            destination.mirror = mirrors.collect();
        }
        Some(self.forward(chain, &compiled.next_node, route))
    }

    /// Completes a route with the splits of the splitter or resolver `next`. If the peer may not reach a target, its
    /// share goes to the exported service itself.
    fn forward(&mut self, chain: &CompiledChain, next: &str, mut route: Route) -> FlatRoute {
        let splitter = chain.nodes.get(next).filter(|node| node.kind == NodeKind::Splitter);
        let parts: Vec<_> = match splitter {
            Some(node) => {
                node.splits.iter().map(|split| (&*split.next_node, split.weight, split.definition.clone())).collect()
            }
            None => vec![(next, 100.0, Split::default())],
        };
        let shares = routing::shares(&parts.iter().map(|(_, weight, _)| *weight).collect::<Vec<_>>());

        let mut splits = Vec::new();
        let mut has_target = false;
        for ((node, _, definition), share) in parts.into_iter().zip(shares) {
            let (to, definition) = match self.target(chain, node) {
                Some(target) => {
                    has_target = true;
                    (target, definition)
                }
                None => (self.itself(), Split::default()),
            };
            splits.push(Split {
                // Shares are hundredths of a percent.
                weight: f64::from(share) / 100.0,
                service: to.service.to_string(),
                service_subset: to.subset,
                request_headers: definition.request_headers.map(|edits| self.request_headers(edits)),
                response_headers: definition.response_headers.map(|edits| self.response_headers(edits)),
                ..definition
            });
        }

        // The rewrites are meant for the targets, so drop them if the peer may reach none.
        if !has_target {
            route.destination = None;
        }
        FlatRoute { route, splits, sticky: splitter.and_then(|node| node.sticky.clone()) }
    }

    /// The target of a resolver, if the peer may reach it.
    fn target(&mut self, chain: &CompiledChain, node: &str) -> Option<RoutedTarget> {
        let resolver = chain.nodes.get(node).and_then(|node| node.resolver.as_ref())?;
        let target = chain.targets.get(&resolver.target)?;
        let peer = self.peer;

        // If the target has backends, the first one that mesh gateways can reach stands in for it.
        let resolver = self.view.document::<ServiceResolver>(target.service.as_str());
        let backends = resolver.map_or(&[][..], |resolver| &resolver.backends);
        let backend = backends.iter().find(|backend| backend.is_known_to_gateways() && backend.port_name.is_empty());
        let name = &backend.map_or_else(|| target.service.clone(), |backend| (&backend.service).into());
        let subset = backend.map_or(&target.service_subset, |backend| &backend.service_subset);

        let why = if !target.peer.is_empty() || !(self.local.is_empty() || target.datacenter == *self.local) {
            "peers reach only the services of this datacenter".to_owned()
        } else if backend.is_none() && !backends.is_empty() {
            "peers reach only backends that are the default port of a service or subset".to_owned()
        } else if !is_open(self.view, peer, name) {
            format!("export {name} too, or give it an intention that allows a source with Peer = {peer:?}")
        } else {
            return Some(RoutedTarget { service: name.clone(), subset: subset.clone() });
        };
        self.omitted.insert(format!("they stay with {} and do not go to {name}: {why}", self.service));
        None
    }

    /// The changes without commands, which would read data of the peer's proxy.
    fn response_headers(&mut self, mut edits: HeaderModifiers) -> HeaderModifiers {
        for headers in [&mut edits.add, &mut edits.set] {
            let names = headers.extract_if(.., |_, value| has_command(value)).map(|(name, _)| name);
            self.omitted.extend(
                names.map(|name| format!("they do not get the response header {name}: its value has a command")),
            );
        }
        edits
    }

    /// Removes from request header changes the values that the peer must not get, and records why in `omitted`. Values
    /// are often credentials, so they are exported only if `exported-services` opts in. Values with an Envoy command
    /// operator (`%...%`) are never exported.
    fn request_headers(&mut self, mut edits: HeaderModifiers) -> HeaderModifiers {
        let entries = self.view.config_entries(Kind::ExportedServices);
        let is_exported =
            entries.iter().any(|entry| entry.value.meta().get(EXPORT_HEADERS).is_some_and(|set| set == "true"));

        let mut is_withheld = |name: &String, value: &mut String| {
            let why = if has_command(value) {
                "its value has a command".to_owned()
            } else if is_exported {
                return false;
            } else {
                format!(
                    "the peer would learn its value. To allow that, set {EXPORT_HEADERS} = \"true\" in the Meta of \
                     exported-services"
                )
            };
            self.omitted.insert(format!("they do not get the request header {name}: {why}"));
            true
        };

        edits.add.retain(|name, value| !is_withheld(name, value));

        // A header that cannot be set is removed, so that the caller's value does not take its place.
        edits.remove.extend(edits.set.extract_if(.., is_withheld).map(|(name, _)| name));
        edits
    }
}
