//! The JSON of `/v1/weft/machines` and `/v1/agent/service-tokens`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The request for a machine's join token.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MachineTokenRequest {
    pub node: String,
    pub services: Vec<String>,
    /// The kind of each gateway, by its service name.
    pub gateways: BTreeMap<String, String>,
    #[serde(rename = "TTL")]
    pub ttl: String,
    /// Whether the node may exist already.
    pub replace: bool,
}

/// A machine that has joined, or an unused join token.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MachineRow {
    pub node: String,
    /// The names of the services and gateways.
    pub services: Vec<String>,
    pub joined_at: Option<String>,
    pub token_expires_at: Option<String>,
}
