//! Flags of `weft agent` that only set a configuration key, including Consul's flags. The configuration parser
//! validates the keys and refuses unsupported ones.

use std::path::PathBuf;

use serde_json::{Map, Value, json};
use weft_client::env::Env;
use weft_settings::{FileFormat, FlagValue};

/// The flags of `weft agent` that set a configuration key.
#[derive(Debug, clap::Args)]
pub(super) struct ConfigFlags {
    /// Bootstrap a cluster of one server, like --bootstrap-expect 1
    #[arg(long)]
    bootstrap: bool,
    /// Metadata of the node, KEY:VALUE; may be given several times
    #[arg(long, value_name = "KEY:VALUE")]
    node_meta: Vec<String>,
    /// ID of the node, a UUID [default: generated at the first start, and kept]
    #[arg(long, value_name = "UUID")]
    node_id: Option<String>,
    /// File with the servers' join secret, or several, one per line: the agent uses the first and accepts all
    #[arg(long, value_name = "FILE")]
    encrypt_file: Option<PathBuf>,
    /// Maximum pause between two attempts to join [default: 10s]
    #[arg(long, value_name = "DURATION")]
    retry_interval: Option<String>,
    /// Format of the configuration files, regardless of their extension
    #[arg(long, value_name = "json|hcl|toml")]
    pub(super) config_format: Option<Format>,
    /// Configuration in HCL, read after all configuration files; may be given several times
    #[arg(long, value_name = "SETTINGS")]
    pub(super) hcl: Vec<String>,
    /// Environment variable with configuration in JSON or HCL, which other users cannot see, unlike the command line
    #[arg(long, value_name = "VARIABLE", hide = true)]
    config_variable: Vec<String>,
    /// Also write the log to a file, with a timestamp in its name; in a directory the files are named weft-….log
    #[arg(long, value_name = "FILE")]
    log_file: Option<PathBuf>,
    /// Start a new log file after this many bytes
    #[arg(long, value_name = "BYTES", allow_hyphen_values = true)]
    log_rotate_bytes: Option<i64>,
    /// Start a new log file after this time [default: 24h]
    #[arg(long, value_name = "DURATION")]
    log_rotate_duration: Option<String>,
    /// Number of old log files to keep; -1 keeps none, 0 keeps all [default: all, unless the cluster limits their size]
    #[arg(long, value_name = "NUMBER", allow_hyphen_values = true)]
    log_rotate_max_files: Option<i64>,
    /// File to write the process ID to
    #[arg(long, value_name = "FILE")]
    pid_file: Option<PathBuf>,
    /// Run script checks from any source. Anyone who may register a check can then run commands on this machine
    #[arg(long)]
    enable_script_checks: bool,
    /// Run script checks, but only those from configuration files
    #[arg(long)]
    enable_local_script_checks: bool,
    /// Maximum size of a check's stored output, in bytes
    #[arg(long = "check_output_max_size", value_name = "BYTES")]
    check_output_max_size: Option<i64>,
    /// Run as a server that never votes in Raft; old name of --read-replica
    #[arg(long)]
    non_voting_server: bool,
    /// Run as a server that never votes in Raft
    #[arg(long)]
    read_replica: bool,
    /// Address that is tagged "wan" in the catalog [default: that of --advertise]
    #[arg(long, value_name = "IP")]
    advertise_wan: Option<String>,
    /// File with a token from `weft datacenter token`, with which this datacenter joins its primary
    #[arg(long, value_name = "FILE")]
    primary_token: Option<PathBuf>,
    /// File with a token from `weft machine token`, with which this client agent joins [default: join.token in
    /// --config-dir]
    #[arg(long, value_name = "FILE")]
    join_token: Option<PathBuf>,
    /// Network that may write over the HTTP API; may be given several times [default: all]
    #[arg(long, value_name = "IP/BITS")]
    allow_write_http_from: Vec<String>,
    /// Wait time of blocking queries that do not set one [default: 300s]
    #[arg(long, value_name = "DURATION")]
    default_query_time: Option<String>,
    /// Maximum wait time of blocking queries [default: 600s]
    #[arg(long, value_name = "DURATION")]
    max_query_time: Option<String>,
    /// Serve the web UI; it is on with --dev
    #[arg(long)]
    ui: bool,
    /// Path of the web UI [default: /ui/]
    #[arg(long, value_name = "PATH")]
    ui_content_path: Option<String>,
    /// Serve the web UI from the files in this directory instead of those in the binary
    #[arg(long, value_name = "DIR")]
    ui_dir: Option<String>,
    #[command(flatten)]
    compatibility: CompatibilityFlags,
}

/// Consul's flags that have no effect or are not supported. Unsupported ones are refused with the reason.
#[derive(Debug, clap::Args)]
struct CompatibilityFlags {
    #[arg(long, hide = true)]
    auto_reload_config: bool,
    #[arg(long, hide = true)]
    join: Vec<String>,
    #[arg(long, hide = true)]
    disable_host_node_id: bool,
    #[arg(long, hide = true)]
    disable_keyring_file: bool,
    #[arg(long, hide = true)]
    rejoin: bool,
    #[arg(long, hide = true)]
    syslog: bool,
    #[arg(long, hide = true)]
    retry_max: Option<i64>,
    #[arg(long, hide = true)]
    retry_max_wan: Option<i64>,
    #[arg(long, hide = true)]
    protocol: Option<i64>,
    #[arg(long, hide = true)]
    raft_protocol: Option<i64>,
    #[arg(long, hide = true, allow_hyphen_values = true)]
    serf_lan_port: Option<i64>,
    #[arg(long, hide = true, allow_hyphen_values = true)]
    serf_wan_port: Option<i64>,
    #[arg(long, hide = true)]
    join_wan: Vec<String>,
    #[arg(long, hide = true)]
    retry_join_wan: Vec<String>,
    #[arg(long, hide = true)]
    retry_interval_wan: Option<String>,
    #[arg(long, hide = true)]
    primary_gateway: Vec<String>,
    #[arg(long, hide = true)]
    segment: Option<String>,
    #[arg(long, hide = true)]
    serf_lan_bind: Option<String>,
    #[arg(long, hide = true)]
    serf_wan_bind: Option<String>,
    #[arg(long, hide = true)]
    serf_lan_allowed_cidrs: Vec<String>,
    #[arg(long, hide = true)]
    serf_wan_allowed_cidrs: Vec<String>,
}

/// The format of a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    Json,
    Hcl,
    Toml,
}

impl From<Format> for FileFormat {
    fn from(format: Format) -> Self {
        match format {
            Format::Json => Self::Json,
            Format::Hcl => Self::Hcl,
            Format::Toml => Self::Toml,
        }
    }
}

impl ConfigFlags {
    /// The environment variables of `--config-variable`, each with its value. Empty ones are skipped.
    pub(super) fn variables(&self, env: &Env) -> Vec<(String, String)> {
        let names = self.config_variable.iter();
        names.filter_map(|name| Some((name.clone(), env.plain(name)?.to_owned()))).collect()
    }

    /// The given flags of `weft agent`, each with its configuration key and value.
    pub(super) fn values(&self) -> Vec<FlagValue> {
        let own = [
            ("--bootstrap", "bootstrap", switch(self.bootstrap)),
            ("--node-meta", "node_meta", pairs(&self.node_meta)),
            ("--node-id", "node_id", json!(self.node_id)),
            ("--encrypt-file", "encrypt_file", json!(self.encrypt_file)),
            ("--retry-interval", "retry_interval", json!(self.retry_interval)),
            ("--log-file", "log_file", json!(self.log_file)),
            ("--log-rotate-bytes", "log_rotate_bytes", json!(self.log_rotate_bytes)),
            ("--log-rotate-duration", "log_rotate_duration", json!(self.log_rotate_duration)),
            ("--log-rotate-max-files", "log_rotate_max_files", json!(self.log_rotate_max_files)),
            ("--pid-file", "pid_file", json!(self.pid_file)),
            ("--enable-script-checks", "enable_script_checks", switch(self.enable_script_checks)),
            ("--enable-local-script-checks", "enable_local_script_checks", switch(self.enable_local_script_checks)),
            ("--check_output_max_size", "check_output_max_size", json!(self.check_output_max_size)),
            ("--non-voting-server", "non_voting_server", switch(self.non_voting_server)),
            ("--read-replica", "read_replica", switch(self.read_replica)),
            ("--advertise-wan", "advertise_addr_wan", json!(self.advertise_wan)),
            ("--join-token", "join_token_file", json!(self.join_token)),
            ("--primary-token", "primary_token_file", json!(self.primary_token)),
            ("--allow-write-http-from", "http_config.allow_write_http_from", list(&self.allow_write_http_from)),
            ("--default-query-time", "default_query_time", json!(self.default_query_time)),
            ("--max-query-time", "max_query_time", json!(self.max_query_time)),
            ("--ui", "ui", switch(self.ui)),
            ("--ui-content-path", "ui_content_path", json!(self.ui_content_path)),
            ("--ui-dir", "ui_dir", json!(self.ui_dir)),
        ];

        let given = own.into_iter().chain(self.compatibility.rows()).filter(|(_, _, value)| !value.is_null());
        given.map(|(flag, key, value)| FlagValue { flag, key, value }).collect()
    }
}

impl CompatibilityFlags {
    fn rows(&self) -> [(&'static str, &'static str, Value); 21] {
        [
            ("--auto-reload-config", "auto_reload_config", switch(self.auto_reload_config)),
            ("--join", "start_join", list(&self.join)),
            ("--disable-host-node-id", "disable_host_node_id", switch(self.disable_host_node_id)),
            ("--disable-keyring-file", "disable_keyring_file", switch(self.disable_keyring_file)),
            ("--rejoin", "rejoin_after_leave", switch(self.rejoin)),
            ("--syslog", "enable_syslog", switch(self.syslog)),
            ("--retry-max", "retry_max", json!(self.retry_max)),
            ("--retry-max-wan", "retry_max_wan", json!(self.retry_max_wan)),
            ("--protocol", "protocol", json!(self.protocol)),
            ("--raft-protocol", "raft_protocol", json!(self.raft_protocol)),
            ("--serf-lan-port", "ports.serf_lan", json!(self.serf_lan_port)),
            ("--serf-wan-port", "ports.serf_wan", json!(self.serf_wan_port)),
            ("--join-wan", "start_join_wan", list(&self.join_wan)),
            ("--retry-join-wan", "retry_join_wan", list(&self.retry_join_wan)),
            ("--retry-interval-wan", "retry_interval_wan", json!(self.retry_interval_wan)),
            ("--primary-gateway", "primary_gateways", list(&self.primary_gateway)),
            ("--segment", "segment", json!(self.segment)),
            ("--serf-lan-bind", "serf_lan", json!(self.serf_lan_bind)),
            ("--serf-wan-bind", "serf_wan", json!(self.serf_wan_bind)),
            ("--serf-lan-allowed-cidrs", "serf_lan_allowed_cidrs", list(&self.serf_lan_allowed_cidrs)),
            ("--serf-wan-allowed-cidrs", "serf_wan_allowed_cidrs", list(&self.serf_wan_allowed_cidrs)),
        ]
    }
}

fn switch(on: bool) -> Value {
    if on { json!(true) } else { Value::Null }
}

fn list(texts: &[String]) -> Value {
    if texts.is_empty() { Value::Null } else { json!(texts) }
}

/// Parses `KEY:VALUE`. As in Consul, a text without a colon is a key with an empty value.
fn pairs(texts: &[String]) -> Value {
    let pair = |text: &String| {
        let (key, value) = text.split_once(':').unwrap_or((text, ""));
        (key.to_owned(), json!(value))
    };
    if texts.is_empty() { Value::Null } else { Value::Object(texts.iter().map(pair).collect::<Map<_, _>>()) }
}
