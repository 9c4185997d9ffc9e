//! Auth methods, with which clients log in to get a token, and their binding rules.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use uuid::Uuid;

use super::policy::is_name;
use crate::string_enum::string_enum;
use crate::time::GoDuration;

/// An auth method, with which clients log in to get a token. Debug output shows only the keys of its configuration,
/// because values may be secret.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthMethod {
    pub name: String,
    /// The kind of auth method: `jwt` or `kubernetes`.
    pub kind: String,
    pub display_name: String,
    pub description: String,
    /// The TTL of the tokens that clients get by logging in. Zero means that they are valid until logout.
    pub max_token_ttl: GoDuration,
    /// The datacenters in which the auth method's tokens are valid: this one if empty or `local`, all if `global`.
    pub token_locality: TokenLocality,
    /// The auth method's configuration, whose keys depend on `kind`. The server checks it before it proposes the auth
    /// method.
    pub config: Map<String, Value>,
}

/// A binding rule: what the tokens of an auth method grant if the selector matches the identity that logs in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BindingRule {
    pub id: Uuid,
    pub description: String,
    pub auth_method: String,
    pub selector: String,
    pub bind_type: BindType,
    pub bind_name: String,
    /// The name of the service or node for which the bound templated policy grants access.
    pub bind_vars: Option<String>,
}

string_enum! {
    /// Whether the tokens of an auth method are valid in this datacenter only, or in all.
    pub enum TokenLocality {
        Local = "local",
        Global = "global",
    }
}

string_enum! {
    /// The kind of identity or link that a binding rule adds to a token.
    pub enum BindType {
        Service = "service",
        Role = "role",
        Node = "node",
        Policy = "policy",
        TemplatedPolicy = "templated-policy",
    }
}

impl AuthMethod {
    /// The supported kinds of auth methods.
    pub const KINDS: [&'static str; 2] = ["jwt", "kubernetes"];

    /// The keys in an auth method's configuration whose values are secret and never shown.
    pub const SECRETS: [&'static str; 2] = ["ServiceAccountJWT", "OIDCClientSecret"];

    /// Whether a key of an auth method's configuration is in [`AuthMethod::SECRETS`], without regard to case.
    #[must_use]
    pub fn is_secret(key: &str) -> bool {
        Self::SECRETS.iter().any(|secret| secret.eq_ignore_ascii_case(key))
    }

    /// The secret values in the auth method's configuration, with their keys.
    #[must_use]
    pub fn secrets(&self) -> Vec<(&str, &str)> {
        let secrets = self.config.iter().filter(|(key, _)| Self::is_secret(key));
        secrets.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?))).collect()
    }

    /// The secret values in the auth method's configuration, with their keys, to replace them.
    pub fn secrets_mut(&mut self) -> Vec<(String, &mut String)> {
        let secrets = self.config.iter_mut().filter(|(key, _)| Self::is_secret(key));
        // Secrets that are not strings are refused before the auth method is proposed, so all secrets are strings here.
        let texts =
            secrets.filter_map(|(key, value)| if let Value::String(text) = value { Some((key, text)) } else { None });
        texts.map(|(key, text)| (key.clone(), text)).collect()
    }

    /// Checks the auth method's fields that do not depend on its kind, for a cluster of this feature level.
    ///
    /// # Errors
    /// Consul's error text.
    pub fn validate(&self, level: u32) -> Result<(), String> {
        const TTL: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(24 * 3600));
        if self.name.is_empty() {
            return Err("Invalid Auth Method: no Name is set".to_owned());
        }
        if !is_name(&self.name, 128) {
            return Err(
                "Invalid Auth Method: invalid Name. Only alphanumeric characters, '-' and '_' are allowed".to_owned()
            );
        }
        if !Self::KINDS.contains(&self.kind.as_str()) {
            return Err("Invalid Auth Method: Type should be one of: [jwt kubernetes]".to_owned());
        }
        let ttl = &self.max_token_ttl;
        if !ttl.is_zero() && ttl.0 < TTL.0 {
            return Err(format!("MaxTokenTTL {ttl} cannot be less than {}", GoDuration(TTL.0)));
        }
        if ttl.0 > TTL.1 && level < crate::feature::LONG_TOKENS {
            return Err(format!("MaxTokenTTL {ttl} cannot be more than {}", GoDuration(TTL.1)));
        }
        if self.token_locality.is_unknown() {
            return Err("Invalid Auth Method: TokenLocality should be one of 'local' or 'global'".to_owned());
        }
        Ok(())
    }
}

impl fmt::Debug for AuthMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys: Vec<_> = self.config.keys().collect();
        f.debug_struct("AuthMethod").field("name", &self.name).field("kind", &self.kind).field("config", &keys).finish()
    }
}

impl BindingRule {
    /// Checks the fields of the binding rule that do not depend on its auth method.
    ///
    /// # Errors
    /// Consul's error text.
    pub fn validate(&self) -> Result<(), String> {
        if self.auth_method.is_empty() {
            return Err("Invalid Binding Rule: no AuthMethod is set".to_owned());
        }
        if self.bind_type.is_empty() {
            return Err("Invalid Binding Rule: no BindType is set".to_owned());
        }
        if self.bind_type.is_unknown() {
            return Err(format!("Invalid Binding Rule: unknown BindType {:?}", self.bind_type));
        }
        if self.bind_name.is_empty() {
            return Err("Invalid Binding Rule: no BindName is set".to_owned());
        }
        if self.bind_vars.is_some() && self.bind_type != BindType::TemplatedPolicy {
            return Err("invalid Binding Rule: BindVars cannot be set when bind type is not templated-policy.".into());
        }
        Ok(())
    }
}
