//! A server's durable identity: `server.json` in the data directory, replaced atomically and synced.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::{Deserialize, Serialize};
use weft_base::secret_file::Durability;
use weft_raft::Server;

/// The state of cluster formation that a server keeps on disk.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Identity {
    /// The server's Raft ID: random, and never used again.
    pub raft_id: u64,
    pub datacenter: String,
    /// Incremented at each start and after each minute of running. Other servers record it: a lower count than before
    /// reveals an older copy of the data directory.
    pub count: u64,
    /// The ID of the server's cluster, which never changes.
    pub cluster: Option<String>,
    pub(crate) pledge: Option<Pledge>,
    /// Incremented whenever this server begins or abandons an attempt to bootstrap a cluster.
    pub attempt: u64,
    /// All servers have pledged to join the new cluster, so this server must complete the bootstrap, even after a
    /// crash.
    pub(crate) founding: bool,
    /// Whether the server has left its cluster.
    pub left: bool,
    /// Why the cluster has refused this data directory for good. Later starts fail with this reason.
    pub refused: Option<String>,
    /// The last known [`Identity::count`] of each peer.
    pub peers: BTreeMap<u64, Count>,
}

/// The [`Identity::count`] in a server's hello, and the nonce of the start in which the server sent it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    pub count: u64,
    pub nonce: u64,
}

/// A promise to join one cluster and no other.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Pledge {
    pub(crate) cluster: String,
    /// The Raft ID of the server that bootstraps the cluster.
    pub(crate) founder: u64,
    pub(crate) attempt: u64,
    pub(crate) members: BTreeMap<u64, Server>,
}

impl Identity {
    /// The identity of a new server.
    pub fn new(raft_id: u64, datacenter: &str) -> Self {
        Self { raft_id, datacenter: datacenter.to_owned(), ..Self::default() }
    }

    /// The cluster whose servers may call this one: its own, or the one that it has pledged to join.
    pub(crate) fn cluster_or_pledge(&self) -> Option<&str> {
        self.cluster.as_deref().or_else(|| self.pledge.as_ref().map(|pledge| pledge.cluster.as_str()))
    }
}

/// Whether a write has failed because the disk is full.
pub(super) fn lacks_space(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(weft_raft::disk::is_no_space)
}

/// The file with this server's identity. Without a data directory, nothing is saved.
#[derive(Clone, Debug)]
pub(crate) struct IdentityFile {
    path: Option<PathBuf>,
}

impl IdentityFile {
    pub(crate) fn new(data_dir: Option<&Path>) -> Self {
        Self { path: data_dir.map(|dir| dir.join("server.json")) }
    }

    /// Loads the saved identity. Blocks.
    pub(crate) fn load(&self) -> anyhow::Result<Option<Identity>> {
        let Some(path) = &self.path else { return Ok(None) };
        match std::fs::read(path) {
            Ok(bytes) => {
                let identity = weft_codec::json::from_slice(&bytes);
                identity.map(Some).with_context(|| {
                    format!(
                        "{} is damaged: restore the whole data directory from a backup, or empty it to join as a new \
                         server",
                        path.display()
                    )
                })
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| path.display().to_string()),
        }
    }

    /// Saves the identity and syncs it to disk. Blocks.
    pub(crate) fn save(&self, identity: &Identity) -> anyhow::Result<()> {
        let Some(path) = &self.path else { return Ok(()) };
        let bytes = weft_codec::json::indented(&weft_codec::json::to_vec(identity)?, 2);
        weft_base::secret_file::replace(path, &bytes, Durability::Synced).with_context(|| path.display().to_string())
    }
}
