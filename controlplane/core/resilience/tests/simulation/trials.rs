//! Runs a test for each seed and proxy, and compares its figures with their limits.

use std::collections::BTreeMap;
use std::ops::Range;

use rand::SeedableRng as _;
use rand::rngs::SmallRng;

use crate::day::{Day, Proxy};
use crate::results::Results;
use crate::world;

/// One seed with one proxy.
pub(crate) struct Trial {
    pub(crate) proxy: Proxy,
    seed: u64,
    figures: Vec<Figure>,
}

struct Figure {
    name: String,
    seed: u64,
    value: f64,
    limit: f64,
    /// The share of the seeds that may exceed the limit.
    tolerance: f64,
}

impl Trial {
    pub(crate) fn run(&self, day: &Day) -> Results {
        let results = world::run(day, self.proxy, self.seed);
        if variable("WEFT_SEED").is_some() {
            println!("{day:?}");
            println!("failed per second: {:?}", results.only(|call| call.served_by.is_none()).per_second());
        }
        results
    }

    /// Runs the same calls through proxies that do not use this crate.
    pub(crate) fn run_baseline(&self, day: &Day) -> Results {
        self.run(&Day { is_resilient: false, ..day.clone() })
    }

    /// Requires a limit for each seed.
    pub(crate) fn always(&mut self, name: &str, value: f64, limit: f64) {
        self.add(name, value, limit, 0.0);
    }

    /// Requires a limit for nine seeds in ten, where bad luck can exceed it.
    pub(crate) fn usually(&mut self, name: &str, value: f64, limit: f64) {
        self.add(name, value, limit, 0.1);
    }

    fn add(&mut self, name: &str, value: f64, limit: f64, tolerance: f64) {
        let name = format!("{name}, {:?}", self.proxy);
        if variable("WEFT_SEED").is_some() {
            println!("=> {name}: {value:.1}, limit {limit:.1}\n");
        }
        self.figures.push(Figure { name, seed: self.seed, value, limit, tolerance });
    }
}

pub(crate) fn for_each_trial(default_seeds: u64, test: impl Fn(&mut Trial, &mut SmallRng)) {
    let mut by_name: BTreeMap<String, Vec<Figure>> = BTreeMap::new();
    for seed in seeds(default_seeds) {
        for proxy in [Proxy::Builtin, Proxy::BuiltinGrpc, Proxy::Envoy] {
            let mut trial = Trial { proxy, seed, figures: Vec::new() };
            test(&mut trial, &mut SmallRng::seed_from_u64(!seed));
            for figure in trial.figures {
                by_name.entry(figure.name.clone()).or_default().push(figure);
            }
        }
    }

    by_name.retain(|_, figures| !judge(figures));
    assert!(by_name.is_empty(), "over the limit: {:?}", by_name.keys());
}

/// Prints a summary of one figure for all seeds, and returns whether its limit holds.
fn judge(figures: &mut [Figure]) -> bool {
    figures.sort_by(|left, right| (right.value - right.limit).total_cmp(&(left.value - left.limit)));
    let count = figures.len() as f64;
    let mean = figures.iter().map(|figure| figure.value).sum::<f64>() / count;
    let misses = figures.iter().filter(|figure| figure.value > figure.limit).count();

    let Figure { name, seed, value, limit, tolerance } = &figures[0];
    println!("{name}: mean {mean:.1}, {misses} over, worst {value:.1} of {limit:.1} with WEFT_SEED={seed}");
    misses < figures.len() && misses as f64 <= (tolerance * count).ceil()
}

pub(crate) fn seeds(default_count: u64) -> Range<u64> {
    match variable("WEFT_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..variable("WEFT_SEEDS").unwrap_or(default_count),
    }
}

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, but is {text:?}")))
}
