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

/// Like `tokio::task::spawn_blocking`: the work starts at once, and goes on if the future is dropped.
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
    async { Ok(*started.await?.downcast().expect("the work has returned this type")) }
}
