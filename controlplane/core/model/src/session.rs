//! Sessions, which hold the locks of the key/value store.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::names::UuidError;
use crate::names::{CheckId, NodeName, parse_uuid};
use crate::time::DurationError;
use crate::time::GoDuration;

/// The id of a session. The proposer of the session's command chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SessionId(pub Uuid);

/// What happens to the keys that a session has locked when the session ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Behavior {
    /// The keys that the session has locked are unlocked.
    #[default]
    Release,
    Delete,
}

/// A health check of a service instance that a session depends on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct ServiceCheck {
    /// The ID of the check.
    #[serde(rename = "ID")]
    pub id: CheckId,
    #[serde(default)]
    pub namespace: String,
}

/// A session. It ends when it is destroyed, when its TTL expires without renewal, when its node is deregistered, or
/// when one of its checks becomes critical or is deregistered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub id: SessionId,
    pub name: String,
    pub node: NodeName,
    /// How long after the session's end the keys that it had locked cannot be locked again.
    pub lock_delay: GoDuration,
    pub behavior: Behavior,
    /// Without renewal, the session lives at least this long. `None`: the session needs no renewal.
    pub ttl: Option<GoDuration>,
    /// The TTL as the client wrote it, for API responses.
    pub ttl_text: String,
    pub node_checks: Vec<CheckId>,
    pub service_checks: Vec<ServiceCheck>,
}

impl SessionId {
    /// Parses a session id.
    ///
    /// # Errors
    /// Consul's text for an invalid id.
    pub fn parse(text: &str) -> Result<Self, SessionError> {
        parse_uuid(text).map(Self).map_err(SessionError::InvalidId)
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl Behavior {
    /// The session behavior's name in Consul's API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Release => "release",
            Self::Delete => "delete",
        }
    }

    /// Parses a session behavior's name in Consul's API, `release` or `delete`. An empty string means `release`.
    ///
    /// # Errors
    /// Consul's error text.
    pub fn parse(text: &str) -> Result<Self, SessionError> {
        match text {
            "" | "release" => Ok(Self::Release),
            "delete" => Ok(Self::Delete),
            other => Err(SessionError::UnknownBehavior(other.to_owned())),
        }
    }
}

impl Session {
    /// The shortest TTL of a session.
    pub const TTL_MIN: Duration = Duration::from_secs(10);
    /// The longest TTL of a session.
    pub const TTL_MAX: Duration = Duration::from_secs(86_400);
    /// The lock delay of sessions that set none.
    pub const LOCK_DELAY_DEFAULT: Duration = Duration::from_secs(15);
    /// The longest lock delay of a session. Longer values are accepted and shortened to this one.
    pub const LOCK_DELAY_MAX: Duration = Duration::from_secs(60);

    /// Parses the TTL of a session, which must be at least `least`. An empty string and zero mean no TTL.
    ///
    /// # Errors
    /// Consul's error text.
    pub fn parse_ttl(text: &str, least: Duration) -> Result<Option<GoDuration>, SessionError> {
        if text.is_empty() {
            return Ok(None);
        }
        let ttl = GoDuration::parse(text).map_err(|error| SessionError::InvalidTtl { text: text.to_owned(), error })?;
        if !ttl.is_zero() && !(least..=Self::TTL_MAX).contains(&ttl.0) {
            return Err(SessionError::TtlOutOfRange {
                ttl: ttl.0,
                min: GoDuration(least),
                max: GoDuration(Self::TTL_MAX),
            });
        }
        Ok((!ttl.is_zero()).then_some(ttl))
    }

    /// All health checks that the session depends on.
    pub fn checks(&self) -> impl Iterator<Item = &CheckId> {
        self.node_checks.iter().chain(self.service_checks.iter().map(|check| &check.id))
    }
}

/// An invalid field of a session. The messages are Consul's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    #[error("failed session lookup: {0}")]
    InvalidId(UuidError),
    #[error("Invalid Behavior setting '{0}'")]
    UnknownBehavior(String),
    #[error("Session TTL '{text}' invalid: {error}")]
    InvalidTtl { text: String, error: DurationError },
    #[error("Invalid Session TTL '{}', must be between [{min}={max}]", .ttl.as_nanos())]
    TtlOutOfRange { ttl: Duration, min: GoDuration, max: GoDuration },
}

crate::into_message!(SessionError);
