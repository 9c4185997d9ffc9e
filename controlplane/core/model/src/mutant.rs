//! Mutants: deliberate bugs that show whether the tests catch them. `jepsen/README.md` lists which test catches which.
//!
//! With the feature `mutants`, `WEFT_MUTANT=M3` activates mutant M3 in this process, and its test must fail. Release
//! builds refuse the feature; without it, [`active`] is a constant and the binary contains no mutants.

/// The mutants, in the order of their numbers M1 to M39.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Bug: a log append is acknowledged before it is synced to disk.
    AckAppendBeforeSync = 1,
    /// Bug: a vote is answered before it is synced to disk.
    AckVoteBeforeSync,
    /// Bug: a write is acknowledged before it is committed.
    AckWriteBeforeCommit,
    /// Bug: a linearizable read does not ask a quorum whether its server still leads.
    ReadWithoutQuorum,
    /// Bug: a linearizable read trusts a leader lease that is measured with the wall clock.
    ReadOnWallClockLease,
    /// Bug: a truncation of the log is written after later appends.
    LateLogTruncation,
    /// Bug: a raft snapshot becomes the current one before it is synced to disk.
    UnsyncedSnapshot,
    /// Bug: the log is purged before the raft snapshot that covers it is synced to disk.
    PurgeBeforeSnapshotSync,
    /// Bug: applying a log entry reads the server's clock, so that servers compute different states.
    ApplyReadsClock,
    /// Bug: the operations of a transaction are applied in the order of a hash map, which differs between servers.
    ApplyInHashOrder,
    /// Bug: raft snapshots lack the table of applied request ids.
    SnapshotWithoutRequestIds,
    /// Bug: a blocking query subscribes to changes only after it has checked the state, so it can miss a change.
    SubscribeAfterCheck,
    /// Bug: blocking queries are not woken by the first change after a leader change.
    DropWakeupAfterElection,
    /// Bug: a session expires after a quarter of its TTL.
    EarlySessionExpiry,
    /// Bug: a service without intentions allows every caller.
    AllowWithoutIntentions,
    /// Bug: a new CA root is used without a cross-signature of the old one, before every proxy has the new root.
    RootWithoutCrossSigning,
    /// Bug: one vote less than a majority counts as a quorum.
    QuorumMinusOne,
    /// Bug: restoring a snapshot sets the state's index back to that of the snapshot.
    RestoreResetsIndex,
    /// Bug: a damaged log is opened up to the damage instead of being refused.
    OpenDamagedLog,
    /// Bug: each connection to another server leaks a task.
    TaskLeakOnReconnect,
    /// Bug: the feature level is raised before all servers support it.
    EarlyFeatureLevel,
    /// Bug: a secondary datacenter writes the cursor of its copy apart from the rows, and loses rows.
    CursorWithoutRows,
    /// Bug: a secondary datacenter keeps the rows that the primary has deleted while the two were apart.
    CopyKeepsDeletedRows,
    /// Bug: a secondary datacenter applies a write that belongs to the primary to its own copy.
    CopyAcceptsWrites,
    /// Bug: a proxy's ACK of an earlier resource set counts for the newest one.
    AckOfEarlierSet,
    /// Bug: an xDS stream begins with a state that the leader has not confirmed.
    UnconfirmedStream,
    /// Bug: a proxy without an xDS stream counts as enforcing every change.
    AbsentProxyEnforces,
    /// Bug: the token of a write is checked against a state that the leader has not confirmed.
    TokenFromStaleState,
    /// Bug: a new root signs without waiting for clusters that are away.
    RootIgnoresAbsentClusters,
    /// Bug: an empty cluster answers that it has deleted a peering.
    UnknownPeeringIsDeleted,
    /// Bug: a rebuild drops the datacenters and peerings of the snapshot.
    RebuildDropsRelations,
    /// Bug: a cluster that is being rebuilt configures running proxies.
    RebuildConfiguresEarly,
    /// Bug: a purge also deletes a table file that ends with the first entry that must stay.
    PurgeDeletesLiveEntry,
    /// Bug: proxies get no revoked certificates.
    RevocationIsIgnored,
    /// Bug: a leader that reaches no quorum keeps sending heartbeats, so that its followers vote for nobody else.
    LeaderWithoutQuorumStays,
    /// Bug: a leader whose disk hangs keeps its leadership.
    StalledLeaderStays,
    /// Bug: the only server that reaches a quorum does not fetch the log entries that it needs for its election.
    LaggingCandidateWaits,
    /// Bug: a recovery prefers the longest log, whatever its last term.
    LongestLogWins,
    /// Bug: a survivor takes no notice of a recovery that has happened without it.
    LateSurvivorContinues,
}

/// Whether the mutant is active in this process: never without the feature `mutants`.
#[cfg(not(feature = "mutants"))]
#[must_use]
#[inline]
pub const fn active(_: Mutant) -> bool {
    false
}

/// Whether `WEFT_MUTANT` activates the mutant in this process.
#[cfg(feature = "mutants")]
#[must_use]
#[allow(clippy::disallowed_methods)]
pub fn active(mutant: Mutant) -> bool {
    static ACTIVE: std::sync::OnceLock<Option<u8>> = std::sync::OnceLock::new();
    let active = ACTIVE.get_or_init(|| std::env::var("WEFT_MUTANT").ok()?.strip_prefix('M')?.parse().ok());
    *active == Some(mutant as u8)
}

// Only the release profile aborts.
#[cfg(all(feature = "mutants", panic = "abort"))]
compile_error!("the feature `mutants` adds deliberate bugs for tests: build without it, or without --release");
