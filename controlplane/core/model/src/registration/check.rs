//! The definition of a health check, in a service definition or on its own.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::health::{Check, CheckDefinition, CheckStatus};
use crate::names::{CheckId, NodeName, ServiceName};
use crate::secret::Secret;
use crate::time::GoDuration;

/// The definition of a health check in a request body or a configuration file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckBody {
    /// The ID of the check, which is unique on its node.
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// The name of the check.
    pub name: String,
    /// A note for people.
    pub notes: String,
    /// The instance of the check; without one, it is a check of the node.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// The status until the first result; `critical` by default.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["", "passing", "warning", "critical"])))]
    pub status: String,
    /// The time within which the application must report its status.
    #[serde(rename = "TTL")]
    pub ttl: GoDuration,
    /// The time between two probes.
    pub interval: GoDuration,
    /// How long a probe may take.
    pub timeout: GoDuration,
    /// The URL of an HTTP check.
    #[serde(rename = "HTTP")]
    pub http: String,
    /// The headers of an HTTP check.
    pub header: BTreeMap<String, Vec<String>>,
    /// The method of an HTTP check; by default `GET`.
    pub method: String,
    /// The request body of an HTTP check.
    pub body: String,
    /// The address and port of a TCP check.
    #[serde(rename = "TCP")]
    pub tcp: String,
    /// The address and port of a UDP check.
    #[serde(rename = "UDP")]
    pub udp: String,
    /// The address and port of a gRPC check, optionally followed by `/SERVICE`.
    #[serde(rename = "GRPC")]
    pub grpc: String,
    /// Whether a gRPC check uses TLS.
    #[serde(rename = "GRPCUseTLS")]
    pub grpc_use_tls: bool,
    /// The server name to send and verify.
    #[serde(rename = "TLSServerName")]
    pub tls_server_name: String,
    /// Whether any certificate is accepted.
    #[serde(rename = "TLSSkipVerify")]
    pub tls_skip_verify: bool,
    /// Whether a TCP check uses TLS.
    #[serde(rename = "TCPUseTLS")]
    pub tcp_use_tls: bool,
    /// The address and port of an HTTP/2 ping check.
    #[serde(rename = "H2PING")]
    pub h2ping: String,
    /// Whether an HTTP/2 ping check uses TLS; by default it does.
    #[serde(rename = "H2PingUseTLS")]
    pub h2ping_use_tls: Option<bool>,
    /// Not supported.
    #[serde(rename = "OSService")]
    pub os_service: String,
    /// Whether an HTTP check does not follow redirects.
    pub disable_redirects: bool,
    /// The command of a script check, with its arguments.
    pub script_args: Vec<String>,
    /// The command of a script check.
    pub args: Vec<String>,
    /// A shell command line, which older configuration files have instead of `args`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub script: String,
    /// Not supported.
    #[serde(rename = "DockerContainerID")]
    pub docker_container_id: String,
    /// Ignored, because Docker checks are not supported.
    pub shell: String,
    /// The instance whose health the check mirrors.
    pub alias_service: String,
    /// The node whose health the check mirrors, or the node of that instance.
    pub alias_node: String,
    /// The number of consecutive successes after which the check passes.
    pub success_before_passing: i64,
    /// The number of consecutive failures after which the check warns.
    pub failures_before_warning: i64,
    /// The number of consecutive failures after which the check is critical.
    pub failures_before_critical: i64,
    /// Removes the instance when the check has been critical for this time.
    pub deregister_critical_service_after: GoDuration,
    /// The number of bytes of output that are kept.
    pub output_max_size: i64,
    /// The ACL token with which the check is registered; by default that of the request.
    pub token: Secret,
    pub namespace: String,
    pub partition: String,
}

impl CheckBody {
    /// Checks that the health check's definition is complete and consistent.
    ///
    /// # Errors
    /// Consul's error text.
    pub fn validate(&self) -> Result<(), CheckError> {
        let targets = [&self.http, &self.tcp, &self.udp, &self.grpc, &self.h2ping, &self.os_service];
        let is_polled = targets.iter().any(|target| !target.is_empty()) || !self.command().is_empty();
        let is_alias = !self.alias_service.is_empty() || !self.alias_node.is_empty();

        if !self.status.is_empty() && CheckStatus::parse(&self.status.to_ascii_lowercase()).is_none() {
            return Err(CheckError::UnknownStatus);
        }

        // The agent runs a polled check at an interval. Any other check but an alias needs a TTL.
        if !self.interval.is_zero() && !self.ttl.is_zero() {
            return Err(CheckError::IntervalWithTtl);
        }
        if is_polled && self.interval.is_zero() {
            return Err(CheckError::MissingInterval);
        }
        if !is_polled && !is_alias && self.ttl.is_zero() {
            return Err(CheckError::MissingTtl);
        }

        if self.output_max_size < 0 {
            return Err(CheckError::NegativeOutputSize);
        }
        if self.failures_before_warning > self.failures_before_critical {
            return Err(CheckError::WarningAfterCritical);
        }
        Ok(())
    }

    /// The command of a health check that runs a script, also in a Docker container. Empty for other kinds of checks.
    #[must_use]
    pub fn command(&self) -> Vec<String> {
        match (&self.script_args[..], &self.args[..], self.script.as_str()) {
            ([], [], "") => Vec::new(),
            ([], [], line) => ["/bin/sh", "-c", line].map(str::to_owned).to_vec(),
            ([], args, _) | (args, ..) => args.to_vec(),
        }
    }

    /// The kind of health check, as in the API's `Type` field.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        let kinds = [
            (!self.http.is_empty(), "http"),
            (!self.tcp.is_empty(), "tcp"),
            (!self.udp.is_empty(), "udp"),
            (!self.grpc.is_empty(), "grpc"),
            (!self.h2ping.is_empty(), "h2ping"),
            (!self.os_service.is_empty(), "os_service"),
            (!self.command().is_empty() && !self.docker_container_id.is_empty(), "docker"),
            (!self.command().is_empty(), "script"),
            (!self.alias_service.is_empty() || !self.alias_node.is_empty(), "alias"),
            (!self.ttl.is_zero(), "ttl"),
        ];
        kinds.iter().find(|(set, _)| *set).map_or("", |(_, kind)| kind)
    }

    /// The id of a health check that belongs to no service: the given one, else the check's name.
    #[must_use]
    pub fn own_id(&self) -> &str {
        [&self.check_id, &self.id].into_iter().find(|id| !id.is_empty()).unwrap_or(&self.name)
    }

    /// Builds the health check on `node` from its definition. The fallbacks apply if the definition has no id or name.
    /// The initial status is critical unless the definition sets one.
    #[must_use]
    pub fn into_check(self, node: &NodeName, fallback_id: &str, fallback_name: &str) -> Check {
        let kind = self.kind().to_owned();
        let script_args = self.command();
        let id =
            [self.check_id.as_str(), &self.id, fallback_id].into_iter().find(|id| !id.is_empty()).unwrap_or_default();

        let definition = CheckDefinition {
            http: self.http,
            header: self.header,
            method: self.method,
            body: self.body,
            tcp: self.tcp,
            udp: self.udp,
            grpc: self.grpc,
            ttl: self.ttl,
            interval: self.interval,
            timeout: self.timeout,
            deregister_critical_service_after: self.deregister_critical_service_after,
            alias_service: self.alias_service.into(),
            alias_node: self.alias_node.into(),
            h2ping: self.h2ping,
            h2ping_use_tls: self.h2ping_use_tls,
            grpc_use_tls: self.grpc_use_tls,
            tcp_use_tls: self.tcp_use_tls,
            tls_server_name: self.tls_server_name,
            tls_skip_verify: self.tls_skip_verify,
            disable_redirects: self.disable_redirects,
            script_args,
            success_before_passing: count(self.success_before_passing),
            failures_before_warning: count(self.failures_before_warning),
            failures_before_critical: count(self.failures_before_critical),
            output_max_size: count(self.output_max_size),
            from_file: false,
            ..CheckDefinition::default()
        };

        Check {
            node: node.clone(),
            id: CheckId::from(id),
            name: if self.name.is_empty() { fallback_name.to_owned() } else { self.name },
            status: CheckStatus::parse(&self.status.to_ascii_lowercase()).unwrap_or(CheckStatus::Critical),
            notes: self.notes,
            output: String::new(),
            service_id: self.service_id.into(),
            service_name: ServiceName::default(),
            service_tags: Vec::new(),
            kind,
            definition: definition.into(),
            definition_public: false,
        }
    }
}

/// Converts a count in a check definition. Like Consul, it treats negative values as 0.
fn count(number: i64) -> u32 {
    u32::try_from(number.max(0)).unwrap_or(u32::MAX)
}

/// Why the definition of a health check is invalid. The messages are Consul's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    #[error("Bad check status")]
    UnknownStatus,
    #[error("Invalid check: Interval and TTL cannot both be specified")]
    IntervalWithTtl,
    #[error("Invalid check: Interval must be > 0 for Script, HTTP, or TCP checks")]
    MissingInterval,
    #[error("Invalid check: TTL must be > 0 for TTL checks")]
    MissingTtl,
    #[error("Invalid check: MaxOutputMaxSize must be positive")]
    NegativeOutputSize,
    #[error("Invalid check: FailuresBeforeWarning can't be higher than FailuresBeforeCritical")]
    WarningAfterCritical,
}

crate::into_message!(CheckError);
