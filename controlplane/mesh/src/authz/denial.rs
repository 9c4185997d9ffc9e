//! The rules that deny, each with a name. Proxies evaluate them only to say which rule has refused a request; the rest of
//! an [`Authorization`] decides. The default policy is not among them: it has refused what none of them matches.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use weft_model::ServiceName;
use weft_model::intention::{Action, Intention, Permission, Rule};

use super::expr::Expr;
use super::{Authorization, Principal, Terms, by_default, compile, condition};

/// The name of the default policy as a rule.
pub const DEFAULT_RULE: &str = "default";

/// The limit of the product of the numbers of an intention's permissions that allow and that deny, up to which denials
/// exclude the earlier permissions that allow. Without that, denials also match some allowed requests, whose rule nobody reads.
const EXCLUSIONS_MAX: usize = 1000;

/// A rule that denies. Of the denials that match a request, the one whose name is first in lexicographic order decides, as
/// among the policies of Envoy's RBAC filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    /// `[<peer>/]<source>~<destination>[#<position of the permission>]@<Raft index of the intention's last change>`.
    pub name: String,
    pub principal: Principal,
    pub condition: Expr,
}

/// Splits the name of a rule into the rule and its revision.
#[must_use]
pub fn split_revision(name: &str) -> (&str, Option<u64>) {
    name.rsplit_once('@').map_or((name, None), |(rule, revision)| (rule, revision.parse().ok()))
}

/// The denials of an intention that decides about the callers in `principal`.
pub(super) fn of(intention: &Intention, principal: &Principal, terms: Terms) -> Vec<Denial> {
    let denial =
        |permission, condition| Denial { name: name(intention, permission), principal: principal.clone(), condition };
    let without_token = intention.jwt.as_ref().map_or(Expr::Always(false), |jwt| condition::token(jwt).not());
    let mut denials = match &intention.rule {
        Rule::Action(Action::Allow) if terms.protocol.is_http() || intention.jwt.is_none() => {
            vec![denial(None, without_token)]
        }
        Rule::Permissions(permissions) if terms.protocol.is_http() => {
            let with = |action| Expr::any(compile::rules(permissions, action, terms.guard_paths));
            let is_allowed = match by_default(terms.default) {
                Action::Allow => with(Action::Deny).not(),
                Action::Deny => with(Action::Allow),
            };
            let conditions = of_permissions(intention, permissions, terms).into_iter();
            let conditions = conditions.map(|(position, condition)| denial(Some(position), condition));
            conditions.chain([denial(None, Expr::all(vec![without_token, is_allowed]))]).collect()
        }
        Rule::Action(_) | Rule::Permissions(_) => vec![denial(None, Expr::Always(true))],
    };
    denials.retain(|denial| denial.condition != Expr::Always(false));
    denials
}

/// The position and the condition of each permission that denies. A condition excludes the earlier permissions, except
/// denials whose names are first anyway: otherwise the conditions of a long list would grow with the square of its length.
fn of_permissions(intention: &Intention, permissions: &[Permission], terms: Terms) -> Vec<(usize, Expr)> {
    let denying = permissions.iter().filter(|permission| condition::action(permission) == Action::Deny).count();
    // A request that a permission allows can still be refused for its token.
    let excludes_allowed = intention.jwt.is_some() || denying * (permissions.len() - denying) <= EXCLUSIONS_MAX;
    let mut conditions = Vec::new();
    let mut earlier: Vec<(Option<String>, Expr)> = Vec::new();
    for (position, permission) in permissions.iter().enumerate().filter(|(_, permission)| !permission.audit) {
        let matches = condition::permission(permission, terms.guard_paths);
        let denial = (condition::action(permission) == Action::Deny).then(|| name(intention, Some(position)));
        if let Some(own) = &denial {
            let excluded =
                earlier.iter().filter(|(other, _)| other.as_ref().map_or(excludes_allowed, |other| other > own));
            let excluded = excluded.map(|(_, matches)| matches.clone().not());
            conditions.push((position, Expr::all(std::iter::once(matches.clone()).chain(excluded).collect())));
        }
        earlier.push((denial, matches));
    }
    conditions
}

fn name(intention: &Intention, permission: Option<usize>) -> String {
    let peer = if intention.source_peer.is_empty() { String::new() } else { escaped(&intention.source_peer) + "/" };
    let (source, destination) = (escaped(intention.source.as_str()), escaped(intention.destination.as_str()));
    let permission = permission.map(|position| format!("#{position}")).unwrap_or_default();
    format!("{peer}{source}~{destination}{permission}@{}", intention.modify_index)
}

/// Percent-encodes a name, so that it is valid in a header and contains none of the separators of a rule's name.
fn escaped(name: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'*');
    utf8_percent_encode(name, ESCAPED).to_string()
}

impl Authorization {
    /// The name of the rule that denies all calls of a service in a trust domain; `None`: no single rule does.
    #[must_use]
    pub fn rule_that_denies(&self, trust_domain: &str, caller: &ServiceName) -> Option<&str> {
        let includes = |principal: &Principal| principal.includes(&self.trust_domain, trust_domain, caller);
        let mut denials = self.denials.iter().filter(|denial| denial.condition == Expr::Always(true));
        match denials.find(|denial| includes(&denial.principal)) {
            Some(denial) => Some(&denial.name),
            None => (!self.admitted.iter().any(includes)).then_some(DEFAULT_RULE),
        }
    }
}

impl Principal {
    fn includes(&self, own_domain: &str, trust_domain: &str, caller: &ServiceName) -> bool {
        match self {
            Self::Service(name) => own_domain == trust_domain && name == caller,
            Self::AnyBut(others) => own_domain == trust_domain && !others.contains(caller),
            Self::OfPeer(domain, callers) => callers.includes(domain, trust_domain, caller),
        }
    }
}
