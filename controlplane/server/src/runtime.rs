//! Builds the async runtimes of an agent, so that they can end while tasks are in the middle of long work.
//!
//! A task that runs work with `block_in_place` hands its worker to another thread. tokio does not wait for such a task
//! before it shuts down its timers, and the task panics when it polls the next one. However, tokio drops all idle tasks
//! first. So each runtime gets one idle task that, when it is dropped, waits for all other threads to end.

use std::io;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Builder, Runtime};

/// While one worker waits for the other threads, a second must drop the remaining tasks. A thread may be waiting for
/// one of these, for example to send it the next piece of a snapshot.
const WORKERS_MIN: usize = 2;

/// The number of workers of each runtime: one for each core, unless tokio's own variable sets another number.
pub(crate) fn workers() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let chosen = std::env::var("TOKIO_WORKER_THREADS").ok().and_then(|number| number.parse().ok());
    chosen.unwrap_or(cores).max(WORKERS_MIN)
}

/// Starts a runtime from the builder of a multi-threaded one. Its timers outlive all of its tasks.
pub(crate) fn start(builder: &mut Builder) -> io::Result<Runtime> {
    let threads = Arc::new(Threads::default());
    let starting = Arc::clone(&threads);
    let stopping = Arc::clone(&threads);
    let runtime = builder
        .worker_threads(workers())
        .on_thread_start(move || starting.add())
        .on_thread_stop(move || stopping.remove())
        .enable_all()
        .build()?;

    let guard = TimerGuard(threads);
    let entered = runtime.enter();
    weft_tasks::spawn(async move {
        let _guard = guard;
        std::future::pending::<()>().await;
    });
    drop(entered);

    Ok(runtime)
}

/// Counts the threads of a runtime.
#[derive(Default)]
struct Threads {
    count: Mutex<usize>,
    has_fallen: Condvar,
}

impl Threads {
    fn add(&self) {
        *self.count.lock() += 1;
    }

    fn remove(&self) {
        *self.count.lock() -= 1;
        self.has_fallen.notify_all();
    }
}

/// Holds up the worker that drops it until that worker is the last thread of its runtime.
struct TimerGuard(Arc<Threads>);

impl Drop for TimerGuard {
    fn drop(&mut self) {
        let mut count = self.0.count.lock();
        self.0.has_fallen.wait_while(&mut count, |count| *count > 1);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use futures::FutureExt as _;

    use super::*;

    /// Returns a function that blocks until the runtime has begun to drop its tasks.
    fn until_shutdown(runtime: &Runtime) -> impl FnOnce() + use<> {
        let (alive, dropped) = mpsc::channel::<()>();
        runtime.spawn(async move {
            let _alive = alive;
            std::future::pending::<()>().await;
        });
        move || assert!(dropped.recv().is_err())
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the pause stands for long work")]
    fn a_task_can_use_timers_after_work_that_outlasts_the_start_of_the_shutdown() {
        let runtime = start(&mut Builder::new_multi_thread()).unwrap();
        let wait = until_shutdown(&runtime);
        let (report, steps) = mpsc::channel();

        runtime.spawn(async move {
            tokio::task::block_in_place(|| {
                report.send("working").unwrap();
                wait();
                // Without the guard, the timers end during this pause.
                std::thread::sleep(Duration::from_millis(200));
            });
            let _ = tokio::time::sleep(Duration::from_secs(60)).now_or_never();
            report.send("polled a timer").unwrap();
        });
        assert_eq!(steps.recv(), Ok("working"));

        drop(runtime);
        assert_eq!(steps.recv(), Ok("polled a timer"));
    }

    #[test]
    fn a_blocking_thread_that_waits_for_a_task_does_not_stall_the_shutdown() {
        let runtime = start(&mut Builder::new_multi_thread()).unwrap();
        let (report, steps) = mpsc::channel();

        // tokio drops its tasks in no particular order, so some of these come after the guard.
        for _ in 0..32 {
            let wait = until_shutdown(&runtime);
            let report = report.clone();
            runtime.spawn_blocking(move || {
                report.send("waiting").unwrap();
                wait();
                report.send("released").unwrap();
            });
            assert_eq!(steps.recv(), Ok("waiting"));
        }

        drop(runtime);
        assert_eq!(steps.try_iter().collect::<Vec<_>>(), ["released"; 32]);
    }
}
