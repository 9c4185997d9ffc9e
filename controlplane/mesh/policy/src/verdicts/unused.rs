//! Which intentions allow calls that nobody makes. Where calls may be missing from the statistics, that is not known.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_model::acl::AccessLevel::Read;
use weft_model::acl::{Permission, permission};
use weft_model::config_entry::{Kind, ServiceIntentions};
use weft_model::intention::{Action, Rule};
use weft_model::names::namespace;
use weft_model::remembered::{Counterpart, EdgeKind, LAG_MAX};
use weft_model::{ServiceName, Timestamp, rfc3339};
use weft_state::StateView;

use crate::observed::{EdgeQuery, EdgeSummary, TrafficStats};
use crate::remembered::Remembered;

/// Whether the statistics show any traffic. A call that has failed counts too.
pub fn is_used(stats: &TrafficStats) -> bool {
    let TrafficStats { requests, errors, connections, connections_opened, bytes_sent, bytes_received, .. } = *stats;
    [requests, errors, connections.unwrap_or(0), connections_opened, bytes_sent, bytes_received] != [0; 6]
}

/// Why a summary of edges may lack calls, so that no intention is known to be unused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IncompleteSummary {
    #[error("the request selects some of the calls")]
    Filtered,
    #[error("the calls from other datacenters are not counted")]
    OtherDatacenters,
    #[error("a server did not answer")]
    SilentServer,
    #[error("a server has no room for all pairs of services")]
    OmittedPairs,
    #[error("a server has started within the window")]
    RestartedServer,
    #[error("some edges are not remembered")]
    UnrememberedEdges,
    #[error("the servers have observed calls for less than the window, or for less than an hour without one")]
    ShortPeriod,
}

/// Lists the intentions that allow calls between two services, but had no traffic in `summary`, the answer to `query`.
/// It leaves out wildcards, callers at peers, callers that have not reported for the whole window, and services that
/// the token may not read.
///
/// # Errors
/// The reason why the summary may lack calls.
pub fn intentions(
    view: &StateView<'_>,
    query: &EdgeQuery,
    summary: &EdgeSummary,
    now: Timestamp,
    allows: &dyn Fn(&Permission) -> bool,
) -> Result<Vec<UnusedRow>, IncompleteSummary> {
    check_complete(view, query, summary, now)?;

    let is_before_window = |time: Timestamp| now.since(time) >= query.window;
    let reporting = summary.services.iter().filter_map(|service| Some((&service.name, service.reporting_since?)));
    let reporting: BTreeMap<_, _> = reporting.filter(|(_, since)| is_before_window(*since)).collect();

    let mut used = BTreeSet::new();
    let mut last_calls = BTreeMap::new();
    for edge in &summary.edges {
        let last_call: &mut Option<Timestamp> = last_calls.entry((&edge.from, &edge.to)).or_default();
        *last_call = edge.last_call.max(*last_call);
        if is_used(&edge.stats) || edge.last_call.is_some_and(|at| !is_before_window(at)) {
            used.insert((&edge.from, &edge.to));
        }
    }

    Ok(list(view, &Usage { reporting, used, last_calls }, allows))
}

/// Like [`intentions`], from all remembered edges. Without a `window`, each caller is judged for as long as it has
/// reported, which must be an hour at least.
///
/// # Errors
/// The reason why calls may be missing.
pub fn by_memory(
    view: &StateView<'_>,
    remembered: &Remembered,
    window: Option<Duration>,
    now: Timestamp,
    allows: &dyn Fn(&Permission) -> bool,
) -> Result<Vec<UnusedRow>, IncompleteSummary> {
    let covers_window = |since: Timestamp| now.since(since) >= window.unwrap_or(LAG_MAX);
    if view.datacenters().values().any(|other| !other.is_member()) {
        return Err(IncompleteSummary::OtherDatacenters);
    }
    if !remembered.period.not_known.is_empty() {
        return Err(IncompleteSummary::UnrememberedEdges);
    }
    if !remembered.period.since.is_some_and(covers_window) {
        return Err(IncompleteSummary::ShortPeriod);
    }

    let reporting = remembered.reporting.iter().map(|(service, since)| (service, *since));
    let mut usage =
        Usage { reporting: reporting.filter(|(_, since)| covers_window(*since)).collect(), ..Usage::default() };
    for edge in &remembered.edges {
        let last = edge.seen.span.last;
        let is_in_window = window.is_none_or(|window| now.since(last) < window + LAG_MAX);
        if is_in_window && edge.counterpart == Counterpart::Further(EdgeKind::Service) {
            usage.reporting.remove(&edge.service);
        }

        let Some(to) = edge.counterpart.callee() else { continue };
        let last_call = usage.last_calls.entry((&edge.service, to)).or_default();
        *last_call = Some(last).max(*last_call);
        if is_in_window {
            usage.used.insert((&edge.service, to));
        }
    }
    Ok(list(view, &usage, allows))
}

/// The calls in a window, by their caller and the called service.
#[derive(Default)]
struct Usage<'a> {
    /// The callers whose calls are all known, and since when they report.
    reporting: BTreeMap<&'a ServiceName, Timestamp>,
    used: BTreeSet<(&'a ServiceName, &'a ServiceName)>,
    last_calls: BTreeMap<(&'a ServiceName, &'a ServiceName), Option<Timestamp>>,
}

fn list(view: &StateView<'_>, usage: &Usage<'_>, allows: &dyn Fn(&Permission) -> bool) -> Vec<UnusedRow> {
    let Usage { reporting, used, last_calls } = usage;
    let entries = view.config_entries(Kind::ServiceIntentions).into_iter().map(|entry| entry.value);
    let readable = entries.filter(|entry| {
        let name = entry.name();
        // The connections to a direct destination are in no edge.
        !namespace::is_wildcard(name)
            && !view.is_direct_destination(&name.into())
            && allows(&Permission::Intention(name.to_owned(), Read))
            && allows(&permission::service(name, Read))
    });

    let mut unused = Vec::new();
    for entry in readable {
        for intention in entry.document::<ServiceIntentions>().into_iter().flat_map(|entry| entry.intentions(0, 0)) {
            let pair = (&intention.source, &intention.destination);
            let Some(since) = reporting.get(&intention.source) else { continue };
            let is_judged = intention.source_peer.is_empty() && allows(&permission::service(&intention.source, Read));
            if is_judged && allows_calls(&intention.rule) && !used.contains(&pair) {
                let last_call = last_calls.get(&pair).copied().flatten().map(rfc3339);
                let from = intention.source.clone();
                let to = intention.destination.clone();
                unused.push(UnusedRow { from, to, last_call, reporting_since: rfc3339(*since) });
            }
        }
    }
    unused
}

fn check_complete(
    view: &StateView<'_>,
    query: &EdgeQuery,
    summary: &EdgeSummary,
    now: Timestamp,
) -> Result<(), IncompleteSummary> {
    let has_other_datacenters = !view.datacenters().is_empty();

    if query.service.is_some() || query.from.is_some() || query.to.is_some() {
        Err(IncompleteSummary::Filtered)
    } else if has_other_datacenters {
        Err(IncompleteSummary::OtherDatacenters)
    } else if !summary.servers.unreported.is_empty() {
        Err(IncompleteSummary::SilentServer)
    } else if summary.omitted > 0 {
        Err(IncompleteSummary::OmittedPairs)
    } else if now.since(summary.since) < query.window {
        Err(IncompleteSummary::RestartedServer)
    } else {
        Ok(())
    }
}

fn allows_calls(rule: &Rule) -> bool {
    match rule {
        Rule::Action(action) => *action == Action::Allow,
        Rule::Permissions(permissions) => permissions.iter().any(|permission| permission.action == Some(Action::Allow)),
    }
}

/// An intention that allows calls, and has had none in the window.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct UnusedRow {
    /// The calling service.
    pub from: ServiceName,
    /// The called service.
    pub to: ServiceName,
    /// The time of the last report with a call.
    pub last_call: Option<String>,
    /// Since when the caller's proxies report.
    pub reporting_since: String,
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weft_model::config_entry::ConfigEntry;
    use weft_model::{Command, Envelope, RequestId};
    use weft_state::{State, apply};

    use super::*;
    use crate::observed::{ObservedEdge, ObservedService};

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn any_traffic_is_use() {
        let none = TrafficStats { connections: Some(0), ..TrafficStats::default() };
        assert!(!is_used(&none));
        assert!(is_used(&TrafficStats { requests: 1, ..none.clone() }));
        assert!(is_used(&TrafficStats { errors: 1, ..none.clone() }));
        assert!(is_used(&TrafficStats { connections: Some(1), ..none.clone() }));
        assert!(is_used(&TrafficStats { connections_opened: 1, ..none.clone() }));
        assert!(is_used(&TrafficStats { bytes_received: 1, ..none }));
    }

    #[test]
    fn only_a_reporting_caller_without_a_call_in_a_whole_hour_is_named() {
        let sources = [("web", "allow"), ("idle", "allow"), ("silent", "allow"), ("new", "allow"), ("denied", "deny")];
        let sources = sources.map(|(name, action)| json!({"Name": name, "Action": action}));
        let entry = ConfigEntry::decode(json!({"Kind": "service-intentions", "Name": "api", "Sources": sources}));
        let command = Command::ConfigUpsert { entry: entry.unwrap().into(), cas: None };
        let envelope = Envelope::new(RequestId { origin: 1, sequence: 1 }, 1, Timestamp(0), command);
        let state = apply(&State::default(), 1, &envelope).state;
        let service = |name: &str| ObservedService {
            detected: Default::default(),
            name: name.into(),
            stats: TrafficStats::default(),
            trend: Vec::new(),
            reporting: 1,
            reported_until: None,
            reporting_since: Some(Timestamp((name == "new").into())),
        };
        let edge = ObservedEdge {
            from: "web".into(),
            to: "api".into(),
            datacenter: "".into(),
            peer: String::new(),
            stats: TrafficStats::default(),
            last_call: Some(Timestamp(1)),
            last_heard: Timestamp(1),
        };
        let services = ["web", "idle", "new", "denied"].map(service).into();
        let mut summary = EdgeSummary { edges: vec![edge], services, ..EdgeSummary::default() };
        let found = |query: &EdgeQuery, summary: &EdgeSummary, after: Duration| {
            let unused = intentions(&StateView::new(&state), query, summary, Timestamp(0).plus(after), &|_| true)
                .map_err(|error| error.to_string())?;
            Ok::<_, String>(unused.iter().map(|one| format!("{}>{}", one.from, one.to)).collect::<Vec<_>>().join(" "))
        };
        let hour = EdgeQuery { window: HOUR, ..EdgeQuery::default() };
        assert_eq!(found(&hour, &summary, HOUR).unwrap(), "idle>api");
        assert_eq!(found(&hour, &summary, HOUR / 2), Err("a server has started within the window".to_owned()));
        let short = found(&EdgeQuery { window: HOUR / 4, ..hour.clone() }, &summary, HOUR / 2).unwrap();
        assert_eq!(short.split(' ').collect::<BTreeSet<_>>(), BTreeSet::from(["idle>api", "new>api", "web>api"]));
        let selected = EdgeQuery { to: Some("idle".into()), ..hour.clone() };
        assert_eq!(found(&selected, &summary, HOUR), Err("the request selects some of the calls".to_owned()));
        summary.omitted = 1;
        assert_eq!(found(&hour, &summary, HOUR), Err("a server has no room for all pairs of services".to_owned()));
        summary.servers.unreported.push("n3".to_owned());
        assert_eq!(found(&hour, &summary, HOUR), Err("a server did not answer".to_owned()));
    }
}
