//! Workload W13: the sets of W2 between values of nearly the largest size, which fill the table files of the log.

use std::time::Duration;

use anyhow::Result;
use futures::future::BoxFuture;
use rand::RngExt;
use rand::distr::{Alphanumeric, SampleString};
use serde_json::Value;

use super::session::Session;
use super::set::SetWorkload;
use super::spec::{Concurrency, Step, Workload};
use super::store::{ConsulStore, Guard, Store};

/// The number of large values before each element of a set.
const BETWEEN: usize = 4;

/// The large values repeat a random text that is longer than the window of LZ4, so that they cannot be compressed.
const TEXT_BYTES: usize = 70_000;

/// The workload `bulk`.
pub struct BulkWorkload {
    store: ConsulStore,
    set: SetWorkload,
}

impl Default for BulkWorkload {
    fn default() -> Self {
        Self { store: ConsulStore::default(), set: SetWorkload::new(Box::new(ConsulStore::default())) }
    }
}

impl Workload for BulkWorkload {
    fn name(&self) -> &'static str {
        "bulk"
    }

    fn concurrency(&self) -> Concurrency {
        Concurrency { workers: 2, pause: Duration::from_millis(100) }
    }

    fn step<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<Step>> {
        Box::pin(async move {
            let text = Alphanumeric.sample_string(&mut session.rng, TEXT_BYTES);
            for _ in 0..BETWEEN {
                let value = text.repeat(session.rng.random_range(5..=7));
                let pending = session.invoke("bulk.write", "bulk", Value::from(value.len()));
                // One key keeps the state, and so each raft snapshot, small.
                let completion = self.store.put(session, "bulk", value, Guard::Always).await;
                completion.end(session, pending, |done| Value::from(*done));
            }
            self.set.step(session).await
        })
    }

    fn finish<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<()>> {
        self.set.finish(session)
    }
}
