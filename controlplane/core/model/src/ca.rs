//! The certificate authority: its configuration, root certificates and issued leaf certificates.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::names::ServiceName;
use crate::retirement::{DomainChange, Retirement, Stage};
use crate::time::{GoDuration, Timestamp};

/// A PEM-encoded private key, hidden in debug output.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PrivateKeyPem(pub String);

impl fmt::Debug for PrivateKeyPem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKeyPem(hidden)")
    }
}

/// The configuration of the certificate authority: `GET/PUT /v1/connect/ca/configuration`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaConfig {
    /// The CA provider. `consul` is the built-in one, and `vault` the other.
    pub provider: String,
    /// The CA provider's settings as the user wrote them. The CA crate validates them.
    pub config: Map<String, Value>,
    pub force_without_cross_signing: bool,
}

impl CaConfig {
    /// Whether Vault signs the CA's certificate.
    #[must_use]
    pub fn is_vault(&self) -> bool {
        self.provider == "vault"
    }
}

impl fmt::Debug for CaConfig {
    /// Shows only the keys of the CA provider's settings, because a value may be a private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CaConfig")
            .field("provider", &self.provider)
            .field("config", &self.config.keys().collect::<Vec<_>>())
            .field("force_without_cross_signing", &self.force_without_cross_signing)
            .finish()
    }
}

/// The settings of the built-in CA provider: [`CaConfig::config`] with defaults applied.
#[derive(Clone, Debug, PartialEq)]
pub struct CaSettings {
    pub leaf_cert_ttl: GoDuration,
    pub intermediate_cert_ttl: GoDuration,
    pub root_cert_ttl: GoDuration,
    /// The type of the CA's private key: `ec` or `rsa`.
    pub private_key_type: String,
    pub private_key_bits: u32,
    pub csr_max_per_second: f64,
    pub csr_max_concurrent: u64,
    /// The private key of a root certificate that the operator provides. Set together with `root_cert`.
    pub private_key: Option<PrivateKeyPem>,
    pub root_cert: Option<String>,
}

impl Default for CaSettings {
    fn default() -> Self {
        Self {
            leaf_cert_ttl: GoDuration::from_secs(72 * 3600),
            intermediate_cert_ttl: GoDuration::from_secs(8760 * 3600),
            root_cert_ttl: GoDuration::from_secs(87600 * 3600),
            private_key_type: "ec".into(),
            private_key_bits: 256,
            csr_max_per_second: 50.0,
            csr_max_concurrent: 0,
            private_key: None,
            root_cert: None,
        }
    }
}

/// A root certificate of the CA with its signing key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CaRoot {
    /// The SHA-1 fingerprint of the DER certificate, as colon-separated hex.
    pub id: String,
    pub name: String,
    pub serial_number: u64,
    /// The subject key id of the signing certificate, as colon-separated hex.
    pub signing_key_id: String,
    pub external_trust_domain: String,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    pub root_cert: String,
    /// The key that signs leaf certificates. No API response contains it.
    pub signing_key: PrivateKeyPem,
    /// The cross-signed certificates that link this root to previous ones. Leaf certificates include them, so that
    /// proxies that trust only a previous root can verify the leaf.
    pub intermediate_certs: Vec<String>,
    pub active: bool,
    pub private_key_type: String,
    pub private_key_bits: u32,
    /// When another root certificate replaced this one as the active one. A time in the future keeps the root trusted,
    /// because Consul still signs below it.
    pub rotated_out_at: Option<Timestamp>,
}

/// The state of the certificate authority. Commands replace it as a whole.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CaState {
    /// The trust domain of SPIFFE IDs: `<cluster uuid>.consul`. It changes only when a datacenter joins or leaves a federation.
    pub trust_domain: String,
    pub config: CaConfig,
    /// The trusted root certificates. At most one is active.
    pub roots: Vec<CaRoot>,
    /// The private key of the certificate request for an outside CA, until the signed certificate is installed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_key: Option<PrivateKeyPem>,
    /// The IDs of distrusted roots, and the revoked holders of a mesh that has no [rows](crate::revocation) for them yet.
    /// Apply keeps each one until its end.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub revoked: std::collections::BTreeMap<String, Revocation>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retirement: Option<Retirement>,
}

/// The revocation of all leaves of one holder or root.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Revocation {
    /// The services of the leaves. Envoy has to close the connections of the services that admit them.
    pub services: std::collections::BTreeSet<ServiceName>,
    /// What was revoked, for people: `machine web-1`.
    pub subject: String,
    /// When the last of the leaves has expired.
    pub until: Timestamp,
}

impl Revocation {
    /// The largest number of revocations in [`CaState::revoked`].
    pub const COUNT_MAX: usize = 1000;
}

impl CaRoot {
    /// Whether the root is trusted, and waits to become the active one.
    #[must_use]
    pub const fn is_staged(&self) -> bool {
        !self.active && self.rotated_out_at.is_none()
    }
}

impl CaState {
    /// The retirement of roots that has not finished.
    #[must_use]
    pub fn retiring(&self) -> Option<&Retirement> {
        self.retirement.as_ref().filter(|retirement| retirement.stage != Stage::Done)
    }

    /// The change of the trust domain that has not finished.
    #[must_use]
    pub fn domain_change(&self) -> Option<&DomainChange> {
        self.retiring()?.domain_change.as_ref()
    }

    /// Whether the active root is one that is being retired.
    #[must_use]
    pub fn signs_with_retiring_root(&self) -> bool {
        self.retiring().zip(self.active_root()).is_some_and(|(retirement, root)| retirement.roots.contains(&root.id))
    }

    /// The trust domain of new leaves. It changes with the active root, and so before `trust_domain` does.
    #[must_use]
    pub fn leaf_domain(&self) -> &str {
        match self.domain_change() {
            Some(change) if !self.signs_with_retiring_root() => &change.to,
            Some(_) | None => &self.trust_domain,
        }
    }

    /// The staged root, or else the active one.
    #[must_use]
    pub fn newest_root(&self) -> Option<&CaRoot> {
        self.roots.iter().find(|root| root.is_staged()).or_else(|| self.active_root())
    }

    /// The root certificate that signs leaf certificates.
    #[must_use]
    pub fn active_root(&self) -> Option<&CaRoot> {
        self.roots.iter().find(|root| root.active)
    }
}

/// A leaf certificate of a service, with the private key that the requesting agent generated.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Leaf {
    pub serial_number: u64,
    /// The leaf certificate, followed by the intermediate certificates.
    pub cert_pem: String,
    pub private_key_pem: PrivateKeyPem,
    pub service: ServiceName,
    /// The SPIFFE ID of the service.
    pub service_uri: String,
    pub valid_after: Timestamp,
    pub valid_before: Timestamp,
    /// The id of the root certificate that signed the leaf.
    pub root_id: String,
}
