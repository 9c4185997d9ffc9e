//! `jwt-provider`: an issuer of JWTs, and how proxies verify them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::shared::{is_default, not_one_of, validate_name};
use super::{Entry, header_fault};
use crate::catalog::Meta;
use crate::faults::Faults;
use crate::time::GoDuration;

/// The `jwt-provider` config entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JwtProvider {
    /// The name by which intentions refer to the provider.
    pub name: String,
    #[serde(rename = "JSONWebKeySet", skip_serializing_if = "Option::is_none")]
    pub key_set: Option<KeySet>,
    /// The value that the claim `iss` must have.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub issuer: String,
    /// The accepted values of the claim `aud`; by default any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub audiences: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub locations: Vec<JwtLocation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarding: Option<JwtForwarding>,
    /// The tolerated clock difference when the expiration times of JWTs are checked.
    #[cfg_attr(feature = "schema", schemars(extend("default" = CLOCK_SKEW_DEFAULT)))]
    pub clock_skew_seconds: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache_config: Option<JwtCache>,
    /// Claims that the application receives in headers. Not part of Consul.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub claim_headers: Vec<ClaimHeader>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

/// The JSON Web Key Set of a `jwt-provider`: either local or remote.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct KeySet {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local: Option<LocalKeySet>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote: Option<RemoteKeySet>,
}

/// A JSON Web Key Set that is stored in the config entry or in a file on the proxy's host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LocalKeySet {
    /// The JSON Web Key Set, encoded in base64.
    #[serde(rename = "JWKS", skip_serializing_if = "String::is_empty")]
    pub jwks: String,
    /// The path of a file on the proxy's machine.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub filename: String,
}

/// A JSON Web Key Set that the leader fetches from a URI.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RemoteKeySet {
    /// The URL of the key set.
    #[serde(rename = "URI")]
    pub uri: String,
    /// How long a fetch may take, in milliseconds.
    #[serde(skip_serializing_if = "is_default")]
    pub request_timeout_ms: u64,
    /// How long fetched keys are used; by default 5m.
    #[serde(skip_serializing_if = "is_default")]
    pub cache_duration: GoDuration,
    /// Has no effect: the keys are always fetched in advance.
    #[serde(skip_serializing_if = "is_default")]
    pub fetch_asynchronously: bool,
    /// Has no effect: the host name of the URL is always sent as the TLS server name.
    #[serde(rename = "UseSNI", skip_serializing_if = "is_default")]
    pub use_sni: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_policy: Option<JwksRetryPolicy>,
    #[serde(rename = "JWKSCluster", skip_serializing_if = "Option::is_none")]
    pub jwks_cluster: Option<JwksCluster>,
}

/// Consul's retries of a failed fetch. They have no effect: the leader tries again every 10 seconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JwksRetryPolicy {
    /// Stored for clients of Consul, without effect.
    #[serde(skip_serializing_if = "is_default")]
    pub num_retries: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_policy_back_off: Option<JwksBackOff>,
}

/// Consul's pause between two attempts to fetch the JSON Web Key Set. It has no effect.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JwksBackOff {
    /// Stored for clients of Consul, without effect.
    #[serde(skip_serializing_if = "is_default")]
    pub base_interval: GoDuration,
    /// Stored for clients of Consul, without effect.
    #[serde(skip_serializing_if = "is_default")]
    pub max_interval: GoDuration,
}

/// The connection to the server of the JSON Web Key Set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JwksCluster {
    /// Stored for clients of Consul, without effect.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[cfg_attr(feature = "schema", schemars(extend("enum" = DISCOVERY)))]
    pub discovery_type: String,
    #[serde(rename = "TLSCertificates", skip_serializing_if = "Option::is_none")]
    pub tls_certificates: Option<JwksTls>,
    /// Stored for clients of Consul, without effect.
    #[serde(skip_serializing_if = "is_default")]
    pub connect_timeout: GoDuration,
}

/// The root certificates with which the leader verifies the server of the JSON Web Key Set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JwksTls {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_certificate_provider_instance: Option<JwksTlsInstance>,
    #[serde(rename = "TrustedCA", skip_serializing_if = "Option::is_none")]
    pub trusted_ca: Option<JwksTrustedCa>,
}

/// A certificate provider instance in Envoy's bootstrap configuration. Not supported.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JwksTlsInstance {
    /// The name of the provider in Envoy's bootstrap.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub instance_name: String,
    /// The name of the certificate at that provider.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub certificate_name: String,
}

/// The source of the root certificates for fetching the JSON Web Key Set. Exactly one field must be set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JwksTrustedCa {
    /// The path of a file on each server.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub filename: String,
    /// An environment variable of each server that has the certificates.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub environment_variable: String,
    /// The certificates, in PEM.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub inline_string: String,
    /// The certificates, in PEM and then in base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub inline_bytes: String,
}

/// The location of the JWT in requests. Exactly one field must be set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JwtLocation {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub header: Option<JwtHeader>,
    /// The query parameter with the JWT.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub query_param: Option<JwtNamed>,
    /// The cookie with the JWT.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cookie: Option<JwtNamed>,
}

/// A header that contains the JWT.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JwtHeader {
    /// The name of the header.
    pub name: String,
    /// The text before the token, such as `Bearer`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub value_prefix: String,
    /// Passes the header on to the application.
    #[serde(skip_serializing_if = "is_default")]
    pub forward: bool,
}

/// A query parameter or cookie that contains the JWT.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JwtNamed {
    /// The name of the query parameter or cookie.
    pub name: String,
}

/// The header in which the proxy forwards the payload of the verified JWT.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JwtForwarding {
    /// The header that gets the token's payload, in base64url.
    pub header_name: String,
    /// Pads the base64url text.
    #[serde(skip_serializing_if = "is_default")]
    pub pad_forward_payload_header: bool,
}

/// A claim of the verified JWT, and the header in which the proxy forwards it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ClaimHeader {
    /// The name of the claim. A dot separates the names of nested claims.
    pub claim: String,
    /// The header that gets the claim's value.
    pub header: String,
}

/// The keys that the leader has fetched for a `jwt-provider` with a remote key set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchedKeys {
    /// The JSON Web Key Set that was fetched last; empty: none yet.
    pub keys: String,
    /// Why the last attempt has failed; empty: it has not.
    pub error: String,
}

/// A proxy's cache of verified JWTs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JwtCache {
    /// The number of verified tokens that a proxy remembers; by default none.
    pub size: u32,
}

const CLOCK_SKEW_DEFAULT: u64 = 30;
const DISCOVERY: [&str; 6] = ["", "STRICT_DNS", "STATIC", "LOGICAL_DNS", "EDS", "ORIGINAL_DST"];

impl Entry for JwtProvider {
    fn normalize(&mut self) {
        if self.clock_skew_seconds == 0 {
            self.clock_skew_seconds = CLOCK_SKEW_DEFAULT;
        }
    }

    fn has_additions(&self) -> bool {
        !self.claim_headers.is_empty()
    }

    fn validate(&self, faults: &mut Faults) {
        validate_name(&self.name, faults);
        for (position, one) in self.claim_headers.iter().enumerate() {
            if one.claim.is_empty() {
                faults.add(format!("ClaimHeaders[{position}].Claim"), "is required");
            }
            if header_fault(&one.header, "").is_some() {
                let fault = format!("{:?} is not a valid header name", one.header);
                faults.add(format!("ClaimHeaders[{position}].Header"), fault);
            }
        }
        match &self.key_set {
            None => faults.say_at("JSONWebKeySet", "JSONWebKeySet is required"),
            Some(KeySet { local: Some(local), remote: None }) => local.validate(faults),
            Some(KeySet { local: None, remote: Some(remote) }) => remote.validate(faults),
            Some(_) => faults.say_at("JSONWebKeySet", "must specify exactly one of Local or Remote JSON Web key set"),
        }
        for (position, location) in self.locations.iter().enumerate() {
            location.validate(&format!("Locations[{position}]"), faults);
        }
        if self.forwarding.as_ref().is_some_and(|forwarding| forwarding.header_name.is_empty()) {
            faults.say_at("Forwarding.HeaderName", "Header name required for forwarding config");
        }
    }
}

impl LocalKeySet {
    /// The JSON Web Key Set in the entry; `None`: it is not valid.
    #[must_use]
    pub fn decoded(&self) -> Option<String> {
        String::from_utf8(STANDARD.decode(&self.jwks).ok()?).ok()
    }

    fn validate(&self, faults: &mut Faults) {
        if self.jwks.is_empty() == self.filename.is_empty() {
            faults.say_at("JSONWebKeySet.Local", "must specify exactly one of String or filename for local keyset");
        }
        if self.decoded().is_none() {
            faults.say_at("JSONWebKeySet.Local.JWKS", "JWKS must be a valid base64-encoded string");
        }
    }
}

impl RemoteKeySet {
    fn validate(&self, faults: &mut Faults) {
        if self.uri.is_empty() {
            faults.say_at("JSONWebKeySet.Remote.URI", "Remote JWKS URI is required");
        } else if !(self.uri.starts_with("https://") || self.uri.starts_with("http://")) {
            faults.say_at("JSONWebKeySet.Remote.URI", format!("Remote JWKS URI is invalid: {:?}", self.uri));
        }

        let Some(cluster) = &self.jwks_cluster else { return };
        if !DISCOVERY.contains(&cluster.discovery_type.as_str()) {
            faults
                .add("JSONWebKeySet.Remote.JWKSCluster.DiscoveryType", not_one_of(&cluster.discovery_type, &DISCOVERY));
        }

        let Some(tls) = &cluster.tls_certificates else { return };
        if tls.ca_certificate_provider_instance.is_some() == tls.trusted_ca.is_some() {
            faults.say_at(
                "JSONWebKeySet.Remote.JWKSCluster",
                "must specify exactly one of: CaCertificateProviderInstance or TrustedCA for JKWS' TLSCertificates",
            );
        }
        if let Some(trusted) = &tls.trusted_ca {
            let sources =
                [&trusted.filename, &trusted.environment_variable, &trusted.inline_string, &trusted.inline_bytes];
            if sources.iter().filter(|source| !source.is_empty()).count() != 1 {
                faults.say_at("JSONWebKeySet.Remote.JWKSCluster", "must specify exactly one of: Filename, EnvironmentVariable, InlineString or InlineBytes for JWKS' TrustedCA");
            }
        }
    }
}

impl JwtLocation {
    fn validate(&self, place: &str, faults: &mut Faults) {
        let given = [self.header.is_some(), self.query_param.is_some(), self.cookie.is_some()];
        if given.iter().filter(|given| **given).count() != 1 {
            faults.add(place, "must set exactly one of: JWT location header, query param or cookie");
        }
        let names = self.header.iter().map(|header| &header.name);
        let others = self.query_param.iter().chain(&self.cookie).map(|named| &named.name);
        if names.chain(others).any(String::is_empty) {
            faults.add(place, "Name is required");
        }
    }
}
