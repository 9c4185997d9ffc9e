//! The edges that one server keeps, and its answers about them. Without IO.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_mesh::ProxyId;
use weft_mesh::report_interval::{LONGEST_INTERVAL, USUAL_INTERVAL};
use weft_metrics::limits::{Limit, MeasureTable, Usage};
use weft_model::config_entry::canary::Version;
use weft_model::{Datacenter, ServiceName, Timestamp};
use weft_policy::observed::{EdgeQuery, PortProtocol};

use super::canaries::BeforeStep;
use super::counts::{Count, Counts};
use super::report::Callee;
use super::series::{COARSE, Coverage, FINE, Series, floor};

/// The number of edges that a server keeps, and of those of one caller, so that one token cannot fill the table.
pub(super) const EDGES_MAX: usize = 30_000;
pub(super) const CALLEES_MAX: usize = 1000;

/// The number of subsets that a server keeps for all edges, and for one edge, where the least recently called one makes room.
pub(super) const SUBSETS_MAX: usize = 5000;
pub(super) const EDGE_SUBSETS_MAX: usize = 8;

/// The number of ports of one edge, and of all edges, that have their own counts.
const EDGE_PORTS_MAX: usize = 16;
const PORTS_MAX: usize = 20_000;

/// The number of detected protocols of one edge, at all its ports.
const DETECTED_MAX: usize = 16;

/// The number of further edges that are counted as omitted.
const OMITTED_MAX: usize = 50_000;

/// After so many missed reports, a proxy does not count as reporting.
const MISSED_MAX: u32 = 3;

/// The number of points of a service's trend.
const TREND_POINTS: i64 = 30;

/// The edges of the last hour.
#[derive(Debug)]
pub(super) struct Table {
    started: Timestamp,
    callers: BTreeMap<ServiceName, Caller>,
    /// The callers of each service, in any cluster.
    called_by: BTreeMap<ServiceName, BTreeSet<ServiceName>>,
    /// The number of edges of all callers, and of their subsets and ports.
    edges: usize,
    subsets: usize,
    ports: usize,
    /// When each edge without room in the table was last reported, by its hash.
    omitted: HashMap<u64, i64>,
    /// The minute in which old entries were last removed.
    swept: i64,
}

#[derive(Debug, Default)]
struct Caller {
    /// The seconds for which a proxy of the service has reported.
    coverage: Coverage,
    /// The proxies, which name edges by their [`Edge::number`].
    proxies: BTreeMap<u64, Reporter<u64>>,
    /// The ID of each of these proxies, and the interval of its reports.
    ids: BTreeMap<u64, (ProxyId, Duration)>,
    edges: BTreeMap<Callee, Edge>,
    /// The number of the newest edge.
    last_number: u64,
}

#[derive(Debug, Default)]
struct Edge {
    /// Identifies the edge among those of its caller; 0 in subsets and ports.
    number: u64,
    fine: Series,
    coarse: Series,
    last_call: Option<Timestamp>,
    /// When the edge last had traffic or open connections.
    last_used: i64,
    /// When each protocol was last detected in its TCP connections.
    detected: BTreeMap<PortProtocol, i64>,
    /// The part of the calls that went to each subset.
    subsets: BTreeMap<String, Edge>,
    /// The same for each port, if the service has several. The default port has the empty name.
    ports: BTreeMap<String, Edge>,
}

/// The last report of a proxy. `E` identifies an edge.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Reporter<E> {
    pub(super) first_heard: Timestamp,
    pub(super) heard: Timestamp,
    /// Without another report, the proxy does not count as reporting after this time.
    pub(super) valid_until: Timestamp,
    /// The number of open connections, unless it is 0.
    pub(super) open: Vec<(E, u64)>,
    /// By how many seconds the regular interval of its reports is longer than the usual one.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) delay: i64,
}

impl<E> Reporter<E> {
    /// Whether the next report should have arrived, so that the proxy has probably stopped.
    pub(super) fn is_overdue(&self, now: Timestamp) -> bool {
        now.since(self.heard) > Duration::from_secs(self.delay.unsigned_abs()) + 2 * USUAL_INTERVAL
    }
}

/// A report of an authenticated proxy.
#[derive(Debug)]
pub(super) struct Calls {
    /// Identifies the proxy on all servers.
    pub(super) proxy: u64,
    pub(super) id: ProxyId,
    pub(super) caller: ServiceName,
    pub(super) interval: Duration,
    /// The time until the next report, if it is configured.
    pub(super) next: Option<Duration>,
    /// The counts of the interval, and the number of open connections at its end.
    pub(super) callees: BTreeMap<Callee, (Counts, u64)>,
    /// The part of these counts that belongs to each subset.
    pub(super) subsets: BTreeMap<(Callee, String), Counts>,
    /// The same for each port with calls or open connections.
    pub(super) ports: BTreeMap<(Callee, String), Counts>,
    pub(super) detected: Vec<(Callee, PortProtocol)>,
}

/// A question to each server. Times are those of the server that asks, in seconds since the Unix epoch.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Question {
    pub(super) query: EdgeQuery,
    pub(super) now: Timestamp,
    /// The beginning of the window.
    pub(super) start: i64,
    /// The length of the steps in the answer.
    pub(super) step: i64,
    /// The services whose reports decide about gaps in a history; empty: all.
    pub(super) callers: BTreeSet<ServiceName>,
    /// Selects only the edges to this other datacenter, whose services then have trends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) datacenter: Option<Datacenter>,
    /// Whether to include callers without a proxy. An older server would take their requests for a service's calls to itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) with_plain: bool,
}

/// The requests to each local service, by the beginning of the step.
pub(super) type Trends = BTreeMap<ServiceName, BTreeMap<i64, u64>>;

/// The sums of a server's edges in a window.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Summary {
    pub(super) started: Timestamp,
    pub(super) omitted: usize,
    /// The seconds of the window for which each service has reported.
    pub(super) coverage: BTreeMap<ServiceName, Coverage>,
    pub(super) edges: Vec<EdgeSum>,
    pub(super) trends: Trends,
    /// The proxies of each service, which name edges by their position in `edges`.
    pub(super) proxies: BTreeMap<ServiceName, BTreeMap<u64, Reporter<usize>>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct EdgeSum {
    pub(super) from: ServiceName,
    pub(super) to: Callee,
    pub(super) counts: Counts,
    pub(super) last_call: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) subsets: BTreeMap<String, Counts>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) ports: BTreeMap<String, Counts>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) detected: BTreeSet<PortProtocol>,
}

/// The sum of a server's edges for each step of a window.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct History {
    pub(super) coverage: Coverage,
    pub(super) points: BTreeMap<i64, Counts>,
    /// The longest [`Reporter::delay`] of the callers.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) delay: i64,
}

pub(super) const fn is_zero(seconds: &i64) -> bool {
    *seconds == 0
}

impl Question {
    /// A question with the shortest steps that are kept for the window.
    pub(super) fn new(query: EdgeQuery, now: Timestamp) -> Self {
        let step = if is_fine(&query) { FINE.step } else { COARSE.step };
        let start = floor(now.minus(query.window).seconds(), step);
        let with_plain = query.from.is_none();
        Self { query, now, start, step, callers: BTreeSet::new(), datacenter: None, with_plain }
    }

    /// A question with steps so long that a trend has about [`TREND_POINTS`].
    pub(super) fn with_trend(query: EdgeQuery, now: Timestamp) -> Self {
        let question = Self::new(query, now);
        let steps = (now.seconds() - question.start) / question.step;
        Self { step: question.step * ((steps + TREND_POINTS - 1) / TREND_POINTS).max(1), ..question }
    }

    /// The beginning of the step of the answer that contains `time`.
    fn step_of(&self, time: i64) -> i64 {
        self.start + floor(time - self.start, self.step.max(1))
    }

    fn selects(&self, from: &ServiceName, to: &Callee) -> bool {
        let query = &self.query;
        let is = |wanted: &Option<ServiceName>, name: &ServiceName| wanted.as_ref().is_none_or(|wanted| wanted == name);
        // The names of a peer's services mean nothing to ACL rules.
        (query.may_read(from) || to.peer.is_empty() && query.may_read(&to.service))
            && (is(&query.service, from) || is(&query.service, &to.service))
            && (self.with_plain || !to.is_plain)
            && is(&query.from, from)
            && is(&query.to, &to.service)
            && self.datacenter.as_ref().is_none_or(|wanted| *wanted == to.datacenter)
    }

    fn points<'a>(&self, edge: &'a Edge) -> impl Iterator<Item = (i64, Counts)> + use<'a> {
        (if is_fine(&self.query) { &edge.fine } else { &edge.coarse }).since(self.start)
    }

    /// The sum of each subset of an edge that has had traffic in the window.
    fn subsets(&self, edge: &Edge) -> BTreeMap<String, Counts> {
        let mut sums = BTreeMap::<_, Counts>::new();
        for (name, subset) in &edge.subsets {
            self.points(subset).for_each(|(_, point)| *sums.entry(name.clone()).or_default() += &point);
        }
        sums
    }

    /// The sum of each port of an edge that has had traffic or open connections in the window.
    fn ports(&self, edge: &Edge) -> BTreeMap<String, Counts> {
        let mut sums = BTreeMap::<_, Counts>::new();
        for (name, port) in edge.ports.iter().filter(|(_, port)| port.last_used >= self.start) {
            let sum = sums.entry(name.clone()).or_default();
            self.points(port).for_each(|(_, point)| *sum += &point);
        }
        sums
    }
}

impl Edge {
    fn add(&mut self, seconds: Range<i64>, counts: Counts, now: Timestamp) {
        self.fine.add(FINE, seconds.clone(), counts);
        self.coarse.add(COARSE, seconds, counts);
        self.last_used = now.seconds();
        self.last_call = (counts[Count::Calls] > 0).then_some(now).or(self.last_call);
    }

    /// The whole edge, or one of its subsets.
    fn part(&self, subset: Option<&str>) -> Option<&Self> {
        subset.map_or(Some(self), |subset| self.subsets.get(subset))
    }

    /// Finds or adds a subset. `all` is the number of subsets of the table.
    fn subset(&mut self, name: String, all: &mut usize) -> Option<&mut Self> {
        if !self.subsets.contains_key(&name) {
            if self.subsets.len() >= EDGE_SUBSETS_MAX {
                let oldest = self.subsets.iter().min_by_key(|(_, subset)| subset.last_used)?;
                // Subsets that are all in use must not replace each other with each report.
                let oldest = (oldest.1.last_used < self.last_used - COARSE.step).then(|| oldest.0.clone())?;
                self.subsets.remove(&oldest);
            } else if *all < SUBSETS_MAX {
                *all += 1;
            } else {
                return None;
            }
        }
        Some(self.subsets.entry(name).or_default())
    }
}

fn is_fine(query: &EdgeQuery) -> bool {
    query.window.as_secs() <= FINE.kept.unsigned_abs()
}

impl Table {
    pub(super) fn new(now: Timestamp) -> Self {
        Self {
            started: now,
            callers: BTreeMap::new(),
            called_by: BTreeMap::new(),
            edges: 0,
            subsets: 0,
            ports: 0,
            omitted: HashMap::new(),
            swept: 0,
        }
    }

    pub(super) const fn edges(&self) -> usize {
        self.edges
    }

    pub(super) fn usage(&mut self, now: Timestamp) -> Vec<Usage> {
        self.sweep(now.seconds());
        let mut all = vec![
            Limit::Edges.usage(self.edges, EDGES_MAX),
            Limit::EdgeSubsets.usage(self.subsets, SUBSETS_MAX),
            Limit::EdgePorts.usage(self.ports, PORTS_MAX),
        ];
        if let Some((name, caller)) = self.callers.iter().max_by_key(|(_, caller)| caller.edges.len()) {
            all.push(Limit::Edges.usage(caller.edges.len(), CALLEES_MAX).of(name));
        }
        all
    }

    /// Adds a report that has arrived now.
    pub(super) fn record(&mut self, calls: Calls, now: Timestamp) {
        self.sweep(now.seconds());
        let start = now.minus(calls.interval).seconds();
        let seconds = start..now.seconds().max(start + 1);
        let caller = self.callers.entry(calls.caller.clone()).or_default();
        caller.coverage.add(seconds.clone());

        let mut open_by_callee = Vec::new();
        for (callee, (counts, open)) in calls.callees {
            if counts.is_empty() && open == 0 {
                continue;
            }
            if !caller.edges.contains_key(&callee) {
                if self.edges >= EDGES_MAX || caller.edges.len() >= CALLEES_MAX {
                    omit(&mut self.omitted, (&calls.caller, &callee), now);
                    continue;
                }
                self.edges += 1;
                caller.last_number += 1;
                self.called_by.entry(callee.service.clone()).or_default().insert(calls.caller.clone());
                self.omitted.remove(&hash((&calls.caller, &callee)));
            }

            let number = caller.last_number;
            let edge = caller.edges.entry(callee).or_insert_with(|| Edge { number, ..Edge::default() });
            edge.add(seconds.clone(), counts, now);
            if open > 0 {
                open_by_callee.push((edge.number, open));
            }
        }

        for ((callee, name), counts) in calls.subsets.into_iter().filter(|(_, counts)| !counts.is_empty()) {
            if let Some(subset) = caller.edges.get_mut(&callee).and_then(|edge| edge.subset(name, &mut self.subsets)) {
                subset.add(seconds.clone(), counts, now);
            }
        }

        for ((callee, name), counts) in calls.ports {
            let Some(Edge { ports, .. }) = caller.edges.get_mut(&callee) else { continue };
            if !ports.contains_key(&name) {
                if ports.len() >= EDGE_PORTS_MAX || self.ports >= PORTS_MAX {
                    continue;
                }
                self.ports += 1;
            }
            ports.entry(name).or_default().add(seconds.clone(), counts, now);
        }

        for (callee, protocol) in calls.detected {
            let Some(Edge { detected, .. }) = caller.edges.get_mut(&callee) else { continue };
            detected.retain(|_, last| *last >= COARSE.oldest(now.seconds()));
            if detected.len() < DETECTED_MAX || detected.contains_key(&protocol) {
                detected.insert(protocol, now.seconds());
            }
        }

        let valid_until = now.plus(calls.interval.max(calls.next.unwrap_or(Duration::from_secs(1))) * MISSED_MAX);
        let first_heard = caller.proxies.get(&calls.proxy).map_or(now, |known| known.first_heard);
        let former = caller.ids.insert(calls.proxy, (calls.id, calls.interval));
        // One long interval only shows that reports have failed. So does an interval that no setting can give.
        let observed = former.map_or(calls.interval, |(_, former)| former.min(calls.interval));
        let regular = observed.max(calls.next.unwrap_or_default()).min(LONGEST_INTERVAL);
        let delay = regular.saturating_sub(USUAL_INTERVAL).as_secs().cast_signed();
        caller
            .proxies
            .insert(calls.proxy, Reporter { first_heard, heard: now, valid_until, open: open_by_callee, delay });
    }

    /// Removes the edges and proxies that have been silent for an hour, once a minute.
    fn sweep(&mut self, now: i64) {
        let oldest = COARSE.oldest(now);
        if std::mem::replace(&mut self.swept, oldest) == oldest {
            return;
        }
        self.omitted.retain(|_, last| *last >= oldest);
        self.callers.retain(|_, caller| {
            caller.edges.retain(|_, edge| edge.last_used >= oldest);
            for edge in caller.edges.values_mut() {
                edge.subsets.retain(|_, subset| subset.last_used >= oldest);
                edge.ports.retain(|_, port| port.last_used >= oldest);
            }
            caller.proxies.retain(|_, proxy| proxy.heard.seconds() >= oldest);
            caller.ids.retain(|proxy, _| caller.proxies.contains_key(proxy));
            !caller.proxies.is_empty()
        });
        self.called_by.retain(|to, callers| {
            let has_edge = |caller: &Caller| caller.edges.keys().any(|callee| callee.service == *to);
            callers.retain(|name| self.callers.get(name).is_some_and(has_edge));
            !callers.is_empty()
        });

        let edges = self.callers.values().flat_map(|caller| caller.edges.values());
        self.edges = edges.clone().count();
        self.subsets = edges.clone().map(|edge| edge.subsets.len()).sum();
        self.ports = edges.map(|edge| edge.ports.len()).sum();
    }

    /// What is known about the versions of a canary when a step begins.
    pub(super) fn before_step(&self, [old, new]: &[Version; 2], now: Timestamp) -> BeforeStep {
        let mut known = BeforeStep::default();
        let names = [old, new].into_iter().filter_map(|version| self.called_by.get(&version.service)).flatten();
        let names: BTreeSet<_> = names.collect();
        for caller in names.into_iter().filter_map(|name| self.callers.get(name)) {
            let edges =
                caller.edges.iter().filter(|(to, _)| to.service == new.service && to.peer.is_empty() && !to.is_plain);
            let last_calls = edges.filter_map(|(_, edge)| edge.part(new.subset.as_deref())?.last_call);
            known.last_call = known.last_call.max(last_calls.max());

            let is_version = |to: &Callee| {
                to.peer.is_empty() && !to.is_plain && [old, new].iter().any(|version| version.service == to.service)
            };
            let numbers: BTreeSet<u64> =
                caller.edges.iter().filter(|(to, _)| is_version(to)).map(|(_, edge)| edge.number).collect();
            for (proxy, report) in &caller.proxies {
                if report.valid_until >= now && report.open.iter().any(|(number, _)| numbers.contains(number)) {
                    known.connected.extend(caller.ids.get(proxy).cloned());
                }
            }
        }
        known
    }

    /// Sums up the edges that the question selects, as far as proxies have reported them to this server.
    pub(super) fn summary(&mut self, question: &Question) -> Summary {
        self.sweep(question.now.seconds());
        let mut summary = Summary { started: self.started, omitted: self.omitted.len(), ..Summary::default() };
        let mut trends = HashMap::<&ServiceName, BTreeMap<i64, u64>>::new();

        for (from, caller) in &self.callers {
            if question.query.only_detected && caller.edges.values().all(|edge| edge.detected.is_empty()) {
                continue;
            }

            summary.coverage.insert(from.clone(), caller.coverage.since(question.start));
            let mut positions = BTreeMap::new();
            for (to, edge) in caller.edges.iter().filter(|(to, _)| question.selects(from, to)) {
                let has_trend = to.is_local() || question.datacenter.is_some();
                let mut trend = has_trend.then(|| trends.entry(&to.service).or_default());
                let mut counts = Counts::default();
                for (time, point) in question.points(edge) {
                    counts += &point;
                    if let Some(trend) = &mut trend {
                        let requests = trend.entry(question.step_of(time)).or_default();
                        *requests = requests.saturating_add(point[Count::Requests]);
                    }
                }

                let detected = edge.detected.iter().filter(|(_, last)| **last >= question.start);
                let detected = detected.map(|(protocol, _)| protocol.clone()).collect();
                positions.insert(edge.number, summary.edges.len());
                let last_call = edge.last_call;
                let subsets = question.subsets(edge);
                summary.edges.push(EdgeSum {
                    from: from.clone(),
                    to: to.clone(),
                    counts,
                    last_call,
                    subsets,
                    ports: question.ports(edge),
                    detected,
                });
            }

            // The summary refers to the edges of a proxy's open connections by their position in `summary.edges`.
            let proxies = caller.proxies.iter().map(|(id, proxy)| {
                let mut open = Vec::with_capacity(proxy.open.len().min(positions.len()));
                open.extend(proxy.open.iter().filter_map(|(number, count)| Some((*positions.get(number)?, *count))));
                let Reporter { first_heard, heard, valid_until, delay, .. } = *proxy;
                (*id, Reporter { first_heard, heard, valid_until, open, delay })
            });
            summary.proxies.insert(from.clone(), proxies.collect());
        }

        summary.trends = trends.into_iter().map(|(name, trend)| (name.clone(), trend)).collect();
        summary
    }

    /// The memory of the counts of all edges.
    #[cfg(test)]
    pub(super) fn series_bytes(&self) -> usize {
        let edges = self.callers.values().flat_map(|caller| caller.edges.values());
        edges.map(|edge| edge.fine.bytes() + edge.coarse.bytes()).sum()
    }

    /// The counts of the selected edges in each step, and the longest delay with which their callers report.
    pub(super) fn history(&self, question: &Question) -> History {
        let mut history = History::default();
        for (from, caller) in &self.callers {
            if question.callers.is_empty() || question.callers.contains(from) {
                history.coverage.include(&caller.coverage);
            }

            let edges = caller.edges.iter().filter(|(to, _)| question.selects(from, to));
            let mut edges = edges.filter_map(|(_, edge)| edge.part(question.query.subset.as_deref())).peekable();
            if edges.peek().is_some() {
                let running = caller.proxies.values().filter(|proxy| !proxy.is_overdue(question.now));
                history.delay = running.map(|proxy| proxy.delay).fold(history.delay, i64::max);
            }

            for (time, point) in edges.flat_map(|edge| question.points(edge)) {
                *history.points.entry(time).or_default() += &point;
            }
        }
        history
    }
}

fn omit(omitted: &mut HashMap<u64, i64>, edge: (&ServiceName, &Callee), now: Timestamp) {
    let edge = hash(edge);
    if omitted.len() < OMITTED_MAX || omitted.contains_key(&edge) {
        omitted.insert(edge, now.seconds());
    }
}

fn hash(edge: (&ServiceName, &Callee)) -> u64 {
    let mut hasher = DefaultHasher::new();
    edge.hash(&mut hasher);
    hasher.finish()
}

impl MeasureTable for Table {
    fn measure(&mut self) -> Vec<Usage> {
        self.usage(weft_host::now())
    }
}
