//! The lint finding for intentions that allow calls which nobody makes.

use std::collections::BTreeSet;
use std::time::Duration;

use weft_mesh::lint::{Code, Finding};
use weft_model::Timestamp;
use weft_model::acl::{AccessLevel::Read, Permission};
use weft_model::config_entry::{Kind, ServiceIntentions};
use weft_model::intention::{Action, Rule};
use weft_model::names::WILDCARD;
use weft_state::StateView;

use crate::access;
use crate::host::EdgeSummary;

/// How long an intention must be without calls: all that the servers keep.
pub(super) const WINDOW: Duration = Duration::from_secs(3600);

/// The intentions between two services without a call in `summary`, which covers [`WINDOW`]. There are none if calls
/// may be missing: those of a silent or restarted server, of another datacenter, or of a caller that has not reported
/// for the whole time.
pub(super) fn intentions(
    view: &StateView<'_>,
    summary: &EdgeSummary,
    now: Timestamp,
    allows: &dyn Fn(&Permission) -> bool,
) -> Vec<Finding> {
    let is_complete =
        summary.servers.unreported.is_empty() && summary.omitted == 0 && now.since(summary.since) >= WINDOW;
    if !is_complete || !view.datacenters().is_empty() {
        return Vec::new();
    }
    let reporting = summary.services.iter().filter(|one| one.reporting_since.is_some_and(|at| now.since(at) >= WINDOW));
    let reporting: BTreeSet<_> = reporting.map(|one| &one.name).collect();
    let used = summary.edges.iter().filter(|edge| edge.last_call.is_some() || edge.figures.connections > Some(0));
    let used: BTreeSet<_> = used.map(|edge| (&edge.from, &edge.to)).collect();
    let mut findings = Vec::new();
    for entry in view.config_entries(Kind::ServiceIntentions).into_iter().map(|entry| entry.value) {
        let name = entry.name();
        if name == WILDCARD
            || !allows(&Permission::Intention(name.to_owned(), Read))
            || !allows(&access::service(name, Read))
        {
            continue;
        }
        let all = entry.document::<ServiceIntentions>().into_iter().flat_map(|entry| entry.intentions(0, 0));
        let unused = all.filter(|one| {
            let is_judged = one.source_peer.is_empty()
                && reporting.contains(&one.source)
                && allows(&access::service(&one.source, Read));
            is_judged && allows_calls(&one.rule) && !used.contains(&(&one.source, &one.destination))
        });
        let message = |source| format!("{source} may call {name}, but has not in the last hour");
        findings.extend(unused.filter_map(|one| Code::UnusedIntention.in_entry(&entry, message(one.source))));
    }
    findings
}

fn allows_calls(rule: &Rule) -> bool {
    match rule {
        Rule::Action(action) => *action == Action::Allow,
        Rule::Permissions(permissions) => permissions.iter().any(|one| one.action == Some(Action::Allow)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weft_model::config_entry::ConfigEntry;
    use weft_model::{Command, Envelope, RequestId};
    use weft_state::{State, apply};

    use super::*;
    use crate::host::{Figures, ObservedEdge, ObservedService};

    #[test]
    fn only_a_reporting_caller_without_a_call_in_a_whole_hour_is_named() {
        let sources = [("web", "allow"), ("idle", "allow"), ("silent", "allow"), ("new", "allow"), ("denied", "deny")];
        let sources = sources.map(|(name, action)| json!({"Name": name, "Action": action}));
        let entry = ConfigEntry::decode(json!({"Kind": "service-intentions", "Name": "api", "Sources": sources}));
        let command = Command::ConfigUpsert { entry: entry.unwrap().into(), cas: None };
        let envelope = Envelope::new(RequestId { origin: 1, sequence: 1 }, 1, Timestamp(0), command);
        let state = apply(&State::default(), 1, &envelope).state;
        let service = |name: &str| ObservedService {
            name: name.into(),
            figures: Figures::default(),
            trend: Vec::new(),
            reporting: 1,
            reporting_since: Some(Timestamp((name == "new").into())),
        };
        let edge = ObservedEdge {
            from: "web".into(),
            to: "api".into(),
            datacenter: "".into(),
            peer: String::new(),
            figures: Figures::default(),
            last_call: Some(Timestamp(1)),
            last_heard: Timestamp(1),
        };
        let services = ["web", "idle", "new", "denied"].map(service).into();
        let summary = EdgeSummary { edges: vec![edge], services, ..EdgeSummary::default() };
        let found = |after: Duration| {
            let findings = intentions(&StateView::new(&state), &summary, Timestamp(0).plus(after), &|_| true);
            findings.into_iter().map(|finding| finding.message).collect::<Vec<_>>()
        };
        assert_eq!(found(WINDOW), ["idle may call api, but has not in the last hour"]);
        assert_eq!(found(WINDOW / 2), [""; 0]);
    }
}
