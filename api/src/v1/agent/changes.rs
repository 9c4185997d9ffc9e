//! `/v1/agent/changes`: tells the programs that run a machine's proxies when to list its registrations again.

use weft_endpoints::machine::Since;
use weft_state::{Reads, StateView};

use crate::answer::{Answer, ApiResult, INDEX};
use crate::call::ApiCall;
use crate::{blocking, options};

/// Returns only an index, so it needs no permission. A client agent counts its changes anew after a restart, so the index
/// begins at the microsecond of the start. The clock may go back, so the query waits for a different index, not a greater one.
pub(crate) async fn changes(call: ApiCall, since: Since) -> ApiResult {
    let read_node = |view: &StateView<'_>| {
        drop(view.node(call.own_node()));
        Ok(())
    };
    let started = call.host.metrics.started.0.unsigned_abs() / 1000;
    let index = |reads: &Reads| started + reads.changed_at;

    let deadline = blocking::deadline(options::wait(since.wait, &call.host.agent.limits));
    let is_news = |(): &(), reads: &Reads| Some(index(reads)) != since.index;
    let ((), reads) = blocking::until(&call.host.store, deadline, read_node, is_news).await?;
    Ok(Answer::empty().number(INDEX, index(&reads)))
}
