//! A server, as recorded in the membership.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A server as recorded in the membership, which is part of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Server {
    /// The node name.
    pub name: String,
    /// The node id, a UUID.
    pub server_id: String,
    /// The address at which the other servers reach this server, `HOST:PORT`.
    #[serde(alias = "addr")]
    pub address: String,
    /// The server receives the log but never votes.
    pub read_replica: bool,
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.name, self.address)
    }
}
