//! The Raft id, datacenter and cluster with which this server identifies itself to other servers.

use std::sync::Arc;

use parking_lot::RwLock;

/// A server's Raft id, datacenter and cluster. The server sends them with every request to other servers, and compares
/// them with the requests that it receives.
#[derive(Debug)]
pub struct PeerIdentity {
    id: u64,
    datacenter: String,
    cluster: RwLock<Arc<str>>,
}

impl PeerIdentity {
    /// The identity of a server that belongs to no cluster yet.
    #[must_use]
    pub fn new(id: u64, datacenter: &str) -> Self {
        Self { id, datacenter: datacenter.to_owned(), cluster: RwLock::new(Arc::from("")) }
    }

    /// The server's Raft id.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    #[must_use]
    pub fn datacenter(&self) -> &str {
        &self.datacenter
    }

    /// The id of the cluster that this server belongs to or has agreed to join; empty when there is none.
    #[must_use]
    pub fn cluster(&self) -> Arc<str> {
        Arc::clone(&self.cluster.read())
    }

    /// Sets the only cluster whose servers this server accepts requests from. With an empty id it accepts none.
    pub fn set_cluster(&self, cluster: &str) {
        *self.cluster.write() = Arc::from(cluster);
    }
}
