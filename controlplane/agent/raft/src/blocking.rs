//! Runs blocking work off the runtime's worker threads.

use std::io;

use tokio::runtime::{Handle, RuntimeFlavor};

use crate::simulation;

/// Runs file operations on a thread where they cannot delay heartbeats. In a simulation they run in place.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    if simulation::active() {
        return work();
    }
    weft_tasks::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Runs long work on this thread, after another thread has taken over its tasks.
pub(crate) fn in_place<T>(work: impl FnOnce() -> T) -> T {
    if Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}
