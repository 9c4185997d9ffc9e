//! Limits how many xDS streams are ready to compile, so that a change for all proxies delays no ACK, report or revocation.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::Semaphore;
use weft_model::Topic;
use weft_model::config_entry::Kind;
use weft_xds::resources::Topics;

/// How many streams of a queue may be ready to compile. With few, the reports of the proxies would get most of the time.
const TURNS_PER_CORE: usize = 64;

/// A proxy with more topics takes milliseconds to compile.
const SMALL_PROXY_TOPICS: usize = 1024;

/// Two queues, so that a change that may deny a caller does not wait behind bulk work.
pub(super) struct CompilePool {
    revocations: Arc<Semaphore>,
    bulk: Arc<Semaphore>,
    cores: usize,
}

impl Default for CompilePool {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let queue = || Arc::new(Semaphore::new(cores * TURNS_PER_CORE));
        Self { revocations: queue(), bulk: queue(), cores }
    }
}

impl CompilePool {
    /// The permits that a stream takes. Large proxies leave half of the threads to the others.
    pub(super) fn permits(&self, topics: &Topics) -> u32 {
        let is_large = topics.sets().any(|set| set.len() > SMALL_PROXY_TOPICS);
        if !is_large {
            return 1;
        }
        u32::try_from(TURNS_PER_CORE * self.cores.min(2)).unwrap_or(1)
    }

    /// The queue of a stream whose inputs have changed in these topics. A call that waits for its destination is as
    /// urgent as a revocation.
    pub(super) fn queue(&self, changed: &BTreeSet<Topic>, has_waiting_call: bool) -> Arc<Semaphore> {
        let revokes = |topic: &Topic| {
            matches!(
                topic,
                Topic::Intentions(_) | Topic::Cut(_) | Topic::DefaultPolicy | Topic::AclObject(_) | Topic::Acl(_)
            ) || matches!(
                topic,
                Topic::Peerings | Topic::Revoked(_) | Topic::JwtKeys | Topic::ConfigEntry(Kind::ExportedServices, _)
            )
        };
        Arc::clone(if has_waiting_call || changed.iter().any(revokes) { &self.revocations } else { &self.bulk })
    }
}
