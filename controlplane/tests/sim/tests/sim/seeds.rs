//! Simulates a few seeds in every test run. `weft-sim --seeds 0..5000` simulates many.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use weft_sim::Report;

/// The reports of the first seeds. `flag` is the option that makes `weft-sim` simulate in the same way.
fn run_all(seeds: u64, flag: &str, run: fn(u64) -> Report) -> Vec<Report> {
    let next = AtomicU64::new(0);
    let reports = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(2, usize::from).min(8) {
            scope.spawn(|| {
                while let seed = next.fetch_add(1, Ordering::Relaxed)
                    && seed < seeds
                {
                    let report = run(seed);
                    reports.lock().unwrap().push(report);
                }
            });
        }
    });
    let reports = reports.into_inner().unwrap();
    let broken = reports.iter().filter(|report| !report.violations.is_empty());
    let broken: Vec<_> = broken
        .map(|report| {
            format!("{report}\n  reproduce with: cargo run -p weft-sim -- {flag}--verbose --seeds {}", report.seed)
        })
        .collect();
    assert!(broken.is_empty(), "{}", broken.join("\n"));
    reports
}

#[test]
#[cfg_attr(feature = "mutants", ignore = "mutants may be active")]
fn no_invariant_is_violated_under_a_few_seeds() {
    run_all(24, "", weft_sim::run);
}

/// No invariant may be violated when followers install raft snapshots during writes.
#[test]
#[cfg_attr(feature = "mutants", ignore = "mutants may be active")]
fn raft_snapshots_are_installed_while_entries_are_committed() {
    let reports = run_all(8, "--installing ", weft_sim::run_installing);
    let snapshots: u64 = reports.iter().map(|report| report.snapshots).sum();
    assert!(snapshots > 8, "{snapshots} raft snapshots");
}
