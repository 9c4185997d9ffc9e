//! The result of a trial so far.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weft_calls::AllServers;
use weft_host::TRIAL_COUNTS;
use weft_mesh::call::{CallView, Caller};
use weft_model::acl::AccessLevel;
use weft_model::trial::Trial;
use weft_model::{ServiceName, rfc3339};
use weft_ordered::CollectOrdered as _;
use weft_policy::observed::{EdgeQuery, EdgeSummary, JudgedRequests, ObservedEdge, TrialPair};
use weft_policy::trial::{self, Coverage};
use weft_state::{State, StateView};

use super::budget::Budget;
use crate::access::{self, AclFilter};
use crate::call::Call;
use crate::error::ApiError;
use crate::wire::trial::{TrialPairRow, TrialReport, TrialResult};

/// The wait for the counts of a server is long, because a trial fails without them.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// How far back the connections to TCP ports count.
const PAST: Duration = Duration::from_secs(3600);

/// How long a connection may take to appear in the reports: two intervals of a proxy.
const REPORT_DELAY: Duration = Duration::from_secs(10);

/// The number of reasons that the answer for a trial lists which has not started.
const REASONS_MAX: usize = 10;

/// What all servers have received.
#[derive(Default)]
struct Observed {
    requests: BTreeMap<TrialPair, JudgedRequests>,
    connections: BTreeMap<TrialPair, JudgedRequests>,
    reporting: BTreeSet<(String, String)>,
    /// The reasons why calls may be missing.
    gaps: Vec<String>,
}

/// The report for a candidate that no trial can judge. Its ID is 0.
pub(super) fn not_started(mut reasons: Vec<String>) -> TrialReport {
    reasons.truncate(REASONS_MAX);
    let (until, result) = (rfc3339(weft_host::now()), TrialResult::Unknown.into());
    TrialReport { id: Some(0), until, result, reasons, ..TrialReport::default() }
}

/// The counts of the trial `id`, and whether they keep the budget. A trial with gaps never passes.
pub(super) async fn report(
    call: &Call,
    state: &State,
    id: u64,
    trial: &Trial,
    budget: &Budget,
) -> Result<TrialReport, ApiError> {
    let mut observed = Observed::default();
    observed.add_requests(&call.host.server()?.all, id).await;
    let coverage = {
        let view = StateView::new(state);
        trial::coverage(&call.calls(&view), trial)
    };
    if coverage.values().any(|service| service.has_tcp) {
        let summary = call.host.server()?.edges.summary(EdgeQuery { window: PAST, ..EdgeQuery::default() }).await;
        if summary.omitted > 0 || !summary.servers.unreported.is_empty() {
            observed.gaps.push("the reports about connections are incomplete".to_owned());
        }
        let view = StateView::new(state);
        let ports = TcpPorts::new(call.calls(&view), trial, &summary);
        if trial.default_policy.is_some() && coverage.values().any(|service| service.narrows_connections) {
            observed.gaps.extend(ports.silent_callers());
        }
        for (name, service) in coverage.iter().filter(|(_, service)| service.has_tcp) {
            observed.add_connections(&ports, name, service, budget);
        }
    }
    let Observed { requests, connections, reporting, mut gaps } = observed;
    let pairs = || {
        let of_tcp = connections.iter().map(|(pair, judged)| (pair, judged, "tcp"));
        requests.iter().map(|(pair, judged)| (pair, judged, "http")).chain(of_tcp)
    };
    let mut total = JudgedRequests::default();
    pairs().for_each(|(_, judged, _)| total.add(judged.clone()));
    let view = StateView::new(state);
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
        && in_mesh(&view)
            .into_iter()
            .any(|name| !trial.services.contains_key(name) && trial::depends_on_default(&view, name))
    {
        gaps.push("a service that is not in the trial depends on the default policy now".to_owned());
    }
    if trial::is_outdated(state, trial) {
        gaps.push("the policy of its services has changed during the trial".to_owned());
    }
    if total.requests < budget.requests_min {
        gaps.push(format!("{} calls were judged, and {} are needed", total.requests, budget.requests_min));
    }
    let (result, reasons) = match budget.excess(&total, pairs().map(|(_, judged, _)| judged)) {
        Some(excess) => (TrialResult::Exceeded, vec![excess]),
        None if gaps.is_empty() => (TrialResult::Passed, gaps),
        None => (TrialResult::Unknown, gaps),
    };
    let acl_filter = call.acl_filter(state)?;
    let changed = pairs().filter(|(_, judged, _)| judged.refused + judged.allowed > 0);
    let rows: Vec<_> = changed.map(|(pair, judged, protocol)| row(pair, judged, protocol, &acl_filter)).collect();
    Ok(TrialReport {
        id: Some(id),
        until: rfc3339(trial.until),
        services: trial.services.keys().cloned().collect(),
        proxies,
        reporting: reporting.len(),
        requests: total.requests,
        refused: total.refused,
        allowed: total.allowed,
        pairs: rows,
        result: result.into(),
        reasons,
    })
}

fn in_mesh<'a>(view: &'a StateView<'a>) -> BTreeSet<&'a ServiceName> {
    view.registered_services().filter_map(|one| one.mesh_destination()).collect_ordered()
}

/// As for refusals, the paths of requests need `service:write`.
fn row(pair: &TrialPair, judged: &JudgedRequests, protocol: &str, acl_filter: &AclFilter<'_>) -> TrialPairRow {
    let examples = judged.examples.iter().filter(|_| acl_filter.shows(&access::service(&pair.to, AccessLevel::Write)));
    let examples: Vec<_> = examples.map(|line| format!("{} {}", line.method, line.path)).collect();
    let (TrialPair { to, from, peer }, &JudgedRequests { requests, refused, allowed, .. }) = (pair.clone(), judged);
    TrialPairRow { from, peer, to, protocol: protocol.to_owned(), requests, refused, allowed, examples }
}

impl Observed {
    /// Adds the requests that the sidecars of HTTP services have judged.
    async fn add_requests(&mut self, all: &AllServers, id: u64) {
        let (answers, servers) = all.ask(TRIAL_COUNTS, &id, ANSWER_MAX).await.split();
        self.gaps.extend(servers.unreported.iter().map(|server| format!("the server {server} has not answered")));
        if answers.iter().any(|counts| counts.has_lost) {
            self.gaps.push("a server has restarted, or has had no room for all pairs".to_owned());
        }
        for counts in answers {
            self.reporting.extend(counts.reporting);
            counts.pairs.into_iter().for_each(|(pair, judged)| self.requests.entry(pair).or_default().add(judged));
        }
    }

    /// Adds the connections to the TCP ports of a service that the callers' proxies have reported. The reports do not tell
    /// ports apart, so a caller's upstreams tell which kind of port it calls.
    fn add_connections(&mut self, ports: &TcpPorts<'_>, name: &ServiceName, coverage: &Coverage, budget: &Budget) {
        let TcpPorts { view, trial, .. } = *ports;
        let Some(service) = trial.services.get(name) else { return };
        let guards = trial::guards(&ports.calls, trial, name);
        let decisions = |from| guards.each_ref().map(|guard| guard.allows_connections(&Caller::own(from)));
        let mut seen = BTreeSet::new();
        let edges = ports.edges.get(name).into_iter().flatten().copied();
        let (forwarded, direct): (Vec<_>, Vec<_>) = edges.partition(|edge| ports.mesh_gateways.contains(&edge.from));
        if coverage.narrows_connections && !forwarded.is_empty() && !view.datacenters().is_empty() {
            self.gaps.push(format!("a mesh gateway does not report whose connections it forwards to {name}"));
        }
        for edge in direct {
            let (from, [was_allowed, would_allow]) = (&edge.from, decisions(&edge.from));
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
            let (refused, allowed) = (count(was_allowed && !would_allow), count(!was_allowed && would_allow));
            let pair = TrialPair { to: name.clone(), from: Some(from.clone()), peer: None };
            let judged = JudgedRequests { requests, refused, allowed, examples: Vec::new() };
            self.connections.entry(pair).or_default().add(judged);
        }
        let is_unseen = seen.is_empty() && coverage.needs_calls;
        if is_unseen && !service.is_http && !service.keeps_intentions {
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
        self.gaps.extend(
            unsure.map(|from| format!("the proxies of {from} have not reported yet whether it connects to {name}")),
        );
    }
}

/// What the connections to TCP ports are judged with.
struct TcpPorts<'a> {
    view: &'a StateView<'a>,
    calls: CallView<'a>,
    trial: &'a Trial,
    /// The edges within this datacenter, by their destination.
    edges: BTreeMap<&'a ServiceName, Vec<&'a ObservedEdge>>,
    /// The number of each service's proxies that report.
    reporting: BTreeMap<&'a ServiceName, usize>,
    mesh_gateways: BTreeSet<ServiceName>,
}

impl<'a> TcpPorts<'a> {
    fn new(calls: CallView<'a>, trial: &'a Trial, summary: &'a EdgeSummary) -> Self {
        let view = calls.router.view;
        let mut edges = BTreeMap::<_, Vec<_>>::new();
        for edge in summary.edges.iter().filter(|edge| edge.datacenter.is_empty() && edge.peer.is_empty()) {
            edges.entry(&edge.to).or_default().push(edge);
        }
        let reporting = summary.services.iter().map(|service| (&service.name, service.reporting)).collect_ordered();
        let gateways = view.instances_of(weft_model::catalog::ServiceKind::MeshGateway);
        let mesh_gateways = gateways.iter().map(|gateway| gateway.service.value.name.clone()).collect_ordered();
        Self { view, calls, trial, edges, reporting, mesh_gateways }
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
        self.reporting.get(caller).is_some_and(|count| *count >= self.view.connect_instances(caller).len().max(1))
            && weft_host::now().since(self.trial.since) >= REPORT_DELAY
    }
}
