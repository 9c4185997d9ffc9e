//! The flags of `weft agent`, converted to the same settings as those of files.

use std::path::PathBuf;

use serde_json::{Map, Value, json};
use weft_model::secret::Secret;

use super::keys::{ConfigSource, Origin};

/// The command line of `weft agent`. Flags that are not given change nothing.
#[derive(Clone, Debug, Default)]
pub struct Flags {
    /// The binary was started under the name `consul`, which is the default of `consul_compatibility`.
    pub is_consul: bool,
    pub dev: bool,
    pub server: bool,
    pub bootstrap_expect: Option<i64>,
    pub data_dir: Option<PathBuf>,
    pub node: Option<String>,
    /// A file whose content overrides the running host name.
    pub hostname_file: Option<PathBuf>,
    pub datacenter: Option<String>,
    pub bind: Option<String>,
    pub advertise: Option<String>,
    pub client: Option<String>,
    pub http_port: Option<i64>,
    pub https_port: Option<i64>,
    pub grpc_port: Option<i64>,
    pub grpc_tls_port: Option<i64>,
    pub dns_port: Option<i64>,
    pub domain: Option<String>,
    pub alt_domain: Option<String>,
    pub recursor: Vec<String>,
    pub server_port: Option<i64>,
    pub retry_join: Vec<String>,
    pub await_restore: bool,
    pub rejoin_as_new: bool,
    pub encrypt: Option<Secret>,
    pub ca_seal_key_file: Option<PathBuf>,
    pub log_level: Option<String>,
    pub log_json: bool,
    pub default_intention_policy: Option<String>,
    /// Configuration files and directories, in the order in which they are read.
    pub config: Vec<PathBuf>,
    /// The format of the configuration files, regardless of their extension.
    pub config_format: Option<FileFormat>,
    /// Names and texts of environment variables that hold settings in JSON or HCL. They override the files.
    pub variables: Vec<(String, String)>,
    /// Settings in HCL. They override the files and the variables; the flags override them.
    pub hcl: Vec<String>,
    /// Flags that only set a configuration key.
    pub values: Vec<FlagValue>,
}

/// A flag and the configuration key that it sets.
#[derive(Clone, Debug)]
pub struct FlagValue {
    /// The name of the flag, including the dashes.
    pub flag: &'static str,
    /// The path of the configuration key; dots separate blocks.
    pub key: &'static str,
    pub value: Value,
}

/// The format of a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFormat {
    Json,
    Hcl,
    Toml,
}

impl Flags {
    /// For tests: an agent that stores no data and listens on free ports of 127.0.0.1.
    #[must_use]
    pub fn ephemeral() -> Self {
        Self {
            dev: true,
            http_port: Some(0),
            grpc_port: Some(0),
            dns_port: Some(0),
            server_port: Some(0),
            ..Self::default()
        }
    }

    /// The given flags in the shape of a configuration file, with the flag that has set each key.
    pub(super) fn settings(&self) -> ConfigSource {
        let mut values = Map::new();
        let mut names = Vec::new();

        let more = self.values.iter().map(|given| (given.flag, given.key, given.value.clone()));
        for (flag, path, value) in self.rows().into_iter().chain(more) {
            if value.is_null() {
                continue;
            }
            names.push((flag, path));

            let Some((block, key)) = path.split_once('.') else {
                values.insert(path.to_owned(), value);
                continue;
            };
            if let Some(block) = values.entry(block).or_insert_with(|| json!({})).as_object_mut() {
                block.insert(key.to_owned(), value);
            }
        }
        ConfigSource { origin: Origin::Flags(names), values, warnings: Vec::new() }
    }

    /// Each flag with its configuration key and its value; the value is null if the flag is not given.
    fn rows(&self) -> [(&'static str, &'static str, Value); 26] {
        let switch = |on: bool| if on { json!(true) } else { Value::Null };
        [
            ("--dev", "dev", switch(self.dev)),
            ("--server", "server", switch(self.server)),
            ("--bootstrap-expect", "bootstrap_expect", json!(self.bootstrap_expect)),
            ("--data-dir", "data_dir", json!(self.data_dir)),
            ("--node", "node_name", json!(self.node)),
            ("--datacenter", "datacenter", json!(self.datacenter)),
            ("--bind", "bind_addr", json!(self.bind)),
            ("--advertise", "advertise_addr", json!(self.advertise)),
            ("--client", "client_addr", json!(self.client)),
            ("--http-port", "ports.http", json!(self.http_port)),
            ("--https-port", "ports.https", json!(self.https_port)),
            ("--grpc-port", "ports.grpc", json!(self.grpc_port)),
            ("--grpc-tls-port", "ports.grpc_tls", json!(self.grpc_tls_port)),
            ("--dns-port", "ports.dns", json!(self.dns_port)),
            ("--domain", "domain", json!(self.domain)),
            ("--alt-domain", "alt_domain", json!(self.alt_domain)),
            ("--recursor", "recursors", json!(self.recursor)),
            ("--server-port", "ports.server", json!(self.server_port)),
            ("--retry-join", "retry_join", json!(self.retry_join)),
            ("--await-restore", "await_restore", switch(self.await_restore)),
            ("--rejoin-as-new", "rejoin_as_new", switch(self.rejoin_as_new)),
            ("--encrypt", "encrypt", json!(self.encrypt)),
            ("--ca-seal-key-file", "connect.ca_seal_key_file", json!(self.ca_seal_key_file)),
            ("--log-level", "log_level", json!(self.log_level)),
            ("--log-json", "log_json", switch(self.log_json)),
            ("--default-intention-policy", "default_intention_policy", json!(self.default_intention_policy)),
        ]
    }
}
