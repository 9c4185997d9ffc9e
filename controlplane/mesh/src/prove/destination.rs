//! Everything that decides about the calls to one service.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::ServiceName;
use weft_model::config_entry::{Calls, Protocol};
use weft_model::discovery_chain::protocol;
use weft_model::intention::{Action, DefaultPolicy, Intention, Rule};
use weft_model::names::WILDCARD;
use weft_state::StateView;

use super::{Caller, Counterexample};
use crate::authz::space::{self, Budget, Example, Policy, Unknown};
use crate::authz::{self, Terms};
use crate::settings::HttpRules;

/// A called service with its rules.
#[derive(PartialEq)]
pub(super) struct Destination {
    name: ServiceName,
    terms: Terms,
    /// The enforced intentions, sorted by precedence: those for this mesh under the empty name, and those for each
    /// peer to which the service is exported, even if the peering does not exist yet.
    intentions: BTreeMap<String, Vec<Intention>>,
}

impl Destination {
    /// The rules of a service; with `*`, those of any service without config entries of its own.
    pub(super) fn of(view: &StateView<'_>, default: DefaultPolicy, name: &ServiceName) -> Self {
        let terms = Terms {
            default: view.default_policy().unwrap_or(default),
            protocol: Protocol::parse(&protocol(view, name.as_str())),
            guard_paths: HttpRules::read(&view.mesh().unwrap_or_default()).normalize_path,
        };
        let all: Vec<_> = view.intentions_to(name).into_iter().filter(Intention::is_enforced).collect();
        let of_peers = view.consumers_of(name).into_iter().map(|peer| (authz::intentions_of_peer(&all, &peer), peer));
        let mut intentions: BTreeMap<_, _> = of_peers.map(|(intentions, peer)| (peer, intentions)).collect();
        intentions.insert(String::new(), all.into_iter().filter(|one| one.source_peer.is_empty()).collect());
        Self { name: name.clone(), terms, intentions }
    }

    /// The callers that the intentions distinguish: for this mesh and each peer, the named ones and then any other.
    pub(super) fn callers(&self) -> impl Iterator<Item = Caller> {
        self.intentions.iter().flat_map(|(peer, intentions)| {
            let sources = intentions.iter().map(|intention| intention.source.clone());
            let named: BTreeSet<_> = sources.filter(|source| *source != WILDCARD).collect();
            named.into_iter().chain([WILDCARD.into()]).map(move |service| Caller { peer: peer.clone(), service })
        })
    }

    pub(super) fn with_protocol(self, protocol: Protocol) -> Self {
        Self { terms: Terms { protocol, ..self.terms }, ..self }
    }

    /// The rules for a caller. The service rejects the certificates of a peer to which it is not exported.
    pub(super) fn policy<'a>(&'a self, caller: &'a Caller) -> Policy<'a> {
        let source = &caller.service;
        match self.intentions.get(&caller.peer) {
            Some(intentions) => Policy { intentions, terms: self.terms, source },
            None => Policy { intentions: &[], terms: Terms { default: DefaultPolicy::Deny, ..self.terms }, source },
        }
    }

    /// Finds a call of `caller` among `calls` for which the rules decide on `action`. The registration of a sidecar can
    /// change the protocol, so a search for an allowed call also tries HTTP, which allows all that TCP allows.
    pub(super) fn find(
        &self,
        caller: &Caller,
        action: Action,
        calls: &Calls,
        budget: &mut Budget,
    ) -> Result<Option<Counterexample>, Unknown> {
        let configured = self.policy(caller);
        let with_http = Policy { terms: Terms { protocol: Protocol::Http, ..configured.terms }, ..configured };
        let with_http = (action == Action::Allow && !self.terms.protocol.is_http()).then_some(with_http);
        for policy in [configured].into_iter().chain(with_http) {
            if let Some(Example { request, rule }) = space::find(policy, action, calls, budget)? {
                let (caller, destination) = (caller.clone(), self.name.clone());
                let needs_http = policy.terms != configured.terms;
                return Ok(Some(Counterexample { caller, via: Vec::new(), destination, request, rule, needs_http }));
            }
        }
        Ok(None)
    }

    /// The names of the rules that decide about the calls of a caller: an intention, the default policy, or both.
    pub(super) fn deciders(&self, caller: &Caller) -> impl Iterator<Item = String> + use<> {
        let intention = authz::deciding(self.policy(caller).intentions, &caller.service);
        let has_default = intention.is_none_or(|intention| matches!(intention.rule, Rule::Permissions(_)));
        let default = has_default.then(|| format!("the default policy {}", self.terms.default.as_str()));
        intention.map(|intention| authz::about(&intention.source, &intention.destination)).into_iter().chain(default)
    }
}
