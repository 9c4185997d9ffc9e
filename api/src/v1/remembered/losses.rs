//! The remembered edges that a change would refuse, for plans, trials and the notices of writes.

use std::time::Duration;

use weft_mesh::Notice;
use weft_model::remembered::{LAG_MAX, Loss, Losses, LostEdge};
use weft_model::{Timestamp, rfc3339};
use weft_policy::remembered::{Change, losses};
use weft_state::State;

use super::{OfOthers, is_default, read};
use crate::access::AclFilter;
use crate::call::ApiCall;
use crate::error::ApiError;

/// The number of edges that the notices of a write name.
const NOTICES_MAX: usize = 5;

/// The losses of a candidate state; `None` if no edges are remembered.
pub(crate) fn of_candidate(
    call: &ApiCall,
    [before, after]: [&State; 2],
    others: OfOthers,
    window: Option<Duration>,
) -> Result<Option<Losses>, ApiError> {
    if before.edge_retention().is_zero() || (before.edge_memory().is_empty() && others.is_empty()) {
        return Ok(None);
    }

    let now = weft_host::now();
    let filter = call.acl_filter(before)?;
    let change = Change::new(before, after);
    let mut remembered = read(before, &filter, others, &|service, other, _| change.reaches(service, other));
    if remembered.period.since.is_none() && remembered.period.not_known.is_empty() {
        return Ok(None);
    }
    if let Some(window) = window {
        remembered.begin_at(now.minus(window));
    }

    let found = losses(&call.host.mesh, &change, remembered, now, &|need| filter.allows(need));
    Ok(Some(Losses { is_binding: window.is_some() || is_default(before), ..found }))
}

/// Names the idle callers of this datacenter that a write has locked out. The others show in the refusals immediately.
pub(crate) fn of_write(call: &ApiCall, [before, after]: [&State; 2], filter: &AclFilter<'_>) -> Vec<Notice> {
    if before.edge_memory().is_empty() {
        return Vec::new();
    }

    let now = weft_host::now();
    let change = Change::new(before, after);
    let idle = read(before, filter, OfOthers::new(), &|service, other, seen| {
        now.since(seen.span.last) > LAG_MAX && change.reaches(service, other)
    });
    notices(losses(&call.host.mesh, &change, idle, now, &|need| filter.allows(need)))
}

/// Names the first lost edges, and counts the others.
pub(crate) fn notices(Losses { mut lost, omitted, .. }: Losses) -> Vec<Notice> {
    lost.retain(|lost| !lost.edge.has_joined);

    let mut notices = Vec::new();
    for LostEdge { edge, loss } in lost.iter().take(NOTICES_MAX) {
        let verb = if *loss == Loss::All { "refuses" } else { "may refuse" };
        let last = rfc3339(Timestamp(edge.seen.span.last.seconds() * 1_000_000_000));
        notices.push(Notice::new(edge.to_string(), format!("this change {verb} these calls, last seen at {last}")));
    }

    let more = lost.len().saturating_sub(NOTICES_MAX) + omitted;
    if more > 0 {
        let reason = "this change may refuse their calls too: see \"weft edges --remembered\"";
        notices.push(Notice::new(format!("{more} more callers"), reason));
    }
    notices
}
