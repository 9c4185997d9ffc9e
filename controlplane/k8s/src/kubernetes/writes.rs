//! Writes objects side by side, so that one which fails or hangs, for example in the webhook of another product, holds
//! up neither the others nor its loop.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::RemoteHandle;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use weft_base::backoff::Backoff;

use crate::http::Error;

/// How long a round waits for its writes. Slower ones go on in the background.
const WAIT: Duration = Duration::from_millis(500);
const POLL_PAUSE: Duration = Duration::from_secs(1);
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
/// The numbers of concurrent writes. Objects that have failed take no turn from the others.
const FIRST_TRIES_MAX: usize = 32;
const RETRIES_MAX: usize = 8;

/// The writes of one loop, by object. Dropping it cancels them.
pub(crate) struct Writes<K, T> {
    objects: BTreeMap<K, Write<T>>,
    first_tries: Arc<Semaphore>,
    retries: Arc<Semaphore>,
}

struct Write<T> {
    running: Option<RemoteHandle<Result<T, Error>>>,
    outcome: Option<Result<T, Error>>,
    failures: u32,
    retry_at: Option<Instant>,
}

impl<K, T> Default for Writes<K, T> {
    fn default() -> Self {
        let [first_tries, retries] = [FIRST_TRIES_MAX, RETRIES_MAX].map(|count| Arc::new(Semaphore::new(count)));
        Self { objects: BTreeMap::new(), first_tries, retries }
    }
}

impl<K: Ord, T: Send + 'static> Writes<K, T> {
    /// Starts the write of each object, unless its last one still runs or has just failed. Forgets all other objects.
    ///
    /// Waits for first attempts, for at most `WAIT` in total. Slower writes and retries continue in the background.
    pub(crate) async fn run(&mut self, wanted: Vec<(K, impl Future<Output = Result<T, Error>> + Send + 'static)>) {
        let mut former = std::mem::take(&mut self.objects);
        let mut awaited = Vec::new();
        let now = Instant::now();
        for (key, work) in wanted {
            let mut write =
                former.remove(&key).unwrap_or(Write { running: None, outcome: None, failures: 0, retry_at: None });
            // Collect the result of a write that has ended since the last round.
            write.finish().now_or_never();

            let is_due = write.running.is_none() && write.retry_at.is_none_or(|time| time <= now);
            let is_first_try = write.failures == 0;
            if is_due {
                write.running = Some(spawn_limited(if is_first_try { &self.first_tries } else { &self.retries }, work));
            }
            // The round does not wait for retries, which would probably hang again.
            if is_due && is_first_try {
                awaited.push((key, write));
            } else {
                self.objects.insert(key, write);
            }
        }

        for (key, mut write) in awaited {
            // After the timeout, a later round gets the outcome.
            let _ = timeout_at(now + WAIT, write.finish()).await;
            self.objects.insert(key, write);
        }
    }

    /// The outcome of the last write of each object that has ended.
    pub(crate) fn outcomes(&self) -> impl Iterator<Item = (&K, Option<&Result<T, Error>>)> {
        self.objects.iter().map(|(key, write)| (key, write.outcome.as_ref()))
    }

    pub(crate) fn error(&self, key: &K) -> Option<&Error> {
        self.objects.get(key)?.outcome.as_ref()?.as_ref().err()
    }

    /// When the loop has to run again; `None` if all writes have succeeded.
    pub(crate) fn next_round(&self) -> Option<Instant> {
        let soon = Instant::now() + POLL_PAUSE;
        self.objects
            .values()
            .filter_map(|write| if write.running.is_some() { Some(soon) } else { write.retry_at })
            .min()
    }
}

impl<T: 'static> Write<T> {
    async fn finish(&mut self) {
        let Some(running) = &mut self.running else { return };
        let outcome = running.await;
        self.retry_at = outcome.is_err().then(|| Instant::now() + RETRY.pause_after(self.failures, rand::random()));
        self.failures = if outcome.is_err() { self.failures + 1 } else { 0 };
        self.running = None;
        self.outcome = Some(outcome);
    }
}

/// Runs work in the background once it has a permit. Dropping the handle cancels it.
fn spawn_limited<T: Send + 'static>(
    permits: &Arc<Semaphore>,
    work: impl Future<Output = T> + Send + 'static,
) -> RemoteHandle<T> {
    let permits = Arc::clone(permits);
    let task = async move {
        let _permit = permits.acquire().await;
        work.await
    };
    let (task, handle) = task.remote_handle();
    weft_tasks::spawn(task);
    handle
}
