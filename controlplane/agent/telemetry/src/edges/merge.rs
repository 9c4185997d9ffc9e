//! Adds up the answers of all servers. Percentiles come from the sums of buckets, and rates from the seconds for which
//! the callers have reported.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_calls::ServersAsked;
use weft_model::{Datacenter, ServiceName, Timestamp};
use weft_policy::observed::{
    EdgeHistory, EdgePoint, EdgeSummary, ObservedEdge, ObservedService, PortProtocol, RemoteService, TrafficStats,
};

use super::counts::{Count, Counts, ratio};
use super::outgoing::{Outgoing, OutgoingEdge};
use super::report::Callee;
use super::series::{COARSE, Coverage, FINE};
use super::table::{EdgeSum, History, Question, Reporter, Summary, Trends};

/// A step is shown so many seconds after its beginning. Before, only some proxies have reported it.
const SETTLED: i64 = 15;

/// The sum of one or several edges.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Sum {
    counts: Counts,
    /// The seconds for which one of the callers has reported.
    coverage: Coverage,
    open: u64,
    last_call: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    subsets: BTreeMap<String, Counts>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    ports: BTreeMap<String, Counts>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    detected: BTreeSet<PortProtocol>,
    /// The requests of the callers with long intervals, and their rate in the time that these callers have reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    delayed: Option<(u64, f64)>,
    /// The longest [`Reporter::delay`] of the callers.
    #[serde(default, skip_serializing_if = "super::table::is_zero")]
    delay: i64,
}

/// The proxies of one service.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Heard {
    first: Option<Timestamp>,
    last: Timestamp,
    reporting: usize,
    /// The oldest of the last reports of the proxies that report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    until: Option<Timestamp>,
}

impl Sum {
    fn add(&mut self, other: &Self) {
        self.counts += &other.counts;
        self.coverage.include(&other.coverage);
        self.open = self.open.saturating_add(other.open);
        self.last_call = self.last_call.max(other.last_call);
        self.detected.extend(other.detected.iter().cloned());
        self.delay = self.delay.max(other.delay);
        if let Some((requests, rate)) = other.delayed {
            let own = self.delayed.get_or_insert_default();
            *own = (own.0.saturating_add(requests), own.1 + rate);
        }
        other.subsets.iter().for_each(|(name, more)| *self.subsets.entry(name.clone()).or_default() += more);
        other.ports.iter().for_each(|(name, more)| *self.ports.entry(name.clone()).or_default() += more);
    }

    /// The statistics of this sum and of its subsets and ports in the window of the question.
    fn figures(&self, question: &Question, open: Option<u64>) -> TrafficStats {
        let seconds = self.coverage.within(question.start..question.now.seconds() + 1);
        let total = self.counts[Count::Requests];

        // Callers with long intervals have not reported the whole window, so they bring their own rate.
        let total_rate = self.delayed.map(|(delayed_requests, delayed_rate)| {
            delayed_rate + ratio(total.saturating_sub(delayed_requests), seconds).unwrap_or(0.0)
        });

        let stats_of = |counts: &Counts, open| {
            let mut stats = counts.figures(seconds, open);
            if let Some(total_rate) = total_rate
                && let Some(share) = ratio(stats.requests, total)
            {
                stats.requests_per_second = Some(total_rate * share);
            }
            stats
        };

        let subsets = self.subsets.iter().map(|(name, counts)| (name.clone(), stats_of(counts, None)));
        let mut stats = TrafficStats { subsets: subsets.collect(), ..stats_of(&self.counts, open) };
        if self.ports.keys().any(|name| !name.is_empty()) {
            stats.ports = self.ports.iter().map(|(name, counts)| (name.clone(), stats_of(counts, None))).collect();
        }
        stats
    }
}

pub(super) fn summary(question: &Question, answers: Vec<Summary>, servers: ServersAsked) -> EdgeSummary {
    let (edges, heard) = edges(question, &answers);
    let heard = &heard;
    let others = Outgoing::of_others(question);
    let incoming = || others.iter().flat_map(|(name, other)| other.edges.iter().map(move |edge| (*name, edge)));
    let called = by_callee(question, &edges, incoming().map(|(_, edge)| edge));
    let trends = answers.iter().map(|answer| &answer.trends).chain(others.values().flat_map(|other| &other.trends));
    let trends: Vec<_> = trends.collect();

    let mut total = Sum::default();
    called.values().for_each(|sum| total.add(sum));
    total.subsets.clear();
    total.ports.clear();

    let service = |(name, sum): (&ServiceName, Sum)| {
        let Heard { first, reporting, until, .. } = heard.get(name).copied().unwrap_or_default();
        ObservedService {
            name: name.clone(),
            stats: sum.figures(question, Some(sum.open)),
            trend: trend(question, &trends, &sum, name),
            detected: sum.detected,
            reporting,
            reporting_since: if reporting > 0 { first } else { None },
            reported_until: until,
        }
    };
    let edge = |from: &ServiceName, to: &Callee, sum: &Sum, heard: Option<&Heard>| {
        let Heard { last, reporting, .. } = heard.copied().unwrap_or_default();
        ObservedEdge {
            from: from.clone(),
            to: to.service.clone(),
            datacenter: to.datacenter.clone(),
            peer: to.peer.clone(),
            stats: sum.figures(question, (reporting > 0).then_some(sum.open)),
            last_call: sum.last_call,
            last_heard: last,
        }
    };
    let remote = |(to, sum): (&Callee, &Sum)| {
        let Callee { service: name, datacenter, peer, .. } = to.clone();
        RemoteService { name, datacenter, peer, stats: sum.figures(question, Some(sum.open)) }
    };
    let from_other = |outgoing: &OutgoingEdge| {
        edge(&outgoing.from, &Callee::local(&outgoing.to), &outgoing.sum, Some(&outgoing.heard))
    };

    let mut observed = Vec::with_capacity(edges.len());
    for of_caller in edges.chunk_by(|((one, _), _), ((next, _), _)| one == next) {
        let (from, _) = of_caller[0].0;
        let proxies = heard.get(from);
        let listed = of_caller.iter().filter(|((_, to), _)| !to.is_plain);
        observed.extend(listed.map(|((_, to), sum)| edge(from, to, sum, proxies)));
    }

    let oldest = question.now.minus(Duration::from_secs(COARSE.kept.unsigned_abs()));
    EdgeSummary {
        since: answers.iter().map(|answer| answer.started).fold(oldest, Timestamp::max),
        servers,
        omitted: answers.iter().map(|answer| answer.omitted).max().unwrap_or(0),
        services: services(question, &answers, &called, heard).into_iter().map(service).collect(),
        edges: observed,
        incoming: incoming().map(|(name, outgoing)| (name.clone(), from_other(outgoing))).collect(),
        remote_services: called.iter().filter(|(to, _)| !to.is_local()).map(remote).collect(),
        not_known: gaps(&others),
        total: total.figures(question, Some(total.open)),
    }
}

fn gaps(others: &BTreeMap<&Datacenter, Outgoing>) -> BTreeMap<Datacenter, String> {
    others.iter().filter_map(|(name, other)| Some(((*name).clone(), other.gap.clone()?))).collect()
}

/// The sum of the edges to each service. The connections of a mesh gateway count only where they are neither reported by
/// their callers too, nor would pass for successful requests.
fn by_callee<'a>(
    question: &Question,
    edges: &EdgeSums<'_>,
    incoming: impl Iterator<Item = &'a OutgoingEdge>,
) -> BTreeMap<Callee, Sum> {
    let mut called = BTreeMap::<Callee, Sum>::new();
    let mut reported = BTreeSet::new();
    for edge in incoming {
        called.entry(Callee::local(&edge.to)).or_default().add(&edge.sum);
        reported.extend((!edge.sum.counts.is_empty() || edge.sum.open > 0).then_some(&edge.to));
    }
    let (forwarded, direct): (Vec<_>, Vec<_>) =
        edges.iter().partition(|((from, _), _)| question.query.incoming.mesh_gateways.contains(*from));
    for ((_, to), sum) in direct {
        called.entry(Callee { is_plain: false, ..(*to).clone() }).or_default().add(sum);
    }
    for ((_, to), sum) in forwarded {
        let known = called.entry((*to).clone()).or_default();
        if !reported.contains(&to.service) && known.counts[Count::Requests] == 0 {
            known.add(sum);
        }
    }
    called
}

/// Sorted by caller and callee.
type EdgeSums<'a> = Vec<((&'a ServiceName, &'a Callee), Sum)>;

/// The sum of each edge, and the proxies of each service. Of a proxy's reports to all servers, the newest one counts.
pub(super) fn edges<'a>(
    question: &Question,
    answers: &'a [Summary],
) -> (EdgeSums<'a>, BTreeMap<&'a ServiceName, Heard>) {
    let mut by_service = BTreeMap::<&ServiceName, Vec<(u64, &Reporter<usize>, usize)>>::new();
    for (server, answer) in answers.iter().enumerate() {
        for (service, proxies) in answer.proxies.iter().filter(|(_, proxies)| !proxies.is_empty()) {
            by_service.entry(service).or_default().extend(proxies.iter().map(|(id, report)| (*id, report, server)));
        }
    }

    let mut heard = BTreeMap::<&ServiceName, Heard>::new();
    let mut times = BTreeMap::<&ServiceName, (i64, Vec<i64>)>::new();
    // The open connections of each edge of each answer.
    let mut connections: Vec<Vec<u64>> = answers.iter().map(|answer| vec![0; answer.edges.len()]).collect();
    for (service, mut reports) in by_service {
        let (delay, times) = times.entry(service).or_default();
        let heard = heard.entry(service).or_default();
        heard.first = reports.iter().map(|(_, report, _)| report.first_heard).min();

        // Keep only the newest report of each proxy.
        reports.sort_by_key(|(id, report, _)| (*id, std::cmp::Reverse(report.heard)));
        reports.dedup_by_key(|(id, ..)| *id);

        for (_, report, server) in reports {
            heard.last = heard.last.max(report.heard);
            if report.valid_until < question.now {
                continue;
            }

            heard.reporting += 1;
            heard.until = Some(heard.until.map_or(report.heard, |until| until.min(report.heard)));
            if !report.is_overdue(question.now) {
                *delay = report.delay.max(*delay);
                times.push(report.heard.seconds());
            }
            for (position, open) in &report.open {
                if let Some(sum) = connections[server].get_mut(*position) {
                    *sum = sum.saturating_add(*open);
                }
            }
        }
    }

    let mut edges =
        add_up(answers.iter().flat_map(|answer| &answer.edges).zip(connections.into_iter().flatten()).collect());
    let mut sums: Vec<_> = edges.iter_mut().map(|((from, _), sum)| (*from, sum)).collect();
    for of_caller in sums.chunk_by_mut(|one, next| one.0 == next.0) {
        let from = of_caller[0].0;
        let coverage = coverage(answers, from);
        for (_, sum) in of_caller.iter_mut() {
            sum.coverage.clone_from(&coverage);
        }

        // With long intervals, many proxies of a caller have not reported the last seconds yet. A rate is then that of the
        // time which the proxies have reported on average.
        let Some((delay @ 1.., times)) = times.get(from) else { continue };
        let reported: u64 = times.iter().map(|end| coverage.within(question.start..question.start.max(*end))).sum();
        for (_, sum) in of_caller {
            let requests = sum.counts[Count::Requests];
            sum.delay = *delay;
            sum.delayed = ratio(requests, reported).map(|rate| (requests, rate * times.len() as f64));
        }
    }

    (edges, heard)
}

/// Adds up the servers' parts of each edge, which come with their open connections.
fn add_up(mut parts: Vec<(&EdgeSum, u64)>) -> EdgeSums<'_> {
    // Each server's edges are in order already, so this only merges them.
    parts.sort_by(|(one, _), (other, _)| (&one.from, &one.to).cmp(&(&other.from, &other.to)));

    let mut edges = EdgeSums::with_capacity(parts.len());
    for (edge, open) in parts {
        let key = (&edge.from, &edge.to);
        let sum = Sum {
            counts: edge.counts,
            open,
            last_call: edge.last_call,
            subsets: edge.subsets.clone(),
            ports: edge.ports.clone(),
            detected: edge.detected.clone(),
            ..Sum::default()
        };
        match edges.last_mut() {
            Some((last, known)) if *last == key => known.add(&sum),
            Some(_) | None => edges.push((key, sum)),
        }
    }
    edges
}

/// The seconds for which a service has reported to any server.
fn coverage(answers: &[Summary], service: &ServiceName) -> Coverage {
    let mut all = Coverage::default();
    answers.iter().filter_map(|answer| answer.coverage.get(service)).for_each(|more| all.include(more));
    all
}

/// The sum of the calls to each local service that is called or whose proxies report.
fn services<'a>(
    question: &Question,
    answers: &[Summary],
    called: &'a BTreeMap<Callee, Sum>,
    heard: &BTreeMap<&'a ServiceName, Heard>,
) -> BTreeMap<&'a ServiceName, Sum> {
    let query = &question.query;
    let local = called.iter().filter(|(to, _)| to.is_local());
    let mut services: BTreeMap<_, _> = local.map(|(to, sum)| (&to.service, sum.clone())).collect();

    if query.from.is_none() {
        for (name, _) in heard.iter().filter(|(_, heard)| heard.reporting > 0) {
            services.entry(*name).or_insert_with(|| Sum { coverage: coverage(answers, name), ..Sum::default() });
        }
    }

    let wanted = [&query.service, &query.to];
    services.retain(|name, _| query.may_read(name) && wanted.into_iter().flatten().all(|wanted| wanted == *name));
    services
}

/// The requests per second to a service in each step.
fn trend(question: &Question, trends: &[&Trends], sum: &Sum, service: &ServiceName) -> Vec<Option<f64>> {
    let trends: Vec<_> = trends.iter().filter_map(|by_service| by_service.get(service)).collect();

    let rate = |step: Range<i64>| {
        let requests = trends.iter().flat_map(|trend| trend.range(step.clone())).map(|(_, requests)| *requests);
        let requests = requests.fold(0, u64::saturating_add);
        // Rounded to three decimal places.
        ratio(requests, sum.coverage.within(step)).map(|rate| (rate * 1000.0).round() / 1000.0)
    };
    steps(question, sum.delay).map(rate).collect()
}

/// The services whose calls a history adds up.
pub(super) fn callers(question: &Question, answers: &[Summary]) -> BTreeSet<ServiceName> {
    let named = question.query.from.iter().filter(|from| question.query.may_read(from));
    answers.iter().flat_map(|answer| &answer.edges).map(|edge| &edge.from).chain(named).cloned().collect()
}

/// Adds up the histories of all servers and of other datacenters. A step that no report covers has no statistics.
pub(super) fn history(question: &Question, answers: Vec<History>, servers: ServersAsked) -> EdgeHistory {
    let mut coverage = Coverage::default();
    for answer in &answers {
        coverage.include(&answer.coverage);
    }
    let others = Outgoing::of_others(question);
    for edge in others.values().flat_map(|other| &other.edges) {
        coverage.include(&edge.sum.coverage);
    }

    let points = answers.iter().map(|answer| &answer.points).chain(others.values().flat_map(|other| &other.points));
    let point = |step: Range<i64>| {
        let mut counts = Counts::default();
        for more in points.clone().filter_map(|points| points.get(&step.start)) {
            counts += more;
        }
        let time = Timestamp::default().plus(Duration::from_secs(step.start.unsigned_abs()));
        let seconds = coverage.within(step);
        EdgePoint { time, stats: (seconds > 0).then(|| counts.figures(seconds, None)) }
    };

    let of_others = others.values().flat_map(|other| &other.edges).map(|edge| edge.sum.delay);
    let delay = answers.iter().map(|answer| answer.delay).chain(of_others).max().unwrap_or(0);
    let step = Duration::from_secs(question.step.unsigned_abs());
    EdgeHistory { step, servers, points: steps(question, delay).map(point).collect(), not_known: gaps(&others) }
}

/// The steps that an answer shows.
fn steps(question: &Question, delay: i64) -> impl Iterator<Item = Range<i64>> {
    let starts = (0..).map(|number| question.start + number * question.step);
    // With long intervals, a step is shown once all proxies have reported its end.
    let settled = SETTLED + if delay > 0 { delay + question.step - FINE.step } else { 0 };
    starts.take_while(move |start| start + settled <= question.now.seconds()).map(|start| start..start + question.step)
}
