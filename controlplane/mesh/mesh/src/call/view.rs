//! The routes and the rules of one state.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use weft_model::catalog::{Proxy, ServiceKind};
use weft_model::intention::{DefaultPolicy, GrantId};
use weft_model::{ServiceName, Timestamp};
use weft_state::StateView;

use super::{Basis, Call, Caller, End, Guard, Router, Ruling, Table};
use crate::chain::RoutingError;
use crate::mesh_gateways::GatewayMode;
use crate::{Mesh, effective, replicas};

/// Follows calls in one state. It reads the routes and the rules of each service once.
pub struct CallView<'a> {
    pub router: Router<'a>,
    pub basis: Basis,
    /// The names of the grants that count as absent.
    pub ignored_grants: BTreeSet<String>,
    /// The default policy while the state has none.
    default: DefaultPolicy,
    now: Option<Timestamp>,
    guards: RefCell<BTreeMap<ServiceName, Rc<Guard>>>,
    /// The declared calls by their caller.
    declared: RefCell<BTreeMap<ServiceName, Rc<BTreeSet<Call>>>>,
}

impl<'a> CallView<'a> {
    /// The default policy in force.
    #[must_use]
    pub fn default_policy(&self) -> DefaultPolicy {
        self.router.view.default_policy().unwrap_or(self.default)
    }

    /// A view in which all stored grants count, except for `ignored_grants`.
    #[must_use]
    pub fn new(router: Router<'a>, default: DefaultPolicy, basis: Basis, ignored_grants: BTreeSet<String>) -> Self {
        Self {
            router,
            basis,
            ignored_grants,
            default,
            now: None,
            guards: RefCell::default(),
            declared: RefCell::default(),
        }
    }

    /// The calls in the datacenter of `mesh`. With `now`, grants end by the clock, as they do in proxies, even if no
    /// leader has removed them.
    #[must_use]
    pub fn of(mesh: &Mesh, view: &'a StateView<'a>, now: Option<Timestamp>) -> Self {
        let router = Router::in_datacenter(view, mesh.scope().datacenter.clone());
        Self { now, ..Self::new(router, mesh.scope().default_policy, Basis::Registrations, BTreeSet::new()) }
    }

    /// All ways in which a call can end.
    ///
    /// # Errors
    /// The discovery chain of the called service does not compile.
    pub fn follow(&self, call: &Call) -> Result<Vec<End>, RoutingError> {
        Ok(self.ends(call, &self.router.tables(call)?))
    }

    /// The ends of a call that takes these tables, which may be those of another state.
    #[must_use]
    pub fn ends(&self, call: &Call, tables: &[Rc<Table>]) -> Vec<End> {
        let mut ends = Vec::new();
        for table in tables {
            ends.extend(table.choices(&call.from.service, &call.to).into_iter().map(|(position, choice)| {
                let guard = table.outcome(position, choice).service().map(|service| self.guard(service));
                End { from: call.from.clone(), table: Rc::clone(table), position, choice, guard }
            }));
        }
        ends
    }

    /// The ends of all calls that upstreams and gateways declare.
    #[must_use]
    pub fn declared_ends(&self) -> Vec<End> {
        self.router.declared().iter().flat_map(|call| self.follow(call).unwrap_or_default()).collect()
    }

    /// The mesh gateway mode that the caller's sidecars have chosen for a call.
    #[must_use]
    pub fn gateway_mode(&self, call: &Call) -> Option<GatewayMode> {
        let (_, sidecar) = self.router.view.mesh_registrations(&call.from.service).next()?;
        effective::chosen_gateway_mode(self.router.view, sidecar, &super::router::upstream(call))
    }

    /// The rules of a service.
    #[must_use]
    pub fn guard(&self, service: &ServiceName) -> Rc<Guard> {
        let counts = |id: &GrantId| !self.ignored_grants.contains(&id.name) && self.now.is_none_or(|now| now < id.end);
        let read = || Rc::new(Guard::of(self.router.view, self.default, (service, self.basis), &counts));
        Rc::clone(self.guards.borrow_mut().entry(service.clone()).or_insert_with(read))
    }

    /// The decision about the calls that have reached a service at any port.
    #[must_use]
    pub fn ruling_at_any_port(&self, caller: &Caller, to: &ServiceName) -> Ruling {
        let guard = self.guard(to);
        guard.ruling(caller, &Vec::from_iter(guard.ports.names().map(String::as_str)))
    }

    /// The decision about the calls of a service of this datacenter that have reached `to`. Proxies report no port, so
    /// all ports count that the caller's upstreams lead to.
    #[must_use]
    pub fn ruling(&self, from: &ServiceName, to: &ServiceName) -> Ruling {
        let caller = Caller::own(from);
        let guard = self.guard(to);
        let at_any_port = self.ruling_at_any_port(&caller, to);
        if at_any_port.action.is_some() || !guard.ports.has_http() || !guard.ports.has_tcp() {
            return at_any_port;
        }

        // The service has both HTTP and TCP ports, so find out which of them the caller reaches.
        let calls =
            Rc::clone(self.declared.borrow_mut().entry(from.clone()).or_insert_with(|| self.calls_of(from).into()));
        let may_arrive = |call: &&Call| call.to == *to || self.router.has_chain(&call.to);
        let ends = calls.iter().filter(may_arrive).flat_map(|call| self.follow(call)).flatten();
        let ends: Vec<_> = ends.filter(|end| end.service() == Some(to)).collect();
        if ends.is_empty() {
            return at_any_port;
        }

        let reached_ports: Vec<_> = ends.iter().map(End::port).collect();
        guard.ruling(&caller, &reached_ports)
    }

    /// The declared calls of a service or gateway; none if it can make others too.
    fn calls_of(&self, from: &ServiceName) -> BTreeSet<Call> {
        let view = self.router.view;
        if self.router.is_gateway(from) {
            return self.router.gateway_calls().into_iter().filter(|call| call.from.service == *from).collect();
        }
        let mut calls = BTreeSet::new();
        let mut last = None::<&Proxy>;
        for (_, sidecar) in
            view.mesh_registrations(from).filter(|(_, sidecar)| sidecar.kind == ServiceKind::ConnectProxy)
        {
            let Some(proxy) = sidecar.proxy.as_deref() else { continue };
            if last
                .replace(proxy)
                .is_some_and(|previous| previous.mode == proxy.mode && replicas::has_same_upstreams(previous, proxy))
            {
                continue;
            }
            if effective::is_transparent(view, sidecar) {
                return BTreeSet::new();
            }
            calls.extend(self.router.of_upstreams(proxy));
        }
        calls
    }
}
