//! This crate's names for openraft's generic types.

use weft_model::{ApplyError, Reply};

use crate::request::Request;

/// The result of applying a log entry; `None` for those that Raft itself writes: blank entries and memberships.
pub(crate) type ApplyResult = Option<Result<Reply, ApplyError>>;

openraft::declare_raft_types!(
    /// Standard Raft: one leader per term, numbers as server ids, commands as encoded envelopes.
    pub(crate) Types:
        D = Request,
        R = ApplyResult,
        NodeId = u64,
        Node = crate::member::Server,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = crate::runtime::Runtime,
);

pub(crate) type LeaderId = openraft::alias::CommittedLeaderIdOf<Types>;
pub(crate) type LogId = openraft::alias::LogIdOf<Types>;
pub(crate) type Vote = openraft::alias::VoteOf<Types>;
pub(crate) type Entry = openraft::alias::EntryOf<Types>;
pub(crate) type Payload = openraft::alias::PayloadOf<Types>;
pub(crate) type Membership = openraft::Membership<u64, crate::member::Server>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;
pub(crate) type Metrics = openraft::RaftMetrics<Types>;
/// The part of [`Metrics`] that writes and reads do not change.
pub(crate) type ServerMetrics = openraft::metrics::RaftServerMetrics<Types>;
