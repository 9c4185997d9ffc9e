//! The mutants, deliberate bugs of weft, each with the scenario and the checker that must catch it. The self-test runs
//! each row; a mutant that its checker does not report shows that the harness is broken.

use crate::check::{CheckerResult, Verdict};

/// A mutant and the checker that must report it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mutant {
    /// The mutant's number, which the environment variable `WEFT_MUTANT` contains.
    pub number: &'static str,
    /// A name that says what the mutant breaks.
    pub name: &'static str,
    /// The bug in one line.
    pub bug: &'static str,
    /// The scenario whose faults expose the bug.
    pub scenario: &'static str,
    /// The faults of the scenario that expose the bug; empty: all of them.
    pub faults: &'static [&'static str],
    /// The beginning of the checker's name, e.g. `C1`. This checker must return false.
    pub checker: &'static str,
    /// Whether the mutant is tested in `make nightly`, or only in `make soak`.
    pub nightly: bool,
}

const fn mutant(
    number: &'static str,
    name: &'static str,
    bug: &'static str,
    scenario: &'static str,
    checker: &'static str,
) -> Mutant {
    Mutant { number, name, bug, scenario, faults: &[], checker, nightly: false }
}

const fn quick(mutant: Mutant) -> Mutant {
    Mutant { nightly: true, ..mutant }
}

/// The mutants of the feature `mutants`. Scenarios beside `S1` to `S9`: `clock` runs W1 under clock jumps while the
/// leader is partitioned; `wake` runs W4 with fault-free time between leader changes; `reconnect` runs W1 while links
/// flap; `rot` runs W2 and damages the disk of one of two servers that hold writes which the third has missed;
/// `operator` runs W10 alone, because a restore replaces all keys; `upgrade` starts with servers of the released
/// version; `federation` runs W11 in two datacenters; `enforced` runs W6 with faults of the sidecars too; `tokens`
/// runs W9; `recovery` runs W12; `purge` runs W13; `revocation` runs W14.
///
/// M6 (`LateLogTruncation`) is missing: it needs a crash between a truncation of the log and the first entries
/// after it, which simulated clusters hit and real ones hardly ever do. M16 (`RootWithoutCrossSigning`) is missing
/// too: it needs a proxy that misses a new root while another one gets a leaf of it, and no fault cuts off a single
/// proxy. M26 (`UnconfirmedStream`) needs a proxy that moves to a server at the moment at which that server lags; the
/// `cluster` tests arrange this.
pub const MUTANTS: [Mutant; 31] = [
    quick(mutant("M1", "AckAppendBeforeSync", "a log append is acknowledged before it is synced", "S2", "C2")),
    mutant("M2", "AckVoteBeforeSync", "a vote is answered before it is synced", "S2", "C8"),
    mutant("M3", "AckWriteBeforeCommit", "a write is acknowledged before it is committed", "S1", "C1"),
    quick(mutant("M4", "ReadWithoutQuorum", "a linearizable read does not ask a quorum", "S1", "C1")),
    mutant("M5", "ReadOnWallClockLease", "a linearizable read trusts a wall-clock lease", "clock", "C1"),
    mutant("M7", "UnsyncedSnapshot", "a raft snapshot becomes current before it is synced", "S2", "C9"),
    mutant("M8", "PurgeBeforeSnapshotSync", "the log is purged before the raft snapshot is synced", "S2", "C11"),
    mutant("M9", "ApplyReadsClock", "applying a log entry reads the clock", "S1", "C9"),
    mutant("M10", "ApplyInHashOrder", "a transaction is applied in the order of a hash map", "S1", "C9"),
    mutant("M11", "SnapshotWithoutRequestIds", "raft snapshots lack the applied request ids", "S2", "C3"),
    mutant("M12", "SubscribeAfterCheck", "a blocking query subscribes after it has checked", "wake", "C4"),
    quick(mutant("M13", "DropWakeupAfterElection", "blocking queries miss a change after an election", "wake", "C4")),
    mutant("M14", "EarlySessionExpiry", "a session expires after a quarter of its TTL", "S4", "C5"),
    mutant("M15", "AllowWithoutIntentions", "a service without intentions allows every caller", "S6", "C6"),
    mutant("M17", "QuorumMinusOne", "one vote less than a majority counts as a quorum", "S1", "C8"),
    mutant("M18", "RestoreResetsIndex", "restoring a snapshot sets the index back", "operator", "C7"),
    mutant("M19", "OpenDamagedLog", "a damaged log is opened up to the damage", "rot", "C2"),
    mutant("M20", "TaskLeakOnReconnect", "each connection to another server leaks a task", "reconnect", "C10"),
    mutant("M21", "EarlyFeatureLevel", "the feature level rises before all servers support it", "upgrade", "C10"),
    mutant("M22", "CursorWithoutRows", "a secondary writes its cursor without the rows", "federation", "C12"),
    mutant("M23", "CopyKeepsDeletedRows", "a secondary keeps rows that were deleted during a cut", "federation", "C12"),
    mutant("M24", "CopyAcceptsWrites", "a secondary applies the primary's writes to its copy", "federation", "C12"),
    mutant("M25", "AckOfEarlierSet", "the ACK of an earlier resource set counts for the newest", "enforced", "C6"),
    mutant("M27", "AbsentProxyEnforces", "a proxy without a stream counts as enforcing", "enforced", "C6"),
    mutant("M28", "TokenFromStaleState", "the token of a write is checked in a stale state", "tokens", "C13"),
    mutant(
        "M29",
        "RootIgnoresAbsentClusters",
        "a new root signs without waiting for clusters that are away",
        "recovery",
        "C14",
    )
    .under(&["force-promote"]),
    mutant(
        "M30",
        "UnknownPeeringIsDeleted",
        "an empty cluster answers that it has deleted a peering",
        "recovery",
        "C14",
    )
    .under(&["rebuild-primary", "rebuild-peer"]),
    mutant(
        "M31",
        "RebuildDropsRelations",
        "a rebuild drops the datacenters and peerings of the snapshot",
        "recovery",
        "C14",
    )
    .under(&["rebuild-primary"]),
    mutant(
        "M32",
        "RebuildConfiguresEarly",
        "a cluster that is being rebuilt configures running proxies",
        "recovery",
        "C14",
    )
    .under(&["rebuild-primary-old", "rebuild-secondary-old"]),
    mutant("M33", "PurgeDeletesLiveEntry", "a purge deletes the first entry that must stay", "purge", "C10"),
    mutant("M34", "RevocationIsIgnored", "proxies get no revoked certificates", "revocation", "C15"),
];

impl Mutant {
    const fn under(self, faults: &'static [&'static str]) -> Self {
        Self { faults, ..self }
    }

    /// Whether this mutant's checker returned false. The results of other checkers do not count.
    #[must_use]
    pub fn caught(&self, checked: &[CheckerResult]) -> bool {
        let named = |checked: &&CheckerResult| is(&checked.checker, self.checker);
        checked.iter().filter(named).any(|checked| matches!(checked.verdict, Verdict::False(_)))
    }
}

/// Whether a checker has this number: `C1` is the number of `C1-linearizable`, but not of `C10-process`.
fn is(name: &str, number: &str) -> bool {
    name.split('-').next() == Some(number)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::check::all;

    #[test]
    fn every_checker_exists_and_no_mutant_is_listed_twice() {
        let checkers = all();
        for mutant in MUTANTS {
            assert!(
                checkers.iter().any(|checker| is(checker.name(), mutant.checker)),
                "{} of {}",
                mutant.checker,
                mutant.number
            );
        }
        let names: BTreeSet<&str> = MUTANTS.iter().map(|mutant| mutant.number).collect();
        assert_eq!(names.len(), MUTANTS.len());
    }

    #[test]
    fn only_the_listed_checker_counts() {
        let said = |checker: &str, verdict| CheckerResult { checker: checker.to_owned(), verdict, took_ms: 0 };
        let m4 = MUTANTS.iter().find(|mutant| mutant.number == "M4").copied();
        let caught = |checked: &[CheckerResult]| m4.is_some_and(|mutant| mutant.caught(checked));
        assert!(caught(&[said("C1-linearizable", Verdict::False(Vec::new()))]));
        assert!(!caught(&[said("C1-linearizable", Verdict::Unknown(String::new()))]));
        assert!(!caught(&[said("C10-process", Verdict::False(Vec::new()))]));
    }
}
