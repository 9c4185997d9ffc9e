//! The nemesis: chooses faults by seed, injects each of them, ends it, and records the result.
//!
//! ```text
//! seed -> Nemesis -> Fault::inject(FaultRun) -> FaultRecord -> nemesis.jsonl
//! ```
//!
//! A fault is set up, held for some time and ended. It counts as injected only if an effect was observed.

mod clock;
mod context;
mod datacenter;
mod disk;
mod fault_run;
mod kill;
mod leader;
mod member;
mod noise;
mod partial;
mod partition;
mod pause;
mod power;
mod procedure;
mod rolling;
mod rot;
mod sidecar;
mod stall;
mod table;
mod upgrade;

pub use context::{Claim, Need, NemesisContext};
pub use fault_run::{Aim, Fault, FaultRun};
pub use table::{FAULTS, Row, named};

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::history::{FaultRecord, FaultState, MarkerKind};

/// The nemesis, which injects faults into the test cluster until a deadline.
pub struct Nemesis {
    pub context: Arc<NemesisContext>,
    pub faults: Vec<&'static Row>,
    pub seed: u64,
    /// Minimum and maximum time that a fault stays in force.
    pub hold: (Duration, Duration),
    /// The pause between two injected faults of the same track. A track is a sequence of faults that do not overlap.
    pub rest: Duration,
    /// The number of tracks, i.e. of faults that may be in force at the same time.
    pub tracks: usize,
    /// Faults that must be injected both with and without the leader among their targets.
    pub both_leader_cases: Vec<String>,
}

impl Nemesis {
    /// Injects faults until the deadline. Faults that are in force then still end normally.
    pub async fn run(&self, deadline: Instant) {
        let tracks = (0..self.tracks.max(1)).map(|track| self.track(track, deadline));
        futures::future::join_all(tracks).await;
    }

    /// Injects the requested faults that were not in force yet, until none is missing or the deadline has passed.
    pub async fn catch_up(&self, deadline: Instant) {
        let mut rng = StdRng::seed_from_u64(self.seed.wrapping_mul(31));
        while Instant::now() < deadline {
            let Some((row, aim)) = self.context.missing(&self.faults, &self.both_leader_cases) else { return };
            let hold = rng.random_range(self.hold.0..=self.hold.1);
            self.inject(row, FaultRun::new(Arc::clone(&self.context), row.number, rng.random(), aim, hold)).await;
            tokio::time::sleep(self.rest.min(deadline.saturating_duration_since(Instant::now()))).await;
        }
    }

    async fn track(&self, track: usize, deadline: Instant) {
        let mut rng = StdRng::seed_from_u64(self.seed.wrapping_add(track as u64 * 7919));
        let mut injected: BTreeMap<&str, usize> = BTreeMap::new();
        let mut deck: Vec<&'static Row> = Vec::new();
        while Instant::now() < deadline && !self.faults.is_empty() {
            if deck.is_empty() {
                deck.clone_from(&self.faults);
                deck.shuffle(&mut rng);
            }
            let Some(row) = deck.pop() else { return };
            let count = injected.entry(row.name).or_default();
            // Each fault alternately hits and spares the leader. The first track begins with hitting it, the second
            // with sparing it.
            let aim = if (*count + track).is_multiple_of(2) { Aim::Leader } else { Aim::Follower };
            *count += 1;
            let hold = rng.random_range(self.hold.0..=self.hold.1);
            let seed = rng.random();
            self.inject(row, FaultRun::new(Arc::clone(&self.context), row.number, seed, aim, hold)).await;
            tokio::time::sleep(self.rest.min(deadline.saturating_duration_since(Instant::now()))).await;
        }
    }

    async fn inject(&self, row: &Row, mut run: FaultRun) {
        if let Some(lack) = row.needs.iter().find_map(|need| self.context.lacks(*need)) {
            run.skip(lack);
        } else {
            let limit = run.hold + Duration::from_secs(120);
            match tokio::time::timeout(limit, row.fault.inject(&mut run)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    self.context.recorder.mark(MarkerKind::Harness, format!("fault {}: {error:#}", row.name));
                    run.mark_indeterminate(format!("{error:#}"));
                }
                Err(_) => {
                    self.context
                        .recorder
                        .mark(MarkerKind::Harness, format!("fault {} did not end within {limit:?}", row.name));
                    run.mark_indeterminate("the fault did not end in time".to_owned());
                }
            }
        }
        let record: FaultRecord = run.finish();
        let state = match &record.state {
            FaultState::Installed => "installed".to_owned(),
            FaultState::Skipped(why) => format!("skipped: {why}"),
            FaultState::Indeterminate(why) => format!("indeterminate: {why}"),
            FaultState::Unknown => "unknown".to_owned(),
        };
        let seconds = record.start_ns as f64 / 1e9;
        eprintln!(
            "  {seconds:7.2} s  {} {} {:?}: {state} {}",
            record.fault, record.what, record.targets, record.observed
        );
        if let Err(error) = self.context.keep(record) {
            self.context.recorder.mark(MarkerKind::Harness, format!("nemesis.jsonl: {error:#}"));
        }
    }
}
