//! The configuration while files and flags are being read: values are set, but not yet validated together.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use rustls::CipherSuite;
use serde_json::{Map, Value};
use weft_metrics::Telemetry;
use weft_model::autopilot::AutopilotConfig;
use weft_model::catalog::{Locality, Meta};
use weft_model::config_entry::ConfigEntry;
use weft_model::intention::DefaultPolicy;
use weft_model::secret::Secret;

use super::advertise::AdvertiseAddresses;
use super::audit::AuditDraft;
use super::diff::SetKeys;
use super::dns::DnsDraft;
use super::http::HttpDraft;
use super::log::LogDraft;
use super::tls::TlsVersion;
use super::{AclConfig, Definitions, Port};
use crate::checks;
use crate::watches::Watch;

/// The configured value of every key that an agent reads; `None`: the key is not set.
#[derive(Debug, Default)]
pub(super) struct Draft {
    pub(super) written: SetKeys,
    /// Log messages about keys that are accepted but have no effect.
    pub(super) notes: Vec<String>,
    /// A warning about the configuration value that was just read. The name of its key and its source are added before
    /// it is logged.
    pub(super) remark: Option<&'static str>,
    /// Whether a file could not be read or parsed, so that a key may only seem to be missing.
    pub(super) has_unread_file: bool,
    pub(super) is_consul: bool,
    pub(super) is_enterprise: bool,
    pub(super) dev: Option<bool>,
    pub(super) server: Option<bool>,
    pub(super) bootstrap: Option<bool>,
    pub(super) bootstrap_expect: Option<i64>,
    pub(super) data_dir: Option<PathBuf>,
    pub(super) node_name: Option<String>,
    pub(super) node_id: Option<String>,
    pub(super) node_meta: Meta,
    pub(super) locality: Locality,
    pub(super) datacenter: Option<String>,
    pub(super) bind: Option<IpAddr>,
    pub(super) advertise_addr: Option<IpAddr>,
    pub(super) advertise: AdvertiseAddresses,
    pub(super) client: Option<Vec<IpAddr>>,
    pub(super) http_address: Option<Vec<IpAddr>>,
    /// Whether HTTP is served only on a Unix socket.
    pub(super) http_is_socket: bool,
    pub(super) https_address: Option<Vec<IpAddr>>,
    pub(super) grpc_address: Option<Vec<IpAddr>>,
    pub(super) grpc_tls_address: Option<Vec<IpAddr>>,
    pub(super) dns_address: Option<Vec<IpAddr>>,
    pub(super) dns: DnsDraft,
    pub(super) http: HttpDraft,
    pub(super) entries: Vec<ConfigEntry>,
    pub(super) http_connections_per_client: Option<usize>,
    pub(super) ports: Ports,
    pub(super) log: LogDraft,
    pub(super) audit: AuditDraft,
    pub(super) join_jwt_command: Option<Vec<String>>,
    pub(super) join_jwt_file: Option<PathBuf>,
    pub(super) join_token_file: Option<PathBuf>,
    pub(super) service_token_dir: Option<PathBuf>,
    pub(super) pid_file: Option<PathBuf>,
    pub(super) telemetry: Telemetry,
    pub(super) disable_hostname: bool,
    pub(super) statsd: Option<String>,
    pub(super) statsite: Option<String>,
    pub(super) dogstatsd: Option<String>,
    pub(super) dogstatsd_tags: Vec<String>,
    pub(super) acl: AclConfig,
    pub(super) acl_enabled: Option<bool>,
    pub(super) acl_datacenter: Option<String>,
    pub(super) primary_datacenter: Option<String>,
    pub(super) acl_default_policy: Option<DefaultPolicy>,
    pub(super) default_intention_policy: Option<DefaultPolicy>,
    pub(super) ca_provider: Option<String>,
    pub(super) ca_config: Option<Map<String, Value>>,
    pub(super) ca_rotation_wait_max: Option<Duration>,
    pub(super) ca_seal_key_file: Option<PathBuf>,
    pub(super) retry_join: Vec<String>,
    pub(super) retry_join_wan: Vec<String>,
    pub(super) join_addresses: Vec<String>,
    pub(super) primary_gateways: Vec<String>,
    pub(super) primary_token_file: Option<PathBuf>,
    pub(super) wan_federation_by_gateways: bool,
    pub(super) translate_wan_addrs: bool,
    pub(super) peering: Option<bool>,
    pub(super) peer_networks: Vec<weft_names::Network>,
    pub(super) retry_interval: Option<Duration>,
    pub(super) raft_multiplier: Option<i64>,
    pub(super) raft_snapshot_threshold: Option<i64>,
    pub(super) raft_trailing_logs: Option<u64>,
    pub(super) raft_log_max_bytes: Option<u64>,
    pub(super) disable_coordinates: bool,
    pub(super) leave_on_terminate: Option<bool>,
    pub(super) skip_leave_on_interrupt: Option<bool>,
    pub(super) read_replica: Option<bool>,
    pub(super) await_restore: Option<bool>,
    pub(super) rejoin_as_new: Option<bool>,
    pub(super) autopilot: AutopilotConfig,
    pub(super) definitions: Definitions,
    pub(super) watches: Vec<Watch>,
    pub(super) checks: checks::CheckSettings,
    pub(super) local_scripts: bool,
    pub(super) remote_scripts: bool,
    pub(super) agent_tls_for_checks: bool,
    pub(super) encrypt: Option<Secret>,
    /// `auto_encrypt.tls`: this client agent has no certificate of its own and derives one from the join secret.
    pub(super) auto_encrypt: bool,
    /// `auto_encrypt.allow_tls`: this server accepts client agents without certificates of their own.
    pub(super) auto_encrypt_allowed: bool,
    pub(super) tls: TlsDraft,
    pub(super) internal_tls: TlsDraft,
    pub(super) https_tls: TlsDraft,
    pub(super) grpc_tls: TlsDraft,
}

impl Draft {
    /// Whether a join secret is set. An invalid one counts, because it already has its own error.
    pub(super) fn sets_join_secret(&self) -> bool {
        self.written.has("encrypt") || self.written.has("encrypt_file")
    }
}

/// The values of one block of `tls`. The top-level TLS keys are aliases of those in `tls.defaults`.
#[derive(Debug, Default)]
pub(super) struct TlsDraft {
    pub(super) ca: Option<PathBuf>,
    pub(super) ca_path: Option<PathBuf>,
    pub(super) cert: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
    pub(super) min_version: Option<TlsVersion>,
    pub(super) suites: Option<Vec<CipherSuite>>,
    pub(super) verify_incoming: Option<bool>,
}

/// The `ports` block.
#[derive(Debug, Default)]
pub(super) struct Ports {
    pub(super) http: Option<Port>,
    pub(super) https: Option<Port>,
    pub(super) grpc: Option<Port>,
    pub(super) grpc_tls: Option<Port>,
    pub(super) dns: Option<Port>,
    pub(super) server: Option<Port>,
    pub(super) sidecar_min: Option<u16>,
    pub(super) sidecar_max: Option<u16>,
}
