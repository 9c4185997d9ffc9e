//! The route table of a caller's proxy.

use std::collections::BTreeSet;
use std::iter::once;
use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::discovery_chain::Target;

use super::Disposition;
use crate::plan::TokenRequirement;
use crate::routing::{Action, Criteria, Leg, MILLION, Route, Routing};

/// The routes that a caller's proxy tries in their order: those of an upstream, or of one host of a gateway's listener.
#[derive(Debug, PartialEq)]
pub struct Table {
    /// `false`: the only route takes all connections.
    pub is_http: bool,
    pub routing: Arc<Routing>,
    /// `None` for a sidecar.
    pub listener: Option<Listener>,
}

/// The part of a gateway that has a route table.
#[derive(Debug, PartialEq)]
pub struct Listener {
    pub port: u16,
    pub is_https: bool,
    /// The pattern of the server names (SNI).
    pub server_name: String,
    /// The pattern of the hosts.
    pub host: String,
    /// The `Hosts` that an ingress gateway names for the service of the table.
    pub named_hosts: Vec<String>,
    /// For each route of the table, the rule from which it is compiled.
    pub rules: Vec<GatewayRule>,
    /// The targets whose requests do not end there: further tables take them as connections.
    pub tls_backends: BTreeSet<ServiceName>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct GatewayRule {
    /// The services that the rule names. Its requests count as calls for each of them.
    pub services: BTreeSet<ServiceName>,
    /// The JWTs that the gateway requires.
    pub tokens: Vec<TokenRequirement>,
    /// Whether the rule or its listener refuses some clients by their address.
    pub has_address_lists: bool,
    /// The service that decides about each request of the rule.
    pub authorizer: Option<ServiceName>,
    pub translates_grpc_web: bool,
}

/// The place of a [`Disposition`] in its route.
#[derive(Clone, Copy, Debug)]
pub(super) enum Choice {
    Answer(u32),
    /// The position of the leg, and that of the target among [those of the leg](Table::targets_of).
    Target(usize, usize),
}

impl Table {
    pub(super) fn of_sidecar(is_http: bool, routing: Arc<Routing>) -> Self {
        Self { is_http, routing, listener: None }
    }

    /// The services that the rules of a gateway name.
    pub(super) fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.listener.iter().flat_map(|listener| &listener.rules).flat_map(|rule| &rule.services)
    }

    /// Whether the requests of a route are calls for `to`. All routes of a sidecar's table are.
    #[must_use]
    pub fn is_for(&self, position: usize, to: &ServiceName) -> bool {
        self.listener
            .as_ref()
            .is_none_or(|listener| listener.rules.get(position).is_some_and(|rule| rule.services.contains(to)))
    }

    /// The target of a leg, and then its failover targets.
    pub fn targets_of<'a>(&'a self, leg: &'a Leg) -> impl Iterator<Item = &'a Target> {
        let failover = self.routing.targets.get(&leg.target).into_iter().flat_map(|target| &target.failover);
        once(&leg.target).chain(failover.map(|(target, _)| target))
    }

    /// All ways in which the calls of `from` for `to` can end, without the rules there.
    pub fn outcomes<'a>(
        &'a self,
        from: &ServiceName,
        to: &ServiceName,
    ) -> impl Iterator<Item = Disposition<'a>> + use<'a> {
        self.choices(from, to).into_iter().map(|(position, choice)| self.outcome(position, choice))
    }

    /// Each choice with the position of its route.
    pub(super) fn choices(&self, from: &ServiceName, to: &ServiceName) -> Vec<(usize, Choice)> {
        let mut choices = Vec::new();
        for (position, route) in self.routing.routes.iter().enumerate().filter(|(_, route)| applies(route, from)) {
            if self.is_for(position, to) {
                choices.extend(self.of_route(route).into_iter().map(|choice| (position, choice)));
            }
            if route.criteria == Criteria::any() {
                break;
            }
        }
        choices
    }

    fn of_route(&self, route: &Route) -> Vec<Choice> {
        let forward = match &route.action {
            Action::Forward(forward) => &**forward,
            Action::Redirect(redirect) => return vec![Choice::Answer(redirect.status)],
            Action::Respond(respond) => return vec![Choice::Answer(respond.status)],
        };
        let abort = forward.fault.and_then(|fault| fault.abort).filter(|(_, share)| *share > 0);
        let mut choices = Vec::from_iter(abort.map(|(status, _)| Choice::Answer(status)));
        if abort.is_some_and(|(_, share)| share >= MILLION) {
            // The injected fault answers all requests.
            return choices;
        }

        let is_end =
            |to: &Target| self.listener.as_ref().is_none_or(|listener| !listener.tls_backends.contains(&to.service));
        for (at, leg) in forward.legs.iter().enumerate() {
            let targets = self.targets_of(leg).enumerate().filter(|(_, target)| is_end(target));
            choices.extend(targets.map(|(rank, _)| Choice::Target(at, rank)));
        }
        choices
    }

    pub(super) fn outcome(&self, position: usize, choice: Choice) -> Disposition<'_> {
        match (choice, &self.routing.routes[position].action) {
            (Choice::Answer(status), _) => Disposition::Answer(status),
            (Choice::Target(at, rank), Action::Forward(forward)) => {
                let leg = &forward.legs[at];
                Disposition::Target { target: self.targets_of(leg).nth(rank).unwrap_or(&leg.target), forward, leg }
            }
            (Choice::Target(..), Action::Redirect(_) | Action::Respond(_)) => unreachable!("only a forward has legs"),
        }
    }
}

/// Whether some requests of a caller can take a route.
pub(super) fn applies(route: &Route, from: &ServiceName) -> bool {
    route.criteria.share > 0 && route.is_for(from)
}
