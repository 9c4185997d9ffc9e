//! The contents of the files that `weft init` writes.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde_json::json;
use weft_model::Datacenter;
use weft_settings::{JoinToken, join_secret};

pub(super) const MANAGEMENT_TOKEN: &str = "management.token";
const JOIN_SECRET: &str = "join-secret";
const SEALING_KEY: &str = "sealing-key";
const PRIMARY_TOKEN: &str = "primary.token";

/// A new datacenter.
pub(super) struct Installation {
    pub(super) datacenter: Datacenter,
    /// The join token of a secondary datacenter.
    pub(super) token: Option<JoinToken>,
    pub(super) servers: BTreeSet<String>,
    pub(super) bind: Option<IpAddr>,
    pub(super) config_dir: PathBuf,
    pub(super) data_dir: PathBuf,
}

pub(super) struct File {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) text: String,
}

impl Installation {
    /// The files, with new secrets.
    pub(super) fn files(&self) -> Vec<File> {
        let file = |name, about, text| File { name, about, text };
        let mut files = vec![
            file("server.hcl", "the settings", self.settings()),
            file(JOIN_SECRET, "makes the TLS certificates of servers, and encrypts snapshots", join_secret::generate()),
            file(SEALING_KEY, "encrypts the private keys of the CA", join_secret::generate()),
        ];
        if let Some(token) = &self.token {
            files.push(file(PRIMARY_TOKEN, "lets this datacenter join its primary once", token.encode()));
        } else {
            let token = uuid::Uuid::new_v4().to_string();
            let initial = format!("acl {{ tokens {{ initial_management = \"{token}\" }} }}");
            files.push(file("management.hcl", "creates the first ACL token in an empty cluster", initial));
            files.push(file(MANAGEMENT_TOKEN, "that token, which may do everything", token));
        }
        files
    }

    fn settings(&self) -> String {
        let quoted = |path: &Path| json!(path.to_string_lossy());
        let path = |name| quoted(&self.config_dir.join(name));
        let datacenter = &self.datacenter;
        let data_dir = quoted(&self.data_dir);
        let count = self.servers.len().max(1);
        let join_secret = path(JOIN_SECRET);
        let sealing_key = path(SEALING_KEY);
        let addresses = match self.bind {
            Some(ip) => format!("bind_addr        = \"{ip}\"\n"),
            None if count > 1 => format!("retry_join       = {}\n", json!(self.servers)),
            None => String::new(),
        };
        let federation = match &self.token {
            Some(token) => {
                format!("primary_datacenter = {}\nprimary_token_file = {}", json!(token.primary), path(PRIMARY_TOKEN))
            }
            None => THROUGH_GATEWAYS.to_owned(),
        };
        format!(
            r#"server           = true
datacenter       = "{datacenter}"
data_dir         = {data_dir}
bootstrap_expect = {count}
{addresses}
encrypt_file = {join_secret}
connect {{ ca_seal_key_file = {sealing_key} }}

acl {{
  enabled        = true
  default_policy = "deny"
}}
default_intention_policy = "deny"

# Who has done what: at most 512 MiB in the folder "audit" of data_dir.
audit {{ enabled = true }}

# Requests per second of each token, and a quota of 512 MiB.
limits {{
  request_limits {{
    mode             = "enforcing"
    token_read_rate  = 5000
    token_write_rate = 1000
  }}
  state_max_bytes = 536870912
}}

ui_config {{ enabled = true }}
telemetry {{ prometheus_retention_time = "60s" }}

{federation}"#
        )
    }
}

const THROUGH_GATEWAYS: &str = r#"# Calls between datacenters pass the mesh gateways of both.
config_entries {
  bootstrap = [{ Kind = "proxy-defaults", Name = "global", MeshGateway = { Mode = "local" } }]
}"#;
