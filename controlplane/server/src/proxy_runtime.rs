//! The threads that serve proxies. A change for all proxies makes thousands of tasks ready at once, so these tasks have a
//! runtime of their own, in whose queues neither Raft nor a request waits.

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;
use weft_calls::Handlers;

use crate::runtime;

/// How long the threads may take to finish their current work when the runtime ends.
const SHUTDOWN_MAX: Duration = Duration::from_secs(10);

/// Dropping the value ends the tasks, and waits until they have released what they hold. A task may have the last handle
/// to the Raft log, and RocksDB aborts the process if it is closed while its static destructors run.
pub(crate) struct ProxyRuntime {
    runtime: Option<Box<Runtime>>,
    pub(crate) handle: Handle,
}

impl ProxyRuntime {
    pub(crate) fn start() -> io::Result<Self> {
        // The blocking threads sign certificates: more of them would take the cores from Raft.
        let mut builder = Builder::new_multi_thread();
        let runtime = runtime::start(builder.max_blocking_threads(runtime::workers()).thread_name("proxies"))?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(Box::new(runtime)) })
    }

    /// Moves the answers to other servers' questions about all proxies to this runtime.
    pub(crate) fn answering(&self, handlers: Handlers) -> Handlers {
        let handle = self.handle.clone();
        handlers.run_by(&move |answer| {
            let task = AbortOnDropHandle::new(handle.spawn(answer));
            Box::pin(async { task.await.map_err(|error| error.to_string())? })
        })
    }
}

impl Drop for ProxyRuntime {
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else { return };

        // Another runtime drops this one, and tokio lets only a thread outside of all runtimes wait.
        std::thread::scope(|scope| {
            scope.spawn(|| runtime.shutdown_timeout(SHUTDOWN_MAX));
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn no_task_outlives_the_runtime() {
        let store = Arc::new(());
        let runtime = ProxyRuntime::start().unwrap();
        for _ in 0..1000 {
            let held = Arc::clone(&store);
            runtime.handle.spawn(async move {
                let _held = held;
                std::future::pending::<()>().await;
            });
        }

        drop(runtime);
        assert_eq!(Arc::strong_count(&store), 1);
    }
}
