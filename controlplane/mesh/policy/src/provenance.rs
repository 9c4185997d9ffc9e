//! The revisions behind a decision: who wrote its rule, and which routes have led the calls there.

use weft_mesh::authz::RuleId;
use weft_mesh::call::{CHAIN_KINDS, Decision};
use weft_mesh::chain;
use weft_model::config_entry::{Kind, ServiceIntentions};
use weft_model::discovery_chain::Overrides;
use weft_model::{Datacenter, ServiceName, Topic};
use weft_state::history::{Revision, Setting, Subject};
use weft_state::{State, StateView};

/// The number of revisions of routes that are tried. Each needs an explanation in a former state.
const ROUTE_CHANGES_MAX: usize = 8;

/// The object with the rule of a decision, and the revision that last changed this rule. The revisions of other sources
/// in the same config entry do not count. `None` if the rule is older than the history.
pub fn last_change<'a>(state: &'a State, decision: &Decision) -> Option<(Subject, &'a Revision)> {
    let Some(RuleId { source, destination, grant, .. }) = &decision.rule.verdict.by else {
        let policy =
            |setting: &Setting| if let Setting::DefaultPolicy(stored) = setting { Some(*stored.value) } else { None };
        return Some((Subject::DefaultPolicy, state.last_change(&Subject::DefaultPolicy, policy)?));
    };

    if let Some(name) = grant {
        let subject = Subject::Entry(Kind::Grant, name.clone());
        let revision = state.revisions().find(|revision| revision.subjects().any(|known| *known == subject))?;
        return Some((subject, revision));
    }

    let rule = |setting: &Setting| {
        let Setting::Entry(entry) = setting else { return None };
        let entry = entry.value.document::<ServiceIntentions>()?;
        let written = entry.sources.iter().find(|known| known.name == *source && known.peer.is_empty())?;
        Some((written.action, written.permissions.clone(), written.audit, entry.jwt.clone()))
    };
    let subject = Subject::Entry(Kind::ServiceIntentions, destination.to_string());
    let revision = state.last_change(&subject, rule)?;
    Some((subject, revision))
}

/// The newest revisions of routes that may have led the calls for `to` to the service of a decision, each with such an
/// entry. There are none if `to` decides itself.
pub fn route_changes<'a>(
    state: &'a State,
    to: &ServiceName,
    decision: &Decision,
) -> impl Iterator<Item = (Subject, &'a Revision)> + use<'a> {
    // Compile the chain only to learn which entries it reads.
    let view = StateView::new(state);
    if decision.service != *to {
        drop(chain::compiled(&view, to, &Datacenter::default(), Overrides::default()));
    }
    let read = view.reads().topics;

    let is_route = move |subject: &&Subject| {
        let Subject::Entry(kind, name) = subject else { return false };
        let kind = if *kind == Kind::Canary { Kind::ServiceSplitter } else { *kind };
        CHAIN_KINDS.contains(&kind) && read.contains(&Topic::ConfigEntry(kind, name.clone()))
    };
    let changes =
        state.revisions().filter_map(move |revision| Some((revision.subjects().find(&is_route)?.clone(), revision)));
    changes.take(ROUTE_CHANGES_MAX)
}
