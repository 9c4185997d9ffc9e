//! Searches the space of all HTTP requests for one that intentions allow or deny. The search is exact: if it finds none,
//! none exists.
//!
//! ```text
//! intention ─> one formula for each rule that can decide ─search─> values of path, method, headers ─> Request
//!                                                           └─ automata of string matches ─> shortest text
//! ```
//!
//! The formulas consist of the conditions that proxies get. The problem is NP-hard, so a search has a [`Budget`], and
//! its result is [`Unknown`] beyond it.

mod atoms;
mod automaton;
mod search;

use std::fmt;

use weft_model::ServiceName;
use weft_model::config_entry::Calls;
use weft_model::intention::{Action, Intention, JwtRequirement, Permission, Rule};

use super::expr::Expr;
use super::{ListedRule, RuleId, Terms, Verdict, by_default, condition, deciding, grant, rules, verdict};
use crate::request::Request;
use crate::text::Text;
use atoms::{Atoms, Formula};
use search::search;

/// The number of steps of a budget. A step is a transition of an automaton, or a test of a condition.
const STEPS: usize = 20_000_000;

/// A regular expression for paths with a dot segment, which path normalization removes.
const DOT_SEGMENT: &str = "[\\x00-\\x7f]*/\\.\\.?(?:/[\\x00-\\x7f]*)?";

/// The rules that decide about the calls of one service to another.
#[derive(Clone, Copy, Debug)]
pub struct Policy<'a> {
    /// The enforced intentions of the destination, sorted by precedence.
    pub intentions: &'a [Intention],
    pub terms: Terms,
    /// The caller; `*` stands for any service that no intention names.
    pub source: &'a ServiceName,
}

/// A call, and the rule that decides about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Example {
    /// `None`: a TCP connection.
    pub request: Option<Request>,
    pub rule: ListedRule,
}

/// The reason why a search has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unknown(String);

/// The work that searches may still do. It counts steps and not time, so that a result does not depend on the load.
#[derive(Debug)]
pub struct Budget(usize);

/// A rule, and the requests that it matches and that no earlier rule with the other action matches.
type Case = (Option<RuleId>, Formula);

/// Finds a call among `calls` for which the policy decides on `action`. Only the conditions of `calls` for requests
/// count. A search for an allowed request includes the ambiguous requests that may match these conditions; a search for
/// a denied request excludes them, because proxies deny them on purpose.
///
/// # Errors
/// The budget is spent, or the conditions are beyond the search.
pub fn find(
    policy: Policy<'_>,
    action: Action,
    calls: &Calls,
    budget: &mut Budget,
) -> Result<Option<Example>, Unknown> {
    find_within(policy, action, &matching(calls, action, policy.terms.guard_paths), budget)
}

/// The condition for the requests among `calls` in a search for `action`.
pub fn matching(calls: &Calls, action: Action, guard_paths: bool) -> Expr {
    let doubt = if action == Action::Allow { Action::Deny } else { Action::Allow };
    let matching = Permission { action: Some(doubt), http: Some(calls.http()), jwt: calls.jwt.clone(), audit: false };
    condition::permission(&matching, guard_paths)
}

/// Finds a request that meets a condition, among those that a search for `action` considers.
pub fn request(
    within: &Expr,
    action: Action,
    guard_paths: bool,
    budget: &mut Budget,
) -> Result<Option<Request>, Unknown> {
    let mut atoms = Atoms::new(budget);
    let matching = atoms.formula(within, true);
    let ordinary = Formula::all([matching.clone(), atoms.formula(&ordinary_request(guard_paths), true)]);
    match search(&mut atoms, &ordinary)? {
        None if action == Action::Allow => search(&mut atoms, &matching),
        found => Ok(found),
    }
}

/// Finds an example request that meets `within` and for which the policy decides on `action`; `None` if there is none.
/// A denied example must be ordinary, that is normalized and unambiguous, because proxies deny ambiguous requests on
/// purpose. An allowed example is ordinary if possible.
///
/// Fails if the search cannot decide: for example, the budget is spent, or the reference implementation does not
/// confirm the example.
pub fn find_within(
    policy: Policy<'_>,
    action: Action,
    within: &Expr,
    budget: &mut Budget,
) -> Result<Option<Example>, Unknown> {
    let Terms { protocol, guard_paths, .. } = policy.terms;
    let mut atoms = Atoms::new(budget);
    let cases = cases(&mut atoms, policy, action)?;

    // A TCP connection has no request that `within` could restrict.
    if !protocol.is_http() {
        let found = first(&mut atoms, &cases, &Formula::all([]))?;
        return found.map(|(by, _)| policy.example(None, &Verdict { action, by })).transpose();
    }

    let matching = atoms.formula(within, true);
    let ordinary = Formula::all([matching.clone(), atoms.formula(&ordinary_request(guard_paths), true)]);
    let found = match action {
        // An ordinary example is easier to understand.
        Action::Allow => first(&mut atoms, &cases, &matching)?
            .map(|example| first(&mut atoms, &cases, &ordinary).ok().flatten().unwrap_or(example)),
        Action::Deny if search(&mut atoms, &ordinary)?.is_none() => return Err(Unknown::only_ambiguous()),
        Action::Deny => first(&mut atoms, &cases, &ordinary)?,
    };

    found.map(|(by, request)| policy.example(Some(request), &Verdict { action, by })).transpose()
}

/// Checks that some request meets the conditions of `calls`. Otherwise nothing is allowed among them, which proves nothing.
///
/// # Errors
/// No request meets the conditions, or the budget is spent.
pub fn check_conditions(calls: &Calls, budget: &mut Budget) -> Result<(), Unknown> {
    let mut atoms = Atoms::new(budget);
    let conditions = Permission { action: Some(Action::Deny), http: Some(calls.http()), jwt: None, audit: false };
    let matching = atoms.formula(&condition::permission(&conditions, false), true);
    let none = || Unknown::new("no request meets the conditions; a path begins with / and has no query");
    search(&mut atoms, &matching)?.map(drop).ok_or_else(none)
}

/// Finds a request that one policy allows and another one denies.
///
/// # Errors
/// As [`find`].
pub fn difference(allowing: Policy<'_>, denying: Policy<'_>, budget: &mut Budget) -> Result<Option<Request>, Unknown> {
    let mut atoms = Atoms::new(budget);
    let denied = Formula::Any(cases(&mut atoms, denying, Action::Deny)?.into_iter().map(|(_, case)| case).collect());
    let allowed = cases(&mut atoms, allowing, Action::Allow)?;
    let ordinary = Formula::all([denied.clone(), atoms.formula(&ordinary_request(true), true)]);

    // Search among all requests, then prefer an ordinary one, which is easier to understand.
    let Some(any_example) = first(&mut atoms, &allowed, &denied)? else { return Ok(None) };
    let (by, request) = first(&mut atoms, &allowed, &ordinary).ok().flatten().unwrap_or(any_example);

    // Confirm the example by evaluating both policies on it.
    let action = |policy: Policy<'_>| verdict(policy.intentions, policy.terms, policy.source, Some(&request)).action;
    if (action(allowing), action(denying)) != (Action::Allow, Action::Deny) {
        return Err(Unknown::dependent_conditions().at(by.as_ref()));
    }
    Ok(Some(request))
}

impl<'a> Policy<'a> {
    /// What the grants and the intention for the caller say. With equal terms, equal contents give equal decisions.
    #[must_use]
    pub fn contents(self) -> Vec<(Rule, Option<JwtRequirement>, bool)> {
        super::applying(self.intentions, self.source)
            .iter()
            .map(|intention| (intention.rule.clone(), intention.jwt.clone(), intention.is_partial_grant()))
            .collect()
    }

    /// The decision of the reference implementation about a request; `None` is a connection.
    #[must_use]
    pub fn verdict(self, request: Option<&Request>) -> Verdict {
        verdict(self.intentions, self.terms, self.source, request)
    }

    /// The intention that decides about the caller, after the grants for some requests.
    #[must_use]
    pub fn deciding(self) -> Option<&'a Intention> {
        deciding(self.intentions, self.source)
    }

    /// The rules that can decide, in the order in which they apply.
    #[must_use]
    pub fn rules(self) -> Vec<ListedRule> {
        rules(self.intentions, self.terms, self.source)
    }

    /// The rule that decides about a request.
    #[must_use]
    pub fn rule(self, request: Option<&Request>) -> Option<ListedRule> {
        let verdict = self.verdict(request);
        self.rules().into_iter().find(|rule| rule.verdict == verdict)
    }

    /// The example for a call that the search has found, if the reference implementation confirms the decision.
    fn example(self, request: Option<Request>, found: &Verdict) -> Result<Example, Unknown> {
        let rule = self.rule(request.as_ref()).filter(|rule| rule.verdict == *found);
        Ok(Example { request, rule: rule.ok_or_else(|| Unknown::dependent_conditions().at(found.by.as_ref()))? })
    }
}

/// The condition for requests that are normalized and not ambiguous. A method such as `get` is ambiguous.
fn ordinary_request(guard_paths: bool) -> Expr {
    let mut conditions = vec![Expr::Header { name: ":method".to_owned(), text: Text::regex("[A-Z]+") }];
    if guard_paths {
        conditions.extend([condition::plain_path(), Expr::Path(Text::regex(DOT_SEGMENT)).not()]);
    }
    Expr::all(conditions)
}

/// The first of the cases that has a request within a set. Its rule decides about that request: if an earlier rule with
/// the same action matched the request, an earlier case would have it.
fn first(
    atoms: &mut Atoms<'_>,
    cases: &[Case],
    within: &Formula,
) -> Result<Option<(Option<RuleId>, Request)>, Unknown> {
    for (rule, case) in cases {
        let found = search(atoms, &Formula::all([within.clone(), case.clone()]));
        if let Some(request) = found.map_err(|unknown| unknown.at(rule.as_ref()))? {
            return Ok(Some((rule.clone(), request)));
        }
    }
    Ok(None)
}

/// The rules that decide on `action`, in the order in which they apply.
fn cases(atoms: &mut Atoms<'_>, policy: Policy<'_>, action: Action) -> Result<Vec<Case>, Unknown> {
    // For `Allow`, each formula says that the grant applies; for `Deny`, that it does not.
    let mut grants: Vec<Case> = Vec::new();
    for grant in grant::partial_grants(policy.intentions, policy.source) {
        let formula = atoms.formula(&grant::allowed(grant, policy.terms), action == Action::Allow);
        grants.push((Some(RuleId::of(grant, None)), formula));
    }

    let intention_cases = cases_of_intention(atoms, policy, action)?;
    if action == Action::Allow || grants.is_empty() {
        return Ok(grants.into_iter().chain(intention_cases).collect());
    }

    // The intention denies a request only if no grant allows it.
    atoms.budget.spend(grants.len() * intention_cases.len())?;
    let not_granted = Formula::all(grants.into_iter().map(|(_, formula)| formula));
    Ok(intention_cases.into_iter().map(|(rule, case)| (rule, Formula::all([case, not_granted.clone()]))).collect())
}

/// The cases in which the caller's intention or the default policy decides on `action`. Each case is a rule with a
/// formula for its requests.
fn cases_of_intention(atoms: &mut Atoms<'_>, policy: Policy<'_>, action: Action) -> Result<Vec<Case>, Unknown> {
    let Terms { default, protocol, guard_paths } = policy.terms;
    // A rule for all requests is a case only if it has the wanted action.
    let for_all = |rule, decided: Action| if decided == action { vec![(rule, Formula::all([]))] } else { Vec::new() };
    let Some(intention) = deciding(policy.intentions, policy.source) else {
        return Ok(for_all(None, by_default(default)));
    };

    let rule = |permission| Some(RuleId::of(intention, permission));
    let mut cases = match &intention.rule {
        Rule::Action(decided) => for_all(rule(None), *decided),
        Rule::Permissions(_) if !protocol.is_http() => for_all(rule(None), Action::Deny),
        Rule::Permissions(permissions) => {
            // A permission decides only if no earlier one with the other action matches.
            let mut cases = Vec::new();
            let mut unmatched = Vec::new();
            for (position, permission) in permissions.iter().enumerate().filter(|(_, permission)| !permission.audit) {
                let matches = condition::permission(permission, guard_paths);
                if condition::action(permission) == action {
                    atoms.budget.spend(unmatched.len()).map_err(|unknown| unknown.at(rule(None).as_ref()))?;
                    let parts = [atoms.formula(&matches, true)].into_iter().chain(unmatched.iter().cloned());
                    cases.push((rule(Some(position)), Formula::all(parts)));
                } else {
                    unmatched.push(atoms.formula(&matches, false));
                }
            }
            if by_default(default) == action {
                cases.push((None, Formula::all(unmatched)));
            }
            cases
        }
    };

    // Every allowed request needs the intention's JWT, and lacking it is one more way to be denied.
    if let Some(jwt) = &intention.jwt {
        let token = if protocol.is_http() { condition::token(jwt) } else { Expr::Always(false) };
        let token = atoms.formula(&token, action == Action::Allow);
        match action {
            Action::Allow => {
                for (_, case) in &mut cases {
                    *case = Formula::all([case.clone(), token.clone()]);
                }
            }
            Action::Deny => cases.push((rule(None), token)),
        }
    }
    Ok(cases)
}

impl Default for Budget {
    fn default() -> Self {
        Self(STEPS)
    }
}

impl Budget {
    fn spend(&mut self, steps: usize) -> Result<(), Unknown> {
        let left = self.0.checked_sub(steps);
        self.0 = left.unwrap_or(0);
        left.map(drop).ok_or_else(Unknown::too_complex)
    }
}

impl Unknown {
    #[must_use]
    pub fn new(reason: &str) -> Self {
        Self(reason.to_owned())
    }

    pub fn only_ambiguous() -> Self {
        Self::new("no unambiguous request meets the conditions")
    }

    fn too_complex() -> Self {
        Self::new("the conditions are too complex for a proof")
    }

    /// The search treats the header `:path` as independent of the path, and a claim as independent of the claims below
    /// it. So it considers too many requests, never too few, and its example can be impossible.
    fn dependent_conditions() -> Self {
        Self::new("conditions for the header :path, or for a claim and a part of it, cannot be proven")
    }

    /// Names the rule at which the search has ended.
    fn at(self, rule: Option<&RuleId>) -> Self {
        match rule {
            Some(rule) => Self(format!("{rule}: {self}")),
            None => self,
        }
    }
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
