//! ACL tokens.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::identity::Identities;
use super::link::Link;
use super::secret_hash::SecretHash;
use crate::time::{GoDuration, Timestamp};

/// An ACL token.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Token {
    /// The accessor ID, which identifies the token and is not secret.
    pub accessor: Uuid,
    pub secret: SecretHash,
    /// The secret, encrypted with the sealing key; empty unless it was written with `acl.reveal_secrets`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sealed_secret: String,
    pub description: String,
    pub policies: Vec<Link>,
    pub roles: Vec<Link>,
    pub identities: Identities,
    /// Whether the ACL token is valid only in this datacenter.
    pub local: bool,
    /// The auth method whose login created the ACL token; empty if none did.
    pub auth_method: String,
    /// Who has logged in, as the auth method has verified it; empty if no login created the token.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub person: String,
    /// The time from which the ACL token is invalid.
    pub expires: Option<Timestamp>,
    pub created: Timestamp,
}

/// The kind of request that writes an ACL token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenForm {
    Create,
    /// Creates the ACL token for a login. References to missing roles and policies are left out.
    Login,
    /// Replaces the ACL token with the same accessor ID. The secret cannot change: its hash must be empty or equal to
    /// the stored one.
    Update,
}

impl Token {
    /// The accessor ID of the anonymous token, which applies to requests without a token.
    pub const ANONYMOUS: Uuid = Uuid::from_u128(2);
    /// The secret of the anonymous token.
    pub const ANONYMOUS_SECRET: &'static str = "anonymous";

    /// Checks the expiration time of a new ACL token in a cluster of this feature level.
    ///
    /// # Errors
    /// Consul's error text.
    pub fn check_expiry(&self, level: u32) -> Result<(), ExpiryError> {
        const LEAST: GoDuration = GoDuration(Duration::from_secs(60));
        const MOST: GoDuration = GoDuration(Duration::from_secs(24 * 3600));
        let Some(expires) = self.expires else { return Ok(()) };
        if expires <= self.created {
            return Err(ExpiryError::BeforeCreation);
        }
        let left = GoDuration(expires.since(self.created));
        if left.0 < LEAST.0 {
            return Err(ExpiryError::TooSoon { ttl: left, min: LEAST });
        }
        if left.0 > MOST.0 && level < crate::feature::LONG_TOKENS {
            return Err(ExpiryError::TooLate { ttl: left, max: MOST });
        }
        Ok(())
    }

    /// Whether the ACL token has expired.
    #[must_use]
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }
}

/// Whether an id is reserved for built-in ACL tokens and policies.
#[must_use]
pub fn is_reserved(id: Uuid) -> bool {
    id.as_u128() <= 0xff
}

/// Why the expiration time of a new token is refused. The messages are Consul's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExpiryError {
    #[error("ExpirationTime cannot be before CreateTime")]
    BeforeCreation,
    #[error("ExpirationTime cannot be less than {min} in the future (was {ttl})")]
    TooSoon { ttl: GoDuration, min: GoDuration },
    #[error("ExpirationTime cannot be more than {max} in the future (was {ttl})")]
    TooLate { ttl: GoDuration, max: GoDuration },
}

crate::into_message!(ExpiryError);
