//! Feeds extreme and contradictory inputs to the public types. A panic would abort the proxy.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use weft_resilience::admission::{Arrival, CallerId, HOLD_MAX, Limiter, Release};
use weft_resilience::health::{Criteria, ServiceHealth, choose_target};
use weft_resilience::{RetryBudget, Tally};

use crate::day::magnitude;
use crate::trials::seeds;

const YEAR: Duration = Duration::from_hours(365 * 24);

#[test]
fn any_tally_can_be_judged() {
    for seed in seeds(60) {
        println!("WEFT_SEED={seed}");
        let rng = &mut SmallRng::seed_from_u64(seed);
        let mut health = ServiceHealth::new(one_of(&[Criteria::All, Criteria::ExceptFailures, Criteria::Sticky], rng));
        let mut budget = RetryBudget::default();
        let mut now = Duration::ZERO;

        for step in 0..1000 {
            if step % 100 == 1 {
                let positions = [None, Some(0), Some(1), Some(usize::MAX)];
                let previous: Vec<_> = (0..rng.random_range(0..5)).map(|_| one_of(&positions, rng)).collect();
                health.set_instances(&previous);
            }

            now = next_time(now, 2.0, rng);
            let tallies: Vec<_> = (0..rng.random_range(0..6)).map(|_| any_tally(rng)).collect();
            health.update(&tallies, now);
            budget.charge(any_count(rng));
            budget.allows(rng.random(), now);

            let conditions = [health.condition(any_count(rng), now), health.condition(0, now)];
            assert!(choose_target(&conditions) < conditions.len());
            assert!(!health.hangs(rng.random_range(0..6), now) || !health.is_well());
            let report = health.report("api", &|_| Some(([192, 0, 2, 1], 80).into()), rng.random(), now);
            assert_eq!(report.is_empty(), health.is_well());
        }
        assert!(!format!("{health:?} {budget:?}").contains("NaN"));
    }
}

#[test]
fn each_held_request_is_released_once() {
    for seed in seeds(60) {
        println!("WEFT_SEED={seed}");
        let rng = &mut SmallRng::seed_from_u64(seed);
        let step_max = magnitude(0.001..1.0, rng);
        let mut limiter = Limiter::default();
        let mut tickets = Vec::new();
        let mut waiting = Vec::new();
        let mut now = Duration::ZERO;

        for _ in 0..3000 {
            now = next_time(now, step_max, rng);
            match rng.random_range(0..200) {
                0 => limiter.resume(one_of(&[None, Some(any_time(rng))], rng)),
                1 if !tickets.is_empty() => limiter.failed(&tickets.remove(rng.random_range(0..tickets.len()))),
                2..10 if !tickets.is_empty() => limiter.abandoned(&tickets.remove(0), now),
                10..70 if !tickets.is_empty() => limiter.answered(&tickets.remove(0), now),
                70..90 if !waiting.is_empty() => limiter.withdraw(&waiting.remove(0), now),
                _ => match limiter.arrive(CallerId::of(one_of(&["web", "batch", ""], rng)), now) {
                    Arrival::Admitted(ticket) => tickets.push(ticket),
                    Arrival::Held(held) => waiting.push(held),
                },
            }

            for (held, release) in limiter.poll(now) {
                waiting.remove(waiting.binary_search(&held).unwrap());
                if let Release::Admitted(ticket) = release {
                    tickets.push(ticket);
                }
            }
        }

        assert_eq!(limiter.poll(now + 2 * HOLD_MAX).len(), waiting.len());
        assert!(limiter.poll(now + 4 * HOLD_MAX).is_empty());
        assert!(!limiter.is_limiting());
        assert!(!format!("{limiter:?}").contains("NaN"));
    }
}

/// The clock may stand still, leap, or run backwards a little.
fn next_time(now: Duration, step_max: f64, rng: &mut SmallRng) -> Duration {
    let step = Duration::from_secs_f64(rng.random_range(0.0..step_max));
    match rng.random_range(0..2000) {
        0 => now + YEAR,
        1..50 => now.saturating_sub(step),
        50..1000 => now,
        _ => now + step,
    }
}

fn any_tally(rng: &mut SmallRng) -> Tally {
    Tally {
        begun: any_count(rng),
        good: any_count(rng),
        failed: any_count(rng),
        undelivered: one_of(&[0, 0, 0, any_count(rng)], rng),
        shed: one_of(&[0, 0, 0, any_count(rng)], rng),
        abandoned: any_count(rng),
        waiting: any_count(rng),
        answered: any_count(rng),
        answer_time: any_time(rng),
        quickest: one_of(&[None, Some(any_time(rng))], rng),
    }
}

fn any_count(rng: &mut SmallRng) -> u32 {
    one_of(&[0, 0, 0, 0, 0, 1, 1, 20, u32::MAX], rng)
}

fn any_time(rng: &mut SmallRng) -> Duration {
    one_of(&[Duration::ZERO, Duration::from_secs_f64(magnitude(1e-9..100.0, rng)), YEAR, Duration::MAX], rng)
}

fn one_of<T: Copy>(values: &[T], rng: &mut SmallRng) -> T {
    values[rng.random_range(0..values.len())]
}
