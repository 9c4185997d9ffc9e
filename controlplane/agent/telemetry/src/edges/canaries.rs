//! Counts the calls to both versions in the running steps of canaries. A server learns of a step from the first question
//! about it, and forgets the step when the questions end. Only this server's clock is used. Without IO.

use std::collections::BTreeMap;
use std::time::Duration;

use weft_host::canary::{RUNNING_MAX, Reporter, StepCounts, StepQuestion};
use weft_mesh::ProxyId;
use weft_model::config_entry::canary::{Sample, Version};
use weft_model::{ServiceName, Timestamp};
use weft_policy::canary::{Samples, Windows};

use super::counts::Count;
use super::report::ClusterReport;

/// How long a step is kept without a question. An election must fit in.
const KEPT: Duration = Duration::from_secs(60);

/// The recent calls are those of the current period and of the one before it.
const PERIOD: Duration = Duration::from_secs(10);

/// The number of proxies for which a step notices missing reports.
const REPORTERS_MAX: usize = 20_000;

/// The steps by the name of their canary and their beginning.
#[derive(Default)]
pub(super) struct Steps(BTreeMap<(ServiceName, Timestamp), Step>);

/// What a server knows about the versions when a step begins.
#[derive(Default)]
pub(super) struct BeforeStep {
    /// The last report with a call to the new version.
    pub(super) last_call: Option<Timestamp>,
    /// The proxies with connections to the services, and their intervals. The step waits for their reports.
    pub(super) connected: Vec<(ProxyId, Duration)>,
}

struct Step {
    versions: [Version; 2],
    asked: Timestamp,
    begun: Timestamp,
    follows_step: bool,
    /// The last report with a call to the new version before the step.
    last_call: Option<Timestamp>,
    enforced_at: Option<Timestamp>,
    /// `recent` has only the current period.
    windows: Windows,
    period_start: Timestamp,
    former_period: Samples,
    /// The proxies that have called a version, each with the time of its last report.
    reporters: BTreeMap<ProxyId, (Reporter, Timestamp)>,
}

impl Steps {
    /// Returns the counts for a step of a canary. The first question about a step starts counting it.
    pub(super) fn answer(
        &mut self,
        question: &StepQuestion,
        before: impl FnOnce() -> BeforeStep,
        now: Timestamp,
    ) -> Result<StepCounts, String> {
        let key = (question.canary.clone(), question.since);
        let mut earlier_reporters = Vec::new();
        if self.0.get(&key).is_none_or(|step| step.is_ahead_of(now)) {
            // A caller that has fallen silent at the end of a step is still expected in the next one.
            let previous_steps = self.0.iter().filter(|((name, _), _)| *name == key.0 && question.follows_step);
            earlier_reporters.extend(
                previous_steps
                    .flat_map(|(_, step)| &step.reporters)
                    .map(|(proxy, (reporter, _))| (proxy.clone(), reporter.interval)),
            );
            self.0.retain(|(name, since), step| step.is_kept(now) && (*name != key.0 || *since > key.1));
            if self.0.len() >= 4 * RUNNING_MAX {
                return Err("too many canaries are running".to_owned());
            }
        }

        let step = self.0.entry(key).or_insert_with(|| {
            let BeforeStep { last_call, connected } = before();
            let expected = |(proxy, interval)| {
                let reporter = reporter(&proxy, interval, Duration::ZERO);
                (proxy, (reporter, now))
            };
            Step {
                versions: question.versions.clone(),
                asked: now,
                begun: now,
                follows_step: question.follows_step,
                last_call,
                enforced_at: None,
                windows: Windows::default(),
                period_start: now,
                former_period: Samples::default(),
                reporters: connected.into_iter().chain(earlier_reporters).take(REPORTERS_MAX).map(expected).collect(),
            }
        });

        step.asked = now;
        step.enforced_at = step.enforced_at.or(question.is_enforced.then_some(now));

        let mut windows = step.windows;
        windows.recent += &step.former_period;
        let reporter =
            |(reporter, heard): &(Reporter, Timestamp)| Reporter { silence: now.since(*heard), ..reporter.clone() };
        let reporters = step.reporters.values().map(reporter).collect();
        Ok(StepCounts { windows, is_counting: step.enforced_at.is_some(), reporters })
    }

    /// Adds a report that has arrived now. `is_allowed` tells whether its proxy may call a service. Returns
    /// whether a step waits for the reports of the proxy.
    pub(super) fn record(
        &mut self,
        (proxy, interval): (&ProxyId, Duration),
        clusters: &[(Version, &ClusterReport)],
        is_allowed: impl Fn(&ServiceName) -> bool,
        now: Timestamp,
    ) -> bool {
        self.0.retain(|_, step| step.is_kept(now));
        for step in self.0.values_mut() {
            let [old, new] = step.versions.each_ref().map(|version| {
                let mut sum = Sample::default();
                for (target, cluster) in clusters {
                    if version.includes(target) {
                        sum += &sample(cluster);
                    }
                }
                sum
            });
            let samples = Samples { old, new };

            let is_caller = clusters
                .iter()
                .any(|(target, _)| step.versions.iter().any(|version| version.service == target.service));
            if is_caller && !is_allowed(&step.versions[0].service) {
                step.reporters.remove(proxy);
            } else if is_caller || step.reporters.contains_key(proxy) {
                step.add((proxy, interval), &samples, now);
            }
        }
        self.0.values().any(|step| step.reporters.contains_key(proxy))
    }
}

impl Step {
    fn is_kept(&self, now: Timestamp) -> bool {
        now.since(self.asked) < KEPT && !self.is_ahead_of(now)
    }

    /// Whether the clock was set back. No report would count for the step, so it has to begin again.
    fn is_ahead_of(&self, now: Timestamp) -> bool {
        self.asked.since(now) >= PERIOD
    }

    /// Adds a proxy's report, which covers the last `interval`, to the windows of this step that it belongs to.
    fn add(&mut self, (proxy, interval): (&ProxyId, Duration), samples: &Samples, now: Timestamp) {
        let start = now.minus(interval);
        if now.since(self.period_start) >= PERIOD {
            self.former_period = std::mem::take(&mut self.windows.recent);
            self.period_start = now;
        }

        // An Envoy may have sent the two reports before this one to other servers.
        let was_idle = !self.follows_step && self.last_call < Some(start.minus(interval * 5 / 2));
        // Otherwise the report may have calls from before the canary.
        if start >= self.begun || self.follows_step || was_idle {
            self.windows.all += samples;
            self.windows.recent += samples;
        }

        let previously_covered = self.reporters.get(proxy).map(|(reporter, _)| reporter.covered);
        let mut covered = previously_covered.unwrap_or_default();
        if self.enforced_at.is_some_and(|at| start >= at) {
            self.windows.enforced += samples;
            covered += interval;
        } else if self.enforced_at.is_some() && was_idle {
            self.windows.enforced += samples;
        }

        if previously_covered.is_some() || self.reporters.len() < REPORTERS_MAX {
            self.reporters.insert(proxy.clone(), (reporter(proxy, interval, covered), now));
        }
    }
}

fn reporter(proxy: &ProxyId, interval: Duration, covered: Duration) -> Reporter {
    let ProxyId { node, id } = proxy.clone();
    Reporter { node, id, interval, covered, silence: Duration::ZERO }
}

fn sample(cluster: &ClusterReport) -> Sample {
    let counts = &cluster.counts;
    Sample {
        responses: counts[Count::Requests],
        attempts: cluster.attempts,
        retries: counts[Count::Retries],
        errors: counts[Count::Errors],
        client_errors: counts[Count::ClientErrors],
        ..Sample::timed(counts.buckets(), cluster.mean_ms)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::super::otlp::Point;
    use super::super::report::Report;
    use super::*;

    fn at(second: u64) -> Timestamp {
        Timestamp::default().plus(Duration::from_secs(1000 + second))
    }

    fn question(is_enforced: bool) -> StepQuestion {
        let versions = ["v1", "v2"].map(|subset| Version { service: "api".into(), subset: Some(subset.to_owned()) });
        StepQuestion {
            interval: Duration::ZERO,
            canary: "api".into(),
            since: at(0),
            versions,
            follows_step: false,
            is_enforced,
            max_wait: Duration::ZERO,
        }
    }

    /// Reports requests to the new version in the five seconds before `second`.
    fn report(steps: &mut Steps, proxy: &str, requests: u64, second: u64) {
        let mut cluster = ClusterReport::default();
        cluster.counts.count(Count::Requests, requests);
        let [_, new] = question(false).versions;
        let id = ProxyId { node: "n".into(), id: proxy.into() };
        steps.record((&id, Duration::from_secs(5)), &[(new, &cluster)], |_| proxy != "denied", at(second));
    }

    /// The report of a cluster with these counters.
    fn counted(stats: &[(&str, u64)]) -> ClusterReport {
        let prefix = "cluster.api.default.dc1.internal.11111111-2222-3333-4444-555555555555.consul.upstream";
        let named = Vec::from_iter(stats.iter().map(|(stat, value)| (format!("{prefix}_{stat}"), *value)));
        let report = Report::read(named.iter().map(|(name, value)| Some((name.as_str(), Point::increase(*value)))));
        assert_eq!(report.rejected, 0);

        let mut cluster = report.clusters.into_values().next().unwrap();
        cluster.count_abandoned();
        cluster
    }

    #[test]
    fn abandoned_requests_are_errors_of_edges_and_canaries() {
        let cluster = counted(&[("rq_2xx", 100), ("rq_abandoned", 10), ("rq_undelivered", 1)]);
        assert_eq!((cluster.counts[Count::Requests], cluster.counts[Count::Errors]), (110, 10));
        assert_eq!((sample(&cluster).responses, sample(&cluster).errors), (110, 10));

        let frozen = counted(&[("cx_total", 30), ("rq_abandoned", 10)]);
        assert_eq!(frozen.counts.figures(5, None).error_rate, Some(1.0));
    }

    #[test]
    fn a_step_counts_from_its_enforcement_and_no_calls_from_before_its_beginning() {
        for (last_call, wanted) in [(None, (111, 110)), (Some(at(0)), (110, 100))] {
            let mut steps = Steps::default();
            let connected = vec![(ProxyId { node: "n".into(), id: "frozen".into() }, Duration::from_secs(5))];
            steps.answer(&question(false), || BeforeStep { last_call, connected }, at(0)).unwrap();
            report(&mut steps, "web", 1, 3);
            steps.answer(&question(true), BeforeStep::default, at(6)).unwrap();
            report(&mut steps, "web", 10, 8);
            report(&mut steps, "web", 100, 13);
            report(&mut steps, "denied", 1000, 13);
            let StepCounts { windows, reporters, .. } =
                steps.answer(&question(false), BeforeStep::default, at(15)).unwrap();
            assert_eq!((windows.all.new.responses, windows.enforced.new.responses), wanted);
            let times: Vec<_> =
                reporters.iter().map(|reporter| (reporter.covered.as_secs(), reporter.silence.as_secs())).collect();
            assert_eq!(times, [(0, 15), (5, 2)]);
        }
    }

    #[test]
    fn a_step_counts_again_after_the_clock_was_set_back() {
        let mut steps = Steps::default();
        for second in [90_000, 0] {
            steps.answer(&question(true), BeforeStep::default, at(second)).unwrap();
        }
        report(&mut steps, "web", 1, 5);
        let counts = steps.answer(&question(true), BeforeStep::default, at(6)).unwrap();
        assert_eq!((counts.windows.enforced.new.responses, counts.reporters[0].covered.as_secs()), (1, 5));
    }

    #[test]
    fn old_calls_leave_the_recent_window_and_a_step_without_questions_is_dropped() {
        let mut steps = Steps::default();
        steps.answer(&question(true), BeforeStep::default, at(0)).unwrap();
        (1..=10).for_each(|number| report(&mut steps, "web", 1, 5 * number));
        let windows = steps.answer(&question(true), BeforeStep::default, at(50)).unwrap().windows;
        assert_eq!((windows.all.new.responses, windows.recent.new.responses), (10, 3));
        report(&mut steps, "web", 1, 110);
        assert!(steps.0.is_empty());
    }
}
