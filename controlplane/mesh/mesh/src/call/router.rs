//! Finds the route tables of calls, and lists the calls that upstreams and gateways declare.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;
use std::rc::Rc;
use std::sync::Arc;

use weft_model::catalog::{ConfigKey, DestinationType, Proxy, Service, Upstream};
use weft_model::config_entry::{Kind, Protocol, ServiceDefaults, ServiceResolver};
use weft_model::discovery_chain::protocol;
use weft_model::intention::DefaultPolicy;
use weft_model::names::WILDCARD;
use weft_model::{Datacenter, ServiceName};
use weft_state::StateView;

use super::{CHAIN_KINDS, Call, Caller, GATEWAY_KINDS, Listener, Lookup, Table, UpstreamSettings, gateways};
use crate::chain::RoutingError;
use crate::gateway::hosts;
use crate::routing::Routing;
use crate::{Mesh, Scope, effective, peers, queries, replicas};

/// Finds the route tables of callers in one state.
pub struct Router<'a> {
    pub view: &'a StateView<'a>,
    /// A cache of its own, because the state may be a candidate or a former one, and clients choose the names.
    pub(crate) mesh: Mesh,
    gateways: RefCell<BTreeMap<ServiceName, Rc<GatewayTables>>>,
    gateway_names: OnceCell<BTreeSet<ServiceName>>,
    gateway_calls: OnceCell<BTreeSet<Call>>,
    /// The services whose `service-defaults` choose the protocol of upstreams.
    choosing_callers: OnceCell<Vec<ServiceName>>,
}

/// The route tables of a gateway, of which each host has its own.
#[derive(Default)]
struct GatewayTables {
    all: Vec<Rc<Table>>,
    /// The tables whose rules name each service.
    by_service: BTreeMap<ServiceName, Vec<Rc<Table>>>,
}

impl<'a> Router<'a> {
    /// A router for callers in any datacenter: all of them share the config entries, and so the intentions.
    #[must_use]
    pub fn new(view: &'a StateView<'a>) -> Self {
        Self::in_datacenter(view, Datacenter::default())
    }

    #[must_use]
    pub fn in_datacenter(view: &'a StateView<'a>, datacenter: Datacenter) -> Self {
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
            gateway_names: OnceCell::new(),
            gateway_calls: OnceCell::new(),
            choosing_callers: OnceCell::new(),
        }
    }

    /// The route tables that can apply to a call: at least one for a sidecar, any number for a gateway or a caller at a
    /// peer.
    ///
    /// # Errors
    /// The discovery chain of the called service does not compile.
    pub fn tables(&self, call: &Call) -> Result<Vec<Rc<Table>>, RoutingError> {
        let Call { from, to, port, .. } = call;
        if from.peer.is_empty() && self.is_gateway(&from.service) {
            // Gateways call only default ports.
            let tables = self.of_gateway(&from.service).by_service.get(to).cloned().unwrap_or_default();
            return Ok(if port.is_empty() { tables } else { Vec::new() });
        }

        let mut tables = if from.peer.is_empty() { self.of_sidecar(call)? } else { self.of_peer(call)? };
        for table in &mut tables {
            if !port.is_empty() {
                table.routing = Arc::new(table.routing.at_port(port));
            }
        }

        // The table of an upstream continues with the routes that peers have sent.
        if from.peer.is_empty()
            && call.upstream.is_some()
            && let Some(table) = tables.first_mut()
        {
            let routing = Arc::clone(&table.routing);
            table.routing = peers::with_imported_routes(&self.mesh, self.view, routing, table.is_http, &mut Vec::new());
        }
        Ok(tables.into_iter().map(Rc::new).collect())
    }

    /// The tables with which a sidecar can route a call: first that of the upstream, then one for each of the `Ports`
    /// of the service's resolver. Transparent proxies call those by number at a virtual IP. A [`Call`] knows ports only
    /// by name, so their tables belong to the call without a port name.
    fn of_sidecar(&self, call: &Call) -> Result<Vec<Table>, RoutingError> {
        let Call { to, .. } = call;
        let view = self.view;
        let local = &self.mesh.scope().datacenter;
        let is_http = self.protocol(call).is_http();
        let upstream = upstream(call);

        // For a peer or a query, `requests` and `connections` are the same routing, so either will do.
        let routing = match call.upstream.as_ref().map(|settings| &settings.lookup) {
            Some(Lookup::Peer(_)) => peers::chain(view, local, &upstream).requests?,
            Some(Lookup::Query(_)) => {
                let (target, failover) = queries::targets(view, local, &upstream)?;
                self.mesh.chain(view, to).value.to(target, failover).connections?
            }
            Some(Lookup::Chain(datacenter)) if !datacenter.is_empty() => self.routing_in(datacenter, to, is_http)?,
            Some(Lookup::Chain(_)) | None => self.routing(to, is_http)?,
        };
        let mut tables = vec![Table::of_sidecar(is_http, routing)];

        let is_local = call.uses_chain() && (upstream.datacenter.is_empty() || upstream.datacenter == *local);
        if let Some(resolver) = view.document::<ServiceResolver>(to.as_str())
            && call.port.is_empty()
            && is_local
        {
            for port in &resolver.ports {
                let protocol = Protocol::parse(&port.protocol);
                if let Ok(routing) = &self.mesh.port_chain(view, to, port.port, protocol).value.requests {
                    tables.push(Table::of_sidecar(protocol.is_http(), Arc::clone(routing)));
                }
            }
        }
        Ok(tables)
    }

    /// The protocol with which a sidecar makes a call. A caller at a peer uses the one that this cluster has exported.
    #[must_use]
    pub fn protocol(&self, call: &Call) -> Protocol {
        call.upstream.as_ref().and_then(|settings| settings.protocol).unwrap_or_else(|| {
            let name = if call.from.peer.is_empty() { call.from.service.clone() } else { ServiceName::default() };
            let upstream = effective::completed(self.view, &Service { name, ..Service::default() }, upstream(call));
            effective::protocol_in(&upstream.config)
        })
    }

    /// The routes that this cluster exports to the caller's peer. The peer's own routes, which apply before, are not
    /// known. The peer chooses the protocol of its upstreams, so a redirect that only connections follow has a table too.
    fn of_peer(&self, call: &Call) -> Result<Vec<Table>, RoutingError> {
        let Call { from, to, .. } = call;
        let view = self.view;
        let local = &self.mesh.scope().datacenter;
        let table = |is_http| {
            let routing = peers::exported_routing(view, local, &from.peer, to, is_http)?;
            Some(Table::of_sidecar(is_http, Arc::new(routing)))
        };

        // The upstream is known, and so is its protocol.
        if call.upstream.is_some() {
            let is_http = self.protocol(call).is_http();
            if let Some(exported) = table(is_http) {
                return Ok(vec![exported]);
            }
            // The service is not exported. Follow the call to the service anyway, whose sidecars refuse it.
            let upstream =
                Upstream { destination_name: to.clone(), destination_peer: from.peer.clone(), ..Upstream::default() };
            let routing = peers::chain(view, local, &upstream).requests?;
            let routing = routing.with_targets(|_| peers::exported_target(view, local, to, ""));
            return Ok(vec![Table::of_sidecar(is_http, Arc::new(routing))]);
        }

        // Otherwise use the protocol of the service, and also the other kind if that leads to another service.
        let Some(usual) = table(Protocol::parse(&protocol(view, to.as_str())).is_http()) else {
            return Ok(Vec::new());
        };
        let is_detour = |other: &Table| {
            other.routing != usual.routing && other.routing.targets.keys().any(|target| target.service != *to)
        };
        let detour = table(!usual.is_http).filter(is_detour);
        Ok(once(usual).chain(detour).collect())
    }

    /// The routes of the requests, or of the connections, for a service.
    ///
    /// # Errors
    /// Its discovery chain does not compile.
    pub fn routing(&self, service: &ServiceName, is_http: bool) -> Result<Arc<Routing>, RoutingError> {
        self.routing_in(&self.mesh.scope().datacenter, service, is_http)
    }

    fn routing_in(
        &self,
        datacenter: &Datacenter,
        service: &ServiceName,
        is_http: bool,
    ) -> Result<Arc<Routing>, RoutingError> {
        let chain = self.mesh.chain_in(self.view, service, datacenter);
        if is_http { chain.value.requests.clone() } else { chain.value.connections.clone() }
    }

    fn of_gateway(&self, name: &ServiceName) -> Rc<GatewayTables> {
        let compile = || {
            let mut tables = GatewayTables::default();
            for table in gateways::tables(self, name).into_iter().map(Rc::new) {
                for service in table.services().collect::<BTreeSet<_>>() {
                    tables.by_service.entry(service.clone()).or_default().push(Rc::clone(&table));
                }
                tables.all.push(table);
            }
            Rc::new(tables)
        };
        Rc::clone(self.gateways.borrow_mut().entry(name.clone()).or_insert_with(compile))
    }

    /// Whether a gateway chooses this table for a host: that with the longest pattern on its port. The tables of an
    /// ingress gateway have no patterns, so each of them serves any host.
    #[must_use]
    pub fn serves(&self, gateway: &ServiceName, table: &Table, host: &str) -> bool {
        let Some(listener) = &table.listener else { return true };

        // Clients send the host as the server name too.
        let rank = |candidate: &Listener| {
            [&candidate.server_name, &candidate.host].map(|pattern| (pattern == host, pattern.len()))
        };
        let fits = |candidate: &&Listener| {
            hosts::matches(&candidate.server_name, host) && hosts::matches(&candidate.host, host)
        };

        let tables = self.of_gateway(gateway);
        let on_same_port =
            tables.all.iter().filter_map(|other| other.listener.as_ref()).filter(|other| other.port == listener.port);
        let best = on_same_port.filter(fits).map(rank).max();
        fits(&listener) && best == Some(rank(listener))
    }

    #[must_use]
    pub fn is_gateway(&self, name: &ServiceName) -> bool {
        GATEWAY_KINDS.into_iter().any(|kind| self.view.config_entry(kind, name.as_str()).is_some())
    }

    /// Whether a router, splitter or resolver has this name.
    #[must_use]
    pub fn has_chain(&self, name: &ServiceName) -> bool {
        CHAIN_KINDS.into_iter().any(|kind| self.view.entry_in_effect(kind, name.as_str()).is_some())
    }

    /// Whether a call may end at another service than the one that it names.
    #[must_use]
    pub fn may_reroute(&self, call: &Call) -> bool {
        !call.uses_chain() || self.has_chain(&call.to) || self.is_gateway(&call.from.service)
    }

    fn names_of(&self, kinds: &[Kind]) -> BTreeSet<ServiceName> {
        kinds
            .iter()
            .flat_map(|kind| self.view.entries_in_effect(*kind))
            .map(|entry| entry.value.name().into())
            .collect()
    }

    /// Each gateway with each service that its routes name.
    #[must_use]
    pub fn gateway_calls(&self) -> BTreeSet<Call> {
        self.gateway_calls.get_or_init(|| self.find_gateway_calls()).clone()
    }

    fn find_gateway_calls(&self) -> BTreeSet<Call> {
        let mut calls = BTreeSet::new();
        for from in self.names_of(&GATEWAY_KINDS) {
            for to in self.of_gateway(&from).by_service.keys() {
                calls.insert(Caller::own(&from).calling(to, ""));
            }
        }
        calls
    }

    /// The names whose calls routes can send elsewhere.
    #[must_use]
    pub fn routed_names(&self) -> BTreeSet<ServiceName> {
        self.names_of(&CHAIN_KINDS).into_iter().chain(self.gateway_calls().into_iter().map(|call| call.to)).collect()
    }

    /// One caller for each set of tables that lead to `to`: `*`, the gateways, and the services whose
    /// `service-defaults` choose the protocol of upstreams.
    #[must_use]
    pub fn routing_callers(&self, to: &ServiceName) -> BTreeSet<ServiceName> {
        let gateways = self.gateway_names.get_or_init(|| self.names_of(&GATEWAY_KINDS));
        let gateways = gateways.iter().filter(|name| self.of_gateway(name).by_service.contains_key(to));
        let choosing = self.has_chain(to).then(|| self.choosing_callers.get_or_init(|| self.find_choosing_callers()));
        choosing.into_iter().flatten().chain(gateways).cloned().chain([WILDCARD.into()]).collect()
    }

    /// The services whose `service-defaults` set the protocol of an upstream.
    fn find_choosing_callers(&self) -> Vec<ServiceName> {
        let entries = self.view.config_entries(Kind::ServiceDefaults);

        let mut callers: Vec<ServiceName> = Vec::new();
        for defaults in entries.iter().filter_map(|entry| entry.value.document::<ServiceDefaults>()) {
            let Some(config) = &defaults.upstream_config else { continue };
            if config.overrides.iter().chain(&config.defaults).any(|upstream| !upstream.protocol.is_empty()) {
                callers.push(defaults.name.as_str().into());
            }
        }
        callers
    }

    /// The calls of the registered sidecars' upstreams, and those of gateways.
    #[must_use]
    pub fn declared(&self) -> BTreeSet<Call> {
        let mut calls = self.gateway_calls();
        calls.extend(replicas::with_distinct_upstreams(self.view).flat_map(|proxy| self.of_upstreams(proxy)));
        calls
    }

    /// The calls of the upstreams in a sidecar's registration.
    pub(super) fn of_upstreams(&self, proxy: &Proxy) -> impl Iterator<Item = Call> {
        proxy.upstreams.iter().filter_map(|upstream| {
            let name = upstream.destination_name.clone();
            let (to, lookup) = match (upstream.destination_type, upstream.destination_peer.as_str()) {
                (DestinationType::PreparedQuery, _) => {
                    let (first, _) = queries::targets(self.view, &self.mesh.scope().datacenter, upstream).ok()?;
                    (first.service, Lookup::Query(name))
                }
                (DestinationType::Service, "") => (name, Lookup::Chain(upstream.datacenter.clone())),
                (DestinationType::Service, peer) => (name, Lookup::Peer(peer.to_owned())),
            };
            if to.is_wildcard() {
                return None;
            }

            let protocol = ConfigKey::Protocol.get(&upstream.config).map(|_| effective::protocol_in(&upstream.config));
            Some(Call {
                from: Caller::own(&proxy.destination_service_name),
                to,
                port: upstream.destination_port.to_ascii_lowercase(),
                upstream: Some(UpstreamSettings { protocol, lookup }),
            })
        })
    }
}

/// The upstream of a call, without its `Config`.
pub(super) fn upstream(call: &Call) -> Upstream {
    let plain =
        Upstream { destination_name: call.to.clone(), destination_port: call.port.clone(), ..Upstream::default() };
    match call.upstream.as_ref().map(|settings| settings.lookup.clone()) {
        None => plain,
        Some(Lookup::Chain(datacenter)) => Upstream { datacenter, ..plain },
        Some(Lookup::Peer(destination_peer)) => Upstream { destination_peer, ..plain },
        Some(Lookup::Query(destination_name)) => {
            Upstream { destination_type: DestinationType::PreparedQuery, destination_name, ..plain }
        }
    }
}
