//! Grants among the intentions of a destination. They come first, and only allow. This crate has no clock: a grant counts
//! while it is stored, and proxies get its end.

use weft_model::ServiceName;
use weft_model::intention::{GrantId, Intention, Rule};

use super::{Authorization, Expr, Principal, Terms, condition};
use crate::Notice;

/// A compiled grant. Until its end, it allows requests whatever the other rules say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrantRule {
    pub id: GrantId,
    pub principal: Principal,
    pub condition: Expr,
}

/// The grants that allow some requests of `source`, before the [deciding](super::deciding) intention gets the others.
pub(crate) fn partial_grants<'a>(
    intentions: &'a [Intention],
    source: &ServiceName,
) -> impl Iterator<Item = &'a Intention> {
    let grants = intentions.iter().take_while(|intention| intention.grant.is_some());
    grants.filter(|grant| grant.source.covers(source)).take_while(|grant| grant.is_partial_grant())
}

/// The condition for the requests that a grant allows.
pub(super) fn allowed(grant: &Intention, terms: Terms) -> Expr {
    let requests = match &grant.rule {
        _ if grant.is_partial_grant() && !terms.protocol.is_http() => Expr::Always(false),
        Rule::Action(_) => Expr::Always(true),
        Rule::Permissions(permissions) => Expr::any(
            permissions.iter().map(|permission| condition::permission(permission, terms.guard_paths)).collect(),
        ),
    };
    Expr::all([requests].into_iter().chain(grant.jwt.as_ref().map(condition::token)).collect())
}

impl Authorization {
    /// Adds the grants among some intentions.
    pub(super) fn add_grants(&mut self, intentions: &[Intention], terms: Terms) {
        for (grant, id) in intentions.iter().filter_map(|intention| Some((intention, intention.grant.as_deref()?))) {
            let condition = allowed(grant, terms);
            if condition == Expr::Always(false) {
                let reason = "permissions and JWTs need an HTTP protocol; the grant allows no TCP connection";
                self.notices.push(Notice::new(format!("grant {}", id.name), reason));
                continue;
            }
            let principal = if grant.source.is_wildcard() {
                Principal::AnyBut(grant.source.clone(), Vec::new())
            } else {
                Principal::Service(grant.source.clone())
            };
            if !self.admitted.contains(&principal) {
                self.admitted.push(principal.clone());
            }
            self.grants.push(GrantRule { id: id.clone(), principal, condition });
        }
    }
}
