//! Permissions for prepared queries. They depend on the query's name, which for a template is a prefix. A query without
//! a name needs no permission: only its ID gives access.

use std::sync::Arc;

use uuid::Uuid;
use weft_host::audit::shortened_id;
use weft_host::sealing;
use weft_model::acl::{AccessLevel, GlobalResource, NamedResource, Permission};
use weft_model::catalog::Indexed;
use weft_model::prepared_query::{PreparedQuery, REDACTED_TOKEN};
use weft_state::StateView;

use crate::access;
use crate::call::ApiCall;
use crate::error::ApiError;

/// The permission to read all prepared queries, with their tokens.
const MANAGEMENT: Permission = Permission::Global(GlobalResource::Acl, AccessLevel::Write);

fn need(query: &PreparedQuery, wanted: AccessLevel) -> Option<Permission> {
    let is_named = !query.name.is_empty() || query.is_template();
    is_named.then(|| access::of(NamedResource::Query, &query.name, wanted))
}

/// Removes the prepared queries that the token may not read, and the tokens of the others unless it may read those.
pub(super) fn filter(
    call: &ApiCall,
    view: &StateView<'_>,
    queries: &mut Vec<Indexed<PreparedQuery>>,
) -> Result<(), ApiError> {
    let acl_filter = call.acl_filter(view.state())?;
    let manages = acl_filter.allows(&MANAGEMENT);
    queries
        .retain(|query| manages || need(&query.value, AccessLevel::Read).is_some_and(|need| acl_filter.shows(&need)));
    queries.iter_mut().for_each(|query| show_token(call, query, manages));
    Ok(())
}

/// Checks the permission to read a prepared query, and returns the query as the token may see it.
pub(super) fn read(
    call: &ApiCall,
    view: &StateView<'_>,
    mut query: Indexed<PreparedQuery>,
) -> Result<Indexed<PreparedQuery>, ApiError> {
    let manages = call.acl_filter(view.state())?.allows(&MANAGEMENT);
    if !manages && let Some(need) = need(&query.value, AccessLevel::Read) {
        call.require(view.state(), &need)?;
    }
    show_token(call, &mut query, manages);
    Ok(query)
}

/// Replaces the stored token of a query by the token in clear text for a management token, else by a placeholder.
fn show_token(call: &ApiCall, query: &mut Indexed<PreparedQuery>, manages: bool) {
    if !query.value.token.is_empty() {
        let open = if manages { sealing::open_token(&call.host.agent.sealing_keys, &query.value).ok() } else { None };
        if open.is_some() {
            call.trail.reveals("query", shortened_id(&query.value.id.to_string()));
        }
        Arc::make_mut(&mut query.value).token = open.unwrap_or_else(|| REDACTED_TOKEN.into());
    }
}

/// Checks the permission to write a prepared query.
pub(super) fn write(call: &ApiCall, query: &PreparedQuery) -> Result<(), ApiError> {
    let state = call.host.store.current();
    call.bearer(&state)?;
    call.mark_authorized();
    need(query, AccessLevel::Write).map_or(Ok(()), |need| call.require(&state, &need))
}

/// Checks the permission to change the stored prepared query with this ID. Succeeds if it does not exist.
pub(super) fn write_former(call: &ApiCall, id: Uuid) -> Result<(), ApiError> {
    let state = call.host.store.current();
    call.mark_authorized();
    StateView::new(&state).query(id).map_or(Ok(()), |query| write(call, &query.value))
}
