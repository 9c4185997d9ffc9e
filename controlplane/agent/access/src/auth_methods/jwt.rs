//! The `jwt` auth method: verifies a token's signature, issuer, audience and times, and maps its claims to variables
//! for binding rules. Pure: the public keys are passed in.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use weft_host::access::{LoginError, Verified};
use weft_jwt::{Key, Token};
use weft_model::Timestamp;
use weft_model::secret::Secret;
use weft_net::fetch;

use super::jwks::{KeySource, Signers, is_same_issuer};
use super::method_config::MethodConfig;

pub(super) const KNOWN: [&str; 16] = [
    "JWTValidationPubKeys",
    "JWKSURL",
    "JWKSCACert",
    "OIDCDiscoveryURL",
    "OIDCDiscoveryCACert",
    "BoundIssuer",
    "BoundAudiences",
    "JWTSupportedAlgs",
    "ClaimMappings",
    "ListClaimMappings",
    "ExpirationLeeway",
    "NotBeforeLeeway",
    "ClockSkewLeeway",
    "OIDCClientID",
    "OIDCClientSecret",
    "AllowedRedirectURIs",
];
const ALGORITHMS: [&str; 10] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA"];
/// Consul's default leeways, in seconds: for a missing `exp` or `nbf`, and for clock skew.
const LEEWAY: i64 = 150;
const CLOCK_SKEW: i64 = 60;

/// The configuration of a `jwt` auth method.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct JwtConfig {
    pub(super) source: KeySource,
    issuer: String,
    audiences: Vec<String>,
    algorithms: Vec<String>,
    /// Claims of the token, each with the name of the variable that it sets for binding rules.
    claims: Vec<(String, String)>,
    list_claims: Vec<(String, String)>,
    expiration_leeway: i64,
    not_before_leeway: i64,
    clock_skew: i64,
}

impl JwtConfig {
    pub(super) fn read(config: &Map<String, Value>) -> Result<Self, String> {
        Self::of(&MethodConfig::new(config, &KNOWN)?)
    }

    pub(super) fn of(config: &MethodConfig<'_>) -> Result<Self, String> {
        let source = source(config)?;
        let algorithms = config.texts("JWTSupportedAlgs")?;
        if let Some(unknown) = algorithms.iter().find(|name| !ALGORITHMS.contains(&name.as_str())) {
            return Err(format!("Invalid supported algorithm: {unknown}"));
        }
        Ok(Self {
            issuer: config.text("BoundIssuer")?,
            audiences: config.texts("BoundAudiences")?,
            algorithms,
            claims: config.pairs("ClaimMappings")?,
            list_claims: config.pairs("ListClaimMappings")?,
            expiration_leeway: config.leeway("ExpirationLeeway", LEEWAY)?,
            not_before_leeway: config.leeway("NotBeforeLeeway", LEEWAY)?,
            clock_skew: config.leeway("ClockSkewLeeway", CLOCK_SKEW)?,
            source,
        })
    }

    /// The mapped claims that are not among these.
    pub(super) fn absent<'a>(&'a self, claims: &'a Map<String, Value>) -> impl Iterator<Item = &'a str> {
        let mapped = self.claims.iter().chain(&self.list_claims).map(|(claim, _)| claim.as_str());
        mapped.filter(|claim| find(claims, claim).is_none())
    }

    /// All variables that this auth method sets for binding rules, with empty values.
    pub(super) fn variables(&self) -> Verified {
        let value = |(_, name): &(String, String)| (format!("value.{name}"), String::new());
        let list = |(_, name): &(String, String)| (format!("list.{name}"), Vec::new());
        Verified {
            values: self.claims.iter().map(value).collect(),
            lists: self.list_claims.iter().map(list).collect(),
            ..Verified::default()
        }
    }
}

/// Reads and validates the source of the keys that verify JWTs. An auth method must configure exactly one.
fn source(config: &MethodConfig<'_>) -> Result<KeySource, String> {
    let public_keys = config.texts("JWTValidationPubKeys")?;
    let jwks_url = config.text("JWKSURL")?;
    let discovery_url = config.text("OIDCDiscoveryURL")?;

    let source = match (public_keys.is_empty(), jwks_url.is_empty(), discovery_url.is_empty()) {
        (false, true, true) => KeySource::Given(public_keys),
        (true, false, true) => KeySource::Jwks { url: jwks_url, ca: config.text("JWKSCACert")? },
        (true, true, false) => KeySource::Discovery { url: discovery_url, ca: config.text("OIDCDiscoveryCACert")? },
        _ => {
            return Err(
                "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \
                        \"jwt\""
                    .to_owned(),
            );
        }
    };

    match &source {
        KeySource::Given(pems) => {
            if let Some(position) = pems.iter().position(|pem| Key::from_pem(pem).is_none()) {
                return Err(format!(
                    "error parsing public key JWTValidationPubKeys[{position}]: data does not contain any valid RSA, \
                     ECDSA, or ED25519 public keys"
                ));
            }
        }
        KeySource::Jwks { url, ca } | KeySource::Discovery { url, ca } => fetch::check(url, ca)?,
    }
    Ok(source)
}

/// Parses a JWT, and checks all that needs no key.
pub(super) fn parse<'a>(settings: &JwtConfig, token: &'a Secret) -> Result<Token<'a>, LoginError> {
    let failed = |text: &str| LoginError::Failed(text.to_owned());
    let token = token.reveal();
    if token.is_empty() {
        return Err(failed("missing jwt"));
    }

    let token = Token::parse(token).map_err(|why| failed(&format!("error parsing token: {why}")))?;
    let is_allowed = settings.algorithms.is_empty() || settings.algorithms.contains(&token.algorithm);
    if !is_allowed || !ALGORITHMS.contains(&token.algorithm.as_str()) {
        return Err(failed("error verifying token: the algorithm is not supported"));
    }
    Ok(token)
}

/// Verifies a JWT and returns the variables that its claims set for binding rules.
pub(super) fn verify(
    settings: &JwtConfig,
    signers: &Signers,
    token: &Token<'_>,
    now: Timestamp,
) -> Result<Verified, LoginError> {
    validate(settings, signers, token, now)?;
    identity(settings, &token.claims)
}

/// Checks the signature, times, issuer and audience of a JWT.
pub(super) fn validate(
    settings: &JwtConfig,
    signers: &Signers,
    token: &Token<'_>,
    now: Timestamp,
) -> Result<(), LoginError> {
    if !token.is_signed_by(&signers.keys) {
        let reason = "error verifying token signature: no known key successfully validated the token signature";
        return Err(LoginError::Failed(reason.to_owned()));
    }
    check_claims(settings, signers, token, now.seconds()).map_err(LoginError::Failed)
}

/// Whether the signature is the only fault of a JWT. The key ID does not matter, because a rebuilt issuer may reuse it.
pub(super) fn lacks_only_key(settings: &JwtConfig, signers: &Signers, token: &Token<'_>, now: Timestamp) -> bool {
    check_claims(settings, signers, token, now.seconds()).is_ok() && !token.is_signed_by(&signers.keys)
}

/// Maps verified claims to the variables of binding rules, and to a person.
pub(super) fn identity(settings: &JwtConfig, claims: &Map<String, Value>) -> Result<Verified, LoginError> {
    // A selector such as `guests not in list.groups` would match without the claim.
    if let Some(claim) = settings.absent(claims).find(|claim| is_withheld(claims, claim)) {
        return Err(LoginError::Denied(format!(
            "the provider has withheld the claim {claim:?}, as Entra ID does above 200 groups: let it send only the \
             groups that are assigned to the application, or map another claim"
        )));
    }

    let values = values(settings, claims)?;
    let person = person(&values, claims);
    Ok(Verified { values, lists: lists(settings, claims)?, person })
}

/// Whether the provider says that it has a claim which it has not sent: by a reference to another source (OpenID Connect
/// Core 1.0, 5.6.2), or by Entra ID's `hasgroups`.
fn is_withheld(claims: &Map<String, Value>, mapped: &str) -> bool {
    let (name, _) = split_pointer(mapped);
    let is_referenced = claims.get("_claim_names").is_some_and(|names| names.get(&name).is_some());
    let has_groups = claims.get("hasgroups").and_then(written).as_deref() == Some("true");
    is_referenced || (name == "groups" && has_groups)
}

/// The claim that is mapped to `person`, else a verified email address, else a name that the directory has assigned, else
/// the subject. At many providers, users can choose all other names themselves.
fn person(values: &BTreeMap<String, String>, claims: &Map<String, Value>) -> String {
    let claim = |name: &str| claims.get(name).and_then(written);

    let mut names = vec![values.get("value.person").cloned()];
    if claim("email_verified").as_deref() == Some("true") {
        names.push(claim("email"));
    }
    // The user principal name of Active Directory.
    names.push(claim("upn"));
    // Entra ID verifies no addresses, and its `sub` differs for each application, so that no administrator knows it.
    if claims.contains_key("tid") && claims.contains_key("oid") {
        names.extend(["preferred_username", "unique_name", "oid"].map(claim));
    }
    names.push(claim("sub"));

    let name = names.into_iter().flatten().find(|name| !name.is_empty()).unwrap_or_default();
    weft_host::cut(&name.replace(char::is_control, " "))
}

/// Checks a JWT's validity period, issuer and audience against the settings of the auth method.
fn check_claims(settings: &JwtConfig, signers: &Signers, token: &Token<'_>, now: i64) -> Result<(), String> {
    // A time or an audience of another type would count as absent, and so restrict nothing.
    let is_set = |name: &&str| token.claims.get(*name).is_some_and(|value| !value.is_null());
    if let Some(name) = ["iat", "nbf", "exp", "aud"].into_iter().filter(is_set).find(|name| token.has_wrong_type(name))
    {
        return Err(format!("error validating claims: the claim {name} has the wrong type"));
    }

    let time = |name: &str| token.time(name).filter(|time| *time != 0);
    let mut issued = time("iat");
    let mut expires = time("exp");
    let mut not_before = time("nbf");
    if issued.is_none() && expires.is_none() && not_before.is_none() {
        return Err("no issue time, notBefore, or expiration time encoded in token".to_owned());
    }

    // Derive the missing times from those that the token has, using the configured leeways.
    let start = not_before.or(issued);
    let end =
        expires.or_else(|| issued.max(not_before).map(|latest| latest.saturating_add(settings.expiration_leeway)));
    not_before = start.or_else(|| expires.map(|expires| expires.saturating_sub(settings.not_before_leeway)));
    issued = issued.or(not_before);
    expires = end;

    let skew = settings.clock_skew;
    if expires.is_some_and(|expires| now - skew > expires) {
        return Err("error validating claims: token is expired (exp)".to_owned());
    }
    if not_before.is_some_and(|start| now + skew < start) {
        return Err("error validating claims: token not valid yet (nbf)".to_owned());
    }
    if issued.is_some_and(|issued| now + skew < issued) {
        return Err("error validating claims: token issued in the future (iat)".to_owned());
    }

    let issuer = token.issuer();
    let is_bound = match &signers.issuer {
        // `iss` must equal the issuer in the discovery document (OpenID Connect Discovery 1.0, 4.3). The configured
        // `BoundIssuer` may differ from it by a trailing slash.
        Some(discovered) if settings.issuer.is_empty() || is_same_issuer(&settings.issuer, discovered) => {
            issuer == discovered
        }
        Some(_) | None => settings.issuer.is_empty() || settings.issuer == issuer,
    };
    if !is_bound {
        return Err(format!("error validating claims: invalid issuer claim (iss): {issuer:?}"));
    }

    let audiences = token.audiences();
    let is_bound = |audience: &&str| settings.audiences.iter().any(|bound| bound == audience);
    match (settings.audiences.is_empty(), audiences.iter().any(is_bound)) {
        (false, false) => Err("error validating claims: aud claim does not match any bound audience".to_owned()),
        // With OIDC discovery, the auth method need not bind an audience: the issuer's keys are sufficient.
        (true, _) if !audiences.is_empty() && signers.issuer.is_none() => {
            Err("error validating claims: audience claim found in JWT but no audiences are bound".to_owned())
        }
        (true | false, _) => Ok(()),
    }
}

fn values(settings: &JwtConfig, claims: &Map<String, Value>) -> Result<BTreeMap<String, String>, LoginError> {
    let mut values = BTreeMap::new();
    for (claim, name) in &settings.claims {
        let Some(value) = find(claims, claim) else { continue };
        let text =
            written(value).ok_or_else(|| LoginError::Failed(format!("error converting claim '{claim}' to string")))?;
        values.insert(format!("value.{name}"), text);
    }
    Ok(values)
}

fn lists(settings: &JwtConfig, claims: &Map<String, Value>) -> Result<BTreeMap<String, Vec<String>>, LoginError> {
    let mut lists = BTreeMap::new();
    for (claim, name) in &settings.list_claims {
        let fault = || LoginError::Failed(format!("{claim:?} list claim could not be converted to string list"));
        let items = match find(claims, claim) {
            None => continue,
            Some(Value::Array(items)) => items.as_slice(),
            Some(one) => std::slice::from_ref(one),
        };
        let mut list = items.iter().map(|item| written(item).ok_or_else(fault)).collect::<Result<Vec<_>, _>>()?;
        list.retain(|text| !text.is_empty());
        lists.insert(format!("list.{name}"), list);
    }
    Ok(lists)
}

/// Converts a claim to text, whole numbers without a fraction; `None` for null, lists and objects.
fn written(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(value) => Some(value.to_string()),
        Value::Number(number) => Some(match number.as_f64() {
            Some(whole) if number.is_f64() && whole.fract() == 0.0 && whole.abs() < 9e15 => format!("{whole:.0}"),
            Some(_) | None => number.to_string(),
        }),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Finds a claim by its name, or by a JSON pointer (RFC 6901) if the name begins with a slash. A claim that is null is
/// absent.
fn find<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    let (claim, rest) = split_pointer(name);
    let value = claims.get(&claim)?;
    let found = if rest.is_empty() { Some(value) } else { value.pointer(&format!("/{rest}")) };
    found.filter(|value| !value.is_null())
}

/// Splits the name in a mapping into that of a top-level claim, and the path inside its value.
fn split_pointer(name: &str) -> (String, &str) {
    let Some(path) = name.strip_prefix('/') else { return (name.to_owned(), "") };
    let (first, rest) = path.split_once('/').unwrap_or((path, ""));
    (first.replace("~1", "/").replace("~0", "~"), rest)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use aws_lc_rs::encoding::{AsDer, PublicKeyX509Der};
    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::rsa::KeySize;
    use aws_lc_rs::signature::{self, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _, RsaKeyPair};
    use base64::Engine as _;
    use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
    use serde_json::json;

    use super::*;

    const NOW: i64 = 1_800_000_000;

    fn pem(der: &[u8]) -> String {
        format!("-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n", STANDARD.encode(der))
    }

    fn unsigned(header: &Value, claims: &Value) -> String {
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        format!("{}.{}", part(header), part(claims))
    }

    struct Elliptic(EcdsaKeyPair);

    impl Elliptic {
        fn new() -> Self {
            Self(EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap())
        }

        fn pem(&self) -> String {
            pem(AsDer::<PublicKeyX509Der<'_>>::as_der(self.0.public_key()).unwrap().as_ref())
        }

        fn sign(&self, header: &Value, claims: &Value) -> String {
            let message = unsigned(header, claims);
            let signed = self.0.sign(&SystemRandom::new(), message.as_bytes()).unwrap();
            format!("{message}.{}", URL_SAFE_NO_PAD.encode(signed.as_ref()))
        }
    }

    fn settings(pem: &str) -> JwtConfig {
        let config = json!({
            "jwtValidationPubKeys": [pem],
            "BoundIssuer": "me",
            "BoundAudiences": ["weft"],
            "ClaimMappings": {"team": "team", "/deep/er": "deep"},
            "ListClaimMappings": {"groups": "groups"},
        });
        JwtConfig::read(config.as_object().unwrap()).unwrap()
    }

    fn claims() -> Value {
        json!({
            "iss": "me", "aud": ["other", "weft"], "exp": NOW + 10, "iat": NOW - 10,
            "team": "ops", "deep": {"er": 7}, "groups": ["a", "b"],
        })
    }

    fn check(settings: &JwtConfig, token: &str) -> Result<Verified, LoginError> {
        check_from(settings, None, token)
    }

    /// Verifies a JWT with the configured keys. If `issuer` is set, treats the keys as if they came from OIDC
    /// discovery.
    fn check_from(settings: &JwtConfig, issuer: Option<&str>, token: &str) -> Result<Verified, LoginError> {
        let keys: Vec<_> = match &settings.source {
            KeySource::Given(pems) => pems.iter().map(|pem| Key::from_pem(pem).unwrap()).collect(),
            KeySource::Jwks { .. } | KeySource::Discovery { .. } => Vec::new(),
        };
        let signers = Signers { keys, issuer: issuer.map(str::to_owned), ..Signers::default() };
        let token = Secret::from(token);
        verify(settings, &signers, &parse(settings, &token)?, Timestamp(NOW * 1_000_000_000))
    }

    fn configured(pem: &str, more: Value) -> JwtConfig {
        let mut config = json!({ "JWTValidationPubKeys": pem });
        config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        JwtConfig::read(config.as_object().unwrap()).unwrap()
    }

    #[test]
    fn claims_of_a_valid_token_are_mapped() {
        let key = Elliptic::new();
        let found = check(&settings(&key.pem()), &key.sign(&json!({"alg": "ES256"}), &claims())).unwrap();
        assert_eq!(found.values["value.team"], "ops");
        assert_eq!(found.values["value.deep"], "7");
        assert_eq!(found.lists["list.groups"], ["a", "b"]);
    }

    #[test]
    fn the_person_is_a_mapped_claim_a_verified_address_or_the_subject() {
        let settings = configured(&Elliptic::new().pem(), json!({"ClaimMappings": {"upn": "person"}}));
        for (claims, expected) in [
            (json!({"sub": "7", "email": "a@x", "email_verified": true, "upn": "dana"}), "dana"),
            (json!({"sub": "7", "email": "a@x", "email_verified": true}), "a@x"),
            (json!({"sub": "7", "email": "a@x", "email_verified": false}), "7"),
            (json!({"sub": "7", "preferred_username": "chosen"}), "7"),
            (json!({"sub": "7", "tid": "t", "oid": "o", "email": "a@x"}), "o"),
            (json!({"sub": "7\n8", "email": "a@x"}), "7 8"),
        ] {
            assert_eq!(identity(&settings, claims.as_object().unwrap()).unwrap().person, expected);
        }
    }

    #[test]
    fn a_withheld_claim_refuses_the_login_only_if_it_is_mapped_and_absent() {
        let key = Elliptic::new().pem();
        for (mapped, claims, is_refused) in [
            ("groups", json!({"_claim_names": {"groups": "src1"}}), true),
            ("/groups", json!({"_claim_names": {"groups": "src1"}, "groups": null}), true),
            ("groups", json!({"hasgroups": true}), true),
            ("groups", json!({"hasgroups": "true"}), true),
            ("groups", json!({"_claim_names": {"groups": "src1"}, "groups": []}), false),
            ("roles", json!({"_claim_names": {"groups": "src1"}, "hasgroups": true}), false),
            ("groups", json!({}), false),
        ] {
            let settings = configured(&key, json!({"ListClaimMappings": {mapped: "list"}}));
            let refusal = identity(&settings, claims.as_object().unwrap()).err();
            let named = format!("withheld the claim {mapped:?}");
            assert_eq!(refusal.map(|error| error.reason().contains(&named)), is_refused.then_some(true), "{claims}");
        }
    }

    #[test]
    fn rsa_signatures_are_verified() {
        let key = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
        let settings = settings(&pem(AsDer::<PublicKeyX509Der<'_>>::as_der(key.public_key()).unwrap().as_ref()));
        let message = unsigned(&json!({"alg": "RS256"}), &claims());
        let mut signed = vec![0; key.public_modulus_len()];
        key.sign(&signature::RSA_PKCS1_SHA256, &SystemRandom::new(), message.as_bytes(), &mut signed).unwrap();
        let token = format!("{message}.{}", URL_SAFE_NO_PAD.encode(signed));
        assert!(check(&settings, &token).is_ok());
    }

    #[test]
    fn invalid_tokens_are_refused() {
        let key = Elliptic::new();
        let other = Elliptic::new();
        let settings = settings(&key.pem());
        let with = |field: &str, value: Value| {
            let mut claims = claims();
            claims[field] = value;
            key.sign(&json!({"alg": "ES256"}), &claims)
        };
        let good = key.sign(&json!({"alg": "ES256"}), &claims());
        let cases = [
            (other.sign(&json!({"alg": "ES256"}), &claims()), "no known key"),
            (format!("{}.", unsigned(&json!({"alg": "none"}), &claims())), "not supported"),
            (key.sign(&json!({"alg": "HS256"}), &claims()), "not supported"),
            (key.sign(&json!({"alg": "RS256"}), &claims()), "no known key"),
            (key.sign(&json!({"alg": "ES256", "crit": ["x"]}), &claims()), "not supported"),
            (with("exp", json!(NOW - 61)), "expired"),
            (with("nbf", json!(NOW + 61)), "not valid yet"),
            (with("nbf", json!((NOW + 61).to_string())), "nbf has the wrong type"),
            (with("exp", json!("1")), "exp has the wrong type"),
            (with("aud", json!(["weft", 1])), "aud has the wrong type"),
            (with("exp", json!(-1e30)), "expired"),
            (with("nbf", json!(1e30)), "not valid yet"),
            (with("iss", json!("you")), "issuer"),
            (with("aud", json!("them")), "bound audience"),
            (with("team", json!(["a"])), "converting claim"),
            (good.replace('.', "!"), "three parts"),
            (String::new(), "missing jwt"),
        ];
        for (token, why) in cases {
            let refused = check(&settings, &token);
            let Err(LoginError::Failed(text) | LoginError::Denied(text)) = refused else {
                panic!("{why}: accepted");
            };
            assert!(text.contains(why), "{text}");
        }
        assert!(check(&settings, &good).is_ok());
    }

    #[test]
    fn with_discovery_the_issuer_must_match_and_the_audience_is_optional() {
        let key = Elliptic::new();
        let token = |iss: &str| key.sign(&json!({"alg": "ES256"}), &json!({"iss": iss, "aud": "x", "exp": NOW + 10}));
        let open = configured(&key.pem(), json!({}));
        assert!(check_from(&open, Some("https://id/"), &token("https://id/")).is_ok());
        assert!(
            check_from(&open, Some("https://id/"), &token("https://id")).is_err(),
            "differs from the discovery document"
        );
        assert!(check(&open, &token("https://id/")).is_err(), "configured keys need a bound audience");
        for (bound, is_accepted) in [("https://id", true), ("https://id/", true), ("https://other", false)] {
            let settings = configured(&key.pem(), json!({ "BoundIssuer": bound }));
            assert_eq!(
                check_from(&settings, Some("https://id/"), &token("https://id/")).is_ok(),
                is_accepted,
                "{bound}"
            );
        }
        let bound = configured(&key.pem(), json!({ "BoundAudiences": ["weft"] }));
        assert!(
            check_from(&bound, Some("https://id"), &token("https://id")).is_err(),
            "a configured audience is required"
        );
    }

    #[test]
    fn a_negative_leeway_is_zero() {
        let key = Elliptic::new();
        let signed = |claims: Value| key.sign(&json!({"alg": "ES256"}), &claims);
        for off in [json!(-1), json!("-1"), json!("-1ns"), json!("-1s"), json!(-1_000_000_000)] {
            let with = |name: &str| configured(&key.pem(), json!({ name: off }));
            assert!(check(&with("ClockSkewLeeway"), &signed(json!({"exp": NOW - 1}))).is_err(), "{off}");
            assert!(check(&with("ClockSkewLeeway"), &signed(json!({"exp": NOW + 1}))).is_ok(), "{off}");
            let strict = json!({ "ExpirationLeeway": off, "NotBeforeLeeway": off, "ClockSkewLeeway": off });
            let strict = configured(&key.pem(), strict);
            assert!(
                check(&strict, &signed(json!({"iat": NOW - 1}))).is_err(),
                "{off}: without exp the token expires at once"
            );
            assert!(
                check(&strict, &signed(json!({"exp": NOW + 1}))).is_err(),
                "{off}: without nbf the token is valid only from its expiry"
            );
        }
        for usual in [json!(0), json!("0"), json!("0s"), json!(""), Value::Null] {
            let settings = configured(&key.pem(), json!({ "ClockSkewLeeway": usual }));
            assert!(check(&settings, &signed(json!({"exp": NOW - 59}))).is_ok(), "{usual}");
        }
        let short = configured(&key.pem(), json!({ "ClockSkewLeeway": "500ms" }));
        assert!(check(&short, &signed(json!({"exp": NOW - 2}))).is_err());
        let wrong = json!({ "JWKSURL": "https://x", "ClockSkewLeeway": "soon" });
        assert!(
            JwtConfig::read(wrong.as_object().unwrap()).unwrap_err().contains("'ClockSkewLeeway' expected a duration")
        );
    }

    #[test]
    fn mapped_claims_are_converted_to_text() {
        let key = Elliptic::new();
        let mapped = json!({"ClaimMappings": {"n": "n", "b": "b"}, "ListClaimMappings": {"l": "l", "one": "one", "none": "none"}});
        let claims = json!({"exp": NOW + 10, "n": 7.0, "b": true, "l": ["a", 1, 2.5, false, ""], "one": 3});
        let found =
            check(&configured(&key.pem(), mapped.clone()), &key.sign(&json!({"alg": "ES256"}), &claims)).unwrap();
        assert_eq!((found.values["value.n"].as_str(), found.values["value.b"].as_str()), ("7", "true"));
        assert_eq!(found.lists["list.l"], ["a", "1", "2.5", "false"]);
        assert_eq!(found.lists["list.one"], ["3"]);
        let nested = json!({"exp": NOW + 10, "l": [["a"]]});
        assert!(check(&configured(&key.pem(), mapped), &key.sign(&json!({"alg": "ES256"}), &nested)).is_err());
    }

    #[test]
    fn absent_and_null_claims_set_no_variable() {
        let key = Elliptic::new();
        let values = json!({"empty": "empty", "null": "null", "none": "none", "/a~1b": "url", "x": "x", "y": "x"});
        let lists = json!({"empty": "empty", "null": "null", "none": "none"});
        let settings = configured(&key.pem(), json!({"ClaimMappings": values, "ListClaimMappings": lists}));
        let claims = json!({"exp": NOW + 10, "nbf": null, "empty": "", "null": null, "a/b": "guest", "x": "1"});
        let found = check(&settings, &key.sign(&json!({"alg": "ES256"}), &claims)).unwrap();
        assert_eq!(json!(found.values), json!({"value.empty": "", "value.url": "guest", "value.x": "1"}));
        assert_eq!(json!(found.lists), json!({"list.empty": []}));
    }

    #[test]
    fn es512_is_verified_and_a_certificate_works_as_a_public_key() {
        use aws_lc_rs::signature::ECDSA_P521_SHA512_FIXED_SIGNING;
        let key = Elliptic(EcdsaKeyPair::generate(&ECDSA_P521_SHA512_FIXED_SIGNING).unwrap());
        let signed = |alg: &str| key.sign(&json!({ "alg": alg }), &json!({"exp": NOW + 10}));
        let settings = configured(&key.pem(), json!({"JWTSupportedAlgs": ["ES512"]}));
        assert!(check(&settings, &signed("ES512")).is_ok());
        assert!(check(&settings, &signed("ES256")).is_err());

        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = rcgen::CertificateParams::new(["id".to_owned()]).unwrap().self_signed(&pair).unwrap();
        let pkcs8 = pair.serialize_der();
        let key = Elliptic(EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &pkcs8).unwrap());
        let token = key.sign(&json!({"alg": "ES256"}), &json!({"exp": NOW + 10}));
        assert!(check(&configured(&certificate.pem(), json!({})), &token).is_ok());
    }

    #[test]
    fn configurations_are_checked() {
        let read = |config: Value| JwtConfig::read(config.as_object().unwrap()).map(drop);
        let key = Elliptic::new().pem();
        assert!(read(json!({"JWTValidationPubKeys": [key]})).is_ok());
        assert!(read(json!({"JWKSURL": "https://x/keys"})).is_ok());
        for (config, fault) in [
            (json!({}), "exactly one of"),
            (json!({"JWKSURL": "https://x", "OIDCDiscoveryURL": "https://x"}), "exactly one of"),
            (json!({"Bogus": 1}), "'' has invalid keys: Bogus"),
            (json!({"JWTValidationPubKeys": ["abc"]}), "JWTValidationPubKeys[0]"),
            (json!({"JWKSURL": "ftp://x"}), "is not an http or https URL"),
            (json!({"JWKSURL": "https://x", "JWTSupportedAlgs": ["HS256"]}), "algorithm"),
        ] {
            assert!(read(config).unwrap_err().contains(fault), "{fault}");
        }
    }
}
