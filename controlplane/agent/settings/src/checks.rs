//! The settings of health checks.

use std::path::PathBuf;
use std::time::Duration;

/// How an agent runs its checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckSettings {
    pub scripts: Scripts,
    /// `check_output_max_size`: the maximum output in bytes.
    pub output_max: usize,
    /// `check_update_interval`: how often a changed output is written while the status stays the same. Outputs often
    /// contain times and counters, and each write wakes all blocking queries for the service.
    pub output_every: Duration,
    /// `discard_check_output`: whether outputs are dropped.
    pub discard_output: bool,
    /// CA and client certificates for checks over TLS; by default the system's CAs.
    pub certificates: Certificates,
}

/// Which checks may run commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scripts {
    #[default]
    None,
    /// `enable_local_script_checks`: only checks defined in the configuration files may run commands.
    FromFiles,
    /// `enable_script_checks`: also checks registered over the API may run commands.
    FromAnyone,
}

/// `enable_agent_tls_for_checks`: the agent's certificate files, which health checks over TLS use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificates {
    /// The file or directory of CA certificates.
    pub ca: Option<PathBuf>,
    /// The client certificate and its key, for health checks over TLS.
    pub own: Option<(PathBuf, PathBuf)>,
}

impl Default for CheckSettings {
    /// Consul's defaults.
    fn default() -> Self {
        Self {
            scripts: Scripts::None,
            output_max: 4096,
            output_every: Duration::from_secs(300),
            discard_output: false,
            certificates: Certificates::default(),
        }
    }
}
