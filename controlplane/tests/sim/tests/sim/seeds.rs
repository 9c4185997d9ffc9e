//! Simulates a few seeds in every test run. `weft-sim --seeds 0..5000` simulates many.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use weft_sim::{Report, Scenario, run};

/// The reports of the first seeds.
fn run_all(scenario: Scenario, seeds: u64) -> Vec<Report> {
    let next = AtomicU64::new(0);
    let reports = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(2, usize::from).min(8) {
            scope.spawn(|| {
                while let seed = next.fetch_add(1, Ordering::Relaxed)
                    && seed < seeds
                {
                    let report = run(scenario, seed);
                    reports.lock().unwrap().push(report);
                }
            });
        }
    });
    let reports = reports.into_inner().unwrap();
    let broken = reports.iter().filter(|report| !report.violations.is_empty());
    let broken: Vec<_> = broken
        .map(|report| {
            format!("{report}\n  reproduce with: cargo run -p weft-sim -- {}", scenario.arguments(report.seed))
        })
        .collect();
    assert!(broken.is_empty(), "{}", broken.join("\n"));
    reports
}

#[test]
#[cfg_attr(feature = "mutants", ignore = "mutants may be active")]
fn no_invariant_is_violated_under_a_few_seeds() {
    run_all(Scenario::Faults, 24);
}

/// No invariant may be violated when followers install raft snapshots during writes.
#[test]
#[cfg_attr(feature = "mutants", ignore = "mutants may be active")]
fn raft_snapshots_are_installed_while_entries_are_committed() {
    let reports = run_all(Scenario::Installing, 8);
    let snapshots: u64 = reports.iter().map(|report| report.snapshots).sum();
    assert!(snapshots > 8, "{snapshots} raft snapshots");
}

#[test]
#[cfg_attr(feature = "mutants", ignore = "mutants may be active")]
fn a_connected_majority_gets_a_leader() {
    let reports = run_all(Scenario::Partitions, 100);
    let elections = reports.iter().filter(|report| report.leaders > 1).count();
    assert!(elections > 30, "only {elections} partitions needed an election");
}

#[test]
#[cfg_attr(feature = "mutants", ignore = "mutants may be active")]
fn a_recovery_ends_in_one_cluster_with_the_most_recent_log() {
    let reports = run_all(Scenario::Recovery, 50);
    let mut events = reports.iter().flat_map(|report| &report.faults);
    assert!(events.any(|event| event.contains("its log is more recent")), "no late survivor had more");
}
