//! The `http-route` entries of an API gateway by route table and host. The index lasts from one plan to the next, so a
//! plan builds only the virtual hosts whose routes or services have changed.
//!
//! ```text
//! changed entries ──┬─> stale hosts ─> api_host::plan ─> SharedHost
//! changed services ─┘
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use serde_json::Map;
use weft_model::ServiceName;
use weft_model::catalog::Indexed;
use weft_model::config_entry::{ApiGateway, ApiGatewayListener, ConfigEntry, HttpRoute, Kind};

use super::api_host::{self, Choices, PlannedHost};
use super::edge::Edge;
use super::{EdgeTraffic, VirtualHost};
use crate::defaults::Defaults;
use crate::gateway;
use crate::memo::Derived;
use crate::plan::RouteTable;

/// The index of a gateway in the cache of a [`Mesh`](crate::Mesh), which keeps it as long as a plan has this value.
#[derive(Clone, Debug)]
pub(crate) struct CachedRoutes(pub(crate) Arc<Derived<Mutex<HttpRoutes>>>);

#[derive(Debug, Default)]
pub(crate) struct HttpRoutes {
    /// The inputs of all hosts.
    settings: Option<(Vec<ApiGatewayListener>, Defaults, VirtualHost)>,
    /// The routes of all gateways in the state of the last plan, sorted by name.
    entries: Vec<Indexed<ConfigEntry>>,
    /// By port and server name.
    tables: BTreeMap<(u16, String), Table>,
}

#[derive(Debug, Default)]
struct Table {
    hosts: BTreeMap<String, Host>,
    calls: BTreeMap<Services, Calls>,
}

#[derive(Debug, Default)]
struct Host {
    routes: BTreeMap<Rank, Arc<ConfigEntry>>,
    /// `None`: an input has changed.
    planned: Option<PlannedHost>,
}

/// The order of routes with equal matches.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    listener: usize,
    create_index: u64,
    name: String,
}

/// The services of a route.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Services {
    names: BTreeSet<ServiceName>,
    authorizers: BTreeSet<ServiceName>,
    /// Whether the route is bound even if a service cannot be called.
    stays_bound: bool,
}

/// The routes that have the same services.
#[derive(Debug, Default)]
struct Calls {
    /// Each route with its host.
    routes: BTreeSet<(String, Rank)>,
    /// `None`: the routes are not bound.
    backends: Option<Vec<Backend>>,
}

/// All that [`api_host::plan`] reads about a service.
#[derive(Debug, PartialEq)]
struct Backend {
    table: Result<Option<Arc<RouteTable>>, String>,
    is_grpc: bool,
    has_router: bool,
}

impl CachedRoutes {
    /// Lends the index to one plan at a time. After a panic, the next plan begins with an empty index.
    pub(super) fn with(&self, plan: impl FnOnce(&mut HttpRoutes)) {
        let mut held = self.0.value.lock().unwrap_or_else(PoisonError::into_inner);
        let mut routes = std::mem::take(&mut *held);
        plan(&mut routes);
        *held = routes;
    }
}

/// A cache is no part of a plan's value.
impl PartialEq for CachedRoutes {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl HttpRoutes {
    /// Synchronizes this cached index with the `http-route` entries of the state being planned, which may be older than
    /// that of the last plan. A change of the listeners or of the settings that all hosts share rebuilds the index.
    pub(super) fn update(&mut self, edge: &Edge<'_>, gateway: &ApiGateway) {
        let settings =
            Some((gateway.listeners.clone(), Defaults::of(edge.view), edge.complete(VirtualHost::default())));
        if self.settings != settings {
            *self = Self { settings, ..Self::default() };
        }

        // Both lists are sorted by name, so one pass finds the removed, changed and new entries.
        let entries = edge.view.config_entries(Kind::HttpRoute);
        let mut former = std::mem::take(&mut self.entries).into_iter().peekable();
        for new in &entries {
            let is_same =
                |old: &Indexed<_>| Arc::ptr_eq(&old.value, &new.value) && old.create_index == new.create_index;
            while let Some(old) = former.next_if(|old| !is_same(old) && old.value.name() <= new.value.name()) {
                self.at_each_host(gateway, &old, Table::remove);
            }
            if former.next_if(is_same).is_none() {
                self.at_each_host(gateway, new, Table::insert);
            }
        }
        for old in former {
            self.at_each_host(gateway, &old, Table::remove);
        }
        self.entries = entries;
    }

    fn at_each_host(
        &mut self,
        gateway: &ApiGateway,
        entry: &Indexed<ConfigEntry>,
        change: fn(&mut Table, (String, Rank), &Arc<ConfigEntry>),
    ) {
        let Some(route) = entry.value.document::<HttpRoute>() else { return };
        let listeners = gateway.listeners.iter().enumerate();
        for (position, listener) in listeners.filter(|(_, listener)| gateway::attaches(gateway, listener, &entry.value))
        {
            for domain in gateway::domains(listener, route) {
                let rank = Rank { listener: position, create_index: entry.create_index, name: route.name.clone() };
                change(table(&mut self.tables, listener), (domain, rank), &entry.value);
            }
        }
    }

    /// Adds the route table for the connections of a listener, with its clusters. Returns the names of its hosts, and the
    /// traffic of its filter chain.
    pub(super) fn add_table(
        &mut self,
        edge: &mut Edge<'_>,
        name: String,
        listener: &ApiGatewayListener,
        choices: &mut Choices,
    ) -> (Vec<String>, EdgeTraffic) {
        let listeners = self.settings.as_ref().map_or(&[][..], |(listeners, ..)| listeners);
        let table = table(&mut self.tables, listener);

        // This also decides which routes are bound, and drops the cached plans of hosts whose services have changed.
        table.add_backends(edge);

        // Plan only the hosts without a cached plan. Their routes count only if they are bound.
        let is_bound =
            |route: &ConfigEntry| table.calls.get(&Services::of(route)).is_some_and(|calls| calls.backends.is_some());
        let mut hosts = Vec::new();
        for (domain, host) in &mut table.hosts {
            let bound = host.routes.iter().filter(|(_, route)| is_bound(route));
            let bound = bound.filter_map(|(rank, route)| listeners.get(rank.listener).zip(route.document()));
            let planned = host.planned.get_or_insert_with(|| api_host::plan(edge, domain, bound));
            choices.extend(planned.choices.iter().cloned());
            edge.plan.of_entries.extend(planned.notices.iter().cloned());
            hosts.extend(planned.host.clone());
        }

        let backends = table.calls.values().flat_map(|calls| calls.backends.iter().flatten());
        let tables = backends.flat_map(|backend| backend.table.iter().flatten());
        let keeps_header_case = edge.keeps_header_case(tables.flat_map(|table| table.routing.targets.keys()));
        let names = hosts.iter().map(|host| host.name.clone()).collect();

        // `true` is `has_tokens`: the filter chain always has the JWT filter.
        (names, edge.add_table(name, hosts, true, keeps_header_case))
    }
}

fn table<'a>(tables: &'a mut BTreeMap<(u16, String), Table>, listener: &ApiGatewayListener) -> &'a mut Table {
    let (port, server_name) = listener.connections();
    tables.entry((port, server_name.to_owned())).or_default()
}

impl Table {
    fn insert(&mut self, (domain, rank): (String, Rank), route: &Arc<ConfigEntry>) {
        let host = self.hosts.entry(domain.clone()).or_default();
        host.routes.insert(rank.clone(), Arc::clone(route));
        host.planned = None;
        self.calls.entry(Services::of(route)).or_default().routes.insert((domain, rank));
    }

    fn remove(&mut self, (domain, rank): (String, Rank), route: &Arc<ConfigEntry>) {
        if let Some(mut host) = self.hosts.remove(&domain).filter(|host| host.routes.len() > 1) {
            host.routes.remove(&rank);
            self.hosts.insert(domain.clone(), Host { planned: None, ..host });
        }
        let services = Services::of(route);
        if let Some(mut calls) = self.calls.remove(&services).filter(|calls| calls.routes.len() > 1) {
            calls.routes.remove(&(domain, rank));
            self.calls.insert(services, calls);
        }
    }

    /// Adds the clusters of the bound routes to the plan, and marks the hosts whose services have changed.
    fn add_backends(&mut self, edge: &mut Edge<'_>) {
        for (Services { names, authorizers, stays_bound }, calls) in &mut self.calls {
            let is_bound = *stays_bound || gateway::accepts_http(edge.mesh, edge.view, names);
            let backends = is_bound.then(|| names.union(authorizers).map(|name| Backend::add(edge, name)).collect());
            if calls.backends == backends {
                continue;
            }
            calls.backends = backends;
            for (domain, _) in &calls.routes {
                if let Some(host) = self.hosts.get_mut(domain) {
                    host.planned = None;
                }
            }
        }
    }
}

impl Services {
    fn of(route: &ConfigEntry) -> Self {
        Self {
            names: gateway::route_services(route),
            authorizers: gateway::route_authorizers(route),
            stays_bound: gateway::stays_bound(route),
        }
    }
}

impl Backend {
    fn add(edge: &mut Edge<'_>, service: &ServiceName) -> Self {
        let upstream = edge.upstream(service, true, Map::new());
        Self {
            is_grpc: upstream.as_ref().is_ok_and(super::edge::Upstream::is_grpc),
            table: upstream.map(|upstream| upstream.table),
            has_router: edge.view.config_entry(Kind::ServiceRouter, service.as_str()).is_some(),
        }
    }
}
