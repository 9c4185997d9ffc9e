//! Starts tasks of tokio with little generated code, and gives periodic ones common times.
//!
//! tokio compiles the whole life cycle of a task for each type of future or closure, and for each of its schedulers.
//! These functions put the work into a box first, so that all tasks have one type.

mod ticks;

use std::any::Any;
use std::pin::Pin;

use tokio::task::{AbortHandle, JoinError, JoinHandle, JoinSet};

pub use ticks::{align_ticks, next_tick, ticks};

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;
type Output = Box<dyn Any + Send>;

/// Like `tokio::spawn`.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    #[inline(never)]
    fn start(task: Task) -> JoinHandle<()> {
        tokio::spawn(task)
    }
    start(Box::pin(task))
}

/// Like `JoinSet::spawn`.
pub fn spawn_in(tasks: &mut JoinSet<()>, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
    #[inline(never)]
    fn start(tasks: &mut JoinSet<()>, task: Task) -> AbortHandle {
        tasks.spawn(task)
    }
    start(tasks, Box::pin(task))
}

/// Like `tokio::task::spawn_blocking`: the work starts at once, and goes on if the future is dropped. The error is a
/// panic of the work.
///
/// A runtime that is shutting down cancels work that has not begun. The future then stays pending until its task is
/// dropped too, so that no caller mistakes the shutdown for a failure, such as one of the disk.
pub fn spawn_blocking<T, F>(work: F) -> impl Future<Output = Result<T, JoinError>> + Send + use<T, F>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    #[inline(never)]
    fn start(work: Box<dyn FnOnce() -> Output + Send>) -> JoinHandle<Output> {
        tokio::task::spawn_blocking(work)
    }

    let started = start(Box::new(|| Box::new(work())));
    async { Ok(*unless_cancelled(started).await?.downcast().expect("the work has returned this type")) }
}

/// Waits for a task that nobody aborts. If its runtime cancels it by shutting down, the future stays pending.
pub async fn unless_cancelled<T>(task: JoinHandle<T>) -> Result<T, JoinError> {
    match task.await {
        Err(error) if error.is_cancelled() => std::future::pending().await,
        outcome => outcome,
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn work_that_a_shutdown_cancels_is_not_reported_as_failed() {
        let runtime = Builder::new_current_thread().build().unwrap();
        let handle = runtime.handle().clone();
        drop(runtime);

        let _entered = handle.enter();
        let work = pin!(spawn_blocking(|| ()));
        assert!(work.poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }

    #[test]
    fn a_panic_of_the_work_is_an_error() {
        let runtime = Builder::new_current_thread().build().unwrap();
        let outcome = runtime.block_on(async { spawn_blocking(|| panic!("on purpose")).await });
        assert!(outcome.is_err_and(|error| error.is_panic()));
    }
}
