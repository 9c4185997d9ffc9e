//! The filter that verifies JSON Web Tokens. A request without a token passes; the intentions decide whether it needs
//! one. The settings are a resource of their own, because new keys must not close connections.

use std::collections::{BTreeMap, BTreeSet, HashMap};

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
use weft_proto::message;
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

/// A provider with some of its locations: all those that no other provider has, or one that others have too.
struct Unit {
    name: String,
    provider: JwtProvider,
    /// The position of the location among the shared ones.
    shared: Option<usize>,
}

/// The providers of the filter, and the requirements that each request has to meet, in order.
#[derive(Default)]
struct Verification {
    providers: HashMap<String, JwtProvider>,
    requirements: Vec<JwtRequirement>,
}

impl Verification {
    /// Adds named providers, and requires a token of one of them, or else `otherwise`.
    fn require(&mut self, choices: Vec<(String, JwtProvider)>, otherwise: fn(Empty) -> RequiresType) {
        self.requirements.push(one_of(choices.iter().map(|(name, _)| name.clone()), otherwise(Empty::default())));
        self.providers.extend(choices);
    }

    /// The filter that applies all requirements to all paths.
    fn into_filter(self) -> JwtAuthentication {
        let Self { providers, mut requirements } = self;
        let requirement = if requirements.len() > 1 {
            let requires_all = RequiresType::RequiresAll(message!(JwtRequirementAndList { requirements }));
            Some(message!(JwtRequirement { requires_type: Some(requires_all) }))
        } else {
            requirements.pop()
        };

        let any_path = message!(RouteMatch { path_specifier: Some(PathSpecifier::Prefix("/".to_owned())) });
        let rule = message!(RequirementRule {
            r#match: Some(any_path),
            requirement_type: requirement.map(RequirementType::Requires),
        });
        let rules = if providers.is_empty() { Vec::new() } else { vec![rule] };
        message!(JwtAuthentication { providers, rules })
    }
}

/// The settings of the filter on a public listener: requests may lack tokens, but invalid tokens are refused. Providers
/// that share a claim header or a token location need extra requirements, so that they do not undo each other's work.
pub(in crate::resources) fn settings(tokens: &Tokens) -> Resource {
    // The built-in proxy finds shared locations and headers itself, and its version 0.1.0 would reject their requirements.
    let is_built_in = tokens.0.iter().any(|spec| spec.is_for_built_in_proxy);
    let shared = if is_built_in { BTreeMap::new() } else { shared_locations(tokens) };
    // A unit is a provider restricted to some of its token locations: all that only it uses, or one shared location.
    let units = units(tokens, &shared);
    let headers_by_setters = if is_built_in { BTreeMap::new() } else { shared_headers(&units) };
    let mut verification = Verification::default();

    // Envoy removes the claim headers of each provider that it tries, also if another provider has just set them. So the
    // first unit with a valid token sets a shared header, and no other one is tried for it.
    for (position, (setters, headers)) in headers_by_setters.iter().enumerate() {
        let setter = |unit: &Unit| {
            let provider = with_headers(&unit.provider, |name| headers.contains(name));
            let provider = message!(JwtProvider { forward: true, payload_in_metadata: String::new(), ..provider });
            (format!("{}*headers{position}", unit.name), provider)
        };
        verification
            .require(setters.iter().map(|unit| setter(&units[*unit])).collect(), RequiresType::AllowMissingOrFailed);
    }

    let without_shared_headers = |unit: &Unit| {
        with_headers(&unit.provider, |name| !headers_by_setters.values().any(|headers| headers.contains(name)))
    };
    // Each provider has a requirement of its own: a request may have the tokens of several, and Envoy only removes the
    // headers of providers that it has tried. A request with an invalid token is refused, also if it needs none.
    for unit in units.iter().filter(|unit| unit.shared.is_none()) {
        verification.require(vec![(unit.name.clone(), without_shared_headers(unit))], RequiresType::AllowMissing);
    }

    // Such a requirement would refuse the tokens of other providers in a shared location. There, each provider first takes
    // the claims of a token that is valid for it. Then one of them has to accept the token, and removes it.
    for position in 0..shared.len() {
        let sharing = || units.iter().filter(move |unit| unit.shared == Some(position));
        for unit in sharing() {
            let claims = (
                format!("{}*claims", unit.name),
                message!(JwtProvider { forward: true, ..without_shared_headers(unit) }),
            );
            verification.require(vec![claims], RequiresType::AllowMissingOrFailed);
        }
        let check = |unit: &Unit| {
            let provider =
                message!(JwtProvider { payload_in_metadata: String::new(), ..with_headers(&unit.provider, |_| false) });
            (unit.name.clone(), provider)
        };
        verification.require(sharing().map(check).collect(), RequiresType::AllowMissing);
    }

    let filter = verification.into_filter();
    Resource::of(&message!(TypedExtensionConfig { name: NAME.to_owned(), typed_config: Some(any(&filter)) }))
}

/// The units of all providers, in the order in which their tokens are verified. No provider has `*` in its name.
fn units(tokens: &Tokens, shared: &BTreeMap<TokenLocation, Vec<&TokenProvider>>) -> Vec<Unit> {
    let mut units = Vec::new();
    for spec in &tokens.0 {
        let mut exclusive = locations(spec);
        exclusive.retain(|location| !shared.contains_key(location));
        if !exclusive.is_empty() {
            units.push(Unit { name: spec.name.clone(), provider: provider(spec, &exclusive), shared: None });
        }
    }
    for (position, (location, specs)) in shared.iter().enumerate() {
        units.extend(specs.iter().map(|spec| Unit {
            name: format!("{}*{position}", spec.name),
            provider: provider(spec, std::slice::from_ref(location)),
            shared: Some(position),
        }));
    }
    units
}

/// The headers with claims that several units set, in lower case, by the positions of these units.
fn shared_headers(units: &[Unit]) -> BTreeMap<BTreeSet<usize>, BTreeSet<String>> {
    let mut setters: BTreeMap<String, BTreeSet<usize>> = BTreeMap::new();
    for (position, Unit { provider, .. }) in units.iter().enumerate() {
        let names = provider.claim_to_headers.iter().map(|header| &header.header_name);
        for name in names.chain([&provider.forward_payload_header]).filter(|name| !name.is_empty()) {
            setters.entry(name.to_ascii_lowercase()).or_default().insert(position);
        }
    }
    let mut shared: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
    for (name, setters) in setters.into_iter().filter(|(_, setters)| setters.len() > 1) {
        shared.entry(setters).or_default().insert(name);
    }
    shared
}

/// A provider that sets only the headers whose names in lower case fulfil `stays`.
fn with_headers(provider: &JwtProvider, stays: impl Fn(&str) -> bool) -> JwtProvider {
    let mut provider = provider.clone();
    provider.claim_to_headers.retain(|header| stays(&header.header_name.to_ascii_lowercase()));
    if !stays(&provider.forward_payload_header.to_ascii_lowercase()) {
        provider.forward_payload_header.clear();
    }
    provider
}

/// The locations that several providers have, each with these providers.
fn shared_locations(tokens: &Tokens) -> BTreeMap<TokenLocation, Vec<&TokenProvider>> {
    let mut providers: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for spec in &tokens.0 {
        for location in BTreeSet::from_iter(locations(spec)) {
            providers.entry(location).or_default().push(spec);
        }
    }
    providers.retain(|_, specs| specs.len() > 1);
    providers
}

/// The locations of a provider's tokens, with the names of headers in lower case.
fn locations(spec: &TokenProvider) -> Vec<TokenLocation> {
    let mut locations = spec.locations.clone();
    if locations.is_empty() {
        locations.push(TokenLocation::Header { name: "authorization".to_owned(), prefix: "Bearer ".to_owned() });
    }
    for location in &mut locations {
        if let TokenLocation::Header { name, .. } = location {
            name.make_ascii_lowercase();
        }
    }
    locations
}

/// Requires a token of one of these providers, or else `otherwise`.
fn one_of(providers: impl IntoIterator<Item = String>, otherwise: RequiresType) -> JwtRequirement {
    let of = |requirement| message!(JwtRequirement { requires_type: Some(requirement) });
    let requirements = providers.into_iter().map(RequiresType::ProviderName).chain([otherwise]).map(of).collect();
    of(RequiresType::RequiresAny(message!(JwtRequirementOrList { requirements })))
}

/// The settings of the filter on an API gateway. It verifies only the requests of routes that name a requirement.
pub(in crate::resources) fn of_gateway(tokens: &EdgeTokens) -> Resource {
    let providers: HashMap<_, _> =
        tokens.providers.0.iter().map(|spec| (spec.name.clone(), provider(spec, &locations(spec)))).collect();

    let requiring = |requirement| message!(JwtRequirement { requires_type: Some(requirement) });
    let any_of = |names: &BTreeSet<String>| {
        let known = names.iter().filter(|name| providers.contains_key(*name));
        let mut requirements: Vec<_> = known.map(|name| requiring(RequiresType::ProviderName(name.clone()))).collect();
        match requirements.len() {
            // Without a provider nothing is verified, so the route's RBAC rule refuses every request.
            0 | 1 => requirements.pop().unwrap_or_default(),
            _ => requiring(RequiresType::RequiresAny(message!(JwtRequirementOrList { requirements }))),
        }
    };

    let requirement_map = tokens.choices.iter().map(|names| (requirement_name(names), any_of(names))).collect();
    let filter = message!(JwtAuthentication { providers, requirement_map });
    Resource::of(&message!(TypedExtensionConfig { name: NAME.to_owned(), typed_config: Some(any(&filter)) }))
}

/// The settings of an API gateway's route that needs a JWT of one of these providers.
pub(in crate::resources) fn of_route(providers: &BTreeSet<String>) -> Any {
    let name = per_route_config::RequirementSpecifier::RequirementName(requirement_name(providers));
    any(&message!(PerRouteConfig { requirement_specifier: Some(name) }))
}

fn requirement_name(providers: &BTreeSet<String>) -> String {
    format!("any of {providers:?}")
}

/// Envoy's settings for a JWT provider that looks for its tokens in these locations.
fn provider(spec: &TokenProvider, locations: &[TokenLocation]) -> JwtProvider {
    let keys = match &spec.keys {
        VerificationKeys::Set(text) => data_source::Specifier::InlineString(text.clone()),
        VerificationKeys::File(path) => data_source::Specifier::Filename(path.clone()),
    };
    let keys = message!(DataSource { specifier: Some(keys) });
    let header = |(claim, header): &(String, String)| {
        message!(JwtClaimToHeader { header_name: header.clone(), claim_name: claim.clone() })
    };
    let (payload_header, is_padded) = spec.payload_header.clone().unwrap_or_default();

    let mut provider = message!(JwtProvider {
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
        jwt_cache_config: (spec.cache_size > 0).then(|| message!(JwtCacheConfig { jwt_cache_size: spec.cache_size })),
        jwks_source_specifier: Some(JwksSourceSpecifier::LocalJwks(keys)),
    });

    for location in locations {
        match location {
            TokenLocation::Header { name, prefix } => {
                provider.from_headers.push(message!(JwtHeader { name: name.clone(), value_prefix: prefix.clone() }));
            }
            TokenLocation::QueryParameter(name) => provider.from_params.push(name.clone()),
            TokenLocation::Cookie(name) => provider.from_cookies.push(name.clone()),
        }
    }
    provider
}
