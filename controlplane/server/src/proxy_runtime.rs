//! The threads that serve proxies. A change for all proxies makes thousands of tasks ready at once, so these tasks have a
//! runtime of their own, in whose queues neither Raft nor a request waits.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;
use weft_calls::Handlers;

/// Dropping the value ends the tasks.
pub(crate) struct ProxyRuntime {
    runtime: Option<Box<Runtime>>,
    pub(crate) handle: Handle,
}

impl ProxyRuntime {
    pub(crate) fn start() -> io::Result<Self> {
        // The blocking threads sign certificates: more of them would take the cores from Raft.
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let runtime = Builder::new_multi_thread()
            .max_blocking_threads(cores.max(2))
            .thread_name("proxies")
            .enable_all()
            .build()?;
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
        // Another runtime drops this one, and must not wait for its threads.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
