//! Everything that decides about the calls to one service.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::ServiceName;
use weft_model::config_entry::{Calls, Protocol};
use weft_model::intention::{Action, DefaultPolicy, Intention, Rule};
use weft_model::names::{ALL, WILDCARD};
use weft_ordered::CollectOrdered as _;
use weft_state::StateView;

use super::grants::Ignored;
use super::{Caller, Counterexample};
use crate::authz::space::{self, Budget, Example, Policy, Unknown};
use crate::authz::{self, Expr, Terms};
use crate::call::{Basis, Ports};
use crate::openings::{self, Opening};
use crate::request::Request;
use crate::settings::HttpRules;

/// A called service with its rules.
#[derive(PartialEq)]
pub(super) struct Destination {
    name: ServiceName,
    pub(super) default: DefaultPolicy,
    guard_paths: bool,
    pub(super) ports: Ports,
    pub(super) openings: BTreeSet<Opening>,
    /// The enforced intentions, sorted by precedence: those for this mesh under the empty name, and those for each
    /// peer that can reach the service, even if the peering does not exist yet.
    intentions: BTreeMap<String, Vec<Intention>>,
}

impl Destination {
    /// The rules of a service; with `*`, those of any service without config entries of its own.
    pub(super) fn of(
        view: &StateView<'_>,
        default: DefaultPolicy,
        name: &ServiceName,
        basis: Basis,
        ignored: &Ignored,
    ) -> Self {
        let all: Vec<_> = view.intentions_to(name).into_iter().filter(Intention::is_enforced).collect();
        let of_peers =
            crate::peers::consumers(view, name).into_iter().map(|peer| (authz::intentions_of_peer(&all, &peer), peer));
        let mut intentions: BTreeMap<_, _> = of_peers.map(|(intentions, peer)| (peer, intentions)).collect_ordered();
        let grants = view
            .grants_to(name)
            .into_iter()
            .filter(|one| one.grant.as_ref().is_some_and(|id| !ignored.contains(&id.name)));
        intentions.insert(String::new(), grants.chain(all).filter(|one| one.source_peer.is_empty()).collect());
        Self {
            name: name.clone(),
            default: view.default_policy().unwrap_or(default),
            guard_paths: HttpRules::read(&view.mesh().unwrap_or_default()).guard_paths,
            ports: Ports::of(view, name, basis),
            openings: openings::of(view, name, basis),
            intentions,
        }
    }

    /// The callers that the intentions distinguish: for this mesh and each peer, the named ones and then any other.
    pub(super) fn callers(&self) -> impl Iterator<Item = Caller> {
        self.intentions.iter().flat_map(|(peer, intentions)| {
            let sources = intentions.iter().map(|intention| intention.source.clone());
            let named: BTreeSet<_> = sources.filter(|source| *source != WILDCARD && *source != ALL).collect_ordered();
            // Rules without namespaces allow other namespaces nothing that they deny `*`.
            let has_namespaces =
                !self.name.is_in_default() || intentions.iter().any(|one| one.names_namespace() && !one.is_implied());
            let others = std::iter::once(WILDCARD).chain(has_namespaces.then_some(ALL)).map(ServiceName::from);
            named.into_iter().chain(others).map(move |service| Caller { peer: peer.clone(), service })
        })
    }

    pub(super) const fn guards_paths(&self) -> bool {
        self.guard_paths
    }

    /// The rules for a caller on a port with this protocol. The service rejects the certificates of a peer to which it is
    /// not exported.
    pub(super) fn policy<'a>(&'a self, caller: &'a Caller, protocol: Protocol) -> Policy<'a> {
        let (source, terms) =
            (&caller.service, Terms { default: self.default, protocol, guard_paths: self.guard_paths });
        match self.intentions.get(&caller.peer) {
            Some(intentions) => Policy { intentions, terms, source },
            None => Policy { intentions: &[], terms: Terms { default: DefaultPolicy::Deny, ..terms }, source },
        }
    }

    /// The intention that decides about a caller.
    pub(super) fn intention(&self, caller: &Caller) -> Option<&Intention> {
        authz::deciding(self.intentions.get(&caller.peer)?, &caller.service)
    }

    /// The grants and the intention that can decide about a caller.
    pub(super) fn applying(&self, caller: &Caller) -> Vec<&Intention> {
        self.intentions.get(&caller.peer).map(|all| authz::applying(all, &caller.service)).unwrap_or_default()
    }

    /// Whether all sidecars allow a call on a port.
    pub(super) fn allows(&self, caller: &Caller, port: &str, request: Option<&Request>) -> bool {
        self.ports
            .protocols(port)
            .into_iter()
            .map(|protocol| self.policy(caller, protocol))
            .all(|policy| authz::decide(policy.intentions, policy.terms, policy.source, request) == Action::Allow)
    }

    /// Finds a call of `caller` among `calls` that the sidecars allow on some port.
    pub(super) fn find_allowed(
        &self,
        caller: &Caller,
        calls: &Calls,
        budget: &mut Budget,
    ) -> Result<Option<Counterexample>, Unknown> {
        let within = space::matching(calls, Action::Allow, self.guard_paths);
        let protocol = self.ports.protocols("").first().copied().unwrap_or(Protocol::Tcp);
        self.find_within(caller, protocol, Action::Allow, &within, budget)
    }

    /// Finds a call of `caller` that meets a condition, and for which the rules decide on `action`. The registration of a
    /// sidecar can change the protocol, so a search for an allowed call also tries HTTP, which allows all that TCP allows.
    pub(super) fn find_within(
        &self,
        caller: &Caller,
        protocol: Protocol,
        action: Action,
        within: &Expr,
        budget: &mut Budget,
    ) -> Result<Option<Counterexample>, Unknown> {
        let with_http = (action == Action::Allow && !protocol.is_http()).then_some(Protocol::Http);
        for tried in [protocol].into_iter().chain(with_http) {
            let found = space::find_within(self.policy(caller, tried), action, within, budget)?;
            if let Some(Example { request, rule }) = found {
                return Ok(Some(Counterexample {
                    caller: caller.clone(),
                    via: Vec::new(),
                    destination: self.name.clone(),
                    port: String::new(),
                    routed: None,
                    request,
                    rule,
                    needs_http: tried != protocol && !self.ports.has_http(),
                }));
            }
        }
        Ok(None)
    }

    pub(super) fn default_rule(&self) -> String {
        format!("the default policy {}", self.default.as_str())
    }

    /// The names of the rules that decide about the calls of a caller: an intention, the default policy, or both.
    pub(super) fn deciders(&self, caller: &Caller) -> impl Iterator<Item = String> + use<> {
        let intention = self.intention(caller);
        let has_default = intention.is_none_or(|intention| matches!(intention.rule, Rule::Permissions(_)));
        let default = has_default.then(|| self.default_rule());
        intention.map(|intention| authz::RuleId::of(intention, None).to_string()).into_iter().chain(default)
    }
}
