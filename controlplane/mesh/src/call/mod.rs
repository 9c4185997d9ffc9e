//! Follows the calls for a service to where they end. Proofs, plans, trials, lint and explanations all ask here.
//!
//! ```text
//! caller, called name ─┬─ sidecar: the discovery chain ──────┬─> Tables ─> Deliveries: route, leg, failover target
//!                      └─ gateway: its listeners and routes ─┘
//! ```
//!
//! Tables depend only on config entries, except for the wildcard of an ingress gateway. The health of instances does
//! not count: each failover target is a possible end.

mod gateways;
mod ports;

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;
use std::rc::Rc;
use std::sync::Arc;

use weft_model::catalog::{DestinationType, Service};
use weft_model::config_entry::{Kind, Protocol, ServiceDefaults, ServiceResolver, VirtualPort};
use weft_model::discovery_chain::{Target, protocol};
use weft_model::intention::DefaultPolicy;
use weft_model::names::{SERVERS, WILDCARD};
use weft_model::{Datacenter, ServiceName};
use weft_ordered::CollectOrdered as _;
use weft_state::{Instance, StateView};

use crate::explain::protocol_in;
use crate::gateway::hosts;
use crate::plan::TokenRequirement;
use crate::request::Request;
use crate::routing::{self, Action, Criteria, Forward, Leg, MILLION, Route, Routing, SHARES};
use crate::{Mesh, Scope, effective, peers, replicas};

pub(crate) use ports::{Basis, Ports};

/// The kinds that send the calls of a name elsewhere, in the order in which they apply.
pub const CHAIN_KINDS: [Kind; 3] = [Kind::ServiceRouter, Kind::ServiceSplitter, Kind::ServiceResolver];

/// The kinds of the gateways that call services for their clients.
pub(crate) const GATEWAY_KINDS: [Kind; 2] = [Kind::IngressGateway, Kind::ApiGateway];

/// Finds the route tables of callers in one state.
pub(crate) struct Router<'a> {
    view: &'a StateView<'a>,
    /// A cache of its own, because the state may be a candidate or a former one.
    mesh: Mesh,
    gateways: RefCell<BTreeMap<ServiceName, Rc<[Rc<Table>]>>>,
    gateway_calls: OnceCell<BTreeSet<Declared>>,
    /// The services whose `service-defaults` choose the protocol of upstreams.
    choosing_callers: OnceCell<Vec<ServiceName>>,
}

/// The routes that a caller's proxy tries in their order: those of an upstream, or of one host of a gateway's listener.
#[derive(Debug, PartialEq)]
pub(crate) struct Table {
    /// `false`: the only route takes all connections.
    pub(crate) is_http: bool,
    pub(crate) routing: Arc<Routing>,
    /// `None` for a sidecar.
    pub(crate) listener: Option<Listener>,
}

/// The part of a gateway that has a route table.
#[derive(Debug, PartialEq)]
pub(crate) struct Listener {
    pub(crate) port: u16,
    pub(crate) is_https: bool,
    /// The pattern of the server names (SNI).
    pub(crate) server_name: String,
    /// The pattern of the hosts.
    pub(crate) host: String,
    /// The `Hosts` that an ingress gateway names for the service of the table.
    pub(crate) named_hosts: Vec<String>,
    /// For each route of the table, the rule from which it is compiled.
    pub(crate) rules: Vec<GatewayRule>,
    /// The targets whose requests do not end there: further tables take them as connections.
    pub(crate) tls_backends: BTreeSet<ServiceName>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct GatewayRule {
    /// The services that the rule names. Its requests count as calls for each of them.
    pub(crate) services: BTreeSet<ServiceName>,
    /// The JWTs that the gateway requires.
    pub(crate) tokens: Vec<TokenRequirement>,
}

/// One way in which calls end.
#[derive(Clone, Copy)]
pub(crate) struct Delivery<'a> {
    pub(crate) table: &'a Table,
    pub(crate) from: &'a ServiceName,
    /// The position of the route in the table.
    pub(crate) position: usize,
    pub(crate) end: End<'a>,
}

#[derive(Clone, Copy)]
pub(crate) enum End<'a> {
    /// The intentions of the target decide. It is that of the leg, or one of its failover targets.
    Target { target: &'a Target, forward: &'a Forward, leg: &'a Leg },
    /// The caller's proxy answers with this HTTP status.
    Answer(u32),
}

/// A service or gateway with a name that it calls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Declared {
    /// The cluster peer of the caller; empty: this mesh.
    pub(crate) peer: String,
    pub(crate) from: ServiceName,
    pub(crate) to: ServiceName,
    pub(crate) port: String,
}

/// Whether a status tells the caller that its request has failed.
pub(crate) const fn is_error(status: u32) -> bool {
    status >= 400
}

impl<'a> Router<'a> {
    /// A router for callers in any datacenter: all of them share the config entries, and so the intentions.
    pub(crate) fn new(view: &'a StateView<'a>) -> Self {
        Self::in_datacenter(view, Datacenter::default())
    }

    pub(crate) fn in_datacenter(view: &'a StateView<'a>, datacenter: Datacenter) -> Self {
        let mesh = Mesh::new(Scope {
            datacenter,
            default_policy: DefaultPolicy::Deny,
            unsealer: None,
            dns_domains: Vec::new(),
        });
        Self {
            view,
            mesh,
            gateways: RefCell::default(),
            gateway_calls: OnceCell::new(),
            choosing_callers: OnceCell::new(),
        }
    }

    /// The tables that take the calls of `from` for a port of `to`: at least one for a sidecar, any number for a gateway.
    ///
    /// # Errors
    /// The discovery chain of `to` does not compile.
    pub(crate) fn tables(&self, from: &ServiceName, to: &ServiceName, port: &str) -> Result<Vec<Rc<Table>>, String> {
        if self.is_gateway(from) {
            // Gateways call only default ports.
            let names = |table: &&Rc<Table>| port.is_empty() && table.services().any(|service| service == to);
            return Ok(self.of_gateway(from).iter().filter(names).cloned().collect());
        }
        let caller = Service { name: from.clone(), ..Service::default() };
        let upstream = effective::unregistered_upstream(self.view, &caller, to, port);
        let own = self.of_upstream(to, protocol_in(&upstream.config).is_http())?;
        Ok(once(own).chain(self.of_virtual_ports(to, port)).collect())
    }

    /// The tables of transparent proxies for the `Ports` of a resolver. They count as calls for the default port.
    pub(crate) fn of_virtual_ports(&self, to: &ServiceName, port: &str) -> Vec<Rc<Table>> {
        let resolver = self.view.document::<ServiceResolver>(to.as_str()).filter(|_| port.is_empty());
        let table = |port: &VirtualPort| {
            let protocol = Protocol::parse(&port.protocol);
            let routing = self.mesh.port_chain(self.view, to, port.port, protocol).value.requests.clone().ok()?;
            Some(Rc::new(Table { is_http: protocol.is_http(), routing, listener: None }))
        };
        resolver.into_iter().flat_map(|resolver| &resolver.ports).filter_map(table).collect()
    }

    /// The table of a sidecar that sends requests, or connections, to a service.
    pub(crate) fn of_upstream(&self, to: &ServiceName, is_http: bool) -> Result<Rc<Table>, String> {
        Ok(Rc::new(Table { is_http, routing: self.routing(to, is_http)?, listener: None }))
    }

    /// Like [`Router::tables`], for a caller that may be at a peer.
    pub(crate) fn tables_of(&self, call: &Declared) -> Result<Vec<Rc<Table>>, String> {
        match call.peer.as_str() {
            "" => self.tables(&call.from, &call.to, &call.port),
            peer => Ok(self.of_peer(peer, &call.to)),
        }
    }

    /// The tables of the proxies at a peer; none if `to` is not exported to it. The peer chooses the protocol of its
    /// upstreams, so a redirect that only connections follow has a table too.
    pub(crate) fn of_peer(&self, peer: &str, to: &ServiceName) -> Vec<Rc<Table>> {
        let table = |is_http| {
            let routing = peers::exported_routing(self.view, &self.mesh.scope().datacenter, peer, to, is_http)?;
            Some(Rc::new(Table { is_http, routing: Arc::new(routing), listener: None }))
        };
        let Some(usual) = table(Protocol::parse(&protocol(self.view, to.as_str())).is_http()) else {
            return Vec::new();
        };
        let is_detour = |other: &Rc<Table>| {
            other.routing != usual.routing && other.routing.targets.keys().any(|target| target.service != *to)
        };
        let detour = table(!usual.is_http).filter(is_detour);
        once(usual).chain(detour).collect()
    }

    fn routing(&self, service: &ServiceName, is_http: bool) -> Result<Arc<Routing>, String> {
        let chain = self.mesh.chain(self.view, service);
        if is_http { chain.value.requests.clone() } else { chain.value.connections.clone() }
    }

    fn of_gateway(&self, name: &ServiceName) -> Rc<[Rc<Table>]> {
        let compile = || gateways::tables(self, name).into_iter().map(Rc::new).collect();
        Rc::clone(self.gateways.borrow_mut().entry(name.clone()).or_insert_with(compile))
    }

    /// Whether a gateway chooses this table for a host: that with the longest pattern on its port. The tables of an
    /// ingress gateway have no patterns, so each of them serves any host.
    pub(crate) fn serves(&self, gateway: &ServiceName, table: &Table, host: &str) -> bool {
        let Some(own) = &table.listener else { return true };
        // Clients send the host as the server name too.
        let rank = |it: &Listener| [&it.server_name, &it.host].map(|pattern| (pattern == host, pattern.len()));
        let fits = |it: &&Listener| hosts::matches(&it.server_name, host) && hosts::matches(&it.host, host);
        let tables = self.of_gateway(gateway);
        let others = tables.iter().filter_map(|other| other.listener.as_ref()).filter(|other| other.port == own.port);
        let best = others.filter(fits).map(rank).max();
        fits(&own) && best == Some(rank(own))
    }

    pub(crate) fn is_gateway(&self, name: &ServiceName) -> bool {
        GATEWAY_KINDS.into_iter().any(|kind| self.view.config_entry(kind, name.as_str()).is_some())
    }

    /// Whether a router, splitter or resolver has this name.
    pub(crate) fn has_chain(&self, name: &ServiceName) -> bool {
        CHAIN_KINDS.into_iter().any(|kind| self.view.config_entry(kind, name.as_str()).is_some())
    }

    fn names_of(&self, kinds: &[Kind]) -> BTreeSet<ServiceName> {
        kinds
            .iter()
            .flat_map(|kind| self.view.config_entries(*kind))
            .map(|entry| entry.value.name().into())
            .collect_ordered()
    }

    /// Each gateway with each service that its routes name.
    pub(crate) fn gateway_calls(&self) -> BTreeSet<Declared> {
        self.gateway_calls.get_or_init(|| self.find_gateway_calls()).clone()
    }

    fn find_gateway_calls(&self) -> BTreeSet<Declared> {
        let mut calls = BTreeSet::new();
        for from in self.names_of(&GATEWAY_KINDS) {
            for to in self.of_gateway(&from).iter().flat_map(|table| table.services()) {
                calls.insert(Declared { peer: String::new(), from: from.clone(), to: to.clone(), port: String::new() });
            }
        }
        calls
    }

    /// The names whose calls routes can send elsewhere.
    pub(crate) fn routed_names(&self) -> BTreeSet<ServiceName> {
        self.names_of(&CHAIN_KINDS)
            .into_iter()
            .chain(self.gateway_calls().into_iter().map(|call| call.to))
            .collect_ordered()
    }

    /// One caller for each set of tables that lead to `to`: `*`, the gateways, and the services whose
    /// `service-defaults` choose the protocol of upstreams.
    pub(crate) fn routing_callers(&self, to: &ServiceName) -> BTreeSet<ServiceName> {
        let calls = self.gateway_calls.get_or_init(|| self.find_gateway_calls());
        let gateways = calls.iter().filter(|call| call.to == *to).map(|call| &call.from);
        let choosing = self.has_chain(to).then(|| self.choosing_callers.get_or_init(|| self.find_choosing_callers()));
        choosing.into_iter().flatten().chain(gateways).cloned().chain([WILDCARD.into()]).collect_ordered()
    }

    fn find_choosing_callers(&self) -> Vec<ServiceName> {
        let entries = self.view.config_entries(Kind::ServiceDefaults);
        let chooses = |defaults: &&ServiceDefaults| {
            let mut settings =
                defaults.upstream_config.iter().flat_map(|all| all.overrides.iter().chain(&all.defaults));
            settings.any(|upstream| !upstream.protocol.is_empty())
        };
        let choosing = entries.iter().filter_map(|entry| entry.value.document::<ServiceDefaults>()).filter(chooses);
        choosing.map(|defaults| defaults.name.as_str().into()).collect()
    }

    /// The upstreams of the registered sidecars in this mesh, and the services of gateways.
    pub(crate) fn declared(&self) -> BTreeSet<Declared> {
        let mut calls = self.gateway_calls();
        for proxy in replicas::with_distinct_upstreams(self.view) {
            let own = proxy.upstreams.iter().filter(|upstream| {
                upstream.destination_type == DestinationType::Service
                    && upstream.destination_peer.is_empty()
                    && upstream.destination_name != WILDCARD
            });
            calls.extend(own.map(|upstream| Declared {
                peer: String::new(),
                from: proxy.destination_service_name.clone(),
                to: upstream.destination_name.clone(),
                port: upstream.destination_port.to_ascii_lowercase(),
            }));
        }
        calls
    }

    /// Like [`Router::declared`], with the services of this mesh at which the calls can end in place of the called names.
    pub(crate) fn declared_ends(&self) -> BTreeSet<Declared> {
        let mut ends = BTreeSet::new();
        for call in self.declared() {
            let tables = self.tables(&call.from, &call.to, &call.port).unwrap_or_default();
            let deliveries = tables.iter().flat_map(|table| table.deliveries(&call.from, &call.to));
            let services = deliveries.filter_map(|delivery| delivery.service());
            ends.extend(services.map(|service| Declared { to: service.clone(), ..call.clone() }));
        }
        ends
    }
}

impl Table {
    /// The services that the rules of a gateway name.
    fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.listener.iter().flat_map(|listener| &listener.rules).flat_map(|rule| &rule.services)
    }

    /// Whether the requests of a route are calls for `to`. All routes of a sidecar's table are.
    pub(crate) fn is_for(&self, position: usize, to: &ServiceName) -> bool {
        self.listener.as_ref().is_none_or(|own| own.rules.get(position).is_some_and(|rule| rule.services.contains(to)))
    }

    /// All ways in which the calls of `from` for `to` can end.
    pub(crate) fn deliveries<'a>(&'a self, from: &'a ServiceName, to: &ServiceName) -> Vec<Delivery<'a>> {
        let mut deliveries = Vec::new();
        let routes = self.routing.routes.iter().enumerate();
        for (position, route) in routes.filter(|(_, route)| applies(route, from)) {
            if self.is_for(position, to) {
                deliveries.extend(self.ends(route).into_iter().map(|end| Delivery {
                    table: self,
                    from,
                    position,
                    end,
                }));
            }
            if route.criteria == Criteria::any() {
                break;
            }
        }
        deliveries
    }

    fn ends<'a>(&'a self, route: &'a Route) -> Vec<End<'a>> {
        let forward = match &route.action {
            Action::Forward(forward) => &**forward,
            Action::Redirect(redirect) => return vec![End::Answer(redirect.status)],
            Action::Respond(respond) => return vec![End::Answer(respond.status)],
        };
        let abort = forward.fault.and_then(|fault| fault.abort).filter(|(_, share)| *share > 0);
        let mut ends = Vec::from_iter(abort.map(|(status, _)| End::Answer(status)));
        for leg in forward.legs.iter().filter(|_| abort.is_none_or(|(_, share)| share < MILLION)) {
            let failover = self.routing.targets.get(&leg.target).into_iter().flat_map(|target| &target.failover);
            let targets = once(&leg.target).chain(failover.map(|(target, _)| target));
            let is_end =
                |to: &&Target| self.listener.as_ref().is_none_or(|own| !own.tls_backends.contains(&to.service));
            ends.extend(targets.filter(is_end).map(|target| End::Target { target, forward, leg }));
        }
        ends
    }
}

/// Whether some requests of a caller can take a route.
fn applies(route: &Route, from: &ServiceName) -> bool {
    route.criteria.share > 0 && route.is_for(from)
}

impl<'a> Delivery<'a> {
    pub(crate) fn route(&self) -> &'a Route {
        &self.table.routing.routes[self.position]
    }

    /// The service of this mesh that gets the calls.
    pub(crate) fn service(&self) -> Option<&'a ServiceName> {
        match self.end {
            End::Target { target, .. } => (target.peer.is_empty() && !target.is_plain()).then_some(&target.service),
            End::Answer(_) => None,
        }
    }

    /// The name of the port that gets the calls for the port `called`.
    pub(crate) fn port(&self, called: &'a str) -> &'a str {
        match self.end {
            End::Target { target, .. } if called.is_empty() => &target.port,
            End::Target { .. } | End::Answer(_) => called,
        }
    }

    /// The criteria of the earlier routes that leave none of their requests to this one.
    pub(crate) fn earlier(&self) -> impl Iterator<Item = &'a Criteria> + use<'a> {
        let from = self.from;
        let earlier = self.table.routing.routes[..self.position].iter().filter(move |route| applies(route, from));
        earlier.map(|route| &route.criteria).filter(|criteria| criteria.share == MILLION)
    }

    /// Whether a request can end in this way.
    pub(crate) fn takes(&self, request: &Request) -> bool {
        self.route().criteria.matches(request) && !self.earlier().any(|criteria| criteria.matches(request))
    }

    /// The request as the target receives it.
    pub(crate) fn received(&self, request: &Request) -> Request {
        match self.end {
            End::Target { forward, leg, .. } => routing::received(&self.route().criteria, forward, leg, request),
            End::Answer(_) => request.clone(),
        }
    }

    /// The calls that take the route, as text: `path /v2*`. Empty for all calls of a sidecar.
    pub(crate) fn conditions(&self) -> String {
        let (criteria, any) = (&self.route().criteria, Criteria::any());
        let listener = self.table.listener.iter().map(|listener| match listener.host.as_str() {
            WILDCARD if listener.named_hosts.is_empty() => format!("port {}", listener.port),
            WILDCARD => format!("port {}, host {}", listener.port, listener.named_hosts.join(" or ")),
            host => format!("port {}, host {host}", listener.port),
        });
        let own = criteria.conditions().filter(|condition| any.conditions().all(|trivial| trivial != *condition));
        let share = (criteria.share < MILLION).then(|| format!("{} %", f64::from(criteria.share) / 10_000.0));
        let tokens = self.tokens().iter().map(ToString::to_string);
        listener
            .chain(own.map(|condition| condition.to_string()))
            .chain(share)
            .chain(tokens)
            .collect::<Vec<_>>()
            .join(", ")
    }

    /// The JWTs without which a gateway refuses the requests of the route.
    pub(crate) fn tokens(&self) -> &'a [TokenRequirement] {
        self.table.listener.as_ref().and_then(|own| own.rules.get(self.position)).map_or(&[], |rule| &rule.tokens)
    }

    /// How the calls get to their target, as text: `10 % to`, `failover to`.
    pub(crate) fn way(&self) -> String {
        match self.end {
            End::Target { target, leg, .. } if *target != leg.target => "failover to".to_owned(),
            End::Target { leg, .. } if leg.share < SHARES => format!("{} % to", f64::from(leg.share) / 100.0),
            End::Target { .. } | End::Answer(_) => "to".to_owned(),
        }
    }
}

/// Whether a datacenter is neither this one nor a known one, so that proxies cannot call it. The empty name is the
/// caller's own.
pub(crate) fn is_unknown(view: &StateView<'_>, datacenter: &Datacenter) -> bool {
    let is_other = |server: &Instance| server.node.value.datacenter != *datacenter;
    !datacenter.is_empty()
        && !view.datacenters().contains_key(datacenter)
        && view.instances(&SERVERS.into()).first().is_some_and(is_other)
}
