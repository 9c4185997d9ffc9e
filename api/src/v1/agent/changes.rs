//! `/v1/agent/changes`: tells the programs that run a machine's proxies when to list its registrations again.

use weft_endpoints::machine::Since;
use weft_state::{Reads, StateView};

use crate::answer::{Answer, ApiResult, INDEX};
use crate::call::ApiCall;
use crate::{blocking, options};

/// Returns only an index, so it needs no permission. It waits for a different index instead of a greater one, because a
/// client agent counts anew after a restart.
pub(crate) async fn changes(call: ApiCall, since: Since) -> ApiResult {
    let read_node = |view: &StateView<'_>| {
        drop(view.node(call.own_node()));
        Ok(())
    };
    let index = |reads: &Reads| reads.changed_at.max(1);

    let deadline = blocking::deadline(options::wait(since.wait, &call.host.agent.limits));
    let is_news = |(): &(), reads: &Reads| Some(index(reads)) != since.index;
    let ((), reads) = blocking::until(&call.host.store, deadline, read_node, is_news).await?;
    Ok(Answer::empty().number(INDEX, index(&reads)))
}
