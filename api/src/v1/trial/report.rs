//! The result of a trial so far.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use weft_mesh::{authz, trial};
use weft_model::ServiceName;
use weft_model::acl::AccessLevel;
use weft_model::trial::Trial;
use weft_state::{State, StateView};

use super::budget::Budget;
use crate::access::{self, AclFilter};
use crate::call::Call;
use crate::error::ApiError;
use crate::host::{EdgeQuery, JudgedRequests, TrialPair};
use crate::wire::rfc3339;

/// How far back the connections to TCP services count.
const PAST: Duration = Duration::from_secs(3600);

/// What all servers have received.
#[derive(Default)]
struct Observed {
    pairs: BTreeMap<TrialPair, JudgedRequests>,
    reporting: BTreeSet<(String, String)>,
    /// The reasons why calls may be missing.
    gaps: Vec<String>,
}

/// The counts of the trial `id`, and whether they keep the budget. A trial with gaps never passes.
pub(super) async fn report(
    call: &Call,
    state: &State,
    id: u64,
    trial: &Trial,
    budget: &Budget,
) -> Result<Value, ApiError> {
    let mut observed = Observed::default();
    observed.add_requests(call, id).await;
    if trial.services.values().any(|service| !service.is_http) {
        observed.add_connections(call, state, trial).await;
    }
    let Observed { pairs, reporting, mut gaps } = observed;
    let mut total = JudgedRequests::default();
    pairs.values().for_each(|judged| total.add(judged.clone()));
    let view = StateView::new(state);
    let proxies: usize = trial.http_services().map(|name| view.connect_instances(name).len()).sum();
    if reporting.len() < proxies {
        gaps.push(format!("only {} of {proxies} proxies report their requests", reporting.len()));
    }
    let is_unseen = |name: &ServiceName| !pairs.keys().any(|pair| pair.to == *name);
    let unseen = trial.services.iter().filter(|(name, service)| !service.is_http && is_unseen(name));
    gaps.extend(unseen.map(|(name, _)| format!("no proxy has reported a connection to the TCP service {name}")));
    if trial::is_outdated(state, trial) {
        gaps.push("the policy of its services has changed during the trial".to_owned());
    }
    if total.requests < budget.requests_min {
        gaps.push(format!("{} calls were judged, and {} are needed", total.requests, budget.requests_min));
    }
    let (result, reasons) = match budget.excess(&total, pairs.values()) {
        Some(excess) => ("exceeded", vec![excess]),
        None if gaps.is_empty() => ("passed", gaps),
        None => ("unknown", gaps),
    };
    let acl_filter = call.acl_filter(state)?;
    let changed = pairs.iter().filter(|(_, judged)| judged.refused + judged.allowed > 0);
    let rows: Vec<_> = changed.map(|(pair, judged)| row(pair, judged, trial, &acl_filter)).collect();
    Ok(json!({
        "ID": id, "Until": rfc3339(trial.until), "Services": Vec::from_iter(trial.services.keys()),
        "Proxies": proxies, "Reporting": reporting.len(),
        "Requests": total.requests, "Refused": total.refused, "Allowed": total.allowed, "Pairs": rows,
        "Result": result, "Reasons": reasons,
    }))
}

/// As for refusals, the paths of requests need `service:write`.
fn row(pair: &TrialPair, judged: &JudgedRequests, trial: &Trial, acl_filter: &AclFilter<'_>) -> Value {
    let examples = judged.examples.iter().filter(|_| acl_filter.shows(&access::service(&pair.to, AccessLevel::Write)));
    let examples: Vec<_> = examples.map(|line| format!("{} {}", line.method, line.path)).collect();
    let is_http = trial.services.get(&pair.to).is_some_and(|service| service.is_http);
    json!({
        "From": pair.from, "Peer": pair.peer, "To": pair.to, "Protocol": if is_http { "http" } else { "tcp" },
        "Requests": judged.requests, "Refused": judged.refused, "Allowed": judged.allowed, "Examples": examples,
    })
}

impl Observed {
    /// Adds the requests that the sidecars of HTTP services have judged.
    async fn add_requests(&mut self, call: &Call, id: u64) {
        let (answers, servers) = call.host.access_logs.trial(id).await;
        self.gaps.extend(servers.unreported.iter().map(|server| format!("the server {server} has not answered")));
        if answers.iter().any(|counts| counts.has_lost) {
            self.gaps.push("a server has restarted, or has had no room for all pairs".to_owned());
        }
        for counts in answers {
            self.reporting.extend(counts.reporting);
            counts.pairs.into_iter().for_each(|(pair, judged)| self.pairs.entry(pair).or_default().add(judged));
        }
    }

    /// Adds the connections to TCP services that the callers' proxies have reported.
    async fn add_connections(&mut self, call: &Call, state: &State, trial: &Trial) {
        let summary = call.host.edges.summary(EdgeQuery { window: PAST, ..EdgeQuery::default() }).await;
        if summary.omitted > 0 || !summary.servers.unreported.is_empty() {
            self.gaps.push("the reports about connections are incomplete".to_owned());
        }
        let view = StateView::new(state);
        let default = call.host.mesh.default_policy(&view);
        for edge in summary.edges.into_iter().filter(|edge| edge.datacenter.is_empty() && edge.peer.is_empty()) {
            let Some(service) = trial.services.get(&edge.to).filter(|service| !service.is_http) else { continue };
            let requests = edge.figures.connections_opened.max(edge.figures.connections.unwrap_or(0));
            let was_allowed = authz::check(&view, &edge.from, &edge.to, default);
            let would_allow = trial::would_connect(&edge.from, service, default);
            let count = |applies: bool| if applies { requests } else { 0 };
            let (refused, allowed) = (count(was_allowed && !would_allow), count(!was_allowed && would_allow));
            let pair = TrialPair { to: edge.to, from: Some(edge.from), peer: None };
            self.pairs.entry(pair).or_default().add(JudgedRequests {
                requests,
                refused,
                allowed,
                examples: Vec::new(),
            });
        }
    }
}
