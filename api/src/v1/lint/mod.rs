//! `/v1/weft/lint`: likely mistakes in the stored configuration, or in config entries that are not written yet.

use std::collections::BTreeSet;

use serde_json::Value;
use weft_mesh::lint::{self, Catalog, Code, Finding, OtherCatalogs};
use weft_mesh::restrictions;
use weft_model::acl::{AccessLevel, NamedResource, Permission};
use weft_model::config_entry::namespaces;
use weft_model::config_entry::{ConfigEntry, Kind};
use weft_model::{ApplyError, Command, ConfigOp, Envelope, RequestId, TxnOp};
use weft_state::{State, StateView, apply};

use crate::answer::{Answer, Outcome};
use crate::call::Call;
use crate::error::ApiError;
use crate::host::EdgeQuery;
use crate::pool::Queue;
use crate::v1::edges::WINDOW_MAX;
use crate::verdicts::unused;
use crate::{invariants, members};

/// Without this permission nothing would be checked, which must not look like a result without findings.
const ANY_SERVICE: Permission = Permission::Any(NamedResource::Service, AccessLevel::Read);
const SERVICES: &str = "/v1/weft/lint/services";
const ENTRIES_MAX: usize = 1000;
/// How often a refused entry is tried again, because it may depend on a later one in the list.
const ROUNDS_MAX: usize = 8;

/// Lists the findings in the current state.
pub(crate) async fn lint(call: Call) -> Outcome {
    call.require_now(&ANY_SERVICE)?;
    let query = EdgeQuery { window: WINDOW_MAX, ..EdgeQuery::default() };
    let edges = call.host.server()?.edges.summary(query.clone()).await;
    let others = members::ask_all(&call, SERVICES).await;
    in_pool(move || {
        let state = call.host.store.current();
        let (mut found, acl_filter) = (findings(&call, &state, &others)?, call.acl_filter(&state)?);
        let view = StateView::new(&state);
        let unused = unused::intentions(&view, (&query, &edges), weft_clock::now(), &|need| acl_filter.allows(need));
        found.extend(unused.unwrap_or_default().into_iter().filter_map(|one| {
            let message = format!("{} may call {}, but has not in the last hour", one.from, one.to);
            Code::UnusedIntention.in_entry(&view.config_entry(Kind::ServiceIntentions, one.to.as_str())?.value, message)
        }));
        Ok(found)
    })
    .await
}

/// Applies a list of config entries to a copy of the state. Lists the findings about these entries, and the new
/// findings about other objects.
pub(crate) async fn lint_entries(call: Call) -> Outcome {
    // Only in the primary datacenter can config entries be applied.
    call.require_primary()?;
    call.require_now(&ANY_SERVICE)?;
    let others = members::ask_all(&call, SERVICES).await;
    in_pool(move || {
        let (entries, before) = (decode(&call)?, call.host.store.current());
        for need in entries.iter().filter_map(|entry| entry.kind().permission(entry.name(), AccessLevel::Read)) {
            call.require(&before, &need)?;
        }
        let (after, refused) = with_entries(&before, &entries);
        let (known, mut found) = (findings(&call, &before, &others)?, findings(&call, &after, &others)?);
        let given: BTreeSet<_> = entries.iter().map(|entry| (entry.kind().as_str(), entry.name())).collect();
        found.retain(|finding| given.contains(&(finding.kind, finding.name.as_str())) || !known.contains(finding));
        // The reason can name any service. A writer of the entry would get it too.
        let acl_filter = call.acl_filter(&before)?;
        let reads_all = acl_filter.allows(&before.to_read_all_services());
        found.extend(refused.into_iter().filter_map(|(entry, error)| {
            let writes =
                entry.kind().permission(entry.name(), AccessLevel::Write).is_none_or(|need| acl_filter.allows(&need));
            let reason =
                if reads_all || writes { error.to_string() } else { "it contradicts other entries".to_owned() };
            Code::Refused.in_entry(entry, format!("a write would be refused: {reason}"))
        }));
        let default = call.host.mesh.scope().default_policy;
        for (name, reason) in invariants::refusals((&before, &after), default, &|need| acl_filter.allows(need)) {
            if Kind::Invariant.permission(&name, AccessLevel::Read).is_some_and(|need| !acl_filter.allows(&need)) {
                let reason = "a write would break an invariant that the token may not read".to_owned();
                found.extend(entries.first().and_then(|entry| Code::BrokenInvariant.in_entry(entry, reason)));
                continue;
            }
            let entry = [&after, &*before]
                .into_iter()
                .find_map(|state| StateView::new(state).config_entry(Kind::Invariant, &name));
            found.extend(entry.and_then(|entry| Code::BrokenInvariant.in_entry(&entry.value, reason)));
        }
        Ok(found)
    })
    .await
}

/// Lists the services, so that another datacenter can check the names in the shared config entries.
pub(crate) fn services(call: &Call, view: &StateView<'_>) -> Outcome {
    let acl_filter = call.acl_filter(view.state())?;
    Ok(Answer::json(Catalog::of(view, &|need| acl_filter.shows(need))))
}

async fn in_pool(find: impl FnOnce() -> Result<BTreeSet<Finding>, ApiError>) -> Outcome {
    Queue::Lint.run(find).await.map(Answer::json)
}

fn findings(call: &Call, state: &State, others: &OtherCatalogs) -> Result<BTreeSet<Finding>, ApiError> {
    let acl_filter = call.acl_filter(state)?;
    Ok(lint::lint(&call.host.mesh, &StateView::untracked(state), others, &|need| acl_filter.shows(need)))
}

fn decode(call: &Call) -> Result<Vec<ConfigEntry>, ApiError> {
    let Value::Array(documents) = call.json("Request decode failed")? else {
        return Err(ApiError::bad_request("Request decode failed: expected a list of config entries"));
    };
    if documents.len() > ENTRIES_MAX {
        return Err(ApiError::bad_request(format!("Too many config entries: expected at most {ENTRIES_MAX}")));
    }
    let decoded = documents.into_iter().enumerate().map(|(position, mut document)| {
        namespaces::set_default(&mut document, call.scope.name());
        let invalid = |reason: String| ApiError::bad_request(format!("Config entry {position} is invalid: {reason}"));
        let entry = ConfigEntry::decode(document).map_err(|error| invalid(error.to_string()))?;
        restrictions::check_size(&entry)
            .and_then(|()| entry.validate())
            .and_then(|()| restrictions::check_entry(&entry))
            .map_err(|faults| invalid(faults.to_string()))?;
        Ok(entry)
    });
    decoded.collect()
}

/// The state after writing the entries in one transaction, or else in an order that works, and the entries that are refused in any case.
fn with_entries<'e>(state: &State, entries: &'e [ConfigEntry]) -> (State, Vec<(&'e ConfigEntry, ApplyError)>) {
    let set = |entry: &ConfigEntry| TxnOp::Config(ConfigOp::Set { entry: Box::new(entry.clone()), cas: None });
    if let Ok(after) = state.with(&entries.iter().map(set).collect::<Vec<_>>(), weft_clock::now()) {
        return (after, Vec::new());
    }
    let (mut state, origin, mut refused) = (state.clone(), rand::random(), Vec::new());
    let mut open: Vec<_> = entries.iter().collect();
    for _ in 0..ROUNDS_MAX {
        refused.clear();
        for entry in &open {
            let index = state.index() + 1;
            let command = Command::ConfigUpsert { entry: Box::new((*entry).clone()), cas: None };
            let envelope = Envelope::new(RequestId { origin, sequence: index }, index, weft_clock::now(), command);
            let applied = apply(&state, index, &Envelope { proven_on: Some(index), ..envelope });
            state = applied.state;
            refused.extend(applied.reply.err().map(|error| (*entry, error)));
        }
        if refused.len() == open.len() {
            break;
        }
        open = refused.iter().map(|(entry, _)| *entry).collect();
    }
    (state, refused)
}
