//! Requests, JWTs and Envoy's messages for the tests of filters.

use std::borrow::Cow;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::core::grpc_service::{EnvoyGrpc, TargetSpecifier};
use weft_proto::envoy::core::http_uri::HttpUpstreamType;
use weft_proto::envoy::core::{
    CidrRange, DataSource, GrpcService, HeaderValue, HeaderValueOption, HttpUri, RuntimeFractionalPercent,
    TypedExtensionConfig,
};
use weft_proto::envoy::filter::http::ext_authz::ext_authz::Services;
use weft_proto::envoy::filter::http::ext_authz::{AuthorizationResponse, ExtAuthz, HttpService};
use weft_proto::envoy::filter::http::jwt_authn::jwt_provider::JwksSourceSpecifier;
use weft_proto::envoy::filter::http::jwt_authn::jwt_requirement::RequiresType;
use weft_proto::envoy::filter::http::jwt_authn::requirement_rule::RequirementType;
use weft_proto::envoy::filter::http::jwt_authn::{
    JwtAuthentication, JwtClaimToHeader, JwtHeader, JwtProvider, JwtRequirement, JwtRequirementAndList,
    JwtRequirementOrList, RequirementRule,
};
use weft_proto::envoy::filter::http::local_ratelimit::LocalRateLimit;
use weft_proto::envoy::kind::{FractionalPercent, TokenBucket};
use weft_proto::envoy::matcher::string_matcher::MatchPattern;
use weft_proto::envoy::matcher::{ListStringMatcher, PathMatcher, StringMatcher, path_matcher};
use weft_proto::envoy::rbac::permission::Rule;
use weft_proto::envoy::rbac::principal::{Authenticated, Identifier};
use weft_proto::envoy::rbac::rbac::Action;
use weft_proto::envoy::rbac::{Permission, Policy, Principal, Rbac};
use weft_proto::envoy::route::RouteMatch;
use weft_proto::envoy::route::route_match::PathSpecifier;
use weft_proto::google::protobuf::{Duration, Empty, UInt32Value};
use weft_proto::message;
use weft_proto::{Any, POLICY_UNTIL};

use crate::decode::Fault;
use crate::filter::FilterSettings;
use crate::matcher::RequestAttributes;

/// A request with these header lines. Its target is the header `:path`.
pub(super) struct Headers<'a>(pub(super) &'a [(&'a str, &'a str)]);

impl Headers<'_> {
    fn values(&self, name: &str) -> Vec<&str> {
        self.0.iter().filter(|(own, _)| *own == name).map(|(_, value)| *value).collect()
    }
}

impl RequestAttributes for Headers<'_> {
    fn path(&self) -> &[u8] {
        let target = self.values(":path").pop().unwrap_or("/");
        target.split('?').next().unwrap().as_bytes()
    }

    fn header(&self, name: &str) -> Option<Cow<'_, [u8]>> {
        let values = self.values(name);
        (!values.is_empty()).then(|| values.join(",").into_bytes().into())
    }

    fn each_value(&self, name: &str, see: &mut dyn FnMut(&[u8])) {
        for value in self.values(name) {
            see(value.as_bytes());
        }
    }
}

/// The message after a change.
pub(crate) fn changed<T>(mut message: T, change: impl FnOnce(&mut T)) -> T {
    change(&mut message);
    message
}

pub(crate) fn settings(config: Any) -> Result<FilterSettings, Fault> {
    FilterSettings::read(&message!(TypedExtensionConfig { name: "filter".to_owned(), typed_config: Some(config) }))
}

pub(crate) fn exact(text: &str) -> StringMatcher {
    message!(StringMatcher { match_pattern: Some(MatchPattern::Exact(text.to_owned())), ignore_case: false })
}

pub(crate) fn header_names(names: &[&str]) -> Option<ListStringMatcher> {
    Some(message!(ListStringMatcher { patterns: names.iter().copied().map(exact).collect() }))
}

pub(crate) fn header(name: &str, value: &str) -> HeaderValue {
    message!(HeaderValue { key: name.to_owned(), value: value.to_owned() })
}

pub(crate) fn header_option(name: &str, value: &str) -> HeaderValueOption {
    message!(HeaderValueOption { header: Some(header(name, value)) })
}

pub(super) fn seconds(seconds: i64) -> Option<Duration> {
    Some(message!(Duration { seconds, nanos: 0 }))
}

pub(crate) const ANY_REQUEST: Rule = Rule::Any(true);

/// RBAC rules whose policies each have a name, one principal and one permission.
pub(crate) fn rbac(action: Action, policies: &[(&str, Identifier, Rule)]) -> Rbac {
    let policies = policies.iter().cloned().map(|(name, identifier, rule)| {
        let principals = vec![message!(Principal { identifier: Some(identifier) })];
        let permissions = vec![message!(Permission { rule: Some(rule) })];
        (name.to_owned(), message!(Policy { principals, permissions }))
    });
    message!(Rbac { action: action.into(), policies: policies.collect() })
}

/// The name of a policy that ends so many seconds after the beginning of the current second.
pub(crate) fn ending_in(seconds: u64) -> String {
    format!("{POLICY_UNTIL}{}:grant", crate::clock::since_1970().as_secs() + seconds)
}

pub(crate) fn id(name: &str) -> Identifier {
    Identifier::Authenticated(message!(Authenticated { principal_name: Some(exact(name)) }))
}

pub(crate) fn network(address: &str, length: u32) -> CidrRange {
    message!(CidrRange {
        address_prefix: address.to_owned(),
        prefix_len: Some(message!(UInt32Value { value: length })),
    })
}

pub(crate) fn path(text: &str) -> Rule {
    Rule::UrlPath(message!(PathMatcher { rule: Some(path_matcher::Rule::Path(exact(text))) }))
}

pub(super) const JWT_SECRET: &str = "the secret of all test providers";

pub(super) fn jwks() -> String {
    json!({"keys": [{"kty": "oct", "alg": "HS256", "k": URL_SAFE_NO_PAD.encode(JWT_SECRET)}]}).to_string()
}

pub(super) fn local_jwks(specifier: Specifier) -> Option<JwksSourceSpecifier> {
    Some(JwksSourceSpecifier::LocalJwks(message!(DataSource { specifier: Some(specifier) })))
}

pub(super) fn signed(header: &Value, claims: &Value, secret: &str) -> String {
    let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), message.as_bytes());
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
}

pub(crate) fn jwt(claims: &Value) -> String {
    signed(&json!({"alg": "HS256"}), claims, JWT_SECRET)
}

pub(super) fn from_header(name: &str, prefix: &str) -> Vec<JwtHeader> {
    vec![message!(JwtHeader { name: name.to_owned(), value_prefix: prefix.to_owned() })]
}

pub(super) fn claim_header(claim: &str, header: &str) -> Vec<JwtClaimToHeader> {
    vec![message!(JwtClaimToHeader {
        header_name: header.to_owned(),
        claim_name: claim.to_owned(),
        claim_path: Vec::new(),
    })]
}

/// A provider whose name is also its issuer. It reads `x-token`, and passes the claim `sub` on in `x-user`.
pub(crate) fn provider(name: &str) -> JwtProvider {
    message!(JwtProvider {
        issuer: name.to_owned(),
        payload_in_metadata: name.to_owned(),
        jwks_source_specifier: local_jwks(Specifier::InlineString(jwks())),
        from_headers: from_header("X-Token", ""),
        claim_to_headers: claim_header("sub", "X-User"),
    })
}

pub(super) fn requires(kind: RequiresType) -> JwtRequirement {
    message!(JwtRequirement { requires_type: Some(kind) })
}

pub(super) fn any_of(requirements: Vec<JwtRequirement>) -> JwtRequirement {
    requires(RequiresType::RequiresAny(message!(JwtRequirementOrList { requirements })))
}

pub(super) fn token_of(provider: &JwtProvider) -> JwtRequirement {
    requires(RequiresType::ProviderName(provider.payload_in_metadata.clone()))
}

fn with_providers(providers: &[JwtProvider]) -> JwtAuthentication {
    let named = providers.iter().map(|provider| (provider.payload_in_metadata.clone(), provider.clone()));
    message!(JwtAuthentication { providers: named.collect() })
}

/// The JWT filter of a sidecar, in which the token of each provider is optional.
pub(crate) fn optional_jwts(providers: &[JwtProvider]) -> JwtAuthentication {
    let optional = |provider| any_of(vec![token_of(provider), requires(RequiresType::AllowMissing(Empty::default()))]);
    let requirement = match providers {
        [only] => optional(only),
        several => {
            let requirements = several.iter().map(optional).collect();
            requires(RequiresType::RequiresAll(message!(JwtRequirementAndList { requirements })))
        }
    };

    let all = message!(RouteMatch { path_specifier: Some(PathSpecifier::Prefix("/".to_owned())) });
    let rule = message!(RequirementRule {
        r#match: Some(all),
        requirement_type: Some(RequirementType::Requires(requirement)),
    });
    message!(JwtAuthentication { rules: vec![rule], ..with_providers(providers) })
}

/// The JWT filter of a gateway, whose requirement `route` needs a token of one of the providers.
pub(crate) fn required_jwts(providers: &[JwtProvider]) -> JwtAuthentication {
    let requirement = match providers {
        [] => JwtRequirement::default(),
        [only] => token_of(only),
        several => any_of(several.iter().map(token_of).collect()),
    };
    message!(JwtAuthentication {
        requirement_map: [("route".to_owned(), requirement)].into(),
        ..with_providers(providers)
    })
}

/// A bucket that gets one token in an hour.
pub(super) fn bucket(burst: u32) -> Option<TokenBucket> {
    Some(message!(TokenBucket { max_tokens: burst, tokens_per_fill: None, fill_interval: seconds(3600) }))
}

pub(super) fn percent(numerator: u32) -> Option<RuntimeFractionalPercent> {
    let default_value = Some(message!(FractionalPercent { numerator }));
    Some(message!(RuntimeFractionalPercent { default_value }))
}

pub(crate) fn rate_limit(burst: u32) -> LocalRateLimit {
    message!(LocalRateLimit {
        token_bucket: bucket(burst),
        filter_enabled: percent(100),
        filter_enforced: percent(100),
        response_headers_to_add: vec![header_option("retry-after", "1")],
    })
}

pub(crate) fn grpc_service(cluster: &str, authority: &str) -> GrpcService {
    let target = message!(EnvoyGrpc { cluster_name: cluster.to_owned(), authority: authority.to_owned() });
    message!(GrpcService { target_specifier: Some(TargetSpecifier::EnvoyGrpc(target)), timeout: seconds(60) })
}

/// An HTTP authorization service that may set `x-user`, append to `x-group`, and give the client `x-quota`.
pub(crate) fn http_service(cluster: &str) -> HttpService {
    let http_upstream_type = Some(HttpUpstreamType::Cluster(cluster.to_owned()));
    message!(HttpService {
        server_uri: Some(message!(HttpUri { uri: String::new(), timeout: seconds(60), http_upstream_type })),
        path_prefix: "/check".to_owned(),
        authorization_response: Some(message!(AuthorizationResponse {
            allowed_upstream_headers: header_names(&["x-user"]),
            allowed_upstream_headers_to_append: header_names(&["x-group"]),
            allowed_client_headers_on_success: header_names(&["x-quota"]),
        })),
    })
}

pub(crate) fn grpc_authz(service: GrpcService) -> ExtAuthz {
    message!(ExtAuthz { services: Some(Services::GrpcService(service)) })
}

pub(crate) fn http_authz(service: HttpService) -> ExtAuthz {
    message!(ExtAuthz { services: Some(Services::HttpService(service)) })
}
