//! The verification of JSON Web Tokens, with the semantics of Envoy's filter `jwt_authn`. A request without a token
//! passes; the RBAC rules decide whether it needs one. Only a route of an API gateway requires a token itself.
//!
//! A token in a location that several providers have must be valid for one of them, and has the claims of each provider
//! for which it is valid. A header with claims comes from the first provider and location with valid tokens. For Envoy, the
//! control plane writes both rules out as requirements.

mod location;
mod provider;
mod reserved;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;
use weft_proto::envoy::filter::http::jwt_authn::jwt_requirement::RequiresType;
use weft_proto::envoy::filter::http::jwt_authn::requirement_rule::RequirementType;
use weft_proto::envoy::filter::http::jwt_authn::{JwtAuthentication, JwtRequirement};
use weft_proto::envoy::route::route_match::PathSpecifier;

use crate::decode::Fault;
use crate::decode::refuse::only;
use crate::matcher::RequestAttributes;
use location::Location;
use provider::{Provider, VerifiedToken};
pub(crate) use reserved::ReservedHeaders;

#[derive(Debug)]
pub(crate) struct Tokens {
    providers: Vec<Provider>,
    /// The order in which tokens are verified.
    steps: Vec<Step>,
    /// The headers in which the application receives claims. Clients cannot set them.
    own_headers: Vec<String>,
    /// A request needs a valid token of one provider, as on a route of a gateway.
    is_required: bool,
}

/// Locations whose tokens all have to be valid for one of some providers.
#[derive(Debug)]
struct Step {
    locations: Vec<Location>,
    /// Positions in [`Tokens::providers`].
    providers: Vec<usize>,
}

/// A token as it appears in a request, before it is verified.
struct PresentedToken<'a> {
    location: &'a Location,
    text: String,
}

/// Collects the tokens that a request has in these locations.
fn presented_tokens<'a>(
    locations: impl Iterator<Item = &'a Location>,
    request: &dyn RequestAttributes,
) -> Vec<PresentedToken<'a>> {
    let mut tokens = Vec::new();
    for location in locations {
        tokens.extend(location.tokens(request).into_iter().map(|text| PresentedToken { location, text }));
    }
    tokens
}

/// The valid tokens of a request.
#[derive(Default)]
pub(crate) struct ValidTokens {
    /// The tokens in the order of their verification.
    tokens: Vec<Arc<VerifiedToken>>,
    /// The headers with claims for the application.
    headers: Vec<(String, String)>,
    /// The locations of the tokens that the application does not receive. Cookies stay, as in Envoy.
    removed: Vec<Location>,
}

/// Why a token is refused: the status and the text of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InvalidToken {
    pub(crate) status: u16,
    pub(crate) text: &'static str,
}

impl Tokens {
    /// Reads the JWT filter of a sidecar: one rule for all paths, in which each provider's token is optional.
    pub(crate) fn read(wire: &JwtAuthentication, faults: &mut BTreeSet<Fault>) -> Result<Self, Fault> {
        only!(wire, reads[providers, rules], ignores[stat_prefix]);
        let [rule] = wire.rules.as_slice() else { return Err("expected one rule for JWTs".to_owned()) };
        let path = rule.r#match.as_ref().and_then(|wanted| wanted.path_specifier.as_ref());
        if !matches!(path, Some(PathSpecifier::Prefix(prefix)) if prefix == "/") {
            return Err("the rule for JWTs has to match all paths".to_owned());
        }
        let Some(RequirementType::Requires(requirement)) = &rule.requirement_type else {
            return Err("the rule for JWTs has no requirement".to_owned());
        };

        let requirements = match &requirement.requires_type {
            Some(RequiresType::RequiresAll(list)) => list.requirements.as_slice(),
            _ => std::slice::from_ref(requirement),
        };
        let provider = |requirement| {
            let name = optional_provider(requirement).ok_or("a JWT has to be optional")?;
            let provider = wire.providers.get(name).ok_or_else(|| format!("the JWT provider {name} is missing"))?;
            Provider::read(name, provider, faults).map_err(|fault| format!("JWT provider {name}: {fault}"))
        };
        let providers = requirements.iter().map(provider).collect::<Result<Vec<_>, Fault>>()?;

        let own_headers = providers.iter().flat_map(Provider::own_headers).cloned().collect();
        Ok(Self { own_headers, steps: steps(&providers), providers, is_required: false })
    }

    /// Reads the requirements that the routes of a gateway name. A provider that cannot be read verifies no token, and
    /// affects no other route. `faults` gets the reason.
    pub(crate) fn read_requirements(
        wire: &JwtAuthentication,
        faults: &mut BTreeSet<Fault>,
    ) -> Result<BTreeMap<String, Self>, Fault> {
        only!(wire, reads[providers, requirement_map], ignores[stat_prefix]);

        let mut by_name = BTreeMap::new();
        for (name, requirement) in &wire.requirement_map {
            by_name.insert(name.clone(), Self::read_requirement(wire, requirement, faults)?);
        }
        Ok(by_name)
    }

    /// Reads one requirement: a valid token of any of the named providers, or nothing if it names none.
    ///
    /// A provider with invalid settings is added to `faults` and skipped. A token is still required, so if no provider
    /// is left, every request is refused.
    fn read_requirement(
        wire: &JwtAuthentication,
        requirement: &JwtRequirement,
        faults: &mut BTreeSet<Fault>,
    ) -> Result<Self, Fault> {
        let choices = match &requirement.requires_type {
            Some(RequiresType::RequiresAny(any)) => any.requirements.as_slice(),
            Some(_) => std::slice::from_ref(requirement),
            None => &[],
        };

        let mut providers = Vec::new();
        let mut own_headers = Vec::new();
        for choice in choices {
            let Some(RequiresType::ProviderName(name)) = &choice.requires_type else {
                return Err("a route can only require a JWT of one of some providers".to_owned());
            };
            let provider = wire.providers.get(name).ok_or_else(|| format!("the JWT provider {name} is missing"))?;
            match Provider::read(name, provider, faults) {
                Ok(provider) => providers.push(provider),
                Err(fault) => {
                    faults.insert(format!("JWT provider {name}: {fault}"));
                }
            }

            // Clients must not set a provider's headers, even if the provider cannot be read.
            own_headers.extend(provider.claim_to_headers.iter().map(|claim| claim.header_name.clone()));
            own_headers.push(provider.forward_payload_header.clone());
        }
        Ok(Self { own_headers, steps: Vec::new(), providers, is_required: !choices.is_empty() })
    }

    /// Finds the first provider for which the request has tokens, all of them valid.
    fn verify_any(&self, request: &dyn RequestAttributes, now: i64) -> Result<ValidTokens, InvalidToken> {
        let mut failure = InvalidToken::MISSING;
        for provider in &self.providers {
            let presented = presented_tokens(provider.locations.iter(), request);
            if presented.is_empty() {
                continue;
            }

            let mut valid = ValidTokens::default();
            if let Err(error) = valid.take(provider, &presented, &[], now) {
                // "Unknown issuer" must not hide the more specific error of another provider.
                if error != InvalidToken::UNKNOWN_ISSUER || failure == InvalidToken::MISSING {
                    failure = error;
                }
                continue;
            }

            if !provider.is_forwarded {
                valid.removed.extend(presented.iter().map(|token| token.location.clone()));
            }
            return Ok(valid);
        }
        Err(failure)
    }

    /// Whether only this proxy may set the request header with this name.
    pub(crate) fn owns(&self, header: &str) -> bool {
        self.own_headers.iter().any(|name| name.eq_ignore_ascii_case(header))
    }

    /// Verifies the tokens of a request, and collects their claims and headers. Unless a token is required, a request
    /// without one passes. `now` is the time in seconds since 1970.
    ///
    /// # Errors
    /// A required token is missing, or no provider accepts the presented tokens.
    pub(crate) fn verify(&self, request: &dyn RequestAttributes, now: i64) -> Result<ValidTokens, InvalidToken> {
        if self.is_required {
            return self.verify_any(request, now);
        }

        let mut valid = ValidTokens::default();
        // A header with claims keeps the value from the first provider that had valid tokens.
        let mut settled_headers = Vec::new();
        // A step is a set of token locations (headers, query parameters, cookies) with the providers that read them.
        for step in &self.steps {
            // Skip the headers that only the proxy may set, and those that an earlier step has removed.
            let is_hidden = |name: &str| self.owns(name) || valid.removes(name);
            let locations = step.locations.iter().filter(|location| !location.header().is_some_and(is_hidden));
            let presented = presented_tokens(locations, request);

            // One provider has to accept all of these tokens. Later ones can still add their claims.
            let mut accepted_by = Err(InvalidToken::UNKNOWN_ISSUER);
            for provider in step.providers.iter().map(|position| &self.providers[*position]) {
                let count_before = valid.tokens.len();
                let result = valid.take(provider, &presented, &settled_headers, now);
                if result.is_ok() && !presented.is_empty() {
                    settled_headers.extend(provider.own_headers());
                }
                if accepted_by.is_err() && result != Err(InvalidToken::UNKNOWN_ISSUER) {
                    accepted_by = result.map(|()| provider);
                }

                // Envoy removes a location with its first valid token, so later providers find none of its tokens.
                let removes_location = !provider.is_forwarded && !step.locations.iter().all(Location::is_cookie);
                let has_valid_token = valid.tokens.len() > count_before;
                if accepted_by.is_err() && removes_location && has_valid_token {
                    break;
                }
            }

            let provider = accepted_by?;
            if !provider.is_forwarded {
                valid.removed.extend(presented.iter().map(|token| token.location.clone()));
            }
        }
        Ok(valid)
    }
}

/// One step for the locations that only one provider has, and then one for each location that several have.
fn steps(providers: &[Provider]) -> Vec<Step> {
    let mut users: BTreeMap<&Location, Vec<usize>> = BTreeMap::new();
    for (position, provider) in providers.iter().enumerate() {
        for location in &provider.locations {
            users.entry(location).or_default().push(position);
        }
    }

    let exclusive = (0..providers.len()).map(|position| {
        let locations = users.iter().filter(|(_, users)| **users == [position]);
        Step { locations: locations.map(|(location, _)| (*location).clone()).collect(), providers: vec![position] }
    });
    let shared = users.iter().filter(|(_, users)| users.len() > 1);
    let shared =
        shared.map(|(location, users)| Step { locations: vec![(*location).clone()], providers: users.clone() });
    exclusive.filter(|step| !step.locations.is_empty()).chain(shared).collect()
}

/// The provider of an optional token.
fn optional_provider(requirement: &JwtRequirement) -> Option<&str> {
    let Some(RequiresType::RequiresAny(any)) = &requirement.requires_type else { return None };
    match any.requirements.as_slice() {
        [
            JwtRequirement { requires_type: Some(RequiresType::ProviderName(name)), .. },
            JwtRequirement { requires_type: Some(RequiresType::AllowMissing(_)), .. },
        ] => Some(name),
        _ => None,
    }
}

impl InvalidToken {
    const MISSING: Self = Self::unauthorized("Jwt is missing");
    const UNKNOWN_ISSUER: Self = Self::unauthorized("Jwt issuer is not configured");
    pub(crate) const UNKNOWN_KEY: Self = Self::unauthorized("Jwt verification fails");

    const fn unauthorized(text: &'static str) -> Self {
        Self { status: 401, text }
    }
}

impl ValidTokens {
    /// Adds the tokens of a provider, and its headers except the `settled` ones. Like Envoy, it begins with the last token,
    /// and ends with the first one that is not valid.
    fn take(
        &mut self,
        provider: &Provider,
        presented: &[PresentedToken<'_>],
        settled: &[&String],
        now: i64,
    ) -> Result<(), InvalidToken> {
        self.headers
            .retain(|(name, _)| settled.contains(&name) || !provider.own_headers().any(|header| header == name));
        for PresentedToken { text, .. } in presented.iter().rev() {
            let token = provider.check(text, now)?;
            self.headers.extend(token.headers.iter().filter(|(name, _)| !settled.contains(&name)).cloned());
            self.tokens.push(token);
        }
        Ok(())
    }

    /// The claim at this path, whose first element is the name of the provider's payload. Of several tokens of a provider,
    /// the one that was verified last counts.
    pub(crate) fn claim(&self, path: &[String]) -> Option<&Value> {
        let (payload, names) = path.split_first()?;
        let token = self.tokens.iter().rfind(|token| token.payload == *payload)?;
        // Without a name, the path only asks whether there is a token.
        let Some((first, rest)) = names.split_first() else { return Some(&Value::Bool(true)) };
        rest.iter().try_fold(token.claims.get(first)?, |claims, name| claims.get(name))
    }

    /// Whether the application does not receive the request header with this name.
    pub(crate) fn removes(&self, header: &str) -> bool {
        self.removed.iter().filter_map(Location::header).any(|removed| removed.eq_ignore_ascii_case(header))
    }

    /// A request target without the query parameters that have tokens; `None`: the target stays as it is.
    pub(crate) fn target(&self, target: &str) -> Option<String> {
        location::without_parameters(target, &self.removed)
    }

    /// The headers with claims for the application.
    pub(crate) fn headers(&self) -> impl Iterator<Item = &(String, String)> {
        self.headers.iter()
    }
}
