//! Days without a fault, on which no more calls may fail than without this crate.

use rand::RngExt as _;
use rand::rngs::SmallRng;

use crate::day::{Day, Kind, Load, State, Times, magnitude};
use crate::results::Finished;
use crate::trials::{Trial, for_each_trial};

const SEEDS: u64 = 3;

#[test]
fn long_requests_are_no_hang() {
    for_each_trial(SEEDS, |trial, rng| {
        let day = ordinary(rng);
        let rate = magnitude(1.0..100.0, rng);
        let polls = Load::new(rate, Times::Between(0.0, 30.0), 60.0);
        let long = Load::new(rate, Times::Around(10.0), 15.0);
        let quick = Load::new(magnitude(1.0..100.0, rng), Times::Around(0.001), 1.0);
        let stream = Load { rate, kind: Kind::Stream(30.0), ..day.loads[0] };

        compare_ambiguous(trial, "long polls", &day.with_load(polls));
        compare(trial, "only long polls", &Day { loads: vec![polls], ..day.clone() });
        compare(trial, "streams", &day.with_load(stream));
        compare_ambiguous(trial, "1 ms and 10 s", &Day { loads: vec![quick, long], ..day });
    });
}

#[test]
fn a_batch_is_served_completely() {
    for_each_trial(SEEDS, |trial, rng| {
        let day = ordinary(rng);
        let work = Times::with_mean(magnitude(0.01..2.0, rng), rng);
        let batch = Load { batch: 1000, service: rng.random_range(0..2), ..Load::new(0.0, work, 15.0) };
        compare(trial, "async batch", &day.with_load(batch));

        // The pool needs up to 10 s for the batch.
        let workers = rng.random_range(1..16);
        let capacity = magnitude(120.0..1000.0, rng);
        let work = Times::with_mean(((workers * day.instances) as f64 / capacity).min(0.5), rng);
        let loads = vec![Load { rate: 0.1 * capacity, work, ..batch }];
        compare(trial, "pooled batch", &Day { workers: Some(workers), loads, ..day });
    });
}

#[test]
fn a_busy_pool_keeps_its_throughput() {
    for_each_trial(SEEDS, |trial, rng| {
        let day = pooled(0.8, rng);
        compare(trial, "busy", &day);

        let sticky = Day { is_sticky: true, ..day };
        compare_ambiguous(trial, "sticky", &sticky);
        let moved = trial.run(&sticky).only(|call| call.served_by.is_some() && call.served_by != call.session);
        trial.usually("moved sessions", moved.calls(), 0.0);
    });
}

#[test]
fn a_cold_start_is_no_fault() {
    for_each_trial(SEEDS, |trial, rng| {
        let day = if rng.random() { ordinary(rng) } else { pooled(0.5, rng) };
        let state = if rng.random() { State::Frozen } else { State::Slower(5.0) };
        let cold = day.with_fault(0..day.instances, state, rng.random_range(0.5..3.0));
        compare(trial, "cold start", &Day { warm_up: 0.0, ..cold });
    });
}

#[test]
fn users_who_cancel_harm_nobody() {
    for_each_trial(SEEDS, |trial, rng| {
        let day = ordinary(rng);
        let time = magnitude(0.1..3.0, rng);
        let users = Load::new(magnitude(5.0..100.0, rng), Times::with_mean(time, rng), time);

        compare_ambiguous(trial, "random cancels", &day.with_load(Load { timeout: Times::Exponential(time), ..users }));
        compare_ambiguous(trial, "fixed cancels", &day.with_load(users));
        compare_ambiguous(trial, "cancelled polls", &day.with_load(Load { work: Times::Exactly(60.0), ..users }));
    });
}

#[test]
fn requests_that_always_fail_harm_nobody() {
    for_each_trial(SEEDS, |trial, rng| {
        let day = pooled(0.7, rng);
        let load = Load::new(day.loads[0].rate * magnitude(0.03..1.0, rng), Times::Around(0.001), 5.0);
        let invalid = Load { kind: Kind::Invalid, service: rng.random_range(0..2), ..load };
        let day = day.with_load(invalid);
        compare_ambiguous(trial, "failing client", &day);
    });
}

#[test]
fn a_slower_dependency_is_no_overload() {
    for_each_trial(SEEDS, |trial, rng| {
        let time = magnitude(0.01..0.2, rng);
        let load = Load::new(magnitude(20.0..200.0, rng), Times::with_mean(time, rng), 5.0);
        let day = Day { loads: vec![load], ..ordinary(rng) };
        let factor = magnitude(0.3..2.0, rng) / time;
        compare_ambiguous(trial, "step", &day.with_change(0.0, 0..day.instances, State::Slower(factor)));

        let length = magnitude(2.0..20.0, rng);
        let mut degrading = day.clone();
        for step in 1..=40 {
            let progress = f64::from(step) / 40.0;
            degrading.changes.push((progress * length, 0..day.instances, State::Slower(factor.powf(progress))));
        }
        compare_ambiguous(trial, "degrading", &degrading);

        let outer = Load { kind: Kind::Recursive, timeout: Times::Exactly(10.0), ..load };
        let inner = Load { service: 1, rate: 0.0, ..load };
        compare_ambiguous(trial, "calls itself", &Day { loads: vec![outer, inner], ..degrading });
    });
}

#[test]
fn a_healthy_service_does_not_fail_over() {
    for_each_trial(SEEDS, |trial, rng| {
        let quick = ordinary(rng);
        let long = Load::new(0.2 * quick.loads[0].rate, Times::Around(10.0), 15.0);

        for (name, day) in [("mixed", quick.with_load(long)), ("quick", quick), ("pooled", pooled(0.6, rng))] {
            let day = Day { targets: 2, ..day };
            let results = trial.run(&day);
            let remote = results.only(|call| call.served_by >= Some(day.instances));
            trial.usually(&format!("{name}, failed over %"), 100.0 * remote.calls() / results.calls(), 0.0);
        }
    });
}

/// Asynchronous servers with quick requests. A quarter of these days have one instance.
fn ordinary(rng: &mut SmallRng) -> Day {
    let work = Times::with_mean(magnitude(0.001..0.1, rng), rng);
    Day {
        callers: magnitude(1.0..20.0, rng) as usize,
        instances: magnitude(1.0..16.0, rng) as usize,
        warm_up: 5.0,
        ..Day::of(&[Load::new(magnitude(2.0..100.0, rng), work, magnitude(1.0..10.0, rng))])
    }
}

/// Pools of workers that are busy for this share of the time.
fn pooled(utilization: f64, rng: &mut SmallRng) -> Day {
    let day = ordinary(rng);
    let workers = magnitude(1.0..16.0, rng) as usize;
    let capacity = magnitude(30.0..200.0, rng);
    let time = (workers * day.instances) as f64 / capacity;

    let load = Load::new(utilization * capacity, Times::with_mean(time, rng), (30.0 * time).max(5.0));
    Day { workers: Some(workers), loads: vec![load], ..day }
}

fn compare(trial: &mut Trial, name: &str, day: &Day) {
    let further_failures = trial.run(day).failed() - trial.run_baseline(day).failed();
    trial.always(name, further_failures, 0.0);
}

/// For days that can look like an overload until the limiter has held some requests. Calls that were already close to
/// their timeout may then fail.
fn compare_ambiguous(trial: &mut Trial, name: &str, day: &Day) {
    let is_valid = |call: &Finished| day.loads[call.load].kind != Kind::Invalid;
    let results = trial.run(day).only(is_valid);
    let further_failures = results.failed() - trial.run_baseline(day).only(is_valid).failed();

    trial.usually(name, further_failures, 0.0);
    trial.always(&format!("{name} at worst, %"), 100.0 * further_failures / results.calls(), 15.0);
}
