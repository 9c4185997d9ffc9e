//! Compares this build with another one of weft, such as the last release. The two take turns, so that a change in the
//! speed of the machine affects both, and the middle half of the rounds' ratios counts.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;

use crate::{Arguments, proxy, store};

/// The largest accepted loss of rate, and the largest accepted growth of CPU time.
const LOSS_MAX: f64 = 0.05;

/// A case that seems to have a loss gets more rounds, because a few disturbed ones can look like one.
const ROUNDS: RangeInclusive<usize> = 15..=75;
const ROUNDS_SHORT: RangeInclusive<usize> = 9..=9;

/// The speed of a shared machine changes within seconds, so short turns compare best.
pub(crate) const ROUND: Duration = Duration::from_millis(300);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Path of the weft binary to compare with
    former: PathBuf,
}

/// What one round has measured.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Measurement {
    pub(crate) per_second: f64,
    /// CPU time per request, in microseconds.
    pub(crate) cpu_each: f64,
}

/// Judges the cases, and keeps the names of those in which this build has a loss.
pub(crate) struct Losses {
    rounds: RangeInclusive<usize>,
    cases: Vec<String>,
}

pub(crate) async fn run(arguments: &Arguments, options: &Options) -> anyhow::Result<()> {
    let builds = [arguments.weft.as_path(), options.former.as_path()];
    let mut losses = Losses { rounds: if arguments.short { ROUNDS_SHORT } else { ROUNDS }, cases: Vec::new() };
    proxy::compare_builds(builds, None, &arguments.case, &mut losses).await?;
    if let Some(envoy) = &arguments.envoy {
        proxy::compare_builds(builds, Some(envoy), &arguments.case, &mut losses).await?;
    }
    store::compare_builds(builds, &arguments.case, &arguments.clients, &mut losses).await?;
    ensure!(losses.cases.is_empty(), "a loss of more than {} %: {}", LOSS_MAX * 100.0, losses.cases.join("; "));
    Ok(())
}

impl Losses {
    /// Measures a case and prints its line. `measure` gets 0 for this build, and 1 for the former one.
    pub(crate) async fn judge(
        &mut self,
        case: String,
        mut measure: impl AsyncFnMut(usize) -> anyhow::Result<Measurement>,
    ) -> anyhow::Result<()> {
        let mut rounds = Vec::new();
        while rounds.len() < *self.rounds.start() || (is_loss(ratios(&rounds)) && rounds.len() < *self.rounds.end()) {
            let first = rounds.len() % 2;
            let mut round = [measure(first).await?, measure(1 - first).await?];
            round.rotate_left(first);
            rounds.push(round);
        }
        let ratios = ratios(&rounds);
        let own = typical(rounds.iter().map(|[own, _]| *own));
        println!(
            "{case:36} {:7.0}/s {:7.1} us CPU per request  this / former: {:.2} requests, {:.2} CPU in {} rounds{}",
            own.per_second,
            own.cpu_each,
            ratios.per_second,
            ratios.cpu_each,
            rounds.len(),
            if is_loss(ratios) { "  LOSS" } else { "" },
        );
        self.cases.extend(is_loss(ratios).then_some(case));
        Ok(())
    }
}

fn ratios(rounds: &[[Measurement; 2]]) -> Measurement {
    typical(rounds.iter().map(|[own, former]| Measurement {
        per_second: own.per_second / former.per_second,
        cpu_each: own.cpu_each / former.cpu_each,
    }))
}

fn typical(all: impl Iterator<Item = Measurement>) -> Measurement {
    let (rates, times) = all.map(|figures| (figures.per_second, figures.cpu_each)).unzip();
    Measurement { per_second: interquartile_mean(rates), cpu_each: interquartile_mean(times) }
}

/// Unlike the median, this mean does not stick to the steps of CPU time, which the kernel counts in hundredths of a second.
fn interquartile_mean(mut values: Vec<f64>) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    let middle = &values[values.len() / 4..values.len() - values.len() / 4];
    middle.iter().sum::<f64>() / middle.len() as f64
}

/// A ratio that is not a number is a loss too.
fn is_loss(ratios: Measurement) -> bool {
    !(ratios.per_second >= 1.0 - LOSS_MAX && ratios.cpu_each <= 1.0 + LOSS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges a build whose CPU time in each round is that of the former one times `factor(round)`. The machine gets
    /// slower from round to round.
    async fn judged(factor: impl Fn(usize) -> f64) -> (bool, usize) {
        let mut losses = Losses { rounds: ROUNDS, cases: Vec::new() };
        let mut calls = 0;
        let measure = async |build| {
            let round = calls / 2;
            calls += 1;
            let cpu_each = (10 + round) as f64 * if build == 0 { factor(round) } else { 1.0 };
            Ok(Measurement { per_second: 1e6 / cpu_each, cpu_each })
        };
        losses.judge("case".to_owned(), measure).await.expect("no measurement fails");
        (!losses.cases.is_empty(), calls / 2)
    }

    #[tokio::test]
    async fn only_a_lasting_loss_beyond_the_limit_is_reported() {
        assert_eq!(judged(|_| 1.04).await, (false, 15));
        assert_eq!(judged(|_| 0.5).await, (false, 15));
        assert_eq!(judged(|_| 1.06).await, (true, 75));
        assert_eq!(judged(|_| f64::NAN).await, (true, 75));
        let (is_reported, rounds) = judged(|round| if round < 10 { 1.5 } else { 1.0 }).await;
        assert!(!is_reported && (16..75).contains(&rounds), "{rounds}");
    }
}
