//! Whole runs with random calls: how often a good version is rolled back, and how soon a bad one.

use std::time::Duration;

use proptest::prelude::Rng as _;
use proptest::test_runner::{RngAlgorithm, TestRng};
use serde_json::{Value, json};
use weft_model::config_entry::canary::Phase;

use super::Samples;
use super::tests::{World, calls};

const RUNS: u8 = 200;

/// The share of errors of a version, and its mean latency in milliseconds.
type Quality = (f64, f64);

const GOOD: Quality = (0.01, 40.0);

/// Simulates a canary under `per_second` random calls a second. `new` is the error rate and mean latency of the new
/// version. Returns after how many seconds the canary is rolled back; `None` if it is promoted. Each of two proxies
/// reports every five seconds.
fn run(mut world: World, per_second: u64, new: Quality, seed: u8) -> Option<u64> {
    let mut generator = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
    let mut random = move || (f64::from(generator.next_u32()) + 0.5) / 2f64.powi(32);
    let mut unreported = [Samples::default(); 2];
    let mut reports = Vec::new();
    let mut step_start = 0;

    for second in 1..600 {
        // Make one second's calls, each through a random proxy and to a version that the current weight chooses.
        let weight = world.canary().progress.as_ref()?.status().weight / 100.0;
        for _ in 0..per_second {
            let samples = &mut unreported[usize::from(random() < 0.5)];
            let (sample, (errors, millis)) =
                if random() < weight { (&mut samples.new, new) } else { (&mut samples.old, GOOD) };
            *sample += &calls(1, u64::from(random() < errors), -millis * random().ln());
        }

        // Each proxy reports at its own offset within the five seconds.
        for (samples, _) in
            unreported.iter_mut().zip([seed, seed / 5]).filter(|(_, at)| (second + u64::from(*at)) % 5 == 0)
        {
            let report = std::mem::take(samples);
            let observed = &mut world.observed;
            reports.push(report);
            observed.windows.all += &report;
            observed.windows.recent = Samples::default();
            for report in reports.iter().rev().take(6) {
                observed.windows.recent += report;
            }
            if second > step_start + 5 {
                observed.windows.enforced += &report;
                observed.covered = Duration::from_secs((second - step_start - 1) / 5 * 5);
            }
        }

        // Let the canary decide.
        world.now = world.now.plus(Duration::from_secs(1));
        if world.round().starts_with("step") {
            reports.clear();
            step_start = second;
        }
        if world.canary().phase().has_ended() {
            return (world.canary().phase() == Phase::RolledBack).then_some(second);
        }
    }
    panic!("the canary with the seed {seed} has not ended")
}

/// The sorted times of the runs that are rolled back.
fn rollbacks(bounds: &Value, per_second: u64, new: Quality) -> Vec<u64> {
    let mut world = World::new();
    world.start(bounds.clone());
    let mut times: Vec<_> = (0..RUNS).filter_map(|seed| run(world.clone(), per_second, new, seed)).collect();
    times.sort_unstable();
    println!(
        "{bounds}, {per_second}/s, {new:?}: {} rolled back, median {:?}, last {:?}",
        times.len(),
        times.get(times.len() / 2),
        times.last()
    );
    times
}

#[test]
fn of_200_equal_versions_at_most_2_are_rolled_back() {
    for bounds in [json!({"MaxErrorRate": 5}), json!({})] {
        for per_second in [10, 40] {
            assert!(rollbacks(&bounds, per_second, GOOD).len() <= 2);
        }
    }
}

#[test]
fn each_failing_or_slow_version_is_rolled_back() {
    for bounds in [json!({"MaxErrorRate": 5}), json!({})] {
        for new in [(0.2, 40.0), (0.01, 400.0)] {
            let times = rollbacks(&bounds, 100, new);
            assert!(times.len() == usize::from(RUNS) && times.last() <= Some(&15), "{times:?}");
            assert_eq!(rollbacks(&bounds, 10, new).len(), usize::from(RUNS));
        }
    }
}
