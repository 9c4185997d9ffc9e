//! Compiles intentions into rules that do not depend on their order, as Envoy's RBAC filter needs them.
//!
//! Only callers whose action differs from the default policy are listed. Each rule excludes the requests that
//! intentions of higher precedence or earlier permissions decide, so that it is correct on its own.

use std::collections::BTreeSet;

use weft_model::ServiceName;
use weft_model::intention::{Action, DefaultPolicy, Intention, Permission, Rule};
use weft_model::mutant::{Mutant, active};
use weft_model::names::WILDCARD;
use weft_model::re2;

use super::expr::Expr;
use super::{Authorization, Layer7, Principal, Terms, condition, denial};
use crate::Notice;

/// The limit of the product of the numbers of permissions with each action, up to which each rule has exclusions of its own.
const FLAT_EXCLUSIONS_MAX: usize = 256;

/// Compiles the intentions of one destination into authorization rules. `intentions` must be sorted by precedence.
#[must_use]
pub fn compile(intentions: &[Intention], terms: Terms, trust_domain: &str) -> Authorization {
    compile_for(&WILDCARD.into(), intentions, terms, trust_domain)
}

/// Compiles the intentions of one destination, sorted by precedence. The default policy applies to the callers that the
/// wildcard `any` covers, which may include other namespaces than `default`.
///
/// The result has the RBAC rules, the named denials that explain a refusal, and the callers that may connect at all
/// (`admitted`). Grants, which allow calls for a limited time, override all other rules.
pub(super) fn compile_for(
    any: &ServiceName,
    intentions: &[Intention],
    terms: Terms,
    trust_domain: &str,
) -> Authorization {
    let terms = match intentions {
        [] if active(Mutant::AllowWithoutIntentions) => Terms { default: DefaultPolicy::Allow, ..terms },
        _ => terms,
    };

    // The rules list only the exceptions from the default policy.
    let listed = match terms.default {
        DefaultPolicy::Deny => Action::Allow,
        DefaultPolicy::Allow => Action::Deny,
    };
    let mut compiled = Authorization {
        listed,
        layer4: Vec::new(),
        layer7: Vec::new(),
        grants: Vec::new(),
        denials: Vec::new(),
        trust_domain: trust_domain.to_owned(),
        domain_alias: None,
        refused_domain: None,
        peer_domains: Vec::new(),
        any_caller: any.clone(),
        admitted: Vec::new(),
        refuse_underscores: refuse_underscores(intentions),
        audit: None,
        trial: None,
        revoked: crate::revoked::Revoked::default(),
        notices: Vec::new(),
    };

    // The first intention that covers a caller decides, so each rule excludes the sources that are already decided.
    let mut decided = BTreeSet::new();
    let mut refused = BTreeSet::new();
    let mut wildcards = Vec::<&ServiceName>::new();
    for intention in intentions {
        let source = &intention.source;

        // Grants are added at the end. An implied intention is a generated deny rule that extends a restricting `*`
        // intention to other namespaces; skip it if `any` does not cover its source.
        if intention.grant.is_some() || (intention.is_implied() && !any.covers(source)) {
            continue;
        }
        if decided.contains(source) || wildcards.iter().any(|wildcard| wildcard.covers(source)) {
            continue;
        }

        // A caller may connect if some of its calls can be allowed. JWTs and permissions need HTTP.
        let admits = match &intention.rule {
            Rule::Action(action) => *action == Action::Allow && (intention.jwt.is_none() || terms.protocol.is_http()),
            Rule::Permissions(_) => terms.protocol.is_http(),
        };
        if admits {
            compiled.admit(source, &refused);
        } else {
            refused.insert(source.clone());
        }

        compiled.add(principal(source, &decided), intention, terms);
        decided.insert(source.clone());
        if source.is_wildcard() {
            wildcards.push(source);
        }
    }

    // The default policy admits the remaining callers, unless a wildcard has decided about all of them.
    if terms.default == DefaultPolicy::Allow && !wildcards.iter().any(|wildcard| wildcard.covers(any)) {
        compiled.admit(any, &refused);
    }

    compiled.add_grants(intentions, terms);
    compiled
}

/// The callers that a source stands for, except `others`.
fn principal(source: &ServiceName, others: &BTreeSet<ServiceName>) -> Principal {
    if !source.is_wildcard() {
        return Principal::Service(source.clone());
    }
    let others = others.iter().filter(|name| source.covers(name));
    let wildcards = Vec::from_iter(others.clone().filter(|name| name.is_wildcard()));
    let needed = others.filter(|name| name.is_wildcard() || !wildcards.iter().any(|wildcard| wildcard.covers(name)));
    Principal::AnyBut(source.clone(), needed.cloned().collect())
}

/// Whether proxies can reject requests with underscores in header names: some permissions of the intentions match
/// headers, and none of these header names has an underscore.
pub(super) fn refuse_underscores(intentions: &[Intention]) -> bool {
    let mut names = header_names(intentions).peekable();
    names.peek().is_some() && !names.any(|name| name.contains('_'))
}

/// The names of the headers that permissions match. Those of grants do not count: a grant must not change a listener.
pub(super) fn header_names(intentions: &[Intention]) -> impl Iterator<Item = &String> {
    let permissions =
        intentions.iter().filter(|intention| intention.grant.is_none()).filter_map(|intention| match &intention.rule {
            Rule::Permissions(permissions) => Some(permissions),
            Rule::Action(_) => None,
        });
    let headers = permissions.flatten().filter_map(|permission| permission.http.as_ref()).flat_map(|http| &http.header);
    headers.map(|header| &header.name)
}

impl Authorization {
    /// Lets callers connect, except the refused ones among them.
    fn admit(&mut self, callers: &ServiceName, refused: &BTreeSet<ServiceName>) {
        if callers.is_wildcard() {
            let excluded = Vec::from_iter(refused.iter().filter(|name| name.is_wildcard()));
            let includes =
                |name: &ServiceName| callers.covers(name) && !excluded.iter().any(|wildcard| wildcard.covers(name));
            self.admitted.retain(
                |known| !matches!(known, Principal::Service(name) | Principal::AnyBut(name, _) if includes(name)),
            );
        }
        self.admitted.push(principal(callers, refused));
    }

    /// Adds the rules of one intention, which decides about the callers in `principal`. An intention that needs HTTP
    /// denies all connections to a TCP service.
    fn add(&mut self, principal: Principal, intention: &Intention, terms: Terms) {
        self.denials.extend(denial::of(intention, &principal, terms));

        let is_http = terms.protocol.is_http();
        let token = intention.jwt.as_ref().map(condition::token);
        match (&intention.rule, token) {
            (Rule::Action(Action::Allow), Some(token)) if is_http => {
                let rule = if self.listed == Action::Allow { token } else { token.not() };
                self.layer7.push(Layer7 { principal, rules: vec![rule] });
            }
            (Rule::Action(Action::Allow), Some(_)) => {
                let reason = "a JWT needs an HTTP protocol; the intention denies all connections";
                self.add_notice(intention, reason.to_owned());
                self.add_layer4(principal, Action::Deny);
            }
            (Rule::Action(action), _) => self.add_layer4(principal, *action),
            (Rule::Permissions(permissions), token) if is_http => {
                self.check_patterns(permissions, intention);
                self.add_layer7(principal, rules(permissions, self.listed, terms.guard_paths), token);
            }
            (Rule::Permissions(_), _) => {
                let reason = format!(
                    "permissions need an HTTP protocol, but the service uses {}; the intention denies all connections",
                    terms.protocol.as_str()
                );
                self.add_notice(intention, reason);
                self.add_layer4(principal, Action::Deny);
            }
        }
    }

    /// Adds rules for the requests of some callers. With `token`, requests without that JWT are denied.
    fn add_layer7(&mut self, principal: Principal, mut rules: Vec<Expr>, token: Option<Expr>) {
        match (token, self.listed) {
            (None, _) => {}
            (Some(token), Action::Allow) => {
                for rule in &mut rules {
                    *rule = Expr::all(vec![rule.clone(), token.clone()]);
                }
            }
            (Some(token), Action::Deny) => rules.push(token.not()),
        }

        if !rules.is_empty() {
            self.layer7.push(Layer7 { principal, rules });
        }
    }

    fn add_layer4(&mut self, principal: Principal, action: Action) {
        if action == self.listed {
            self.layer4.push(principal);
        }
    }

    fn check_patterns(&mut self, permissions: &[Permission], intention: &Intention) {
        for http in permissions.iter().filter_map(|permission| permission.http.as_ref()) {
            let patterns = http.header.iter().map(|header| &header.regex).chain([&http.path_regex]);
            for pattern in patterns.filter(|pattern| !pattern.is_empty() && re2::translate(pattern).is_none()) {
                self.add_notice(
                    intention,
                    format!(
                        "proxies do not support the regular expression {pattern:?}; it always matches in permissions \
                         that deny, and never in permissions that allow"
                    ),
                );
            }
        }
    }

    fn add_notice(&mut self, intention: &Intention, reason: String) {
        self.notices.push(Notice::new(super::about(&intention.source, &intention.destination), reason));
    }
}

/// The conditions of those permissions of an intention whose action is `listed`. Each condition excludes the requests
/// that an earlier permission with the other action matches.
pub(super) fn rules(permissions: &[Permission], listed: Action, guard_paths: bool) -> Vec<Expr> {
    let is_other = |permission: &&Permission| !permission.audit && condition::action(permission) != listed;
    if let Some((first, second)) = halves(permissions, listed) {
        let decided = first.iter().filter(is_other).map(|permission| condition::permission(permission, guard_paths));
        let later = Expr::all(vec![Expr::any(decided.collect()).not(), Expr::any(rules(second, listed, guard_paths))]);
        let mut joined = rules(first, listed, guard_paths);
        joined.extend(Some(later).filter(|later| *later != Expr::Always(false)));
        return joined;
    }

    let mut rules = Vec::new();
    let mut decided: Vec<Expr> = Vec::new();
    for permission in permissions.iter().filter(|permission| !permission.audit) {
        let matches = condition::permission(permission, guard_paths);
        if condition::action(permission) == listed {
            let others = decided.iter().cloned().map(Expr::not);
            rules.push(Expr::all(std::iter::once(matches).chain(others).collect()));
        } else {
            decided.push(matches);
        }
    }
    rules.retain(|rule| *rule != Expr::Always(false));
    rules
}

/// Splits a long list of permissions. The rules of the second half share one exclusion, so the size is n log n, and the
/// depth log n.
pub(super) fn halves(permissions: &[Permission], listed: Action) -> Option<(&[Permission], &[Permission])> {
    let others =
        permissions.iter().filter(|permission| !permission.audit && condition::action(permission) != listed).count();
    (others * (permissions.len() - others) > FLAT_EXCLUSIONS_MAX).then(|| permissions.split_at(permissions.len() / 2))
}
