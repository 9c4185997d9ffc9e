//! The addresses of the other servers, and calls to them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::transport::{Method, PeerAddress, Transport, TransportError};
use crate::types::{LogId, Vote};

pub(crate) struct Peers {
    pub(crate) transport: Arc<dyn Transport>,
    /// Addresses of servers that are newer than those in the Raft membership.
    address_overrides: Mutex<HashMap<u64, String>>,
    /// The last log entry that each follower has acknowledged to this server as the leader.
    matched: Mutex<HashMap<u64, (Vote, LogId)>>,
}

impl Peers {
    pub(crate) fn new(transport: Arc<dyn Transport>) -> Arc<Self> {
        Arc::new(Self { transport, address_overrides: Mutex::default(), matched: Mutex::default() })
    }

    /// Sets a server's address, which overrides the one in the Raft membership.
    pub(crate) fn set_address(&self, id: u64, address: String) {
        self.address_overrides.lock().insert(id, address);
    }

    pub(crate) fn address(&self, id: u64, known: &str) -> PeerAddress {
        let address = self.address_overrides.lock().get(&id).cloned().unwrap_or_else(|| known.to_owned());
        PeerAddress { id, address }
    }

    /// Sends one call to another server. The deadline holds even if the transport ignores it.
    pub(crate) async fn call(
        &self,
        to: PeerAddress,
        method: Method,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, TransportError> {
        let answer = timeout(deadline, self.transport.call(to, method, body, deadline)).await;
        answer.unwrap_or_else(|_| Err(TransportError::Unknown(format!("no answer within {deadline:?}"))))
    }

    /// Records that a follower has acknowledged the log up to `log_id` to the leader with this vote.
    pub(crate) fn record_matched(&self, id: u64, vote: Vote, log_id: LogId) {
        let mut matched = self.matched.lock();
        let known = matched.entry(id).or_insert((vote, log_id));
        if known.0 != vote || known.1.index < log_id.index {
            *known = (vote, log_id);
        }
    }

    /// Whether a follower lacks log entries that it has acknowledged to this leader.
    pub(crate) fn has_lost(&self, id: u64, vote: Vote, conflict: LogId) -> bool {
        self.matched.lock().get(&id).is_some_and(|(of, matched)| *of == vote && conflict.index <= matched.index)
    }

    /// Removes the data about a server that was removed from the cluster, and may return with another log.
    pub(crate) fn forget(&self, id: u64) {
        self.matched.lock().remove(&id);
        self.address_overrides.lock().remove(&id);
    }
}
