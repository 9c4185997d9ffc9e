//! The plan of a dry run: which objects a write would change, and which proxies would get other resources.

use std::sync::Arc;

use http::StatusCode;
use weft_mesh::prove::access_changes;
use weft_model::ServiceName;
use weft_model::acl::{AccessLevel, Permission};
use weft_model::config_entry::Invariant;
use weft_state::State;
use weft_state::history::{Difference, Setting, Subject};

use crate::access;
use crate::answer::{Answer, Outcome};
use crate::call::Call;
use crate::error::ApiError;
use crate::invariants::prove_for_read;
use crate::v1::txn::conditions;
use crate::wire::plan::{Plan, PlannedChange, PlannedProxies};
use crate::wire::prove::AccessRow;
use crate::wire::revision::{ChangeRow, SubjectRow};

/// The largest number of changes of access in a plan.
const ACCESS_MAX: usize = 200;

/// Answers with the plan for the change from a state to its candidate. The token has the permissions for the write.
pub(super) async fn answer(call: &Call, before: Arc<State>, after: State) -> Outcome {
    let (index, differences) = (before.index(), after.differences(&before));
    let candidate = Arc::new(after.clone());
    call.check_invariants(&before, &candidate).await?;
    let written = differences.iter().filter_map(|one| match &one.after {
        Some(Setting::Entry(entry)) => entry.value.document::<Invariant>(),
        Some(Setting::DefaultPolicy(_) | Setting::CaConfig(_) | Setting::CaRoot { .. }) | None => None,
    });
    super::prove::note_unknown_names(call, &after, written.flat_map(Invariant::assertions).map(|one| one.calls))?;
    let mut access = changes_of_access(call, Arc::clone(&before), candidate).await?;
    let has_more_access = access.len() > ACCESS_MAX;
    access.truncate(ACCESS_MAX);
    let impact = call.host.server()?.proxies.impact(Arc::clone(&before), after).await;
    let mut services = impact.map_err(|why| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, why.to_string()))?;
    let changed = services.iter().map(|service| service.changed).sum();
    let reconnecting = services.iter().map(|service| service.reconnecting).sum();
    let acl_filter = call.acl_filter(&before)?;
    acl_filter.retain(&mut services, |row| access::service(&row.service, AccessLevel::Read));
    let planned = |difference: Difference| {
        let modify_index = difference.before.as_ref().map_or(0, Setting::modify_index);
        // A token can have the permission to write a gateway's entry without the one to read it.
        let is_hidden = matches!(&difference.subject, Subject::Entry(kind, name)
            if kind.permission(name, AccessLevel::Read).is_some_and(|need| !acl_filter.shows(&need)));
        let shown = Difference { before: difference.before.filter(|_| !is_hidden), ..difference };
        PlannedChange { change: ChangeRow::from(&shown), modify_index }
    };
    let changes = differences.into_iter().map(planned).collect();
    let marked = conditions::mark(call).map(|mark| {
        let shown = before.marked(mark).filter(|(kind, name)| {
            kind.permission(name, AccessLevel::Read).is_none_or(|need| acl_filter.allows(&need))
        });
        shown.map(|(kind, name)| SubjectRow::from(&Subject::Entry(kind, name.to_owned()))).collect()
    });
    Ok(Answer::json(Plan {
        index: Some(index),
        changes,
        access,
        has_more_access,
        proxies: PlannedProxies { changed, reconnecting, services, other_datacenters: before.other_members() },
        marked,
    }))
}

/// The changes of access to the services whose intentions the token may read; one more than a plan shows.
async fn changes_of_access(call: &Call, before: Arc<State>, after: Arc<State>) -> Result<Vec<AccessRow>, ApiError> {
    let (reader, default) = (call.clone(), call.host.mesh.scope().default_policy);
    let find = move || -> Result<Vec<AccessRow>, ApiError> {
        let acl_filter = reader.acl_filter(&before)?;
        let shows = |name: &ServiceName| acl_filter.allows(&Permission::Intention(name.to_string(), AccessLevel::Read));
        let changes = access_changes((&*before, &*after), default, shows, ACCESS_MAX + 1);
        Ok(changes.into_iter().map(AccessRow::from).collect())
    };
    prove_for_read(find).await?
}
