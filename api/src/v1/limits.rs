//! `/v1/weft/limits` and `/v1/agent/limits`: how much of each limit is in use.

use std::time::Duration;

use weft_host::limits::{LIMITS, LimitRow};
use weft_model::acl::{AccessLevel, GlobalResource, Permission, permission};

use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::limit_usage;
use crate::wire::limits::LimitsAnswer;

const ANSWER_MAX: Duration = Duration::from_secs(1);

/// The limits of the replicated state and of each server, and those that client agents and proxies have nearly reached.
pub(crate) async fn of_cluster(call: ApiCall) -> ApiResult {
    let answers = call.host.server()?.all.ask(LIMITS, &(), ANSWER_MAX).await;

    let mut limits = Vec::from_iter(limit_usage::of_cluster(&call.host).await.into_iter().map(LimitRow::from));
    let state = call.host.store.current();
    let filter = call.acl_filter(&state)?;
    for (server, rows) in answers.by_server {
        for mut row in rows {
            if row.node.is_empty() {
                row.node.clone_from(&server);
            } else if !filter.allows(&permission::node(&row.node, AccessLevel::Read)) {
                "(hidden)".clone_into(&mut row.node);
            }
            limits.push(row);
        }
    }
    respond(&call, LimitsAnswer { limits, unreported: answers.servers.unreported })
}

pub(crate) async fn of_agent(call: ApiCall) -> ApiResult {
    let node = &call.host.agent.node.name;
    let usage = limit_usage::of_agent(&call.host).await;
    let limits = usage.into_iter().map(|usage| LimitRow { node: node.to_string(), ..LimitRow::from(usage) }).collect();
    respond(&call, LimitsAnswer { limits, unreported: Vec::new() })
}

/// The objects are of all kinds and namespaces, so their names are for a token that could read them in a snapshot.
fn respond(call: &ApiCall, mut answer: LimitsAnswer) -> ApiResult {
    let state = call.host.store.current();
    if !call.acl_filter(&state)?.allows(&Permission::Global(GlobalResource::Acl, AccessLevel::Write)) {
        for row in &mut answer.limits {
            row.object.clear();
        }
    }
    Ok(Answer::json(answer))
}
