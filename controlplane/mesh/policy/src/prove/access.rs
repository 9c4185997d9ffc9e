//! Summarizes what a caller may send to a service, directly or through routes, so that two states can be compared.

use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;

use weft_mesh::authz::space::{self, Budget, Policy};
use weft_mesh::call::{self, Call, Disposition, End, Table};
use weft_mesh::plan::REFUSED;
use weft_model::ServiceName;
use weft_model::config_entry::Calls;
use weft_model::intention::{Action, JwtRequirement, Rule};

use super::conditions::Edited;
use super::routed::Routed;

/// The number of rules, or of routes, that a summary lists.
const LISTED_MAX: usize = 4;

/// The calls that the rules of one service allow.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Access {
    Everything,
    Nothing,
    /// The rules as text, and their [contents](Policy::contents).
    Some(String, Vec<(Rule, Option<JwtRequirement>, bool)>),
    /// The caller's proxy answers with this status.
    Answer(u32),
    /// Like `Answer`, but an isolated proxy refuses the calls.
    AnswerUnlessIsolated(u32),
    /// The intentions of this peer decide.
    AtPeer(String),
}

/// The access of a caller on all its routes.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct RoutedAccess(Vec<Part>);

#[derive(Clone, Debug, PartialEq)]
struct Part {
    /// The conditions of the route; empty if they make no difference.
    conditions: String,
    /// The way to the target, and its name; empty if they make no difference.
    target: String,
    /// The changes of the request that the target's rules depend on.
    edits: String,
    access: Access,
}

impl Access {
    pub(super) fn of(policy: Policy<'_>, budget: &mut Budget) -> Self {
        for (action, without) in [(Action::Allow, Self::Nothing), (Action::Deny, Self::Everything)] {
            if space::find(policy, action, &Calls::default(), budget) == Ok(None) {
                return without;
            }
        }
        let rules = policy.rules().into_iter().map(|rule| rule.text);
        Self::Some(listed(rules.collect(), "rules", "; "), policy.contents())
    }
}

/// Joins the first items, and counts the others.
fn listed(mut items: Vec<String>, plural: &str, separator: &str) -> String {
    if items.len() > LISTED_MAX {
        let more = items.split_off(LISTED_MAX - 1).len();
        items.push(format!("{more} more {plural}"));
    }
    items.join(separator)
}

impl Routed<'_> {
    /// Summarizes what a caller may do through these route tables, under the intentions of this state. `shows` tells
    /// the services whose names and rules the token may read, and `budget` limits the search.
    pub(super) fn access(
        &self,
        call: &Call,
        tables: &[Rc<Table>],
        shows: &dyn Fn(&ServiceName) -> bool,
        budget: &mut Budget,
    ) -> RoutedAccess {
        let mut parts: Vec<Part> = Vec::new();
        // An end is one possible outcome of routing: a route with one of its targets, or with a direct response.
        for (end, is_closed_if_isolated) in self.ends(call, tables) {
            parts.extend(parts_of(&end, is_closed_if_isolated, shows, budget));
        }

        // If all routes give the same access, the summary need not tell them apart.
        let first = parts.first().map(|part| part.access.clone());
        if parts.iter().all(|part| Some(&part.access) == first.as_ref() && part.edits.is_empty()) {
            // The routes of a sidecar take all calls. Those of a gateway also tell which calls its clients can make.
            let is_gateway = tables.iter().any(|table| table.listener.is_some());
            for part in &mut parts {
                part.target.clear();
                if !is_gateway {
                    part.conditions.clear();
                }
            }
        }
        parts.dedup();
        RoutedAccess(parts)
    }
}

/// The access that a caller has at one end of its routes: one part, or one for each protocol of the target's sidecars.
///
/// An end is a route with one of its targets, or with a direct response. `is_closed_if_isolated` means that an isolated
/// sidecar would answer 403 instead of that response, because all targets deny the caller.
fn parts_of(
    end: &End,
    is_closed_if_isolated: bool,
    shows: &dyn Fn(&ServiceName) -> bool,
    budget: &mut Budget,
) -> Vec<Part> {
    let part = |target, edits, access| Part { conditions: end.conditions(), target, edits, access };
    let (target, forward, leg) = match end.outcome() {
        Disposition::Answer(status) if is_closed_if_isolated => {
            return vec![part(String::new(), String::new(), Access::AnswerUnlessIsolated(status))];
        }
        Disposition::Answer(status) => return vec![part(String::new(), String::new(), Access::Answer(status))],
        Disposition::Target { target, forward, leg } => (target, forward, leg),
    };

    let is_shown = shows(&target.service);
    let name = if is_shown { target.service.as_str() } else { "a service that the token may not read" };
    let way = format!("{} {name}", end.way());
    if !target.peer.is_empty() {
        return vec![part(way, String::new(), Access::AtPeer(target.peer.clone()))];
    }
    // Endpoints without a sidecar accept all calls.
    let Some(guard) = &end.guard else { return vec![part(way, String::new(), Access::Everything)] };

    let mut parts = Vec::new();
    for policy in guard.policies(&end.from, end.port()) {
        let mut access = Access::of(policy, budget);
        let mut edits = String::new();
        // Only some requests are allowed, so it can matter how the route rewrites them.
        if let Access::Some(text, _) = &mut access {
            // The edits are only compared, never shown, so their debug form will do.
            if Edited::by(end).matters_to(&guard.applying(&end.from)) {
                edits =
                    format!("{:?}", (&forward.rewrite, &forward.host, &forward.request_headers, &leg.request_headers));
            }
            if !is_shown {
                *text = "some requests".to_owned();
            }
        }
        parts.push(part(way.clone(), edits, access));
    }
    parts
}

/// The services of this mesh at which the tables let the calls end.
pub(super) fn targets(call: &Call, tables: &[Rc<Table>]) -> BTreeSet<ServiceName> {
    let outcomes = tables.iter().flat_map(|table| table.outcomes(&call.from.service, &call.to));
    outcomes.filter_map(|outcome| outcome.service().cloned()).collect()
}

impl RoutedAccess {
    /// Whether some call may succeed.
    pub(super) fn may_allow(&self) -> bool {
        self.0.iter().any(|part| part.access != Access::Nothing)
    }

    /// Whether some call may fail where it ends, or has no route.
    pub(super) fn may_refuse(&self) -> bool {
        let refuses = |part: &Part| match part.access {
            Access::Everything => false,
            Access::Answer(status) | Access::AnswerUnlessIsolated(status) => call::is_error(status),
            Access::Nothing | Access::Some(..) | Access::AtPeer(_) => true,
        };
        self.0.is_empty() || self.0.iter().any(refuses)
    }

    /// Whether an isolated proxy refuses the calls that a route answers.
    pub(super) fn is_closed_if_isolated(&self) -> bool {
        self.0.iter().any(|part| matches!(part.access, Access::AnswerUnlessIsolated(_)))
    }

    /// Whether a gateway has lost a route that `former` has.
    pub(super) fn lacks_route_of(&self, former: &Self) -> bool {
        let mut open = former.0.iter().filter(|part| part.access != Access::Nothing);
        open.any(|part| self.0.iter().all(|current| current.conditions != part.conditions))
    }
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Everything => f.write_str("everything"),
            Self::Nothing => f.write_str("nothing"),
            Self::Some(text, _) => f.write_str(text),
            Self::Answer(status) => write!(f, "status {status}"),
            Self::AnswerUnlessIsolated(status) => write!(f, "status {status}, or {REFUSED} from an isolated proxy"),
            Self::AtPeer(peer) => write!(f, "not known, the peer {peer} decides"),
        }
    }
}

/// Writes `everything`, or `90 % to api: everything | 10 % to api-v2: nothing`.
impl fmt::Display for RoutedAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |Part { conditions, target, edits, access }: &Part| {
            let edited = if edits.is_empty() { "" } else { "after a rewrite" };
            let words: Vec<_> =
                [conditions.as_str(), target, edited].into_iter().filter(|word| !word.is_empty()).collect();
            if words.is_empty() { access.to_string() } else { format!("{}: {access}", words.join(", ")) }
        };
        if self.0.is_empty() {
            return f.write_str("no route");
        }
        f.write_str(&listed(self.0.iter().map(text).collect(), "routes", " | "))
    }
}
