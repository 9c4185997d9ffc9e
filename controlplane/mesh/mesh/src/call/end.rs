//! One way in which a call ends.

use std::rc::Rc;

use weft_model::ServiceName;
use weft_model::discovery_chain::Target;
use weft_model::intention::Action;
use weft_model::names::WILDCARD;

use super::table::{Choice, applies};
use super::{Caller, Guard, Table, is_error};
use crate::plan::TokenRequirement;
use crate::request::Request;
use crate::routing::{self, Criteria, Forward, Leg, MILLION, Route, SHARES};

/// One way in which a call ends: its route, its target, and the rules there.
#[derive(Clone)]
pub struct End {
    pub from: Caller,
    pub table: Rc<Table>,
    /// The position of the route in the table.
    pub(super) position: usize,
    pub(super) choice: Choice,
    /// `None`: no intention of this mesh decides.
    pub guard: Option<Rc<Guard>>,
}

/// What a route does with a call.
#[derive(Clone, Copy)]
pub enum Disposition<'a> {
    /// The target is that of the leg, or one of its failover targets.
    Target { target: &'a Target, forward: &'a Forward, leg: &'a Leg },
    /// The caller's proxy answers with this HTTP status.
    Answer(u32),
}

impl<'a> Disposition<'a> {
    /// The service of this mesh whose intentions decide.
    #[must_use]
    pub fn service(self) -> Option<&'a ServiceName> {
        match self {
            Self::Target { target, .. } => target.is_guarded().then_some(&target.service),
            Self::Answer(_) => None,
        }
    }
}

impl End {
    #[must_use]
    pub fn route(&self) -> &Route {
        &self.table.routing.routes[self.position]
    }

    #[must_use]
    pub fn outcome(&self) -> Disposition<'_> {
        self.table.outcome(self.position, self.choice)
    }

    /// The service of this mesh that gets the calls.
    #[must_use]
    pub fn service(&self) -> Option<&ServiceName> {
        self.outcome().service()
    }

    /// The name of the port that gets the calls.
    #[must_use]
    pub fn port(&self) -> &str {
        match self.outcome() {
            Disposition::Target { target, .. } => &target.port,
            Disposition::Answer(_) => "",
        }
    }

    /// The actions that a call can get here, by sidecar; `None` is a connection. An error of the caller's own proxy counts
    /// as a refusal. The list is empty for its other responses, and for a peer's service.
    #[must_use]
    pub fn actions(&self, request: Option<&Request>) -> Vec<Action> {
        let received = request.map(|request| self.received(request));
        match (&self.guard, self.outcome()) {
            (Some(guard), _) => {
                guard.policies(&self.from, self.port()).map(|policy| policy.verdict(received.as_ref()).action).collect()
            }
            (None, Disposition::Answer(status)) => Vec::from_iter(is_error(status).then_some(Action::Deny)),
            (None, Disposition::Target { target, .. }) => Vec::from_iter(target.is_plain().then_some(Action::Allow)),
        }
    }

    /// The criteria of the earlier routes that leave none of their requests to this one.
    pub fn earlier(&self) -> impl Iterator<Item = &Criteria> {
        let earlier =
            self.table.routing.routes[..self.position].iter().filter(|route| applies(route, &self.from.service));
        earlier.map(|route| &route.criteria).filter(|criteria| criteria.share == MILLION)
    }

    /// Whether a request can end in this way.
    #[must_use]
    pub fn takes(&self, request: &Request) -> bool {
        self.route().criteria.matches(request) && !self.earlier().any(|criteria| criteria.matches(request))
    }

    /// The request as the target receives it.
    #[must_use]
    pub fn received(&self, request: &Request) -> Request {
        match self.outcome() {
            Disposition::Target { forward, leg, .. } => {
                let translated = if self.translates_grpc_web() { request.translated_from_grpc_web() } else { None };
                routing::received(&self.route().criteria, forward, leg, translated.as_ref().unwrap_or(request))
            }
            Disposition::Answer(_) => request.clone(),
        }
    }

    /// The calls that take the route, as text: `path /v2*`. Empty for all calls of a sidecar.
    #[must_use]
    pub fn conditions(&self) -> String {
        let criteria = &self.route().criteria;
        let any = Criteria::any();

        let mut parts = Vec::new();
        if let Some(listener) = &self.table.listener {
            parts.push(match listener.host.as_str() {
                WILDCARD if listener.named_hosts.is_empty() => format!("port {}", listener.port),
                WILDCARD => format!("port {}, host {}", listener.port, listener.named_hosts.join(" or ")),
                host => format!("port {}, host {host}", listener.port),
            });
        }
        for condition in criteria.conditions() {
            if any.conditions().all(|trivial| trivial != condition) {
                parts.push(condition.to_string());
            }
        }
        if criteria.share < MILLION {
            parts.push(format!("{} %", f64::from(self.table.routing.own_share(self.position)) / 10_000.0));
        }
        parts.extend(self.tokens().iter().map(ToString::to_string));
        if self.has_address_lists() {
            parts.push("an allowed client address".to_owned());
        }
        parts.extend(self.authorizer().map(|service| format!("the approval of {service}")));

        parts.join(", ")
    }

    /// Whether a gateway turns the route's gRPC-Web requests into gRPC calls.
    #[must_use]
    pub fn translates_grpc_web(&self) -> bool {
        let rule = self.table.listener.as_ref().and_then(|listener| listener.rules.get(self.position));
        rule.is_some_and(|rule| rule.translates_grpc_web)
    }

    /// Whether a gateway refuses some clients of the route by their address.
    #[must_use]
    pub fn has_address_lists(&self) -> bool {
        let rule = self.table.listener.as_ref().and_then(|listener| listener.rules.get(self.position));
        rule.is_some_and(|rule| rule.has_address_lists)
    }

    /// The service that a gateway asks about each request of the route.
    #[must_use]
    pub fn authorizer(&self) -> Option<&ServiceName> {
        self.table.listener.as_ref()?.rules.get(self.position)?.authorizer.as_ref()
    }

    /// The JWTs without which a gateway refuses the requests of the route.
    #[must_use]
    pub fn tokens(&self) -> &[TokenRequirement] {
        self.table
            .listener
            .as_ref()
            .and_then(|listener| listener.rules.get(self.position))
            .map_or(&[], |rule| &rule.tokens)
    }

    /// How the calls get to their target, as text: `10 % to`, `failover to`.
    #[must_use]
    pub fn way(&self) -> String {
        match self.outcome() {
            Disposition::Target { target, leg, .. } if *target != leg.target => "failover to".to_owned(),
            Disposition::Target { leg, .. } if leg.share < SHARES => format!("{} % to", f64::from(leg.share) / 100.0),
            Disposition::Target { .. } | Disposition::Answer(_) => "to".to_owned(),
        }
    }
}
