//! The JWTs that the routes of an API gateway require, merged from a listener's `Override`, the route's filters and the
//! listener's `Default`.

use std::fmt;

use weft_model::config_entry::{ApiGatewayListener, ApiGatewayPolicy, HttpRouteRule};
use weft_model::intention::{JwtRequirement, RequiredClaim};

use crate::authz::Expr;

/// The requirement that a request has a JWT of one of these providers, with its claims.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenRequirement(Vec<(String, Claims)>);

/// The paths of claims, each with its required value.
type Claims = Vec<(Vec<String>, String)>;

impl TokenRequirement {
    /// The requirement of a config entry; `None` if it names no provider.
    pub(super) fn of(requirement: Option<&JwtRequirement>) -> Option<Self> {
        let providers = requirement?.providers.iter().map(|provider| {
            let claims = provider.verify_claims.iter().map(|claim| (claim.path.clone(), claim.value.clone()));
            (provider.name.clone(), claims.collect())
        });
        Some(Self(providers.collect())).filter(|requirement| !requirement.0.is_empty())
    }

    /// The requirements that the requests of a rule have to meet on a listener, all of them.
    pub(crate) fn of_rule(listener: &ApiGatewayListener, rule: &HttpRouteRule) -> Vec<Self> {
        let of_policy = |policy: &Option<ApiGatewayPolicy>| Self::of(policy.as_ref()?.jwt.as_ref());
        let filters = std::iter::once(&rule.filters).chain(rule.services.iter().map(|service| &service.filters));
        let own = filters.filter_map(|filters| Self::of(filters.jwt.as_ref())).collect();
        Self::merged(of_policy(&listener.overrides), own, of_policy(&listener.default))
    }

    /// Claims on different paths all hold. On the same path, `overrides` takes precedence over `of_route`, and that over
    /// `default`.
    fn merged(overrides: Option<Self>, of_route: Vec<Self>, default: Option<Self>) -> Vec<Self> {
        let with_defaults = |required: Vec<Self>| match &default {
            Some(default) if required.is_empty() => vec![default.clone()],
            Some(default) => required.iter().map(|token| token.with_defaults(default, &required)).collect(),
            None => required,
        };
        let lower = with_defaults(of_route);
        match overrides {
            Some(overrides) if lower.is_empty() => vec![overrides],
            // `overrides` can bring providers whose default claims are not in `lower`.
            Some(overrides) => with_defaults(lower.iter().map(|lower| overrides.over(lower)).collect()),
            None => lower,
        }
    }

    /// Adds the default claims of the same provider, on the paths that neither this requirement nor one of `all` sets.
    fn with_defaults(&self, default: &Self, all: &[Self]) -> Self {
        let mut providers = Vec::new();
        for (name, claims) in &self.0 {
            let set: Claims = all.iter().flat_map(|other| other.always_set(name)).chain(claims).cloned().collect();
            let merged = default.claims_of(name).map(|more| (name.clone(), extended(claims, more, &set)));
            let merged: Vec<_> = merged.collect();
            providers.extend(if merged.is_empty() { vec![(name.clone(), claims.clone())] } else { merged });
        }
        providers.dedup();
        Self(providers)
    }

    /// The claims of a provider on the paths that each of its alternatives sets.
    fn always_set(&self, provider: &str) -> impl Iterator<Item = &(Vec<String>, String)> {
        let has = |claims: &Claims, path: &[String]| claims.iter().any(|(other, _)| other == path);
        let claims = self.claims_of(provider).flatten();
        claims.filter(move |(path, _)| self.claims_of(provider).all(|alternative| has(alternative, path)))
    }

    /// Keeps the providers that both requirements accept. If they have none in common, these providers replace those of
    /// `lower`, whose claims still hold: no choice of a provider opens a route to a token without the route's claims.
    fn over(&self, lower: &Self) -> Self {
        let has_common = self.providers().any(|name| lower.claims_of(name).next().is_some());
        let merged = self.0.iter().flat_map(|(name, claims)| {
            let fitting = lower.0.iter().filter(move |(other, _)| !has_common || other == name);
            fitting.map(move |(_, more)| (name.clone(), extended(claims, more, claims)))
        });
        Self(merged.collect())
    }

    fn claims_of(&self, provider: &str) -> impl Iterator<Item = &Claims> {
        self.0.iter().filter(move |(name, _)| name == provider).map(|(_, claims)| claims)
    }

    pub(super) fn providers(&self) -> impl Iterator<Item = &String> {
        self.0.iter().map(|(name, _)| name)
    }

    /// The condition for the verified JWTs of a request.
    pub(super) fn condition(&self) -> Expr {
        let provider = |(name, claims): &(String, Claims)| {
            let claims = claims.iter().cloned().map(|(path, value)| Some(RequiredClaim { path, value }));
            Expr::All(claims.chain([None]).map(|claim| Expr::Token { provider: name.clone(), claim }).collect())
        };
        Expr::Any(self.0.iter().map(provider).collect())
    }
}

impl fmt::Display for TokenRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, (name, claims)) in self.0.iter().enumerate() {
            write!(f, "{} {name}", if position == 0 { "JWT of" } else { " or of" })?;
            for (position, (path, value)) in claims.iter().enumerate() {
                write!(f, " {} {} = {value:?}", if position == 0 { "with" } else { "and" }, path.join("."))?;
            }
        }
        Ok(())
    }
}

/// `claims`, and those of `more` whose path is not in `set`.
fn extended(claims: &Claims, more: &Claims, set: &Claims) -> Claims {
    let more = more.iter().filter(|(path, _)| set.iter().all(|(other, _)| other != path));
    claims.iter().chain(more).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads `provider claim=value … | provider …`; `None` for the empty text.
    fn requirement(text: &str) -> Option<TokenRequirement> {
        let provider = |text: &str| {
            let mut words = text.split_whitespace();
            let name = words.next()?.to_owned();
            let claims = words.filter_map(|claim| claim.split_once('='));
            Some((name, claims.map(|(path, value)| (vec![path.to_owned()], value.to_owned())).collect()))
        };
        text.split('|').map(provider).collect::<Option<_>>().map(TokenRequirement)
    }

    #[test]
    fn claims_on_different_paths_all_hold() {
        let all = |text: &str| Vec::from_iter(text.split('&').filter_map(requirement));
        for (overrides, of_route, default, wanted) in [
            ("", "", "", ""),
            ("a aud=x", "", "", "a aud=x"),
            ("a aud=x", "", "a role=user", "a aud=x role=user"),
            ("a aud=x", "a role=admin", "a role=user", "a aud=x role=admin"),
            ("a role=root", "a role=admin team=t", "", "a role=root team=t"),
            ("", "a role=admin", "a role=user team=t", "a role=admin team=t"),
            ("", "b role=admin", "a team=t", "b role=admin"),
            ("", "a role=admin & a team=t", "a role=user", "a role=admin & a team=t"),
            ("a aud=x | b", "a role=admin", "", "a aud=x role=admin"),
            ("a aud=x", "b role=admin", "", "a aud=x role=admin"),
            ("a aud=x", "b role=admin", "a team=t", "a aud=x role=admin team=t"),
            ("", "a role=admin | a team=t", "a role=user", "a role=admin | a team=t role=user"),
            ("a aud=x", "a role=admin | a role=ops", "", "a aud=x role=admin | a aud=x role=ops"),
        ] {
            let merged = TokenRequirement::merged(requirement(overrides), all(of_route), requirement(default));
            assert_eq!(merged, all(wanted), "{overrides:?} over {of_route:?} over {default:?}");
        }
    }
}
