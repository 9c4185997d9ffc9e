//! One caller overloads an application, and every tenth of its requests is patient.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use weft_resilience::admission::{Arrival, CallerId, Limiter, Release};

const TICK: Duration = Duration::from_millis(50);

/// These times are in ticks. Four workers answer one request in every second tick.
const SERVICE_TIME: u32 = 8;
const TIMEOUT: u32 = 40;
const SURGE: std::ops::Range<u32> = 200..600;

#[test]
fn patient_requests_are_answered_and_do_not_end_the_protection() {
    // A request is identified by the tick of its arrival.
    let is_patient = |request: u32| request.is_multiple_of(10);
    let mut limiter = Limiter::default();
    let mut held = BTreeMap::new();
    let mut running = BTreeMap::new();
    let mut workers_free_at = VecDeque::from([0; 4]);
    let mut answered = Vec::new();

    for tick in 0..SURGE.end + 200 {
        let now = TICK * tick;
        let gives_up = |request: u32| !is_patient(request) && tick >= request + TIMEOUT;

        for ((done_at, request), ticket) in running.extract_if(.., |&(at, request), _| at <= tick || gives_up(request))
        {
            if done_at <= tick {
                limiter.answered(&ticket, now);
                answered.push(request);
            } else {
                limiter.abandoned(&ticket, now);
            }
        }
        for (waiting, _) in held.extract_if(.., |_, request| gives_up(*request)) {
            limiter.withdraw(&waiting, now);
        }

        let mut admitted = Vec::new();
        if SURGE.contains(&tick) || (tick < SURGE.start && tick.is_multiple_of(4)) {
            match limiter.arrive(CallerId::default(), now) {
                Arrival::Admitted(ticket) => admitted.push((tick, ticket)),
                Arrival::Held(waiting) => held.extend([(waiting, tick)]),
            }
        }
        for (waiting, release) in limiter.poll(now) {
            let request = held.remove(&waiting).unwrap();
            if let Release::Admitted(ticket) = release {
                admitted.push((request, ticket));
            }
        }

        for (request, ticket) in admitted {
            let done_at = workers_free_at.pop_front().unwrap().max(tick) + SERVICE_TIME;
            workers_free_at.push_back(done_at);
            running.insert((done_at, request), ticket);
        }
    }

    answered.retain(|request| SURGE.contains(request));
    assert_eq!(answered.iter().filter(|request| is_patient(**request)).count(), 40);
    assert!(answered.len() >= 170, "{} answers, of a capacity of 200", answered.len());
}
