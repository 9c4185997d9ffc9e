//! The simulation finds every mutant (deliberate bug) that a cluster in one process can show: `cargo test -p
//! weft-sim --features mutants --test sim mutants`.

#![cfg(feature = "mutants")]

use std::process::Command;

/// The seeds to try for each mutant. Most mutants violate an invariant under the first few.
const SEEDS: &str = "0..200";

/// Simulates with a mutant until an invariant is violated, and returns the output of `weft-sim`.
fn broken_by(scenario: &str, mutant: &str) -> String {
    let mut simulation = Command::new(env!("CARGO_BIN_EXE_weft-sim"));
    let output = simulation
        .args(["--stop", "--scenario", scenario, "--seeds", SEEDS])
        .env("WEFT_MUTANT", mutant)
        .output()
        .unwrap();
    assert!(!output.status.success(), "{mutant} violates no invariant under the seeds {SEEDS}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn found(mutant: &str, invariants: &[&str]) {
    found_in("faults", mutant, invariants);
}

fn found_in(scenario: &str, mutant: &str, invariants: &[&str]) {
    let what = broken_by(scenario, mutant);
    let named = |invariant: &&str| what.contains(&format!("broken {invariant}: "));
    assert!(invariants.iter().any(named), "{mutant} violates none of {invariants:?}:\n{what}");
}

#[test]
fn m1_an_append_that_is_not_synced() {
    found("M1", &["I1", "I2", "committed"]);
}

#[test]
fn m2_a_vote_that_is_not_synced() {
    found("M2", &["one leader", "committed", "I1", "I20"]);
}

#[test]
fn m3_a_write_that_is_acknowledged_too_early() {
    found("M3", &["I1", "I2", "I4", "I7"]);
}

#[test]
fn m4_a_read_without_a_quorum() {
    found("M4", &["I2"]);
}

#[test]
fn m6_a_truncation_that_comes_after_the_append() {
    found("M6", &["I1", "committed"]);
}

#[test]
fn m7_a_raft_snapshot_that_is_not_synced() {
    found("M7", &["I12", "I1"]);
}

#[test]
fn m8_a_purge_before_the_raft_snapshot_is_safe() {
    found("M8", &["I1"]);
}

#[test]
fn m9_a_clock_in_apply() {
    found("M9", &["I12", "I17"]);
}

#[test]
fn m11_forgotten_request_ids() {
    found("M11", &["I12", "I7", "I17"]);
}

#[test]
fn m17_a_leader_without_a_quorum() {
    found("M17", &["committed", "I1", "I2", "one leader"]);
}

#[test]
fn m35_a_leader_without_a_quorum_that_keeps_its_followers() {
    found_in("partitions", "M35", &["I25"]);
}

#[test]
fn m36_a_leader_whose_disk_hangs() {
    found_in("partitions", "M36", &["I25"]);
}

#[test]
fn m37_a_candidate_that_lags() {
    found_in("partitions", "M37", &["I25"]);
}

#[test]
fn m38_a_recovery_from_the_longest_log() {
    found_in("recovery", "M38", &["I26"]);
}

#[test]
fn m39_a_late_survivor_that_continues() {
    found_in("recovery", "M39", &["I26"]);
}
