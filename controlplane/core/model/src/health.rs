//! Health checks: their last result, and the definition with which an agent runs them.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::LazyLock;

use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::is_default;
use crate::names::{CheckId, NodeName, ServiceId, ServiceName};
use crate::time::GoDuration;

/// The id of the synthetic check that puts a node into maintenance mode.
pub const NODE_MAINTENANCE: &str = "_node_maintenance";
/// The id prefix of the synthetic checks that put a service instance into maintenance mode.
pub const SERVICE_MAINTENANCE_PREFIX: &str = "_service_maintenance:";
/// The id of the check that reports whether a node's agent is alive.
pub const SERF_HEALTH: &str = "serfHealth";

/// The result of a health check, ordered by severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum CheckStatus {
    Passing,
    Warning,
    Critical,
}

impl CheckStatus {
    /// The check status's name in Consul.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    /// Parses a check status: `passing`, `warning` or `critical`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Passing, Self::Warning, Self::Critical].into_iter().find(|status| status.as_str() == text)
    }
}

impl fmt::Display for CheckStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A health check of a node, or of a service instance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Check {
    pub node: NodeName,
    pub id: CheckId,
    pub name: String,
    pub status: CheckStatus,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub notes: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub output: String,
    /// The service instance of the health check. Empty for a check of the node itself.
    pub service_id: ServiceId,
    /// The service name, copied from the service instance when the check is stored.
    pub service_name: ServiceName,
    /// The service's tags, copied from the service instance when the check is stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub service_tags: Vec<String>,
    /// The kind of health check: `ttl`, `http`, `tcp`, `alias`, `maintenance` …; empty for results that a client writes
    /// to the catalog.
    pub kind: String,
    /// How the owning agent runs the health check.
    #[serde(default, skip_serializing_if = "is_default")]
    pub definition: Definition,
    /// Whether API responses show the check's definition. They do for checks that were registered through the catalog,
    /// not for those that an agent registered.
    pub definition_public: bool,
}

impl Check {
    /// The check without its output, notes and definition, which can contain secrets and change often.
    #[must_use]
    pub fn status_only(&self) -> Self {
        let notes = String::new();
        let output = String::new();
        let definition = Definition::default();
        Self { notes, output, definition, definition_public: false, ..self.clone() }
    }

    /// Whether this check puts its node or its service instance into maintenance mode.
    #[must_use]
    pub fn is_maintenance(&self) -> bool {
        self.id == NODE_MAINTENANCE || self.id.as_str().starts_with(SERVICE_MAINTENANCE_PREFIX)
    }
}

/// A [`CheckDefinition`] that takes no memory when it is the default. Checks that no agent runs have the default one.
#[derive(Clone, Default, Deserialize)]
#[serde(from = "CheckDefinition")]
pub struct Definition(Option<Box<CheckDefinition>>);

impl Deref for Definition {
    type Target = CheckDefinition;

    fn deref(&self) -> &CheckDefinition {
        static NONE: LazyLock<CheckDefinition> = LazyLock::new(CheckDefinition::default);
        self.0.as_deref().unwrap_or(&NONE)
    }
}

impl DerefMut for Definition {
    fn deref_mut(&mut self) -> &mut CheckDefinition {
        self.0.get_or_insert_default()
    }
}

impl From<CheckDefinition> for Definition {
    fn from(definition: CheckDefinition) -> Self {
        Self((definition != CheckDefinition::default()).then(|| Box::new(definition)))
    }
}

impl Serialize for Definition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (**self).serialize(serializer)
    }
}

impl PartialEq for Definition {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl fmt::Debug for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

/// How an agent runs a health check. The fields that are set decide the kind of check.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "PublicCheckDefinition"))]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckDefinition {
    /// The URL of an HTTP check.
    #[serde(rename = "HTTP", skip_serializing_if = "String::is_empty")]
    pub http: String,
    /// The headers of an HTTP check.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub header: BTreeMap<String, Vec<String>>,
    /// The method of an HTTP check; by default `GET`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub method: String,
    /// The request body of an HTTP check.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub body: String,
    /// The host and port of a TCP check.
    #[serde(rename = "TCP", skip_serializing_if = "String::is_empty")]
    pub tcp: String,
    /// The host and port of a UDP check.
    #[serde(rename = "UDP", skip_serializing_if = "String::is_empty")]
    pub udp: String,
    /// The host and port of a gRPC check, optionally with `/` and a service.
    #[serde(rename = "GRPC", skip_serializing_if = "String::is_empty")]
    pub grpc: String,
    /// The time without an update after which a TTL check becomes critical.
    #[serde(rename = "TTL", skip_serializing_if = "GoDuration::is_zero")]
    pub ttl: GoDuration,
    /// The time between two runs.
    #[serde(skip_serializing_if = "GoDuration::is_zero")]
    pub interval: GoDuration,
    /// The time limit for one run.
    #[serde(skip_serializing_if = "GoDuration::is_zero")]
    pub timeout: GoDuration,
    /// How long the check may be critical before its instance is deregistered.
    #[serde(skip_serializing_if = "GoDuration::is_zero")]
    pub deregister_critical_service_after: GoDuration,
    /// The instance whose health an alias check mirrors.
    #[serde(skip_serializing_if = "ServiceId::is_empty")]
    pub alias_service: ServiceId,
    /// The node whose health, or whose instance's health, an alias check mirrors.
    #[serde(skip_serializing_if = "NodeName::is_empty")]
    pub alias_node: NodeName,
    /// The host and port of an HTTP/2 ping check.
    #[serde(rename = "H2PING", skip_serializing_if = "String::is_empty")]
    pub h2ping: String,
    /// Whether HTTP/2 ping checks use TLS. `None` means true.
    #[serde(rename = "H2PingUseTLS", skip_serializing_if = "Option::is_none")]
    pub h2ping_use_tls: Option<bool>,
    /// Whether a gRPC check uses TLS.
    #[serde(rename = "GRPCUseTLS", skip_serializing_if = "is_default")]
    pub grpc_use_tls: bool,
    /// Whether a TCP check uses TLS.
    #[serde(rename = "TCPUseTLS", skip_serializing_if = "is_default")]
    pub tcp_use_tls: bool,
    /// The server name to send and verify.
    #[serde(rename = "TLSServerName", skip_serializing_if = "String::is_empty")]
    pub tls_server_name: String,
    /// Whether any certificate is accepted.
    #[serde(rename = "TLSSkipVerify", skip_serializing_if = "is_default")]
    pub tls_skip_verify: bool,
    /// Whether an HTTP check does not follow redirects.
    #[serde(skip_serializing_if = "is_default")]
    pub disable_redirects: bool,
    /// The command of a script check, with its arguments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub script_args: Vec<String>,
    /// The successes in a row after which the check passes.
    #[serde(skip_serializing_if = "is_default")]
    pub success_before_passing: u32,
    /// The failures in a row after which the check warns.
    #[serde(skip_serializing_if = "is_default")]
    pub failures_before_warning: u32,
    /// The failures in a row after which the check is critical.
    #[serde(skip_serializing_if = "is_default")]
    pub failures_before_critical: u32,
    /// The maximum size of the check's output. 0 means the agent's default.
    #[serde(skip_serializing_if = "is_default")]
    pub output_max_size: u32,
    /// Whether the check is defined in a configuration file of its agent, not through the API.
    #[serde(skip_serializing_if = "is_default")]
    pub from_file: bool,
    /// Not supported. Empty values are accepted, because Consul's Go client always sends this field.
    #[serde(rename = "OSService", skip_serializing)]
    pub os_service: Unset,
    /// Not supported.
    #[serde(skip_serializing)]
    pub session_name: Unset,
}

/// A setting of Consul that weft does not support. Requests may contain it only without a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unset;

impl<'de> Deserialize<'de> for Unset {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(UnsetVisitor)
    }
}

struct UnsetVisitor;

impl Visitor<'_> for UnsetVisitor {
    type Value = Unset;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an empty string or null")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Unset, E> {
        Ok(Unset)
    }

    fn visit_none<E: de::Error>(self) -> Result<Unset, E> {
        Ok(Unset)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Unset, E> {
        if text.is_empty() { Ok(Unset) } else { Err(E::custom("is not supported: leave it empty")) }
    }
}

/// The worst status of a set of health checks; passing if the set is empty.
pub fn aggregate<'a>(checks: impl IntoIterator<Item = &'a Check>) -> CheckStatus {
    checks.into_iter().map(|check| check.status).max().unwrap_or(CheckStatus::Passing)
}
