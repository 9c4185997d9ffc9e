//! Checks the permission of a request, and runs its handler as the route says.

use axum::body::Body;
use futures::FutureExt as _;
use http::{HeaderName, StatusCode};
use tracing::error;
use weft_endpoints::{Reading, Verb};
use weft_host::pool;
use weft_state::{Reads, StateView};

use crate::answer::{Answer, ApiResult, INDEX};
use crate::call::ApiCall;
use crate::consistency::{Freshness, exceeds_max_stale};
use crate::error::ApiError;
use crate::options::Consistency;
use crate::rate_limit::AnswerLimit;
use crate::response_cache::ResponseCache;
use crate::route::{Route, Run, View};
use crate::trail::Trail;
use crate::{access, as_of, blocking};

const CONSISTENCY: HeaderName = HeaderName::from_static("x-consul-effective-consistency");

/// Checks the route's permission and runs its handler: a read that can block, a read that cannot, or an async task.
/// Only the handler of an upload reads the body itself, after the check. Costly handlers run in the worker pool, where
/// their JSON is encoded too.
pub(super) async fn answer(
    route: &'static Route,
    shared: &ResponseCache,
    call: ApiCall,
    upload: Body,
    limit: &AnswerLimit,
) -> ApiResult {
    match route.run {
        Run::Read(view) => read(route, shared, &call, view, limit).await,
        Run::Look(view) => {
            if route.operation.reading == Reading::Consistent {
                // Wait until the local state is as recent as the consistency mode requires.
                Freshness::reach(&*call.host.cluster, &call.options).await?;
            }

            let evaluate = |state: &StateView<'_>| {
                access::authorize(route, &call, state.state())?;
                as_of::evaluate(&call, state, |state| view(&call, state))
            };
            let look =
                || blocking::once(&call.host.store, evaluate).map(|(answer, _)| limit.render(answer, call.layout));
            let answer = pool::run(route.queue(&call), look).await?;
            Ok(limit.complete(answer, call.layout).await)
        }
        Run::Act(task) => {
            access::authorize(route, &call, &call.host.store.current())?;

            let queue = route.queue(&call);
            let layout = call.layout;
            let trail = call.trail.clone();
            let mut task = task(call);
            // A small transaction can read many large keys.
            if limit.is_on() && route.reads_too {
                if let Some(queue) = queue {
                    task = Box::pin(queue.drive(task));
                }
                let results = complete(trail, task).await?;
                return Ok(Box::pin(limit.render_later(results, layout)).await);
            }
            if let Some(queue) = queue {
                task = Box::pin(queue.drive(async move { Ok(task.await?.rendered(layout)) }));
            }

            // Blocking reads are dropped when the client disconnects; writes run to completion.
            if route.operation.verb == Verb::Get {
                Ok(limit.render(task.await?, layout))
            } else {
                complete(trail, task).await
            }
        }
        Run::Upload(task) => {
            access::authorize(route, &call, &call.host.store.current())?;
            complete(call.trail.clone(), task(call, upload)).await
        }
    }
}

/// Runs a read with its consistency mode and blocking options, and adds the index and consistency headers.
async fn read(route: &Route, shared: &ResponseCache, call: &ApiCall, view: View, limit: &AnswerLimit) -> ApiResult {
    let cluster = &*call.host.cluster;
    // Wait for a Raft read index, unless the request accepts the local state as a stale read.
    let mut fresh = Freshness::reach(cluster, &call.options).await?;

    let store = &call.host.store;
    let known_index = call.options.index;
    // ACLs are checked again at each evaluation, against the current state even if `?as-of` reads a past one.
    let evaluate = |state: &StateView<'_>| {
        access::authorize(route, call, state.state())?;
        as_of::evaluate(call, state, |state| shared.answer(route, call, state, view))
    };

    let look = || blocking::once(store, evaluate).map(|(answer, reads)| (limit.render(answer, call.layout), reads));

    let (answer, reads) = if known_index == 0 {
        pool::run(route.queue(call), look).await?
    } else {
        // Block until the result is newer than the index that the client has. A redirect need not wait.
        let deadline = blocking::deadline(call.options.wait);
        let is_redirected = |answer: &Answer| call.may_move && answer.status == StatusCode::NOT_FOUND;
        let conclude = |answer: Answer, reads: &Reads, expired| {
            (expired || reads.changed_at > known_index || is_redirected(&answer))
                .then(|| limit.render(answer, call.layout))
        };
        let concluded = blocking::until_concluded(store, deadline, || route.queue(call), evaluate, conclude).await?;

        if exceeds_max_stale(cluster, &call.options) {
            drop(concluded);
            fresh = Freshness::confirm(cluster, Consistency::Leader).await?;
            pool::run(route.queue(call), look).await?
        } else {
            concluded
        }
    };

    let contact = fresh.contact(cluster, known_index != 0);
    let answer = limit.complete(answer, call.layout).await;
    // A client that took the index of a refusal would miss the change.
    if answer.status == StatusCode::TOO_MANY_REQUESTS {
        return Ok(answer);
    }

    let answer = answer.number(INDEX, reads.index).contact(contact).constant(CONSISTENCY, fresh.consistency.as_str());
    Ok(if route.operation.cacheable && call.options.cached { answer.cache_hit() } else { answer })
}

/// Runs a handler in its own task, so that a write completes even if the client disconnects.
pub(super) async fn complete(trail: Trail, task: futures::future::BoxFuture<'static, ApiResult>) -> ApiResult {
    let task = task.inspect(move |result| trail.handled(result));
    weft_tasks::unless_cancelled(tokio::spawn(task)).await.unwrap_or_else(|failure| {
        error!(%failure, "a request handler panicked");
        Err(ApiError::failed("internal error"))
    })
}
