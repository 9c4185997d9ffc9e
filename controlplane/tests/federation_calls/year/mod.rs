//! A compressed year of two datacenters. Each day, the wall clock of all processes jumps, and objects with new names
//! replace those of the day before. No call may fail, and no process may grow.
//!
//! `YEAR_NAMES` and `YEAR_DAYS` set the size. With fewer than 300,000 names or 120 days, the bounded tables are still
//! filling in the middle of the run.

mod churn;
mod mesh;
mod sizes;

use std::time::{Duration, Instant};

use weft_testkit::{BackgroundCalls, Clock};

use churn::Churn;
use mesh::Mesh;
use sizes::Sizes;

/// Processes look for a jump of the clock once a second.
const DAY_MIN: Duration = Duration::from_millis(1100);
const CALL_EVERY: Duration = Duration::from_millis(250);
const DAYS_PER_JOB: usize = 12;
const DAYS_PER_ROOT: usize = 24;

#[tokio::test]
#[ignore = "the stage `year` of `make nightly` and `make soak`"]
async fn no_call_fails_and_no_process_grows() {
    let Some(clock) = Clock::in_own_process() else { return };
    let days = size("YEAR_DAYS", 365);
    let churn = Churn::new(size("YEAR_NAMES", 1_000_000), days);
    let begun = Instant::now();

    let mesh = Mesh::start().await;
    churn.fill_history(&mesh).await;
    let calls: Vec<_> = mesh.upstream_ports().map(|port| BackgroundCalls::http_every(CALL_EVERY, port)).collect();

    let mut sizes = Sizes::default();
    for day in 1..=days {
        clock.set_offset(i64::try_from(day).unwrap() * 86_400);
        tokio::join!(churn.run_day(&mesh, day), tokio::time::sleep(DAY_MIN));
        mesh.wait_renewed().await;
        sizes.measure(&mesh).await;

        if day % DAYS_PER_JOB == 1 {
            mesh.run_and_revoke_job(&format!("job-{day}")).await;
        }
        if day % DAYS_PER_ROOT == 2 {
            mesh.rotate_root().await;
            eprintln!("day {day} after {:.0?}", begun.elapsed());
        }
    }

    let results = futures::future::join_all(calls.into_iter().map(BackgroundCalls::end)).await;
    let total: usize = results.iter().map(|results| results.total()).sum();
    let failed: usize = results.iter().map(|results| results.failed.len()).sum();
    eprintln!("{days} days in {:.0?}: {churn}; {failed} of {total} calls failed\n\n{sizes}", begun.elapsed());

    for results in &results {
        results.assert_none_failed();
    }
    // The logs of the processes would only hide the table.
    drop(mesh);
    let grown = sizes.grown();
    assert!(grown.is_empty(), "grown by more than 10 %: {}", grown.join(", "));
}

fn size(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |text| text.parse().expect(variable))
}
