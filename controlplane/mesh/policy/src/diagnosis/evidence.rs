//! What the reports of proxies say about the present. A report counts the calls of some seconds without their order, so
//! one that spans a change may show the fault before it, or the fault that it has caused.

use std::time::Duration;

use weft_model::config_entry::{Kind, PROXY_DEFAULTS_NAME};
use weft_model::discovery_chain::Target;
use weft_model::{ServiceName, Topic};
use weft_names::cluster_name::{ClusterName, Prefix};
use weft_state::Instance;

use super::{Case, Observations, routes};
use crate::observed::{CallCounts, ClusterOutcomes, ProxyOutcomes, Sample};
use crate::verdicts::Health;

/// Envoy sends its refusals once a second, on another timer than its reports.
const REFUSAL_DELAY: Duration = Duration::from_millis(1500);

/// The reports of one proxy about one cluster.
pub(super) struct Series<'a> {
    pub(super) proxy: Instance,
    pub(super) cluster: &'a ClusterOutcomes,
}

/// Selects the calls with one kind of failure.
pub(super) type Symptom = fn(&CallCounts) -> u32;

impl CallCounts {
    /// Whether the calls are requests, and not TCP connections.
    const fn are_requests(&self) -> bool {
        self.requests > 0 || self.abandoned > 0
    }

    const fn without_response(&self) -> u32 {
        self.unanswered.saturating_add(self.abandoned)
    }

    /// The requests, or for TCP the connections.
    pub(super) fn calls(&self) -> u32 {
        let connections = self.connections.saturating_add(self.without_endpoint).saturating_add(self.overflows);
        let calls =
            if self.are_requests() { self.requests.saturating_add(self.without_response()) } else { connections };
        calls.max(self.grpc_errors)
    }

    pub(super) fn errors(&self) -> u32 {
        let of_connections = self.connect_failures.saturating_add(self.without_endpoint).saturating_add(self.overflows);
        let errors = if self.are_requests() {
            self.server_errors.saturating_add(self.without_response())
        } else {
            of_connections
        };
        errors.max(self.grpc_errors)
    }

    /// A status such as 404 is an ordinary answer, unless all requests get one.
    pub(super) fn failures(&self) -> u32 {
        let refusals = self.unauthorized.saturating_add(self.forbidden).saturating_add(self.rate_limited);
        self.errors().saturating_add(if self.client_errors == self.requests { self.client_errors } else { refusals })
    }

    /// Whether calls have begun, and none has got an answer or an error.
    pub(super) fn lacks_answer(&self) -> bool {
        self.connections > 0 && (self.requests | self.bytes_received | self.errors()) == 0
    }

    /// Whether so many failed calls make an edge fail.
    pub(super) fn is_many(&self, failed: u32) -> bool {
        failed > 0 && Health::of_calls(Some(f64::from(failed) / f64::from(self.calls().max(failed)))) == Health::Failing
    }
}

impl ClusterOutcomes {
    /// The calls of both reports, between which a burst can be divided.
    pub(super) fn calls(&self) -> u32 {
        self.samples.iter().map(|sample| sample.counts.calls()).fold(0, u32::saturating_add)
    }

    /// The newest report with calls, unless they have ended before the log entry `changed`.
    pub(super) fn latest(&self, changed: u64) -> Option<&Sample> {
        self.samples.first().filter(|sample| sample.until >= changed)
    }

    /// The newest report, if it shows a symptom that is not just left over from a fault that has ended.
    pub(super) fn showing(&self, changed: u64, symptom: Symptom) -> Option<&Sample> {
        let latest = self.latest(changed).filter(|sample| symptom(&sample.counts) > 0)?;
        let is_total = |sample: &Sample| symptom(&sample.counts) >= sample.counts.calls();
        let former = self.samples.get(1).filter(|former| symptom(&former.counts) > 0);
        let may_have_ended =
            former.is_some_and(|former| latest.since < changed || (is_total(former) && !is_total(latest)));
        (!may_have_ended).then_some(latest)
    }
}

impl Sample {
    /// Whether this sample of a failover target shows that it has taken most calls since a sample of the primary target.
    pub(super) fn supersedes(&self, primary: &Self) -> bool {
        // Envoy counts all requests under the primary target, and only connections under the others.
        if primary.counts.requests > 0 && !self.counts.are_requests() {
            return false;
        }
        self.age < primary.age || (self.age == primary.age && self.counts.calls() > primary.counts.calls())
    }

    /// `3 of 5 requests, reported 2 s ago`.
    pub(super) fn share(&self, count: u32) -> String {
        let all = self.counts.calls().max(1);
        let unit = if self.counts.are_requests() { "requests" } else { "connections" };
        format!("{} of {all} {unit}, reported {} s ago", count.min(all), self.age.as_secs())
    }
}

/// The first series with a symptom, and the share of its calls that have it.
pub(super) fn find<'a>(
    candidates: &'a [Series<'a>],
    changed: u64,
    symptom: Symptom,
) -> Option<(&'a Series<'a>, String)> {
    candidates.iter().find_map(|series| {
        let sample = series.cluster.showing(changed, symptom)?;
        Some((series, sample.share(symptom(&sample.counts))))
    })
}

/// Whether the next report of a proxy can change the diagnosis: its last one began before the question, and may be one
/// of a transition. `changed` is the index of the state at the question.
pub fn may_change(seen: &Observations, changed: u64) -> bool {
    seen.outcomes.iter().any(|proxy| {
        let is_unclear = |sample: &Sample| {
            sample.since < changed
                || sample.counts.lacks_answer()
                || (1..sample.counts.calls()).contains(&sample.counts.failures())
        };
        let mut latest = proxy.clusters.iter().filter_map(|cluster| cluster.samples.first());
        latest.any(|sample| sample.age <= proxy.age && sample.age + proxy.interval > seen.waited && is_unclear(sample))
    })
}

/// How long it can take until the refusals arrive that the last reports may have counted.
pub fn refusals_due(seen: &Observations) -> Option<Duration> {
    let latest = seen.outcomes.iter().flat_map(|proxy| &proxy.clusters).filter_map(|cluster| cluster.samples.first());
    let refusing = latest.filter(|sample| (sample.counts.client_errors | sample.counts.grpc_errors) > 0);
    refusing.filter_map(|sample| REFUSAL_DELAY.checked_sub(sample.age)).max()
}

pub(super) fn reports<'a>(case: &Case<'a>, proxy: &Instance) -> Option<&'a ProxyOutcomes> {
    case.seen.outcomes.iter().find(|report| report.id == proxy.service.value.id && report.node == proxy.node.value.name)
}

/// How long a proxy has been silent, if it has missed two reports since the question. One that has just started has not.
pub(super) fn silence(case: &Case<'_>, proxy: &Instance) -> Option<Duration> {
    if !case.seen.unreported.is_empty() {
        return None;
    }

    let last = reports(case, proxy)?;
    let interval = last.interval.max(weft_mesh::report_interval::USUAL_INTERVAL);
    (last.age.min(case.seen.waited) > interval * 2).then_some(last.age)
}

/// The reports of these proxies about the clusters whose names `is_wanted` selects.
fn series<'a>(case: &Case<'a>, proxies: &[Instance], is_wanted: impl Fn(&Instance, &str) -> bool) -> Vec<Series<'a>> {
    let mut selected = Vec::new();
    for proxy in proxies.iter().filter(|proxy| case.sees(proxy) && !case.is_away(proxy)) {
        let Some(reports) = reports(case, proxy) else { continue };
        for cluster in &reports.clusters {
            if is_wanted(proxy, &cluster.name) {
                selected.push(Series { proxy: proxy.clone(), cluster });
            }
        }
    }
    selected
}

impl Series<'_> {
    /// The age of the newest report with calls.
    pub(super) fn age(&self) -> Duration {
        self.cluster.samples.first().map_or(Duration::MAX, |sample| sample.age)
    }

    fn has_requests(&self) -> bool {
        self.cluster.samples.first().is_some_and(|sample| sample.counts.requests > 0)
    }
}

impl<'a> Case<'a> {
    /// The call statistics that the caller's proxies have reported for a target, one series for each proxy and Envoy
    /// cluster. With failover, Envoy counts the calls under the first target, so that cluster is included.
    pub(super) fn sent(&self, target: &Target) -> Vec<Series<'a>> {
        let legs = routes::legs(self.explanation).filter(|leg| leg.call.target == *target);
        let targets = legs.filter_map(|leg| leg.targets.first()).map(|(first, _)| first).chain([target]);
        let domain = self.view.trust_domain().unwrap_or_default();
        let names: Vec<_> = targets.map(|target| target.cluster_name(domain).to_string()).collect();

        // The addresses of a destination are subsets of its service.
        let is_destination =
            self.view.service_defaults(target.service.as_str()).is_some_and(|defaults| defaults.destination.is_some());
        let is_wanted = |name: String| {
            let is_address = is_destination
                && name.split_once('.').is_some_and(|(_, parent)| names.iter().any(|wanted| wanted == parent));
            is_address || names.contains(&name)
        };
        let mut sent = series(self, &self.callers(), |_, name| without_prefixes(name).is_some_and(is_wanted));

        // Keep only each proxy's most recently used clusters. The others have been replaced.
        sent.sort_by_cached_key(Series::age);
        let mut newest_by_proxy = std::collections::BTreeMap::new();
        sent.retain(|series| {
            let newest = newest_by_proxy.entry(super::id(&series.proxy)).or_insert(series.age());
            *newest == series.age()
        });

        // If requests are counted, ignore the failover clusters that report only connections.
        if sent.iter().any(Series::has_requests) {
            let failover_prefix = Prefix::FailoverTarget.to_string();
            sent.retain(|series| series.has_requests() || !series.cluster.name.starts_with(&failover_prefix));
        }
        sent
    }

    /// The calls of a target's sidecars to their applications, for all callers.
    pub(super) fn delivered(&self, target: &Target) -> Vec<Series<'a>> {
        series(self, &self.sidecars(target), |sidecar, name| {
            name == weft_mesh::plan::application_cluster(&sidecar.service.value, &target.port)
        })
    }

    /// The index of the last change of a service's entries of these kinds.
    pub(super) fn entries_changed(&self, service: &ServiceName, kinds: &[Kind]) -> u64 {
        let changed = |kind: &Kind| self.view.state().touched_at(&Topic::ConfigEntry(*kind, service.to_string()));
        kinds.iter().map(changed).max().unwrap_or_default()
    }

    /// The index of the last change of the settings of some proxies of a service.
    pub(super) fn settings_changed(&self, service: &ServiceName, proxies: &[Instance]) -> u64 {
        let general = self.entries_changed(&PROXY_DEFAULTS_NAME.into(), &[Kind::ProxyDefaults, Kind::ClusterDefaults]);
        let mut changed = general.max(self.entries_changed(service, &[Kind::ServiceDefaults]));

        for Instance { service: registration, .. } in proxies {
            if registration.modify_index > registration.create_index {
                changed = changed.max(registration.modify_index);
            }
        }
        changed
    }
}

fn without_prefixes(cluster: &str) -> Option<String> {
    let mut name: ClusterName = cluster.parse().ok()?;
    for prefix in std::mem::take(&mut name.prefixes) {
        if let Prefix::Port(port) = prefix {
            name.labels.port = port;
        }
    }
    Some(name.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_target_counts_once_it_gets_most_calls() {
        let sample = |seconds, requests| {
            let counts = CallCounts { requests, connections: 1, ..CallCounts::default() };
            Sample { age: Duration::from_secs(seconds), counts, ..Sample::default() }
        };
        let primary = sample(5, 16);

        assert!(sample(0, 1).supersedes(&primary));
        assert!(sample(5, 200).supersedes(&primary), "the primary gets only probes");
        assert!(!sample(10, 200).supersedes(&primary), "the calls have returned");
        assert!(!sample(0, 0).supersedes(&primary), "connections say nothing about requests");
    }

    #[test]
    fn a_connection_alone_is_no_answer() {
        let begun = CallCounts { connections: 1, ..CallCounts::default() };
        let ended = [CallCounts { bytes_received: 1, ..begun }, CallCounts { connect_failures: 1, ..begun }];
        assert!(begun.lacks_answer() && !ended.iter().any(CallCounts::lacks_answer));
    }

    #[test]
    fn a_refusal_can_arrive_after_the_report_that_counts_it() {
        let due = |client_errors, age| {
            let counts = CallCounts { requests: 1, client_errors, ..CallCounts::default() };
            let samples = vec![Sample { age: Duration::from_millis(age), counts, ..Sample::default() }];
            let clusters = vec![ClusterOutcomes { samples, ..ClusterOutcomes::default() }];
            let outcomes = vec![ProxyOutcomes { clusters, ..ProxyOutcomes::default() }];
            refusals_due(&Observations { outcomes, ..Observations::default() })
        };
        assert_eq!([due(1, 200), due(1, 2000), due(0, 200)], [Some(Duration::from_millis(1300)), None, None]);
    }

    #[test]
    fn failures_count_unless_they_may_belong_to_a_fault_that_has_ended() {
        // The failed ones of ten requests in the last report, between the indexes 20 and 30, and in the one before.
        let shows = |changed, failed: [u32; 2]| {
            let counts =
                failed.map(|server_errors| CallCounts { requests: 10, server_errors, ..CallCounts::default() });
            let samples = counts.map(|counts| Sample { since: 20, until: 30, counts, ..Sample::default() }).into();
            ClusterOutcomes { samples, ..ClusterOutcomes::default() }.showing(changed, CallCounts::errors).is_some()
        };
        assert!(shows(10, [10, 10]) && shows(10, [2, 2]), "a lasting fault");
        assert!(shows(10, [3, 0]) && shows(25, [3, 0]), "a new fault");
        assert!(!shows(10, [0, 10]) && !shows(10, [3, 10]), "a recovery");
        assert!(!shows(25, [10, 10]) && !shows(35, [10, 10]), "a change since");
    }
}
