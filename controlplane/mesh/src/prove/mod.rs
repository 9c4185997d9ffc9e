//! Proves that intentions never allow, or always allow, a set of calls.
//!
//! ```text
//! assertion ─> callers that the intentions distinguish ─> a search for each (authz::space) ─> Proof
//! ```
//!
//! A proof reads only the topics of [`weft_state::PROOF_TOPICS`], and so no registration: it also holds for services
//! and sidecars that do not exist yet.

mod chain;
mod changes;
mod commit;
mod destination;
mod text;

use std::collections::BTreeSet;

use weft_model::ServiceName;
use weft_model::config_entry::{Assertion, AssertionMode};
use weft_model::intention::{Action, DefaultPolicy};
use weft_model::names::WILDCARD;
use weft_state::StateView;

use crate::authz::ListedRule;
use crate::authz::space::{self, Budget, Unknown};
use crate::request::Request;
use destination::Destination;

pub use changes::{AccessChange, access_changes};
pub use commit::{Breach, breaches};
pub use text::statement;

/// The result of an attempt to prove an assertion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    /// The assertion holds for every request, because of these intentions or the default policy.
    Holds {
        rests_on: BTreeSet<String>,
    },
    Broken(Box<Counterexample>),
    Unknown(Unknown),
}

/// A call that refutes an assertion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counterexample {
    pub caller: Caller,
    /// The services between the caller and the destination. The last one sends `request`.
    pub via: Vec<ServiceName>,
    pub destination: ServiceName,
    /// `None`: a TCP connection.
    pub request: Option<Request>,
    /// The rule of the destination that decides about the request.
    pub rule: ListedRule,
    /// The config entries give the destination the protocol TCP, and the rule decides so only with HTTP. The
    /// registration of a sidecar can choose HTTP at any time.
    pub needs_http: bool,
}

/// A calling service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Caller {
    /// The cluster peer of the service; empty: this mesh.
    pub peer: String,
    /// `*` stands for any service that no intention names.
    pub service: ServiceName,
}

/// Proves or refutes an assertion. `default` applies while the state has no default intention policy.
#[must_use]
pub fn prove(view: &StateView<'_>, default: DefaultPolicy, assertion: Assertion<'_>) -> Proof {
    let mut prover = Prover::new(view, default, assertion);
    let mut unknown = None;
    for caller in prover.callers() {
        match prover.refute(&caller) {
            Ok(None) => {}
            Ok(Some(example)) => return Proof::Broken(Box::new(example)),
            Err(reason) => unknown = unknown.or(Some(reason)),
        }
    }
    unknown.map_or(Proof::Holds { rests_on: prover.rests_on }, Proof::Unknown)
}

/// The proof of one assertion in one state. All its searches share a budget.
struct Prover<'a> {
    view: &'a StateView<'a>,
    default: DefaultPolicy,
    assertion: Assertion<'a>,
    destination: Destination,
    budget: Budget,
    rests_on: BTreeSet<String>,
}

impl Caller {
    fn own(service: &ServiceName) -> Self {
        Self { peer: String::new(), service: service.clone() }
    }
}

impl<'a> Prover<'a> {
    fn new(view: &'a StateView<'a>, default: DefaultPolicy, assertion: Assertion<'a>) -> Self {
        let destination = Destination::of(view, default, &assertion.calls.to);
        Self { view, default, assertion, destination, budget: Budget::default(), rests_on: BTreeSet::new() }
    }

    /// One caller for each decision that the assertion depends on. Nobody promises the services of peers anything, so
    /// they count only for `never`.
    fn callers(&self) -> Vec<Caller> {
        let Assertion { mode, calls } = self.assertion;
        if calls.from != WILDCARD {
            return vec![Caller::own(&calls.from)];
        }
        let counts = |caller: &Caller| match caller.peer.is_empty() {
            true => !calls.except.contains(&caller.service),
            false => mode != AssertionMode::Always,
        };
        self.destination.callers().filter(counts).collect()
    }

    /// A call of this caller that refutes the assertion.
    fn refute(&mut self, caller: &Caller) -> Result<Option<Counterexample>, Unknown> {
        match self.direct(caller)? {
            None if self.follows_chains() => self.chain(caller),
            found => Ok(found),
        }
    }

    /// With `*` as the caller, the last link of any chain is a caller itself.
    fn follows_chains(&self) -> bool {
        self.assertion.mode == AssertionMode::NeverThrough && self.assertion.calls.from != WILDCARD
    }

    fn direct(&mut self, caller: &Caller) -> Result<Option<Counterexample>, Unknown> {
        let action = if self.assertion.mode == AssertionMode::Always { Action::Deny } else { Action::Allow };
        if action == Action::Allow {
            space::check_conditions(self.assertion.calls, &mut self.budget)?;
        }
        let found = self.destination.find(caller, action, self.assertion.calls, &mut self.budget)?;
        if found.is_none() {
            self.rests_on.extend(self.destination.deciders(caller));
        }
        Ok(found)
    }
}
