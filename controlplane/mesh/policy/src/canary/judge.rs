//! Judges the calls of a step. Each bound is a share of bad requests: those that fail, or those above a latency. A clear
//! excess fails the step at once; one that may be chance keeps the step waiting for more calls.

use std::time::Duration;

use weft_model::GoDuration;
use weft_model::config_entry::ServiceRouter;
use weft_model::config_entry::canary::{Sample, Step, Summary};

use super::statistics::Proportion;
use super::{Samples, Situation};

/// The requests that a version needs for a rollback or a comparison, unless `MinRequests` is lower.
const SAMPLE_MIN: u64 = 20;

/// The evidence that fails a step. It is higher for comparisons, where equal versions are near the bound, and highest
/// for latency and for recent calls, because slow requests come in bursts and each new window is another chance.
const CLEAR_FIXED: f64 = 2.7;
const CLEAR_COMPARED: f64 = 6.0;
const CLEAR_BURST: f64 = 9.0;

/// The evidence with which errors fail a step below [`SAMPLE_MIN`]: that of five failures in five calls, at a bound of 5 %.
const CLEAR_FEW: f64 = 14.0;

/// Fewer bad requests fail a step only with the evidence [`CLEAR_BURST`].
const BAD_MIN: f64 = 4.0;

/// Up to this evidence, a difference between the versions does not delay a step.
const CHANCE: f64 = 1.5;

/// The default bounds of comparisons, in percentage points.
const ERROR_INCREASE: f64 = 1.0;
const CLIENT_ERROR_INCREASE: f64 = 10.0;

/// How much slower than the old version the new one may be. It is too slow only if it exceeds both limits.
#[derive(Clone, Copy)]
struct LatencyBound {
    ratio: f64,
    slack_ms: f64,
}

const LATENCY: LatencyBound = LatencyBound { ratio: 2.0, slack_ms: 25.0 };

/// With all calls, the new version is compared with an earlier window, in which the old version had less load.
const LATENCY_WITH_ALL_CALLS: LatencyBound = LatencyBound { ratio: 4.0, slack_ms: 100.0 };

const RECENT: Duration = Duration::from_secs(10);

/// The slack for a ratio that the user has chosen. Envoy reports whole milliseconds.
const SLACK: f64 = 2.0;

pub(super) struct Judge<'a> {
    situation: &'a Situation<'a>,
    /// Whether a retry means that an attempt has failed. Proxies also count hedged requests as retries.
    counts_retries: bool,
}

/// A bound that the new version exceeds.
struct Excess {
    text: String,
    evidence: f64,
    /// The evidence from which the step fails.
    clear: f64,
}

impl<'a> Judge<'a> {
    pub(super) fn new(situation: &'a Situation<'a>) -> Self {
        let routes = situation
            .view
            .document::<ServiceRouter>(&situation.canary.name)
            .into_iter()
            .flat_map(|router| &router.routes);
        Self {
            situation,
            counts_retries: routes.flat_map(|route| &route.destination).all(|to| to.hedge_after.is_zero()),
        }
    }

    /// Why the new version is bad, if the statistics show it.
    pub(super) fn failure(&self) -> Option<String> {
        let windows = &self.situation.observed.windows;
        if let Some(why) = self.clear_excess(&windows.all, 0.0) {
            return Some(why);
        }
        if let Some(why) = self.clear_excess(&windows.recent, CLEAR_BURST) {
            return Some(format!("in the last seconds, {why}"));
        }

        if let Some(why) = self.hanging(&windows.enforced, self.situation.observed.covered) {
            return Some(why);
        }
        let why = self.hanging(&windows.recent, self.recent_span()?)?;
        Some(format!("in the last seconds, {why}"))
    }

    /// The first bound that the new version clearly exceeds. A small sample needs several errors and stronger evidence.
    fn clear_excess(&self, samples: &Samples, evidence_min: f64) -> Option<String> {
        let evidence_min = if self.is_large(&samples.new) {
            evidence_min
        } else if samples.new.errors as f64 > BAD_MIN {
            CLEAR_FEW
        } else {
            return None;
        };

        let excess =
            self.excesses(samples).into_iter().find(|excess| excess.evidence >= excess.clear.max(evidence_min))?;
        Some(excess.text)
    }

    /// Why the current step of the canary cannot pass yet; `None` if it passes. Only the reports that began after all
    /// proxies had enforced the step's weights count.
    pub(super) fn doubt(&self) -> Option<String> {
        let Situation { canary, observed, .. } = self.situation;
        let samples = &observed.windows.enforced;
        let old = &canary.from;
        let new = &canary.to;

        // The step needs complete reports, enough requests, and enough time.
        if observed.gap.is_some() {
            return observed.gap.clone();
        }
        if samples.new.responses < canary.min_requests() {
            return Some(format!(
                "too few requests: {new} has had {} of {} that count",
                samples.new.responses,
                canary.min_requests()
            ));
        }
        // The interval of a report can be a little shorter than its setting.
        if observed.covered.mul_f64(1.01) < canary.interval() {
            let covered = GoDuration::from_secs(observed.covered.as_secs());
            return Some(format!("the reports cover {covered} of {}", GoDuration(canary.interval())));
        }

        // The configured bounds need something to compare.
        if canary.needs_comparison() && self.reference(samples).is_none() {
            return Some(format!(
                "too few requests: {old} has had {}, which allow no comparison",
                samples.old.responses
            ));
        }
        if samples.new.finished() == 0.0 && (canary.max_latency.is_some() || canary.max_latency_ratio.is_some()) {
            return Some(format!("no proxy has reported the latency of {new}"));
        }

        // An excess that is too weak to fail the step still keeps it from passing.
        if let Some(excess) = self.excesses(samples).into_iter().next() {
            return Some(excess.text);
        }
        // So do too many requests without a response. The p95 latency estimates how many are merely in flight.
        self.unanswered(samples, observed.covered, samples.new.quantile(0.95).unwrap_or_default(), CHANCE)
    }

    pub(super) fn summaries(&self, samples: &Samples) -> [Summary; 2] {
        [&samples.old, &samples.new].map(|sample| self.summary(sample))
    }

    /// The calls to the old version with which the new one is compared: of the same window if it has enough.
    pub(super) fn reference(&self, samples: &Samples) -> Option<Sample> {
        let stored = self.situation.canary.progress.iter().map(|progress| progress.reference);
        std::iter::once(samples.old).chain(stored).find(|sample| self.is_large(sample))
    }

    fn is_large(&self, sample: &Sample) -> bool {
        sample.responses >= SAMPLE_MIN.min(self.situation.canary.min_requests())
    }

    fn summary(&self, sample: &Sample) -> Summary {
        let retries = if self.counts_retries { sample.retries } else { 0 };
        let latency = sample.quantile(self.situation.canary.percentile() / 100.0);
        Summary {
            // A gRPC stream counts as a response when it begins, and as an error when it ends.
            requests: sample.responses.max(sample.errors).saturating_add(retries),
            errors: sample.errors.saturating_add(retries),
            client_errors: sample.client_errors,
            latency: latency.map(|millis| (millis * 100.0).round() / 100.0),
        }
    }

    fn excesses(&self, samples: &Samples) -> Vec<Excess> {
        let mut excesses = self.above_fixed_bounds(&samples.new);
        if let Some(old) = self.reference(samples) {
            excesses.extend(self.above_old_version(&old, &samples.new));
        }
        excesses
    }

    fn above_fixed_bounds(&self, sample: &Sample) -> Vec<Excess> {
        let canary = self.situation.canary;
        let summary = self.summary(sample);
        let name = &canary.to;
        let percentile = canary.percentile();

        let errors = canary.max_error_rate.map(|bound| {
            let errors = proportion(summary.errors, summary.requests);
            let text = format!("{name} has {} errors, and the bound is {bound}%", percent(errors));
            let clear = if errors.bad < BAD_MIN { CLEAR_BURST } else { CLEAR_FIXED };
            Excess { text, evidence: errors.above(bound / 100.0), clear }
        });

        let latency = canary.max_latency.zip(summary.latency).map(|(bound, measured)| Excess {
            text: format!("{name} has a latency of {measured:.1}ms at p{percentile}, and the bound is {bound}"),
            evidence: slower(sample, bound.0.as_secs_f64() * 1000.0).above(1.0 - percentile / 100.0),
            clear: CLEAR_BURST,
        });
        errors.into_iter().chain(latency).filter(|excess| excess.evidence > 0.0).collect()
    }

    /// The ways in which the new version is worse than the old one by more than chance: errors, 4xx responses, latency.
    fn above_old_version(&self, old: &Sample, new: &Sample) -> Vec<Excess> {
        let canary = self.situation.canary;
        let summaries = [old, new].map(|sample| self.summary(sample));
        let from = &canary.from;
        let to = &canary.to;
        // `points` is the tolerated increase in percentage points. `evidence` measures how significantly it is
        // exceeded, and `clear` is the evidence at which the step fails.
        let compare = |what: &str, points: f64, bad: fn(Summary) -> u64| {
            let [old, new] = summaries.map(|summary| proportion(bad(summary), summary.requests));
            let text = format!("{to} has {} {what}, and {from} has {}", percent(new), percent(old));
            Excess { text, evidence: new.above_other(old, points / 100.0), clear: CLEAR_COMPARED }
        };

        let step = canary.progress.as_ref().and_then(|progress| progress.step);
        // The requests with the canary's header are no random sample, and may be for slower paths or missing pages. So
        // that step has no default bounds for 4xx responses and latency.
        let is_random = step != Some(Step::Header);

        let mut excesses = Vec::new();
        let default_increase = canary.max_error_rate.is_none().then_some(ERROR_INCREASE);
        if let Some(points) = canary.max_error_increase.or(default_increase) {
            excesses.push(compare("errors", points, |summary| summary.errors));
        }
        if let Some(points) = canary.max_client_error_increase.or(is_random.then_some(CLIENT_ERROR_INCREASE)) {
            excesses.push(compare("responses with 4xx", points, |summary| summary.client_errors));
        }

        let latency_bound = match canary.max_latency_ratio {
            Some(ratio) => Some(LatencyBound { ratio, slack_ms: SLACK }),
            None if !is_random || canary.max_latency.is_some() => None,
            None if step == Some(Step::ALL) => Some(LATENCY_WITH_ALL_CALLS),
            None => Some(LATENCY),
        };
        if let Some(bound) = latency_bound {
            for percentile in [canary.percentile(), 50.0] {
                excesses.extend(self.compare_latency(old, new, percentile, bound));
            }
        }

        excesses.retain(|excess| excess.evidence > CHANCE);
        excesses
    }

    /// The evidence that the new version is too slow at a percentile; `None` if a version has no latencies.
    fn compare_latency(&self, old: &Sample, new: &Sample, percentile: f64, bound: LatencyBound) -> Option<Excess> {
        let canary = self.situation.canary;
        let from = &canary.from;
        let to = &canary.to;
        let was = old.quantile(percentile / 100.0)?;
        let is = new.quantile(percentile / 100.0)?;

        let threshold_ms = (was * bound.ratio).max(was + bound.slack_ms);
        let [old, new] = [old, new].map(|sample| slower(sample, threshold_ms));
        Some(Excess {
            text: format!("{to} has a latency of {is:.1}ms at p{percentile}, and {from} has {was:.1}ms"),
            evidence: new.above_other(old, 1.0 - percentile / 100.0 - old.share()),
            clear: CLEAR_BURST,
        })
    }

    /// The least time that the recent calls cover; `None` at the beginning of a step.
    fn recent_span(&self) -> Option<Duration> {
        let age = self.situation.now.since(self.situation.canary.progress.as_ref()?.since);
        (age >= 2 * RECENT).then_some(RECENT)
    }

    /// Why the new version is bad, if many of its requests have had no response for longer than any bound allows.
    fn hanging(&self, samples: &Samples, span: Duration) -> Option<String> {
        if samples.new.attempts < SAMPLE_MIN {
            return None;
        }

        let canary = self.situation.canary;
        let fixed = canary.max_latency.map(|bound| bound.0.as_secs_f64() * 1000.0);
        let ratio = canary.max_latency_ratio.unwrap_or(LATENCY_WITH_ALL_CALLS.ratio);
        let allowed = fixed.or_else(|| Some(self.reference(samples)?.quantile(0.99)? * ratio))?;
        self.unanswered(samples, span, allowed.max(1000.0), CLEAR_BURST)
    }

    /// Requests that hang, or that their callers give up, have neither an error nor a latency. `millis` is the time for which
    /// a request may be on its way.
    fn unanswered(&self, samples: &Samples, span: Duration, millis: f64, evidence: f64) -> Option<String> {
        let missing = |sample: &Sample| {
            proportion(sample.attempts.saturating_sub(sample.responses).saturating_sub(sample.retries), sample.attempts)
        };
        let old = missing(&self.reference(samples).unwrap_or_default());
        let new = missing(&samples.new);
        let margin = self.situation.canary.max_error_rate.unwrap_or(ERROR_INCREASE).max(ERROR_INCREASE) / 100.0;
        // The requests that were on their way at the end of the window are missing, too.
        let in_flight = millis / 1000.0 / span.as_secs_f64();
        let text = || format!("{} has not answered {} of its requests", self.situation.canary.to, percent(new));
        (new.bad >= BAD_MIN && new.above(old.share() + margin + in_flight) > evidence).then(text)
    }
}

fn proportion(bad: u64, all: u64) -> Proportion {
    Proportion { bad: bad as f64, all: all as f64 }
}

fn slower(sample: &Sample, millis: f64) -> Proportion {
    Proportion { bad: sample.slower_than(millis), all: sample.finished() }
}

fn percent(proportion: Proportion) -> String {
    format!("{:.1}%", proportion.share() * 100.0)
}
