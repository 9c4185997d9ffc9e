//! The last two reports with calls of each proxy and cluster, for `weft troubleshoot`. Without IO.

use std::collections::BTreeMap;
use std::time::Duration;

use weft_mesh::ProxyId;
use weft_metrics::limits::{Limit, MeasureTable, Usage};
use weft_model::{ServiceName, Timestamp};
use weft_names::cluster_name::{is_of_service, split_statistic};
use weft_names::detection;
use weft_policy::observed::{CallCounts, ClusterOutcomes, OutcomesQuery, ProxyOutcomes, Sample};
use weft_resilience::wire::{ABANDONED_STAT, SHED_STAT};
use weft_state::StateView;

use super::failover::MEMBER;
use super::otlp::Point;
use super::report::FORWARDED;

/// How long a report is kept, and how often old ones are removed.
const KEPT: Duration = Duration::from_secs(300);
const SWEEP_EVERY: Duration = Duration::from_secs(60);

/// The number of clusters that a server keeps, and of those of one service's proxies, so that one token cannot fill the table.
const CLUSTERS_MAX: usize = 50_000;
const OF_SERVICE_MAX: usize = 5000;
pub(super) const NAME_BYTES_MAX: usize = 512;

/// The size of the frame with which a proxy closes an idle HTTP/2 connection.
const GOAWAY_BYTES: u64 = 17;

/// The outcomes in one report.
#[derive(Default)]
pub(super) struct Reported<'a> {
    /// For each cluster the counts, the open connections, the sent bytes and the detected protocols.
    clusters: BTreeMap<&'a str, (CallCounts, u64, u64, u64)>,
    /// The requests to its own application that the proxy has shed.
    pub(super) shed: u64,
}

#[derive(Default)]
pub(super) struct OutcomeTable {
    proxies: BTreeMap<ProxyId, Reporter>,
    /// The number of clusters of each service, and of all.
    sizes: BTreeMap<ServiceName, usize>,
    size: usize,
    swept: Timestamp,
}

#[derive(Default)]
struct Reporter {
    service: ServiceName,
    heard: Timestamp,
    interval: Duration,
    /// The log index at the last report.
    index: u64,
    clusters: BTreeMap<String, Box<Cluster>>,
}

#[derive(Default)]
struct Cluster {
    samples: [Option<(Timestamp, Sample)>; 2],
    open: u64,
    detected: u64,
    reached: Option<(u64, u16)>,
}

impl<'a> Reported<'a> {
    /// Counts a metric. Returns whether edges have no use for it.
    pub(super) fn takes(&mut self, name: &'a str, point: &Point<'_>) -> bool {
        let Some((cluster, stat)) = split(name) else { return false };
        if cluster.starts_with(detection::PLAIN_PREFIX) {
            return own_counter(&mut CallCounts::default(), stat).is_some();
        }
        let is_application = cluster.starts_with("local_app") && !is_of_service(cluster);
        let (Point::Gauge(number) | Point::Sum(number)) = point else { return is_application };

        let (counts, open, sent, detected) = self.clusters.entry(cluster).or_default();
        let value = number.value.unwrap_or_default();
        let add = |counter: &mut u32| *counter = counter.saturating_add(value.try_into().unwrap_or(u32::MAX));

        if stat.ends_with("xx") {
            add(&mut counts.requests);
        }
        if let Some(counter) = own_counter(counts, stat) {
            add(counter);
            return true;
        }

        match stat {
            "upstream_cx_active" => *open = value,
            detection::GAUGE => *detected = value,
            detection::UNANSWERED => add(&mut counts.unanswered),
            "upstream_cx_tx_bytes_total" => *sent = value,
            "upstream_rq_4xx" => add(&mut counts.client_errors),
            "upstream_rq_5xx" => add(&mut counts.server_errors),
            "upstream_rq_timeout" | "upstream_rq_per_try_timeout" => add(&mut counts.timeouts),
            "upstream_cx_total" | FORWARDED => {
                counts.connections = counts.connections.max(value.try_into().unwrap_or(u32::MAX))
            }
            "upstream_cx_connect_fail" => add(&mut counts.connect_failures),
            "upstream_cx_none_healthy" => add(&mut counts.without_endpoint),
            "upstream_cx_rx_bytes_total" => add(&mut counts.bytes_received),
            ABANDONED_STAT if !is_application => add(&mut counts.abandoned),
            SHED_STAT if is_application => self.shed = self.shed.saturating_add(value),
            "failure" => add(&mut counts.grpc_errors),
            _ => {}
        }
        is_application
    }

    /// Moves the abandoned requests of a first failover target to its aggregate cluster, if that counts its responses.
    fn with_abandoned_at_aggregates(mut self) -> Self {
        let unanswered = self.clusters.iter().filter(|(_, (counts, ..))| counts.abandoned > 0 && counts.requests == 0);
        let unanswered = Vec::from_iter(unanswered.map(|(name, (counts, ..))| (*name, counts.abandoned)));

        for (member, abandoned) in unanswered {
            if let Some(aggregate) = member.strip_prefix(MEMBER)
                && let Some((counts, ..)) = self.clusters.get_mut(aggregate)
            {
                counts.abandoned = counts.abandoned.saturating_add(abandoned);
                self.clusters.entry(member).and_modify(|(counts, ..)| counts.abandoned = 0);
            }
        }
        self
    }
}

/// The counter for a statistic that edges do not read.
fn own_counter<'a>(counts: &'a mut CallCounts, stat: &str) -> Option<&'a mut u32> {
    Some(match stat {
        "upstream_rq_401" => &mut counts.unauthorized,
        "upstream_rq_403" => &mut counts.forbidden,
        "upstream_rq_429" => &mut counts.rate_limited,
        "upstream_rq_pending_overflow" | "upstream_rq_active_overflow" | "upstream_cx_overflow" => {
            &mut counts.overflows
        }
        "upstream_rq_rx_reset" | "upstream_cx_protocol_error" | "upstream_cx_destroy_remote_with_active_rq" => {
            &mut counts.resets
        }
        _ => return None,
    })
}

/// The cluster and the last label in the name of a metric.
pub(super) fn split(name: &str) -> Option<(&str, &str)> {
    let (mut cluster, stat) = name.strip_prefix("cluster.")?.rsplit_once('.')?;
    if stat == "failure" {
        cluster = split_statistic(name).or_else(|| cluster.split_once(".grpc"))?.0;
    }
    (cluster.len() <= NAME_BYTES_MAX).then_some((cluster, stat))
}

impl OutcomeTable {
    /// Adds a report of a registered proxy that has arrived now.
    pub(super) fn record(
        &mut self,
        view: &StateView<'_>,
        id: &ProxyId,
        (reported, told): (Reported<'_>, Option<Duration>),
        now: Timestamp,
    ) {
        self.sweep(now);
        let Some(registration) = view.own_service(&id.node, &id.id) else { return };
        let Some(service) = registration.value.proxy_identity() else { return };
        let proxy = self.proxies.entry(id.clone()).or_default();
        let interval = told.unwrap_or_else(|| idle_interval(proxy.interval, now.since(proxy.heard)));
        let mut since = proxy.index.max(registration.create_index);
        let until = view.state().index();
        if now.since(proxy.heard) > interval * 3 / 2 {
            // This server has not got the report before.
            let earlier = view.state().revisions().find(|revision| revision.at <= now.minus(interval));
            since = since.max(earlier.map_or(0, |revision| revision.index));
        }

        proxy.service = service.clone();
        proxy.heard = now;
        proxy.interval = interval;
        proxy.index = until;
        for cluster in proxy.clusters.values_mut() {
            cluster.open = 0;
        }

        // If the registration has changed during the interval, the calls may have gone to another port.
        let port = match &registration.value.proxy {
            Some(config) if registration.modify_index <= since => Some(config.local_service_port),
            Some(_) | None => None,
        };
        let of_service = self.sizes.entry(service.clone()).or_default();
        for (name, (mut counts, open, sent, detected)) in reported.with_abandoned_at_aggregates().clusters {
            // A call on an older connection that gets no answer leaves no other trace.
            if sent > GOAWAY_BYTES && counts == CallCounts::default() {
                counts.connections = 1;
            }
            // Envoy begins to connect to a TCP application for each check of its own port. That must not displace a call.
            let is_empty = (sent | open) == 0 && CallCounts { connections: 0, ..counts } == CallCounts::default();
            if is_empty && name.starts_with("local_app") {
                continue;
            }
            let has_room = self.size < CLUSTERS_MAX && *of_service < OF_SERVICE_MAX;
            if has_room && (has_calls(&counts) || open > 0) && !proxy.clusters.contains_key(name) {
                self.size += 1;
                *of_service += 1;
                proxy.clusters.insert(name.to_owned(), Box::default());
            }
            if let Some(cluster) = proxy.clusters.get_mut(name) {
                cluster.open = open;
                cluster.detected = detected;
                cluster.add(Sample { age: Duration::ZERO, since, until, counts }, port, now);
            }
        }
    }

    /// Whether this server has also got the report that precedes the one which arrives now.
    pub(super) fn has_previous_report(&self, id: &ProxyId, interval: Duration, now: Timestamp) -> bool {
        self.proxies.get(id).is_some_and(|proxy| now.since(proxy.heard) <= interval * 3 / 2)
    }

    fn sweep(&mut self, now: Timestamp) {
        if now.since(self.swept).max(self.swept.since(now)) < SWEEP_EVERY {
            return;
        }
        self.swept = now;
        self.proxies.retain(|_, proxy| now.since(proxy.heard) < KEPT);
        self.sizes.clear();
        for proxy in self.proxies.values_mut() {
            proxy.clusters.retain(|_, cluster| cluster.open > 0 || cluster.samples(now).next().is_some());
            *self.sizes.entry(proxy.service.clone()).or_default() += proxy.clusters.len();
        }
        self.size = self.sizes.values().sum();
    }

    /// The recent outcomes of the queried proxies, for the clusters whose names contain one of the queried parts.
    pub(super) fn select(&self, query: &OutcomesQuery, now: Timestamp) -> Vec<ProxyOutcomes> {
        let mut selected = Vec::new();
        for (node, id) in query.proxies.iter().cloned() {
            let id = ProxyId { node, id };
            let Some(proxy) = self.proxies.get(&id) else { continue };

            let wanted =
                proxy.clusters.iter().filter(|(name, _)| query.clusters.iter().any(|part| name.contains(part)));
            let clusters = wanted.map(|(name, cluster)| ClusterOutcomes {
                name: name.clone(),
                samples: cluster.samples(now).collect(),
                open: cluster.open,
                reached: cluster.reached,
                detected: super::report::detected(cluster.detected).collect(),
            });

            let age = now.since(proxy.heard);
            let interval = proxy.interval;
            selected.push(ProxyOutcomes { node: id.node, id: id.id, age, interval, clusters: clusters.collect() });
        }
        selected
    }
}

/// The interval of a proxy whose report tells none, as that of an idle Envoy does.
fn idle_interval(former: Duration, elapsed: Duration) -> Duration {
    if elapsed < former * 3 { former } else { weft_mesh::report_interval::USUAL_INTERVAL }
}

fn has_calls(counts: &CallCounts) -> bool {
    CallCounts { bytes_received: 0, resets: 0, ..*counts } != CallCounts::default()
}

impl Cluster {
    fn add(&mut self, mut sample: Sample, mut port: Option<u16>, now: Timestamp) {
        // Further answers on lasting TCP connections are calls too, but must not displace a failure.
        let is_answered = |last: CallCounts| {
            last.requests == 0 && last.bytes_received > 0 && (last.connect_failures | last.overflows) == 0
        };
        if !has_calls(&sample.counts)
            && sample.counts.bytes_received > 0
            && self.samples[0].is_none_or(|(_, last)| is_answered(last.counts))
        {
            sample.counts.connections = 1;
            port = None;
        }
        let counts = sample.counts;
        if has_calls(&counts) {
            self.samples = [Some((now, sample)), self.samples[0]];
            let has_reached = counts.connect_failures == 0 && counts.server_errors == 0 && counts.bytes_received > 0;
            if has_reached && let Some(port) = port {
                self.reached = Some((sample.since, port));
            }
        } else if let Some((_, last)) = &mut self.samples[0] {
            // The answer on a connection can come in a later report.
            last.counts.bytes_received = last.counts.bytes_received.saturating_add(counts.bytes_received);
        }
    }

    fn samples(&self, now: Timestamp) -> impl Iterator<Item = Sample> {
        let aged = self.samples.iter().flatten().map(move |(at, sample)| Sample { age: now.since(*at), ..*sample });
        aged.filter(|sample| sample.age < KEPT)
    }
}

impl MeasureTable for OutcomeTable {
    fn measure(&mut self) -> Vec<Usage> {
        self.sweep(weft_host::now());
        let mut all = vec![Limit::DiagnosedClusters.usage(self.size, CLUSTERS_MAX)];
        if let Some((name, size)) = self.sizes.iter().max_by_key(|(_, size)| **size) {
            all.push(Limit::DiagnosedClusters.usage(*size, OF_SERVICE_MAX).of(name));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::super::otlp::Number;
    use super::*;

    #[test]
    fn edges_get_only_their_own_statistics() {
        let mut reported = Reported::default();
        let point = Point::Sum(Number { value: Some(u64::MAX), ..Number::default() });
        assert!(reported.takes("cluster.local_app.grpc.a.B.C.failure", &point));
        assert!(reported.takes("cluster.api.default.dc1.internal.x.consul.upstream_rq_429", &point));
        assert!(!reported.takes("cluster.api.default.dc1.internal.x.consul.upstream_rq_4xx", &point));
        assert!(!reported.takes("server.live", &point));
        assert_eq!(reported.clusters["local_app"].0.grpc_errors, u32::MAX);
    }

    #[test]
    fn an_idle_proxy_keeps_its_interval_while_it_reports_that_often() {
        let seconds =
            |(former, elapsed)| idle_interval(Duration::from_secs(former), Duration::from_secs(elapsed)).as_secs();
        assert_eq!([(1, 1), (30, 30), (1, 5), (0, 0)].map(seconds), [1, 30, 5, 5]);
    }

    #[test]
    fn the_call_keeps_its_wire_format() {
        weft_host::OUTCOMES.assert_wire_format();
    }
}
