//! The scenarios of `bad_days.py`, with its parameters. HAProxy's figures were measured with that script.

use crate::day::{Day, Load, Proxy, SURGE_SECONDS, State, Times};
use crate::trials::{Trial, for_each_trial};

const SEEDS: u64 = 8;
const HEALED_MAX: f64 = 10.0;

#[test]
fn one_sick_instance_loses_its_calls() {
    for_each_trial(SEEDS, |trial, _| {
        for (name, state, haproxy) in [
            ("killed", State::Killed, 1.0),
            ("frozen", State::Frozen, 11.0),
            ("slow", State::Slower(20.0), 0.0),
            ("errors", State::Failing(1.0), 28.0),
            ("flaky", State::Failing(0.3), 25.0),
        ] {
            check(trial, name, &calm().with_change(0.0, 1..2, state), haproxy);
        }
    });
}

#[test]
fn a_flaky_instance_with_two_paths_loses_its_calls() {
    // Each path has half of the evidence, and makes the failures of the other look more usual.
    let day = Day { instances: 6, ..calm() }.with_change(0.0, 0..2, State::Failing(0.3));

    for_each_trial(8 * SEEDS, |trial, _| check(trial, "far-flaky", &day, 25.0));
}

#[test]
fn a_sick_service_fails_over() {
    for_each_trial(SEEDS, |trial, _| {
        for (name, state, haproxy) in [
            ("failover-killed", State::Killed, 6.0),
            ("failover-frozen", State::Frozen, 286.0),
            ("failover-slow", State::Slower(20.0), 0.0),
            ("failover-errors", State::Failing(1.0), 94.0),
            ("failover-flaky", State::Failing(0.3), 96.0),
        ] {
            check(trial, name, &Day { targets: 2, ..calm() }.with_change(0.0, 0..3, state), haproxy);
        }
    });
}

#[test]
fn a_rolling_restart_fails_no_call() {
    for_each_trial(SEEDS, |trial, _| {
        for (name, mut day) in [("deploy", calm()), ("deploy-busy", half_used())] {
            for (instance, at) in [4.0, 11.0, 18.0].into_iter().enumerate() {
                day = day.with_change(at, instance..instance + 1, State::Stopping);
                day = day.with_change(at + 1.0, instance..instance + 1, State::Well);
            }
            trial.always(&format!("{name} healed"), trial.run(&day).healed(1.0), 0.0);
        }
    });
}

#[test]
fn a_hiccup_causes_no_outage() {
    for_each_trial(SEEDS, |trial, _| {
        check(trial, "hiccup", &half_used().with_fault(0..2, State::Failing(1.0), 1.0), 31.0);
    });
}

#[test]
fn an_overload_ends_with_its_surge() {
    let load = Load { surge: Some(48.0), tries: 2, ..Load::new(16.0, Times::Around(0.25), 2.0) };
    let day = Day { workers: Some(2), seconds: 30.0, ..Day::of(&[load]) };

    for_each_trial(SEEDS, |trial, _| {
        let results = trial.run(&day);
        trial.always("overload failed", results.failed(), 1.5 * 217.0);
        trial.usually("overload healed", results.healed(2.0), SURGE_SECONDS + HEALED_MAX);
    });
}

#[test]
fn an_overload_by_slower_requests_wastes_little_capacity() {
    let day = Day { workers: Some(2), seconds: 40.0, ..Day::of(&[Load::new(20.0, Times::Around(0.1), 2.0)]) };
    let day = day.with_change(0.0, 0..day.instances, State::Slower(4.0));

    // The workers can answer three calls in four.
    for_each_trial(SEEDS, |trial, _| {
        trial.usually("slower requests, failed %", trial.run(&day).since(HEALED_MAX).failed_percent(), 40.0);
    });
}

#[test]
fn a_modest_caller_is_served_beside_a_greedy_one() {
    let modest = Load::new(6.0, Times::Around(0.25), 2.0);
    let day = Day { workers: Some(2), ..Day::of(&[modest, Load { service: 1, surge: Some(48.0), ..modest }]) };

    for_each_trial(SEEDS, |trial, _| {
        let results = trial.run(&day).only(|call| call.load == 0);
        trial.usually("greedy failed %", results.since(3.0).failed_percent(), 5.0);
        trial.usually("greedy healed", results.healed(2.0), HEALED_MAX);
    });
}

fn calm() -> Day {
    Day::of(&[Load::new(60.0, Times::Around(0.02), 5.0)])
}

fn half_used() -> Day {
    Day { workers: Some(4), seconds: 30.0, ..Day::of(&[Load::new(60.0, Times::Around(0.1), 5.0)]) }
}

fn check(trial: &mut Trial, name: &str, day: &Day, haproxy_failed: f64) {
    let share = if trial.proxy == Proxy::Envoy { 0.03 } else { 0.01 };
    let slow = if day.workers.is_some() { 1.0 } else { 0.2 };

    let results = trial.run(day);
    let failed_max = haproxy_failed.max(share * results.calls());
    trial.usually(&format!("{name} failed"), results.failed(), failed_max);
    trial.always(&format!("{name} failed at worst"), results.failed(), 1.5 * failed_max);
    trial.usually(&format!("{name} healed"), results.healed(slow), HEALED_MAX);
}
