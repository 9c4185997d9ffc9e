//! Limits how many xDS streams compile at a time, so that a change for all proxies leaves threads for Raft and requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use weft_model::Topic;
use weft_model::config_entry::Kind;

/// Two queues, so that a change that may deny a caller does not wait behind bulk work.
pub(super) struct CompilePool {
    revocations: Arc<Semaphore>,
    bulk: Arc<Semaphore>,
}

impl Default for CompilePool {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let queue = || Arc::new(Semaphore::new((cores / 2).max(1)));
        Self { revocations: queue(), bulk: queue() }
    }
}

impl CompilePool {
    /// The queue of a stream whose inputs have changed in these topics.
    pub(super) fn queue(&self, changed: &BTreeSet<Topic>) -> Arc<Semaphore> {
        let revokes = |topic: &Topic| {
            matches!(
                topic,
                Topic::Intentions(_) | Topic::Cut(_) | Topic::DefaultPolicy | Topic::AclObject(_) | Topic::Acl(_)
            ) || matches!(topic, Topic::Peerings | Topic::JwtKeys | Topic::ConfigEntry(Kind::ExportedServices, _))
        };
        Arc::clone(if changed.iter().any(revokes) { &self.revocations } else { &self.bulk })
    }
}

/// Runs work that may be long, after another thread has taken over the tasks of this one.
pub(super) fn run_long<T>(work: impl FnOnce() -> T) -> T {
    if Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}
