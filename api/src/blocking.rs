//! Blocking queries: evaluate, wait until a topic that was read changes, evaluate again.
//!
//! The query subscribes before it compares the state's index once more, so that it misses no commit in between. Each
//! request has one subscription, which ends with the request's future: the future is dropped when the client
//! disconnects.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use weft_host::pool::{self, Queue};
use weft_model::Topic;
use weft_model::mutant::{self, Mutant};
use weft_state::{Reads, StateView, Store, Subscription};

use crate::error::ApiError;

/// The deadline of a blocking query. Its random jitter spreads out clients that started waiting at the same time.
pub(crate) fn deadline(wait: Duration) -> Instant {
    let jitter = u64::try_from(wait.as_millis() / 16).unwrap_or(0);
    Instant::now() + wait + Duration::from_millis(rand::random_range(0..=jitter))
}

/// Evaluates a short blocking query, and again after each change of its topics, until `is_news` accepts the result. After
/// the deadline, returns the last result.
pub(crate) async fn until<T>(
    store: &Store,
    deadline: Instant,
    evaluate: impl Fn(&StateView<'_>) -> Result<T, ApiError>,
    is_news: impl Fn(&T, &Reads) -> bool,
) -> Result<(T, Reads), ApiError> {
    let conclude = |result, reads: &Reads, expired| (expired || is_news(&result, reads)).then_some(result);
    until_concluded(store, deadline, || None, evaluate, conclude).await
}

/// Runs a blocking query: evaluates it, and again after each change of the topics that it has read, until `conclude`
/// returns a result. The last argument of `conclude` says that the deadline has passed or the server is shutting down;
/// it must return a result then. Both closures run in the worker pool if `queue` names a queue.
pub(crate) async fn until_concluded<T>(
    store: &Store,
    deadline: Instant,
    queue: impl Fn() -> Option<Queue>,
    evaluate: impl Fn(&StateView<'_>) -> Result<T, ApiError>,
    conclude: impl Fn(T, &Reads, bool) -> Option<T>,
) -> Result<(T, Reads), ApiError> {
    let mut subscription: Option<(Subscription, BTreeSet<Topic>)> = None;
    let mut expired = false;

    loop {
        let step = || {
            let (result, reads, index) = look(store, &evaluate)?;
            Ok::<_, ApiError>((conclude(result, &reads, expired), reads, index))
        };
        let (reads, looked_at) = match pool::run(queue(), step).await? {
            (Some(result), reads, _) => return Ok((result, reads)),
            (None, reads, looked_at) => (reads, looked_at),
        };
        if mutant::active(Mutant::SubscribeAfterCheck) {
            // Gives a commit time to happen before the subscription, so that a test detects this deliberate bug.
            tokio::time::sleep(Duration::from_millis(10)).await;
        }

        // Keep the subscription as long as the query reads the same topics.
        subscription.take_if(|(_, topics)| *topics != reads.topics);
        let was_subscribed = subscription.is_some() || mutant::active(Mutant::SubscribeAfterCheck);
        let (waiting, _) = subscription.get_or_insert_with(|| (store.subscribe(reads.topics.clone()), reads.topics));

        // A commit between the evaluation and a new subscription sends no wake-up: evaluate again at once.
        if was_subscribed || store.current().index() == looked_at {
            expired = tokio::select! {
                changed = timeout_at(deadline, waiting.changed()) => changed.is_err(),
                // The server is shutting down: respond as after a timeout, so that the client's next request goes to
                // another server.
                () = store.waits_ended() => true,
            };
        }
    }
}

/// Evaluates once.
pub(crate) fn once<T>(
    store: &Store,
    evaluate: impl Fn(&StateView<'_>) -> Result<T, ApiError>,
) -> Result<(T, Reads), ApiError> {
    look(store, &evaluate).map(|(result, reads, _)| (result, reads))
}

/// Evaluates a query in the current state, whose index it also returns. Then releases the state, because thousands of
/// blocked queries must not keep old states in memory.
fn look<T>(
    store: &Store,
    evaluate: &impl Fn(&StateView<'_>) -> Result<T, ApiError>,
) -> Result<(T, Reads, u64), ApiError> {
    let state = store.current();
    let view = StateView::new(&state);
    let result = evaluate(&view)?;
    let reads = view.reads();
    Ok((result, reads, state.index()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_wait_is_extended_by_up_to_a_sixteenth() {
        let wait = Duration::from_millis(400);
        let ends: Vec<Duration> = (0..1000).map(|_| deadline(wait) - Instant::now()).collect();
        assert!(ends.iter().all(|end| (wait..=wait + wait / 16).contains(end)), "{ends:?}");
        assert!(ends.iter().any(|end| *end != ends[0]), "no jitter: {:?}", ends[0]);
    }
}
