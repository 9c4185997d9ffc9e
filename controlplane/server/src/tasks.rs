//! Named background tasks, which end when their owner is dropped.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio_util::task::AbortOnDropHandle;

/// A row of a table of tasks: a name, and the task unless the configuration turns it off.
pub(crate) struct Task(&'static str, Option<BoxFuture<'static, ()>>);

pub(crate) fn always(name: &'static str, task: impl Future<Output = ()> + Send + 'static) -> Task {
    optional(name, Some(task))
}

pub(crate) fn when(is_on: bool, name: &'static str, task: impl Future<Output = ()> + Send + 'static) -> Task {
    optional(name, is_on.then_some(task))
}

pub(crate) fn optional(name: &'static str, task: Option<impl Future<Output = ()> + Send + 'static>) -> Task {
    Task(name, task.map(|task| task.boxed()))
}

/// The running tasks of an agent.
#[derive(Default)]
pub(crate) struct Tasks(Vec<AbortOnDropHandle<()>>);

impl Tasks {
    pub(crate) fn start(&mut self, table: impl IntoIterator<Item = Task>) {
        for Task(name, task) in table {
            let Some(task) = task else { continue };
            let task = task.map(move |()| tracing::trace!(task = name, "a background task has ended"));
            self.adopt(AbortOnDropHandle::new(weft_tasks::spawn(task)));
        }
    }

    pub(crate) fn spawn(&mut self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.start([always(name, task)]);
    }

    /// Takes over a task that already runs.
    pub(crate) fn adopt(&mut self, task: AbortOnDropHandle<()>) {
        self.0.push(task);
    }
}
