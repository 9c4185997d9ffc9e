//! Judges the calls that a trial has seen.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weft_calls::ServersAsked;
use weft_mesh::call::{CallView, Caller};
use weft_model::trial::Trial;
use weft_model::{ServiceName, Timestamp};
use weft_state::StateView;

use super::{Budget, Coverage};
use crate::observed::{
    EdgeSummary, JudgedRequests, ObservedEdge, ObservedService, OutsideCalls, TrialCounts, TrialPair,
};
use crate::trial;

/// How long a connection may take to appear in the reports: two intervals of a proxy.
const REPORT_DELAY: Duration = Duration::from_secs(10);

/// How long an open connection without TLS may take to be reported again.
pub const PLAIN_REPORT_DELAY: Duration = Duration::from_secs(65);

/// What the servers have told about the calls of a trial.
pub struct Reports {
    /// The requests that the sidecars of HTTP services have judged.
    pub counts: (Vec<TrialCounts>, ServersAsked),
    /// The connections of the last hour, if a service of the trial has a TCP port.
    pub edges: Option<EdgeSummary>,
    /// The connections of the last hour to hosts outside the mesh, if the trial changes their rules.
    pub outside: Option<(Vec<OutsideCalls>, ServersAsked)>,
    pub now: Timestamp,
}

/// The result of a trial so far. It passes without an excess and without gaps.
pub struct Judgement {
    /// The calls of each pair, with `http` or `tcp`.
    pub pairs: Vec<(TrialPair, JudgedRequests, &'static str)>,
    pub total: JudgedRequests,
    pub proxies: usize,
    pub reporting: usize,
    /// Why the calls exceed the budget.
    pub excess: Option<String>,
    /// The reasons why calls may be missing.
    pub gaps: Vec<String>,
    /// Whether reports are missing while proxies have been registered during the trial, so that waiting may close the gaps.
    pub awaits_new_proxies: bool,
}

/// What all servers have received.
#[derive(Default)]
struct Observed {
    requests: BTreeMap<TrialPair, JudgedRequests>,
    connections: BTreeMap<TrialPair, JudgedRequests>,
    reporting: BTreeSet<(String, String)>,
    reporting_plain: BTreeSet<(String, String)>,
    /// Whether a TCP service has no connections, which the budget accepts.
    has_idle_service: bool,
    /// Whether a caller has not reported its connections.
    has_silent_caller: bool,
    /// The reasons why calls may be missing.
    gaps: Vec<String>,
}

/// Judges the reports about a trial with this [coverage](trial::coverage).
#[must_use]
pub fn judge(
    calls: &CallView<'_>,
    (trial, coverage): (&Trial, &BTreeMap<ServiceName, Coverage>),
    budget: &Budget,
    reports: Reports,
) -> Judgement {
    let view = calls.router.view;
    let mut observed = Observed::default();
    observed.add_requests(reports.counts);
    if let Some(summary) = &reports.edges {
        if summary.omitted > 0 || !summary.servers.unreported.is_empty() {
            observed.gaps.push("the reports about connections are incomplete".to_owned());
        }
        let ports = TcpPorts::new(calls, trial, summary, reports.now);
        for (name, service) in coverage.iter().filter(|(_, service)| service.has_tcp) {
            observed.add_connections(&ports, name, service, budget);
        }
        let narrows = coverage.values().any(|service| service.narrows_connections);
        if observed.has_idle_service || (trial.default_policy.is_some() && narrows) {
            observed.add_silent(ports.silent_callers());
        }
    }
    if let Some((answers, servers)) = &reports.outside {
        let (pairs, gaps) = super::outside::judge(view, (trial, calls.default_policy()), answers, reports.now);
        observed.connections.extend(pairs);
        observed.gaps.extend(gaps);
        observed
            .gaps
            .extend(servers.unreported.iter().map(|server| format!("the server {server} has not named its hosts")));
    }
    let Observed { requests, connections, reporting, reporting_plain, mut gaps, has_silent_caller, .. } = observed;
    let permissive: usize = trial.strict_services().map(|name| trial::sidecars(view, name)).sum();
    if reporting_plain.len() < permissive {
        gaps.push(format!("only {} of {permissive} proxies report their callers without TLS", reporting_plain.len()));
    }
    let has_joined = |name: &ServiceName| {
        let is_new = view.connect_instances(name).iter().all(|one| one.service.create_index > trial.based_on);
        is_new && weft_mesh::plan::is_permissive(view, name)
    };
    if permissive > 0 && in_mesh(view).into_iter().any(|name| !trial.services.contains_key(name) && has_joined(name)) {
        gaps.push("a permissive service has joined the mesh during the trial".to_owned());
    }
    if permissive > 0 && reports.now.since(trial.since) < PLAIN_REPORT_DELAY {
        gaps.push(format!("it takes {PLAIN_REPORT_DELAY:?} to see all open connections without TLS"));
    }
    let pairs = || {
        let of_tcp = connections.iter().map(|(pair, judged)| (pair, judged, "tcp"));
        requests.iter().map(|(pair, judged)| (pair, judged, "http")).chain(of_tcp)
    };
    let mut total = JudgedRequests::default();
    pairs().for_each(|(_, judged, _)| total.add(judged.clone()));
    let proxies: usize = trial.http_services().map(|name| view.connect_instances(name).len()).sum();
    if reporting.len() < proxies {
        gaps.push(format!("only {} of {proxies} proxies report their requests", reporting.len()));
    }
    let is_unseen = |name: &&ServiceName| {
        let narrows = coverage.get(*name).is_some_and(|service| service.narrows_requests && service.needs_calls);
        narrows && budget.requests_min > 0 && !requests.keys().any(|pair| pair.to == **name)
    };
    gaps.extend(trial.http_services().filter(is_unseen).map(|name| format!("no request to {name} was judged")));
    if trial.default_policy.is_some()
        && in_mesh(view)
            .into_iter()
            .any(|name| !trial.services.contains_key(name) && trial::depends_on_default(view, name))
    {
        gaps.push("a service that is not in the trial depends on the default policy now".to_owned());
    }
    if trial::is_outdated(view.state(), trial) {
        gaps.push("the policy of its services has changed during the trial".to_owned());
    }
    if total.requests < budget.requests_min {
        gaps.push(format!("{} calls were judged, and {} are needed", total.requests, budget.requests_min));
    }
    let excess = budget.excess(&total, pairs().map(|(_, judged, _)| judged));
    let pairs = pairs().map(|(pair, judged, protocol)| (pair.clone(), judged.clone(), protocol)).collect();
    let lacks_reports = has_silent_caller || reporting_plain.len() < permissive || reporting.len() < proxies;
    let is_new = |name| view.connect_instances(name).iter().any(|one| one.service.create_index > trial.based_on);
    let awaits_new_proxies = lacks_reports && in_mesh(view).into_iter().any(is_new);
    Judgement { pairs, total, proxies, reporting: reporting.len(), excess, gaps, awaits_new_proxies }
}

fn in_mesh<'a>(view: &'a StateView<'a>) -> BTreeSet<&'a ServiceName> {
    view.registered_services().filter_map(|one| one.mesh_destination()).collect()
}

impl Observed {
    fn add_silent(&mut self, gaps: impl Iterator<Item = String>) {
        let count = self.gaps.len();
        self.gaps.extend(gaps);
        self.has_silent_caller |= self.gaps.len() > count;
    }

    fn add_requests(&mut self, (answers, servers): (Vec<TrialCounts>, ServersAsked)) {
        self.gaps.extend(servers.unreported.iter().map(|server| format!("the server {server} has not answered")));
        if answers.iter().any(|counts| counts.has_lost) {
            self.gaps.push("a server has restarted, or has had no room for all pairs".to_owned());
        }
        for counts in answers {
            self.reporting.extend(counts.reporting);
            self.reporting_plain.extend(counts.reporting_plain);
            for (to, requests) in counts.plain_connections {
                self.gaps.push(format!("the calls in the connections without TLS to {to} cannot be counted"));
                let judged = JudgedRequests { requests, refused: requests, ..JudgedRequests::default() };
                self.connections.entry(TrialPair { to, from: None, peer: None }).or_default().add(judged);
            }
            counts.pairs.into_iter().for_each(|(pair, judged)| self.requests.entry(pair).or_default().add(judged));
        }
    }

    /// Adds the connections to the TCP ports of a service that the callers' proxies have reported. The reports do not tell
    /// ports apart, so a caller's upstreams tell which kind of port it calls.
    fn add_connections(&mut self, ports: &TcpPorts<'_, '_>, name: &ServiceName, coverage: &Coverage, budget: &Budget) {
        let TcpPorts { view, trial, .. } = *ports;
        let Some(service) = trial.services.get(name) else { return };
        let guards = trial::guards(ports.calls, trial, name);
        let decisions = |from| guards.each_ref().map(|guard| guard.allows_connections(&Caller::own(from)));
        let mut seen = BTreeSet::new();
        let edges = ports.edges.get(name).into_iter().flatten().copied();
        let (forwarded, direct): (Vec<_>, Vec<_>) = edges.partition(|edge| ports.mesh_gateways.contains(&edge.from));
        if coverage.narrows_connections && !forwarded.is_empty() && !view.datacenters().is_empty() {
            self.gaps.push(format!("a mesh gateway does not report whose connections it forwards to {name}"));
        }
        for edge in direct {
            let from = &edge.from;
            let [was_allowed, would_allow] = decisions(&edge.from);
            let uses_http = service.is_http && (edge.figures.requests > 0 || coverage.http_callers.contains(from));
            if uses_http && !coverage.tcp_callers.contains(from) && !trial::is_transparent(view, from) {
                continue;
            }
            seen.insert(from);
            if uses_http {
                let gap =
                    || format!("the connections of {from} to TCP ports of {name} cannot be told from its requests");
                self.gaps.extend((was_allowed && !would_allow).then(gap));
                continue;
            }
            let requests = edge.figures.connections_opened.max(edge.figures.connections.unwrap_or(0));
            let count = |applies: bool| if applies { requests } else { 0 };
            let refused = count(was_allowed && !would_allow);
            let allowed = count(!was_allowed && would_allow);
            let pair = TrialPair { to: name.clone(), from: Some(from.clone()), peer: None };
            let judged = JudgedRequests { requests, refused, allowed, examples: Vec::new() };
            self.connections.entry(pair).or_default().add(judged);
        }
        let is_unseen = seen.is_empty() && coverage.needs_calls;
        let is_idle = is_unseen && !service.is_http && !service.keeps_intentions;
        self.has_idle_service |= is_idle && budget.requests_min == 0;
        if is_idle && budget.requests_min > 0 {
            self.gaps.push(format!("no proxy has reported a connection to the TCP service {name}"));
        } else if is_unseen && coverage.narrows_connections && budget.requests_min > 0 {
            self.gaps.push(format!("no proxy has reported a connection to a TCP port of {name}"));
        }
        if coverage.changes_peers {
            self.gaps.push(format!("peers do not report their connections to TCP ports of {name}"));
        }
        let silent =
            coverage.tcp_callers.iter().filter(|from| !seen.contains(from) && decisions(from) == [true, false]);
        let unsure = silent.filter(|from| !ports.has_reported(from));
        self.add_silent(
            unsure.map(|from| format!("the proxies of {from} have not reported yet whether it connects to {name}")),
        );
    }
}

/// What the connections to TCP ports are judged with.
struct TcpPorts<'a, 'b> {
    view: &'b StateView<'b>,
    now: Timestamp,
    calls: &'a CallView<'b>,
    trial: &'a Trial,
    /// The edges within this datacenter, by their destination.
    edges: BTreeMap<&'a ServiceName, Vec<&'a ObservedEdge>>,
    reporting: BTreeMap<&'a ServiceName, &'a ObservedService>,
    mesh_gateways: BTreeSet<ServiceName>,
}

impl<'a, 'b> TcpPorts<'a, 'b> {
    fn new(calls: &'a CallView<'b>, trial: &'a Trial, summary: &'a EdgeSummary, now: Timestamp) -> Self {
        let view = calls.router.view;
        let mut edges = BTreeMap::<_, Vec<_>>::new();
        for edge in summary.edges.iter().filter(|edge| edge.datacenter.is_empty() && edge.peer.is_empty()) {
            edges.entry(&edge.to).or_default().push(edge);
        }
        let reporting = summary.services.iter().map(|service| (&service.name, service)).collect();
        let gateways = view.instances_of(weft_model::catalog::ServiceKind::MeshGateway);
        let mesh_gateways = gateways.iter().map(|gateway| gateway.service.value.name.clone()).collect();
        Self { view, now, calls, trial, edges, reporting, mesh_gateways }
    }

    /// A gap for each service that can connect to any other one without an upstream, and has not reported its connections.
    fn silent_callers(&self) -> impl Iterator<Item = String> {
        let is_native = |name| self.view.connect_instances(name).iter().any(|one| one.service.value.native);
        let callers = in_mesh(self.view)
            .into_iter()
            .filter(move |name| trial::is_transparent(self.view, name) || is_native(name));
        callers
            .filter(|name| !self.has_reported(name))
            .map(|name| format!("not all instances of {name} have reported their connections"))
    }

    /// Whether the reports of all proxies of a caller cover the beginning of the trial.
    fn has_reported(&self, caller: &ServiceName) -> bool {
        let covers = |own: &&ObservedService| {
            own.reporting >= self.view.connect_instances(caller).len().max(1)
                && own.reported_until > Some(self.trial.since)
        };
        self.reporting.get(caller).is_some_and(covers) && self.now.since(self.trial.since) >= REPORT_DELAY
    }
}
