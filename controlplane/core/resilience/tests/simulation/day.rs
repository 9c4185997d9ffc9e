//! Describes a day: the applications, their load and their faults. Times are seconds since the end of the warm-up.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;

/// How long a surge lasts.
pub(crate) const SURGE_SECONDS: f64 = 10.0;

/// The reading of a proxy's clock, which has started before any warm-up.
pub(crate) fn clock(now: f64) -> Duration {
    Duration::from_secs_f64(now + 1000.0)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proxy {
    /// The built-in proxy, with four GET requests in five.
    Builtin,
    /// The built-in proxy, with calls that it must not repeat.
    BuiltinGrpc,
    Envoy,
}

#[derive(Clone, Debug)]
pub(crate) struct Day {
    /// Whether the proxies use this crate.
    pub(crate) is_resilient: bool,
    pub(crate) is_sticky: bool,
    /// The proxies of each calling service.
    pub(crate) callers: usize,
    /// The instances of each target. Those of a failover target are numbered after the local ones.
    pub(crate) instances: usize,
    pub(crate) targets: usize,
    /// `None` for an asynchronous server.
    pub(crate) workers: Option<usize>,
    pub(crate) warm_up: f64,
    pub(crate) seconds: f64,
    pub(crate) loads: Vec<Load>,
    pub(crate) changes: Vec<(f64, Range<usize>, State)>,
}

/// Calls of one kind, which arrive at random times.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) service: usize,
    pub(crate) rate: f64,
    /// The rate during the first [`SURGE_SECONDS`].
    pub(crate) surge: Option<f64>,
    /// Further calls that arrive together after the warm-up.
    pub(crate) batch: usize,
    pub(crate) kind: Kind,
    pub(crate) work: Times,
    pub(crate) timeout: Times,
    pub(crate) tries: u32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    Plain,
    /// The application answers with a server error.
    Invalid,
    /// The response continues for this time after its head.
    Stream(f64),
    /// The application calls its own service before it answers.
    Recursive,
}

/// A distribution of times.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Times {
    Exactly(f64),
    Around(f64),
    Exponential(f64),
    /// One time in ten is ten times as long as the others.
    Tailed(f64),
    Between(f64, f64),
}

/// How an application behaves.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum State {
    Well,
    Killed,
    /// It finishes its requests, and refuses new ones.
    Stopping,
    Frozen,
    Slower(f64),
    /// It immediately fails this share of the requests.
    Failing(f64),
}

impl Day {
    /// One caller and three instances, as in the trials with real processes.
    pub(crate) fn of(loads: &[Load]) -> Self {
        Self {
            is_resilient: true,
            is_sticky: false,
            callers: 1,
            instances: 3,
            targets: 1,
            workers: None,
            warm_up: 3.0,
            seconds: 20.0,
            loads: loads.to_vec(),
            changes: Vec::new(),
        }
    }

    pub(crate) fn with_change(&self, at: f64, instances: Range<usize>, state: State) -> Self {
        let mut day = self.clone();
        day.changes.push((at, instances, state));
        day
    }

    /// Adds a fault that lasts from the end of the warm-up until the time `end`.
    pub(crate) fn with_fault(&self, instances: Range<usize>, state: State, end: f64) -> Self {
        self.with_change(0.0, instances.clone(), state).with_change(end, instances, State::Well)
    }

    pub(crate) fn with_load(&self, load: Load) -> Self {
        let mut day = self.clone();
        day.loads.push(load);
        day
    }
}

impl Load {
    pub(crate) fn new(rate: f64, work: Times, timeout: f64) -> Self {
        let timeout = Times::Exactly(timeout);
        Self { service: 0, rate, surge: None, batch: 0, kind: Kind::Plain, work, timeout, tries: 1 }
    }

    pub(crate) fn arrivals(&self, day: &Day, rng: &mut SmallRng) -> Vec<f64> {
        let mut arrivals: Vec<f64> = (0..self.batch).map(|_| rng.random_range(0.0..0.05)).collect();
        let phases = [
            (-day.warm_up..0.0, self.rate),
            (0.0..SURGE_SECONDS, self.surge.unwrap_or(self.rate)),
            (SURGE_SECONDS..day.seconds, self.rate),
        ];

        for (phase, rate) in phases {
            let gaps = Times::Exponential(1.0 / rate);
            let mut at = phase.start + gaps.draw(rng);
            while at < phase.end {
                arrivals.push(at);
                at += gaps.draw(rng);
            }
        }
        arrivals
    }
}

impl Times {
    /// Any distribution with this mean.
    pub(crate) fn with_mean(mean: f64, rng: &mut SmallRng) -> Self {
        let shapes =
            [Self::Around(mean), Self::Between(0.5 * mean, 1.5 * mean), Self::Exponential(mean), Self::Tailed(mean)];
        shapes[rng.random_range(0..shapes.len())]
    }

    pub(crate) fn draw(self, rng: &mut SmallRng) -> f64 {
        let quantile: f64 = rng.random();
        match self {
            Self::Exactly(time) => time,
            Self::Around(mean) => mean * (0.98 + 0.04 * quantile),
            Self::Exponential(mean) => -mean * (1.0 - quantile).ln(),
            Self::Tailed(mean) if quantile < 0.1 => Self::Around(mean / 0.19).draw(rng),
            Self::Tailed(mean) => Self::Around(mean / 1.9).draw(rng),
            Self::Between(low, high) => low + (high - low) * quantile,
        }
    }
}

/// Draws a number so that each order of magnitude is equally likely.
pub(crate) fn magnitude(range: Range<f64>, rng: &mut SmallRng) -> f64 {
    rng.random_range(range.start.ln()..range.end.ln()).exp()
}
