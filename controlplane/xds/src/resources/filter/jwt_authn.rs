//! The filter that verifies JSON Web Tokens. A request without a token passes; the intentions decide whether it needs
//! one. The settings are a resource of their own, because new keys must not close connections.

use std::collections::{BTreeSet, HashMap};

use weft_mesh::plan::{EdgeHttp, EdgeTokens, Inbound, TokenLocation, TokenProvider, Tokens, VerificationKeys};
use weft_proto::envoy::core::{DataSource, TypedExtensionConfig, data_source};
use weft_proto::envoy::filter::http::jwt_authn::jwt_provider::JwksSourceSpecifier;
use weft_proto::envoy::filter::http::jwt_authn::jwt_requirement::RequiresType;
use weft_proto::envoy::filter::http::jwt_authn::requirement_rule::RequirementType;
use weft_proto::envoy::filter::http::jwt_authn::{
    JwtAuthentication, JwtCacheConfig, JwtClaimToHeader, JwtHeader, JwtProvider, JwtRequirement, JwtRequirementAndList,
    JwtRequirementOrList, PerRouteConfig, RequirementRule, per_route_config,
};
use weft_proto::envoy::route::RouteMatch;
use weft_proto::envoy::route::route_match::PathSpecifier;
use weft_proto::google::protobuf::Empty;
use weft_proto::{Any, Name, any};

use super::{FilterSettings, Listener};
use crate::set::Resource;

pub(in crate::resources) const NAME: &str = "envoy.filters.http.jwt_authn";

pub(super) fn config(listener: &Listener<'_>) -> Option<FilterSettings> {
    matches!(
        listener,
        Listener::Inbound(Inbound { has_tokens: true, .. }) | Listener::Edge(EdgeHttp { has_tokens: true, .. })
    )
    .then(|| FilterSettings::Separate { type_urls: vec![JwtAuthentication::type_url()] })
}

/// The key under which the filter offers the claims of a provider's token to the intentions.
pub(super) fn payload_key(provider: &str) -> String {
    format!("jwt_payload_{provider}")
}

/// The settings of the filter.
pub(in crate::resources) fn settings(tokens: &Tokens) -> Resource {
    // Each provider has a requirement of its own: a request may have the tokens of several, and Envoy only removes the
    // headers of providers that it has tried. A request with an invalid token is refused, also if it needs none.
    let of = |requirement| JwtRequirement { requires_type: Some(requirement) };
    let optional = |provider: &TokenProvider| {
        let requirements =
            vec![of(RequiresType::ProviderName(provider.name.clone())), of(RequiresType::AllowMissing(Empty {}))];
        of(RequiresType::RequiresAny(JwtRequirementOrList { requirements }))
    };
    let mut requirements: Vec<_> = tokens.0.iter().map(optional).collect();
    let requirement = match requirements.len() {
        0 | 1 => requirements.pop(),
        _ => Some(of(RequiresType::RequiresAll(JwtRequirementAndList { requirements }))),
    };
    let any_path = RouteMatch { path_specifier: Some(PathSpecifier::Prefix("/".to_owned())), ..RouteMatch::default() };
    let rule =
        RequirementRule { r#match: Some(any_path), requirement_type: requirement.map(RequirementType::Requires) };
    let providers: HashMap<_, _> = tokens.0.iter().map(|one| (one.name.clone(), provider(one))).collect();
    let rules = if providers.is_empty() { Vec::new() } else { vec![rule] };
    let filter = JwtAuthentication { providers, rules, ..JwtAuthentication::default() };
    Resource::of(&TypedExtensionConfig { name: NAME.to_owned(), typed_config: Some(any(&filter)) })
}

/// The settings of the filter on an API gateway. It verifies only the requests of routes that name a requirement.
pub(in crate::resources) fn of_gateway(tokens: &EdgeTokens) -> Resource {
    let providers: HashMap<_, _> = tokens.providers.0.iter().map(|one| (one.name.clone(), provider(one))).collect();
    let of = |requirement| JwtRequirement { requires_type: Some(requirement) };
    let any_of = |names: &BTreeSet<String>| {
        let known = names.iter().filter(|name| providers.contains_key(*name));
        let mut requirements: Vec<_> = known.map(|name| of(RequiresType::ProviderName(name.clone()))).collect();
        match requirements.len() {
            // Without a provider nothing is verified, so the route's RBAC rule refuses every request.
            0 | 1 => requirements.pop().unwrap_or_default(),
            _ => of(RequiresType::RequiresAny(JwtRequirementOrList { requirements })),
        }
    };
    let requirement_map = tokens.choices.iter().map(|names| (requirement_name(names), any_of(names))).collect();
    let filter = JwtAuthentication { providers, requirement_map, ..JwtAuthentication::default() };
    Resource::of(&TypedExtensionConfig { name: NAME.to_owned(), typed_config: Some(any(&filter)) })
}

/// The settings of an API gateway's route that needs a JWT of one of these providers.
pub(in crate::resources) fn of_route(providers: &BTreeSet<String>) -> Any {
    let name = per_route_config::RequirementSpecifier::RequirementName(requirement_name(providers));
    any(&PerRouteConfig { requirement_specifier: Some(name) })
}

fn requirement_name(providers: &BTreeSet<String>) -> String {
    format!("any of {providers:?}")
}

fn provider(spec: &TokenProvider) -> JwtProvider {
    let keys = match &spec.keys {
        VerificationKeys::Set(text) => data_source::Specifier::InlineString(text.clone()),
        VerificationKeys::File(path) => data_source::Specifier::Filename(path.clone()),
    };
    let keys = DataSource { specifier: Some(keys), ..DataSource::default() };
    let header = |(claim, header): &(String, String)| JwtClaimToHeader {
        header_name: header.clone(),
        claim_name: claim.clone(),
        ..JwtClaimToHeader::default()
    };
    let (payload_header, is_padded) = spec.payload_header.clone().unwrap_or_default();
    let mut provider = JwtProvider {
        issuer: spec.issuer.clone(),
        audiences: spec.audiences.clone(),
        // Without this, a token that never expires would be valid.
        require_expiration: true,
        clock_skew_seconds: u32::try_from(spec.clock_skew).unwrap_or(u32::MAX),
        forward: spec.is_forwarded,
        forward_payload_header: payload_header,
        pad_forward_payload_header: is_padded,
        payload_in_metadata: payload_key(&spec.name),
        claim_to_headers: spec.claim_headers.iter().map(header).collect(),
        jwt_cache_config: (spec.cache_size > 0)
            .then(|| JwtCacheConfig { jwt_cache_size: spec.cache_size, ..JwtCacheConfig::default() }),
        jwks_source_specifier: Some(JwksSourceSpecifier::LocalJwks(keys)),
        ..JwtProvider::default()
    };
    for location in &spec.locations {
        match location {
            TokenLocation::Header { name, prefix } => {
                provider.from_headers.push(JwtHeader { name: name.clone(), value_prefix: prefix.clone() });
            }
            TokenLocation::QueryParameter(name) => provider.from_params.push(name.clone()),
            TokenLocation::Cookie(name) => provider.from_cookies.push(name.clone()),
        }
    }
    if spec.locations.is_empty() {
        provider.from_headers.push(JwtHeader { name: "authorization".to_owned(), value_prefix: "Bearer ".to_owned() });
    }
    provider
}
