//! Runs a day. A client tries a call once or several times, and its proxy makes one or more attempts for each try.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use weft_resilience::Outcome;
use weft_resilience::admission::{CallerId, POLL_EVERY, Release};
use weft_resilience::wire::REDELIVERIES_MAX;

use crate::application::Application;
use crate::balancer::Balancer;
use crate::builtin::Builtin;
use crate::day::{Day, Kind, Proxy, State};
use crate::envoy::{Envoy, SCRAPE_EVERY};
use crate::results::{Finished, Results};
use crate::sidecar::Sidecar;

const ROUND_TRIP: f64 = 0.001;
const HEDGE_AFTER: f64 = 1.0;
const CLIENT_BACKOFF: f64 = 0.1;

#[derive(Clone, Copy)]
enum Event {
    Begin { call: usize },
    Hedge { call: usize },
    GiveUp { call: usize },
    Finish { attempt: usize },
    Respond { attempt: usize, outcome: Outcome },
    CloseStream { caller: usize, instance: usize },
    Change { instance: usize, state: State },
    ScrapeCaller { caller: usize },
    ScrapeSidecars,
    Poll,
}

/// The parts of a call that are drawn in advance, so that they are equal with and without this crate.
#[derive(Clone, Copy)]
struct Request {
    at: f64,
    load: usize,
    caller: usize,
    session: Option<usize>,
    is_get: bool,
    kind: Kind,
    work: f64,
    timeout: f64,
    tries: u32,
    /// The attempt for which an application makes this call.
    parent: Option<usize>,
}

/// One try of a client.
struct Call {
    request: Request,
    attempts: Vec<usize>,
    is_repeated: bool,
    is_over: bool,
}

#[derive(Clone, Copy)]
struct Attempt {
    call: usize,
    instance: usize,
    began: f64,
    is_open: bool,
    /// The outcome if the application answers.
    answer: Outcome,
}

struct World<'a> {
    day: &'a Day,
    rng: SmallRng,
    now: f64,
    events: Vec<Event>,
    /// The time of each future event in nanoseconds, and its position.
    agenda: BinaryHeap<Reverse<(i64, usize)>>,
    services: Vec<CallerId>,
    callers: Vec<Box<dyn Balancer>>,
    sidecars: Vec<Sidecar>,
    applications: Vec<Application>,
    calls: Vec<Call>,
    open_calls: usize,
    attempts: Vec<Attempt>,
    finished: Vec<Finished>,
}

pub(crate) fn run(day: &Day, proxy: Proxy, seed: u64) -> Results {
    let mut world = World::new(day, proxy, seed);
    world.draw_calls(proxy);
    world.start_timers();

    while world.open_calls > 0
        && let Some(Reverse((nanoseconds, position))) = world.agenda.pop()
    {
        world.now = world.now.max(nanoseconds as f64 / 1e9);
        world.handle(world.events[position]);
    }
    Results(world.finished)
}

impl<'a> World<'a> {
    fn new(day: &'a Day, proxy: Proxy, seed: u64) -> Self {
        let services = day.loads.iter().map(|load| load.service + 1).max().unwrap_or(0);
        let instances = day.instances * day.targets;
        let new_caller = |_| -> Box<dyn Balancer> {
            if proxy == Proxy::Envoy { Box::new(Envoy::new(day)) } else { Box::new(Builtin::new(day)) }
        };

        Self {
            day,
            rng: SmallRng::seed_from_u64(seed),
            now: -day.warm_up,
            events: Vec::new(),
            agenda: BinaryHeap::new(),
            services: (0..services).map(|service| CallerId::of(&service.to_string())).collect(),
            callers: (0..services * day.callers).map(new_caller).collect(),
            sidecars: (0..instances).map(|_| Sidecar::new(day, proxy)).collect(),
            applications: (0..instances).map(|_| Application::new(day.workers)).collect(),
            calls: Vec::new(),
            open_calls: 0,
            attempts: Vec::new(),
            finished: Vec::new(),
        }
    }

    fn draw_calls(&mut self, proxy: Proxy) {
        let day = self.day;
        for (position, load) in day.loads.iter().enumerate() {
            for at in load.arrivals(day, &mut self.rng) {
                let request = Request {
                    at,
                    load: position,
                    caller: load.service * day.callers + self.rng.random_range(0..day.callers),
                    session: if day.is_sticky { Some(self.rng.random_range(0..day.instances)) } else { None },
                    is_get: self.rng.random_bool(0.8) && proxy == Proxy::Builtin,
                    kind: load.kind,
                    work: load.work.draw(&mut self.rng),
                    timeout: load.timeout.draw(&mut self.rng),
                    tries: load.tries,
                    parent: None,
                };
                self.add_call(at - self.now, request);
            }
        }
    }

    fn start_timers(&mut self) {
        for (at, instances, state) in self.day.changes.clone() {
            for instance in instances {
                self.after(at - self.now, Event::Change { instance, state });
            }
        }

        for caller in 0..self.callers.len() {
            let phase = self.rng.random_range(0.0..SCRAPE_EVERY);
            self.after(phase, Event::ScrapeCaller { caller });
        }

        let phase = self.rng.random_range(0.0..SCRAPE_EVERY);
        self.after(phase, Event::ScrapeSidecars);
        self.after(phase, Event::Poll);
    }

    fn after(&mut self, delay: f64, event: Event) {
        let nanoseconds = ((self.now + delay) * 1e9) as i64;
        self.agenda.push(Reverse((nanoseconds, self.events.len())));
        self.events.push(event);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Begin { call } => self.begin_call(call),
            Event::Hedge { call } => self.hedge(call),
            Event::GiveUp { call } => self.end_call(call, None),
            Event::Finish { attempt } => self.finish_work(attempt),
            Event::Respond { attempt, outcome } => self.receive(attempt, outcome),
            Event::CloseStream { caller, instance } => self.callers[caller].close(instance),
            Event::Change { instance, state } => self.change(instance, state),
            Event::ScrapeCaller { caller } => {
                self.callers[caller].scrape(self.now);
                self.after(SCRAPE_EVERY, event);
            }
            Event::ScrapeSidecars => {
                self.sidecars.iter_mut().for_each(|sidecar| sidecar.scrape(self.now));
                self.after(SCRAPE_EVERY, event);
            }
            Event::Poll => {
                (0..self.sidecars.len()).for_each(|instance| self.poll(instance));
                self.after(POLL_EVERY.as_secs_f64(), event);
            }
        }
    }
}

/// The calling side.
impl World<'_> {
    fn add_call(&mut self, delay: f64, request: Request) {
        self.after(delay, Event::Begin { call: self.calls.len() });
        self.calls.push(Call { request, attempts: Vec::new(), is_repeated: false, is_over: false });
        self.open_calls += 1;
    }

    fn begin_call(&mut self, call: usize) {
        let request = self.calls[call].request;
        self.after(request.timeout, Event::GiveUp { call });
        if request.is_get {
            self.after(HEDGE_AFTER, Event::Hedge { call });
        }

        self.begin_attempt(call);
    }

    fn begin_attempt(&mut self, call: usize) {
        let request = self.calls[call].request;
        let tried: Vec<_> = self.calls[call].attempts.iter().map(|attempt| self.attempts[*attempt].instance).collect();
        let instance = self.callers[request.caller].begin(&tried, request.session, self.now, &mut self.rng);

        let attempt = self.attempts.len();
        let answer = if request.kind == Kind::Invalid { Outcome::Failed } else { Outcome::Good };
        self.attempts.push(Attempt { call, instance, began: self.now, is_open: true, answer });
        self.calls[call].attempts.push(attempt);

        if self.sidecars[instance].arrive(attempt, self.services[request.caller / self.day.callers], self.now) {
            self.deliver(attempt);
        }
    }

    fn hedge(&mut self, call: usize) {
        let Some(attempt) = self.open_attempt(call) else { return };
        if self.callers[self.calls[call].request.caller].hangs(self.attempts[attempt].instance, self.now) {
            self.repeat(call);
        } else {
            self.after(HEDGE_AFTER / 4.0, Event::Hedge { call });
        }
    }

    /// Sends a delivered request to another instance, if that is allowed.
    fn repeat(&mut self, call: usize) {
        let Call { request, is_repeated, .. } = self.calls[call];
        let is_possible = self.day.is_resilient && !self.day.is_sticky && self.applications.len() > 1;
        if is_possible && request.is_get && !is_repeated && self.callers[request.caller].allows_retry(self.now) {
            self.calls[call].is_repeated = true;
            self.begin_attempt(call);
        }
    }

    fn receive(&mut self, attempt: usize, outcome: Outcome) {
        let Attempt { call, instance, is_open: true, .. } = self.attempts[attempt] else { return };
        self.end_attempt(attempt, outcome);

        let may_redeliver = self.day.is_resilient && self.calls[call].attempts.len() <= REDELIVERIES_MAX as usize;
        match outcome {
            Outcome::Good => self.end_call(call, Some(instance)),
            Outcome::Failed => self.repeat(call),
            Outcome::Undelivered if may_redeliver => self.begin_attempt(call),
            Outcome::Undelivered | Outcome::Shed | Outcome::Abandoned => {}
        }

        if self.open_attempt(call).is_none() {
            self.end_call(call, None);
        }
    }

    fn open_attempt(&self, call: usize) -> Option<usize> {
        self.calls[call].attempts.iter().copied().find(|attempt| self.attempts[*attempt].is_open)
    }

    fn end_attempt(&mut self, attempt: usize, outcome: Outcome) {
        let Attempt { call, instance, began, .. } = self.attempts[attempt];
        let Request { caller, kind, .. } = self.calls[call].request;
        self.attempts[attempt].is_open = false;
        self.callers[caller].record(instance, outcome, self.now - began, self.now);

        if let Kind::Stream(length) = kind
            && outcome == Outcome::Good
        {
            self.after(length, Event::CloseStream { caller, instance });
        } else {
            self.callers[caller].close(instance);
        }
    }

    fn end_call(&mut self, call: usize, served_by: Option<usize>) {
        let Call { request, is_repeated, is_over: false, .. } = self.calls[call] else { return };
        self.calls[call].is_over = true;
        self.open_calls -= 1;

        while let Some(attempt) = self.open_attempt(call) {
            self.end_attempt(attempt, Outcome::Abandoned);
            self.sidecars[self.attempts[attempt].instance].cancel(attempt, self.now);
        }
        if served_by.is_none() && is_repeated {
            self.callers[request.caller].charge_retry();
        }

        if served_by.is_none() && request.tries > 1 {
            self.add_call(CLIENT_BACKOFF, Request { tries: request.tries - 1, ..request });
        } else if let Some(attempt) = request.parent {
            self.attempts[attempt].answer = if served_by.is_some() { Outcome::Good } else { Outcome::Failed };
            self.after(0.0, Event::Finish { attempt });
        } else if self.now >= 0.0 {
            let Request { at, load, session, .. } = request;
            self.finished.push(Finished { at, took: self.now - at, load, session, served_by });
        }
    }
}

/// The called side.
impl World<'_> {
    fn deliver(&mut self, attempt: usize) {
        let instance = self.attempts[attempt].instance;
        match self.applications[instance].state {
            State::Killed | State::Stopping => self.reset(attempt, Outcome::Undelivered),
            State::Failing(share) if self.rng.random_bool(share) => self.answer(attempt, Outcome::Failed),
            State::Well | State::Frozen | State::Slower(_) | State::Failing(_) => {
                self.applications[instance].accept(attempt);
                self.start_work(instance);
            }
        }
    }

    fn start_work(&mut self, instance: usize) {
        while let Some(attempt) = self.applications[instance].start_next() {
            let request = self.calls[self.attempts[attempt].call].request;
            let factor = if let State::Slower(factor) = self.applications[instance].state { factor } else { 1.0 };
            if request.kind == Kind::Recursive {
                // The last calling service stands for the called one.
                let caller = self.callers.len() - 1 - instance % self.day.callers;
                self.add_call(0.0, Request { kind: Kind::Plain, parent: Some(attempt), caller, ..request });
            } else {
                self.after(request.work * factor, Event::Finish { attempt });
            }
        }
    }

    fn finish_work(&mut self, attempt: usize) {
        let Attempt { instance, answer, .. } = self.attempts[attempt];
        if self.applications[instance].finish(attempt) {
            self.start_work(instance);
            self.answer(attempt, answer);
        }
    }

    fn answer(&mut self, attempt: usize, outcome: Outcome) {
        let Attempt { instance, began, .. } = self.attempts[attempt];
        self.sidecars[instance].answered(attempt, self.now - began, self.now);
        self.after(ROUND_TRIP, Event::Respond { attempt, outcome });
        self.poll(instance);
    }

    fn reset(&mut self, attempt: usize, outcome: Outcome) {
        self.sidecars[self.attempts[attempt].instance].failed(attempt);
        self.after(ROUND_TRIP, Event::Respond { attempt, outcome });
    }

    fn poll(&mut self, instance: usize) {
        for (attempt, release) in self.sidecars[instance].poll(self.now) {
            match release {
                Release::Admitted(_) => self.deliver(attempt),
                Release::Shed => self.after(ROUND_TRIP, Event::Respond { attempt, outcome: Outcome::Shed }),
            }
        }
    }

    fn change(&mut self, instance: usize, state: State) {
        self.applications[instance].state = state;
        if state == State::Killed {
            for attempt in self.applications[instance].kill() {
                self.reset(attempt, Outcome::Failed);
            }
        }

        for attempt in std::mem::take(&mut self.applications[instance].suspended) {
            self.finish_work(attempt);
        }
        self.start_work(instance);
    }
}
