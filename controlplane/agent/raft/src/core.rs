//! The state shared by the parts of a running Raft server.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use weft_state::Store;

use crate::config::Config;
use crate::forward::Forward;
use crate::full_disk::Reports;
use crate::last_contact::LastContact;
use crate::log_store::LogStore;
use crate::peers::Peers;
use crate::progress::Progress;
use crate::snapshot::SnapshotStore;
use crate::space::DiskState;
use crate::state_hash::Hashes;
use crate::state_machine::StateMachine;
use crate::transport::PeerAddress;
use crate::types::{LogId, Metrics, StoredMembership, Types, Vote};

/// Answers a call from a server of the cluster. A call has a name and a body; see
/// [`Raft::on_leader_call`](crate::Raft::on_leader_call) and [`Raft::on_call`](crate::Raft::on_call).
pub(crate) type CallHandler = Arc<dyn Fn(String, Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync>;

/// openraft's handle to a running server.
pub(crate) type RaftHandle = openraft::Raft<Types, StateMachine>;

pub(crate) struct Core {
    pub(crate) id: u64,
    pub(crate) raft: RaftHandle,
    pub(crate) peers: Arc<Peers>,
    pub(crate) progress: Arc<Progress>,
    /// The Raft log and the raft snapshots; `None` after this server has ended, so that the next server can open the
    /// data directory.
    pub(crate) storage: Mutex<Option<Storage>>,
    pub(crate) store: Arc<Store>,
    pub(crate) hashes: Arc<Hashes>,
    pub(crate) last_contact: LastContact,
    /// Wakes the task that checks whether the leader's process has ended.
    pub(crate) append_stream_ended: Notify,
    pub(crate) reports: Reports,
    /// The term of the vote that was on the disk when this server started.
    pub(crate) term_at_start: Option<u64>,
    /// The term in which this server leads, and the time at which it became leader.
    pub(crate) leading_since: Mutex<Option<(u64, Instant)>>,
    pub(crate) forward: Forward,
    pub(crate) config: Config,
    /// Cancelled to shut this server down.
    pub(crate) stop: CancellationToken,
    /// Answers the calls that this server gets as the leader.
    pub(crate) leader_handler: OnceLock<CallHandler>,
    /// Answers the calls that this server gets as a member of the cluster, whether it leads or not.
    pub(crate) member_handler: OnceLock<CallHandler>,
    /// Locked during a membership change.
    pub(crate) membership_lock: Arc<tokio::sync::Mutex<()>>,
}

/// The Raft log and the raft snapshots in the data directory.
#[derive(Clone)]
pub(crate) struct Storage {
    pub(crate) log: LogStore,
    pub(crate) snapshots: Arc<SnapshotStore>,
}

/// The leader, as far as this server knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Leader {
    Local,
    Remote(PeerAddress),
    Unknown,
}

impl Core {
    pub(crate) fn storage(&self) -> Option<Storage> {
        self.storage.lock().clone()
    }

    /// Whether a server was removed from the cluster.
    pub(crate) fn is_removed(&self, id: u64) -> bool {
        let metrics = self.raft.server_metrics();
        self.store.current().is_retired(id) && metrics.borrow_watched().membership_config.get_node(&id).is_none()
    }

    pub(crate) fn leader(&self) -> Leader {
        let (term, known) = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote.leader_id.term, metrics.current_leader)
        };
        match self.reports.leader(term, known, self.progress.space.state()) {
            None => Leader::Unknown,
            Some(id) if id == self.id => Leader::Local,
            Some(id) => self.address_of(id).map_or(Leader::Unknown, Leader::Remote),
        }
    }

    /// The leader's id, given openraft's metrics.
    pub(crate) fn leader_id(&self, metrics: &Metrics) -> Option<u64> {
        self.reports.leader(metrics.current_term, metrics.current_leader, self.progress.space.state())
    }

    pub(crate) fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    pub(crate) fn term(&self) -> u64 {
        self.vote().leader_id.term
    }

    /// The newest membership that this server knows: that of its log, or on a full disk that of its state.
    pub(crate) fn membership(&self) -> Arc<StoredMembership> {
        let logged = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        let applied = self.progress.published().membership;
        if applied.log_id() > logged.log_id() { applied } else { logged }
    }

    /// The ids of all members, and of this server.
    pub(crate) fn member_ids(&self) -> Vec<u64> {
        let ids: BTreeSet<u64> = self.membership().nodes().map(|(id, _)| *id).chain([self.id]).collect();
        ids.into_iter().collect()
    }

    pub(crate) fn address_of(&self, id: u64) -> Option<PeerAddress> {
        let address = |members: &StoredMembership| Some(self.peers.address(id, &members.get_node(&id)?.address));
        let logged = address(&self.raft.server_metrics().borrow_watched().membership_config);
        logged.or_else(|| address(&self.progress.published().membership))
    }

    pub(crate) fn is_only_voter(&self) -> bool {
        self.membership().voter_ids().eq([self.id])
    }

    /// The state of a member's disk. A disk counts as having space unless its server reports otherwise.
    pub(crate) fn disk_of(&self, id: u64) -> DiskState {
        if id == self.id {
            self.progress.space.state()
        } else {
            self.reports.of(id).map_or(DiskState::Ok, |(state, _)| state)
        }
    }

    /// Waits until the cluster's leader differs from `known`, for at most `max_wait`.
    pub(crate) async fn wait_for_leader_change(&self, known: &Leader, max_wait: Duration) {
        let mut metrics = self.raft.server_metrics();
        let changed = async {
            while self.leader() == *known {
                if metrics.changed().await.is_err() {
                    // Raft has ended. Waiting for the timeout keeps the caller from retrying at
                    // once.
                    std::future::pending::<()>().await;
                }
            }
        };
        drop(timeout(max_wait, changed).await);
    }

    /// Whether this server is the only voter and has applied every committed entry. openraft
    /// reports a new voter in its metrics before that voter can take part in a decision.
    pub(crate) fn leads_as_only_voter(&self) -> bool {
        self.leads_alone_in(&self.raft.metrics().borrow_watched())
    }

    pub(crate) fn leads_alone_in(&self, metrics: &Metrics) -> bool {
        let is_alone = |voters: &BTreeSet<u64>| voters.iter().eq([&self.id]);
        // A server that leads has at least one set of voters.
        metrics.membership_config.get_joint_config().iter().all(is_alone) && leads_with_all_applied(metrics)
    }
}

/// Whether this server leads and has applied all entries of earlier terms. This is certain once it has
/// applied the first entry of its own term. Term 0 is that of the entry that founds a cluster, before any
/// election.
pub(crate) fn leads_with_all_applied(metrics: &Metrics) -> bool {
    let own = |applied: LogId| applied.leader_id.term == metrics.current_term;
    metrics.state.is_leader() && metrics.current_term > 0 && metrics.last_applied.is_some_and(own)
}
