//! The rules with which a service decides about calls. Reports about calls get intentions only from here.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::iter::once;

use weft_model::ServiceName;
use weft_model::config_entry::Protocol;
use weft_model::intention::{Action, DefaultPolicy, GrantId, Intention, Rule};
use weft_model::names::{ALL, WILDCARD};
use weft_state::StateView;

use super::{Basis, Caller, Ports};
use crate::authz::space::Policy;
use crate::authz::{self, Authorization, ListedRule, Terms};
use crate::peers;
use crate::request::Request;
use crate::settings::HttpRules;

/// The key of the intentions for the peers that no intention names.
const OTHER_PEERS: &str = "*";

/// Everything with which the sidecars of a service decide about calls.
#[derive(Clone, Debug, PartialEq)]
pub struct Guard {
    pub service: ServiceName,
    pub default: DefaultPolicy,
    pub guard_paths: bool,
    pub ports: Ports,
    /// The peers whose certificates the service accepts, even if the peering does not exist yet.
    pub peers: Vec<String>,
    /// The intentions for the callers at each peer, sorted by precedence. Those for this mesh have the empty name, and
    /// begin with the grants.
    intentions: BTreeMap<String, Vec<Intention>>,
}

/// The rule with which a service decides about a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    pub service: ServiceName,
    pub rule: ListedRule,
}

/// The decision of a service about all calls of one caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ruling {
    /// `None`: the action depends on the request, the port or the sidecar.
    pub action: Option<Action>,
    /// The source and the destination of the intention that decides; `None`: the default policy.
    pub intention: Option<(ServiceName, ServiceName)>,
}

/// Writes `web → api`, or `default policy`.
impl fmt::Display for Ruling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.intention {
            Some((source, destination)) => write!(f, "{source} → {destination}"),
            None => f.write_str("default policy"),
        }
    }
}

impl Guard {
    /// The rules of a service; with `*`, those of any service without config entries of its own. `default` applies while
    /// the state has no default policy. `counts` selects the grants.
    #[must_use]
    pub fn of(
        view: &StateView<'_>,
        default: DefaultPolicy,
        (service, basis): (&ServiceName, Basis),
        counts: &dyn Fn(&GrantId) -> bool,
    ) -> Self {
        let mut grants = view.grants_to(service);
        grants.retain(|intention| intention.grant.as_deref().is_some_and(counts));
        Self {
            service: service.clone(),
            default: view.default_policy().unwrap_or(default),
            guard_paths: HttpRules::read(&view.mesh().unwrap_or_default()).guard_paths,
            ports: Ports::of(view, service, basis),
            peers: peers::consumers(view, service),
            intentions: by_peer(grants, &Self::stored(view, service)),
        }
    }

    /// The stored intentions that a service enforces for all callers, without its grants.
    #[must_use]
    pub fn stored(view: &StateView<'_>, service: &ServiceName) -> Vec<Intention> {
        view.intentions_to(service).into_iter().filter(Intention::is_enforced).collect()
    }

    /// The guard with other [stored](Self::stored) intentions and another default policy.
    #[must_use]
    pub fn with(&self, stored: &[Intention], default: DefaultPolicy) -> Self {
        let grants = self.intentions("").iter().filter(|intention| intention.grant.is_some()).cloned().collect();
        Self { default, intentions: by_peer(grants, stored), ..self.clone() }
    }

    /// The guard after the end of its grants.
    #[must_use]
    pub fn without_grants(mut self) -> Self {
        for intentions in self.intentions.values_mut() {
            intentions.retain(|intention| intention.grant.is_none());
        }
        self
    }

    /// The grants and intentions for the callers at a peer, or with the empty name for those of this mesh.
    #[must_use]
    pub fn intentions(&self, peer: &str) -> &[Intention] {
        self.intentions.get(peer).or_else(|| self.intentions.get(OTHER_PEERS)).map_or(&[], Vec::as_slice)
    }

    /// Whether the sidecars accept the certificate of a caller.
    #[must_use]
    pub fn accepts(&self, caller: &Caller) -> bool {
        caller.peer.is_empty() || self.peers.contains(&caller.peer)
    }

    /// The callers that the intentions distinguish: for this mesh and each peer, the named ones and then any other.
    pub fn callers(&self) -> impl Iterator<Item = Caller> {
        // The empty peer name stands for this mesh.
        let peers: BTreeSet<_> = once("").chain(self.peers.iter().map(String::as_str)).collect();
        peers.into_iter().flat_map(|peer| {
            let intentions = self.intentions(peer);
            let sources = intentions.iter().map(|intention| intention.source.clone());
            let named: BTreeSet<_> = sources.filter(|source| *source != WILDCARD && *source != ALL).collect();

            // Rules without namespaces allow other namespaces nothing that they deny `*`.
            let has_namespaces = !self.service.is_in_default()
                || intentions.iter().any(|intention| intention.names_namespace() && !intention.is_implied());
            let wildcards = once(WILDCARD).chain(has_namespaces.then_some(ALL)).map(ServiceName::from);
            named.into_iter().chain(wildcards).map(move |service| Caller { peer: peer.to_owned(), service })
        })
    }

    /// The rules for a caller on a port with this protocol. They deny all if its certificate is not accepted.
    #[must_use]
    pub fn policy<'a>(&'a self, caller: &'a Caller, protocol: Protocol) -> Policy<'a> {
        let written = self.written(caller, protocol);
        let closed =
            Policy { intentions: &[], terms: Terms { default: DefaultPolicy::Deny, ..written.terms }, ..written };
        if self.accepts(caller) { written } else { closed }
    }

    /// The rules for a caller whose certificate is accepted.
    #[must_use]
    pub fn written<'a>(&'a self, caller: &'a Caller, protocol: Protocol) -> Policy<'a> {
        Policy { intentions: self.intentions(&caller.peer), terms: self.terms(protocol), source: &caller.service }
    }

    /// The stored rules as proxies get them for a port with this protocol, without a trust domain.
    #[must_use]
    pub fn compiled(&self, view: &StateView<'_>, protocol: Protocol) -> Authorization {
        authz::authz(view, &self.service, self.terms(protocol), "")
    }

    const fn terms(&self, protocol: Protocol) -> Terms {
        Terms { default: self.default, protocol, guard_paths: self.guard_paths }
    }

    /// The rules for a caller at each sidecar of a port: one, unless the sidecars have different protocols.
    pub fn policies<'a>(&'a self, caller: &'a Caller, port: &str) -> impl Iterator<Item = Policy<'a>> + use<'a> {
        self.ports.protocols(port).into_iter().map(|protocol| self.policy(caller, protocol))
    }

    /// The intention that decides about a caller. It can be a grant for all calls; grants for some requests apply before.
    #[must_use]
    pub fn deciding(&self, caller: &Caller) -> Option<&Intention> {
        if !self.accepts(caller) {
            return None;
        }
        authz::deciding(self.intentions(&caller.peer), &caller.service)
    }

    /// The grants and the intention that can decide about a caller.
    #[must_use]
    pub fn applying(&self, caller: &Caller) -> Vec<&Intention> {
        if self.accepts(caller) { authz::applying(self.intentions(&caller.peer), &caller.service) } else { Vec::new() }
    }

    /// Whether the intentions allow at least some calls of a service of this mesh.
    #[must_use]
    pub fn allows_some(&self, from: &ServiceName) -> bool {
        authz::allows_some(self.intentions(""), self.default, from)
    }

    /// Whether all sidecars allow a call on a port; `None` is a connection.
    #[must_use]
    pub fn allows(&self, caller: &Caller, port: &str, request: Option<&Request>) -> bool {
        self.policies(caller, port).all(|policy| policy.verdict(request).action == Action::Allow)
    }

    /// Whether a TCP port allows the connections of a caller. Permissions deny there, as in Consul's check of an intention.
    #[must_use]
    pub fn allows_connections(&self, caller: &Caller) -> bool {
        self.policy(caller, Protocol::Tcp).verdict(None).action == Action::Allow
    }

    /// Whether sidecars refuse a caller in the TLS handshake of a port. Its proxy takes that for a failure of the instance,
    /// and may eject the instance and fail over.
    #[must_use]
    pub fn refuses_handshake(&self, caller: &Caller, port: &str) -> bool {
        !self.ports.strictest(port).is_http() && !self.allows_connections(caller)
    }

    /// The decision about a request by the [written](Self::written) rules, on the strictest sidecar of a port. `None` if
    /// there is no request and the decision depends on it.
    #[must_use]
    pub fn decision(&self, caller: &Caller, port: &str, request: Option<&Request>) -> Option<Decision> {
        let policy = self.written(caller, self.ports.strictest(port));
        let rule = policy.rule(request)?;
        if request.is_none() && policy.rules().len() != 1 {
            return None;
        }
        Some(Decision { service: self.service.clone(), rule })
    }

    /// The decision about all calls of a caller to some ports.
    #[must_use]
    pub fn ruling(&self, caller: &Caller, ports: &[&str]) -> Ruling {
        let protocols: BTreeSet<_> = ports.iter().flat_map(|port| self.ports.protocols(port)).collect();
        // HTTP comes first, because only there a grant for some requests applies.
        let rules = protocols.into_iter().rev().flat_map(|protocol| self.policy(caller, protocol).rules());
        let verdicts: Vec<_> = rules.map(|rule| rule.verdict).collect();

        let Some(first) = verdicts.first() else { return Ruling { action: None, intention: None } };
        let is_unanimous = verdicts.iter().all(|verdict| verdict.action == first.action);
        Ruling {
            action: is_unanimous.then_some(first.action),
            intention: first.by.clone().map(|rule| (rule.source, rule.destination)),
        }
    }

    /// Whether the default policy can decide about a call. `others` stands for the callers that no intention names.
    #[must_use]
    pub fn depends_on_default(&self, others: &ServiceName) -> bool {
        let lacks_rule = |peer: &str| authz::deciding(self.intentions(peer), others).is_none();
        self.intentions
            .values()
            .flatten()
            .any(|intention| intention.grant.is_none() && matches!(intention.rule, Rule::Permissions(_)))
            || once("").chain(self.peers.iter().map(String::as_str)).any(lacks_rule)
    }
}

fn by_peer(grants: Vec<Intention>, stored: &[Intention]) -> BTreeMap<String, Vec<Intention>> {
    let named = stored.iter().map(|intention| intention.source_peer.as_str()).filter(|peer| !peer.is_empty());
    let peers: BTreeSet<_> = named.chain([OTHER_PEERS]).collect();
    let local =
        grants.into_iter().chain(stored.iter().filter(|intention| intention.source_peer.is_empty()).cloned()).collect();
    let of_peers = peers.into_iter().map(|peer| (peer.to_owned(), authz::intentions_of_peer(stored, peer)));
    of_peers.chain([(String::new(), local)]).collect()
}
