//! Bad days with drawn sizes, rates, timeouts and response times.

use rand::RngExt as _;
use rand::rngs::SmallRng;

use crate::day::{Day, Load, Proxy, SURGE_SECONDS, State, Times, magnitude};
use crate::trials::{Trial, for_each_trial};

const SEEDS: u64 = 3;

const FAULTS: [State; 5] =
    [State::Killed, State::Frozen, State::Slower(20.0), State::Failing(1.0), State::Failing(0.3)];

/// Callers share no knowledge, so each may lose this many calls to find a sick instance and to probe it.
const CALLS_TO_LEARN: f64 = 12.0;

#[test]
fn each_caller_loses_few_calls_to_a_sick_instance() {
    for_each_trial(SEEDS, |trial, rng| {
        let day = asynchronous(200.0, rng);
        for state in detectable_faults(&day) {
            check_sick_instance(trial, &day, state);
        }
    });
}

#[test]
fn a_single_caller_heals_at_any_rate_and_timeout() {
    for_each_trial(SEEDS, |trial, rng| {
        let day = Day { callers: 1, ..asynchronous(10.0, rng) };
        for state in detectable_faults(&day) {
            let results = trial.run(&day.with_change(0.0, 0..1, state));
            let failed_max = (results.calls() * percent_max(trial) / 100.0).max(CALLS_TO_LEARN);
            trial.usually(&format!("{state:?}, failed"), results.failed(), failed_max);
            trial.usually(&format!("{state:?}, healed"), results.healed(f64::MAX), 10.0);
        }
    });
}

#[test]
fn the_largest_service_survives_a_sick_instance() {
    for_each_trial(1, |trial, rng| {
        let day =
            Day { callers: 200, instances: 200, ..Day::of(&[Load::new(600.0, Times::with_mean(0.05, rng), 2.0)]) };
        check_sick_instance(trial, &day, FAULTS[rng.random_range(0..FAULTS.len())]);
    });
}

#[test]
fn a_sick_service_fails_over() {
    for_each_trial(SEEDS, |trial, rng| {
        let day = Day { targets: 2, callers: rng.random_range(1..3), ..asynchronous(30.0, rng) };
        for state in detectable_faults(&day) {
            let results = trial.run(&day.with_change(0.0, 0..day.instances, state));
            trial.usually(
                &format!("all {state:?}, late failures %"),
                results.since(10.0).failed_percent(),
                percent_max(trial),
            );
        }
    });
}

#[test]
fn recovered_instances_win_their_calls_back() {
    for_each_trial(SEEDS, |trial, rng| {
        let end = magnitude(1.0..20.0, rng);
        let day = Day { targets: 2, seconds: end + 40.0, ..asynchronous(6.0, rng) };
        let state = FAULTS[rng.random_range(0..FAULTS.len())];

        for (name, sick) in [("instance", 1), ("service", day.instances)] {
            let results = trial.run(&day.with_fault(0..sick, state, end)).since(end + 25.0);
            let served = results.only(|call| call.served_by.is_some_and(|instance| instance < sick)).calls();
            let fair_share = results.calls() * sick as f64 / day.instances as f64;
            trial.always(&format!("{name}, missing share %"), 100.0 * (1.0 - served / fair_share), 50.0);
        }
    });
}

#[test]
fn an_ejection_does_not_overload_the_other_instances() {
    for_each_trial(SEEDS, |trial, rng| {
        let (day, _) = pooled(0.75, rng);
        let sick = 0..day.instances.div_ceil(2);
        for (state, end) in [(State::Failing(1.0), 1.0), (State::Failing(1.0), 8.0), (State::Failing(0.2), 30.0)] {
            let day = day.with_fault(sick.clone(), state, end);
            let harm = trial.run(&day).failed_percent() - trial.run_baseline(&day).failed_percent();
            trial.usually(&format!("{state:?} for {end} s, further failures %"), harm, 1.0);
        }
    });
}

#[test]
fn a_surge_wastes_little_capacity() {
    for_each_trial(SEEDS, |trial, rng| {
        let (day, capacity) = pooled(0.6, rng);

        // Each second before the onset of a tenfold surge leaves nine seconds of work in the application.
        for (factor, wasted_max, late_max) in [(1.3, 20.0, 1.0), (2.0, 20.0, 1.0), (10.0, 60.0, 10.0)] {
            let load = Load { surge: Some(factor * capacity), tries: 2, ..day.loads[0] };
            let results = trial.run(&Day { loads: vec![load], ..day.clone() });

            let served = results.only(|call| call.at < SURGE_SECONDS && call.served_by.is_some()).calls();
            trial.usually(
                &format!("{factor}x, wasted %"),
                100.0 * (1.0 - served / (capacity * SURGE_SECONDS)),
                wasted_max,
            );
            trial.usually(&format!("{factor}x, late failures %"), results.since(20.0).failed_percent(), late_max);
        }
    });
}

#[test]
fn a_modest_caller_is_served_beside_a_greedy_one() {
    for_each_trial(SEEDS, |trial, rng| {
        let (day, capacity) = pooled(0.25, rng);
        let greedy = Load { service: 1, surge: Some(2.0 * capacity), ..day.loads[0] };
        let patient = Load { timeout: Times::Exactly(30.0), ..greedy };

        for (name, load) in [("greedy", greedy), ("patient", patient)] {
            let modest = trial.run(&day.with_load(load)).only(|call| call.load == 0 && (3.0..20.0).contains(&call.at));
            // Few workers with uneven requests hide the onset for a while.
            let is_even = matches!(load.work, Times::Around(_) | Times::Between(..));
            let percent_max = if is_even { 5.0 } else { 15.0 };
            trial.usually(&format!("beside a {name} caller, failures %"), modest.failed_percent(), percent_max);
        }
    });
}

#[test]
fn a_pool_that_becomes_too_slow_still_serves_calls() {
    for_each_trial(SEEDS, |trial, rng| {
        // The limiter does not act if the timeout is only a few of the new response times.
        let (mut day, capacity) = pooled(0.6, rng);
        day.loads[0].timeout = Times::Exactly(5.0);
        day.seconds = 40.0;

        // With uneven requests, the limiter sometimes gives up on such a pool.
        let workers = day.instances * day.workers.unwrap();
        day.loads[0].work = Times::Around(workers as f64 / capacity);

        let results = trial.run(&day.with_change(0.0, 0..day.instances, State::Slower(3.0))).since(30.0);

        let served = results.calls() - results.failed();
        let possible = capacity / 3.0 * (day.seconds - 30.0);
        trial.usually("slower pool, wasted %", 100.0 * (1.0 - served / possible), 60.0);
    });
}

#[test]
fn retries_do_not_prolong_a_pause_of_all_applications() {
    for_each_trial(SEEDS, |trial, rng| {
        let (mut day, _) = pooled(0.6, rng);
        day.loads[0].tries = 3;

        let results = trial.run(&day.with_fault(0..day.instances, State::Frozen, rng.random_range(2.0..10.0)));
        trial.usually("pause, late failures %", results.since(20.0).failed_percent(), 1.0);
    });
}

fn asynchronous(size_max: f64, rng: &mut SmallRng) -> Day {
    let time = magnitude(0.002..0.2, rng);
    let timeout = magnitude(0.5..10.0, rng).max(12.0 * time);
    Day {
        callers: magnitude(1.0..size_max, rng) as usize,
        instances: magnitude(2.0..size_max, rng) as usize,
        ..Day::of(&[Load::new(magnitude(20.0..300.0, rng), Times::with_mean(time, rng), timeout)])
    }
}

/// Returns a day on which the workers are busy for this share of the time, and their capacity in calls a second.
fn pooled(utilization: f64, rng: &mut SmallRng) -> (Day, f64) {
    let callers = magnitude(1.0..20.0, rng) as usize;
    let instances = rng.random_range(1..7);
    let workers = magnitude(1.0..16.0, rng) as usize;
    let time = ((workers * instances) as f64 / magnitude(20.0..200.0, rng)).min(0.3);
    let capacity = (workers * instances) as f64 / time;

    let timeout = magnitude(1.0..5.0, rng).max(12.0 * time);
    let load = Load::new(utilization * capacity, Times::with_mean(time, rng), timeout);
    (Day { callers, instances, workers: Some(workers), warm_up: 5.0, seconds: 30.0, ..Day::of(&[load]) }, capacity)
}

/// While many of its responses are still quick, a slow instance looks like one with long polls.
fn detectable_faults(day: &Day) -> Vec<State> {
    let mut faults = FAULTS.to_vec();
    if matches!(day.loads[0].work, Times::Exponential(_)) {
        faults.retain(|state| !matches!(state, State::Slower(_)));
    }
    faults
}

fn percent_max(trial: &Trial) -> f64 {
    if trial.proxy == Proxy::Envoy { 3.0 } else { 1.0 }
}

fn check_sick_instance(trial: &mut Trial, day: &Day, state: State) {
    let results = trial.run(&day.with_change(0.0, 0..1, state));

    // Even callers that learn nothing lose only about the share of that instance.
    let to_learn = (CALLS_TO_LEARN * day.callers as f64).min(1.5 * results.calls() / day.instances as f64);
    let limit = (results.calls() * percent_max(trial) / 100.0).max(to_learn);
    trial.usually(&format!("one {state:?}, failed"), results.failed(), limit);
}
