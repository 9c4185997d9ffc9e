//! The job queue of the thread that writes the Raft log.

use std::io;
use std::thread::{self, JoinHandle};

use futures::executor::block_on;
use tokio::sync::{mpsc, oneshot};

use super::writer::{Done, Job, Writer};
use crate::simulation;

/// The maximum number of jobs in the queue of the log's writer. When the queue is full, Raft waits for the disk.
const LENGTH: usize = 1024;

/// Sends jobs to the writer of the Raft log. Dropping the queue waits until the writer has completed them, so that the
/// database is not closed while the writer uses it.
pub(super) struct Queue {
    jobs: mpsc::Sender<Job>,
    /// The thread of the log's writer; `None` in a simulation, where the writer is a task.
    thread: Option<JoinHandle<()>>,
}

impl Queue {
    /// Starts the writer of the Raft log, which the function `writer` creates from the receiving end of the queue.
    pub(super) fn start(writer: impl FnOnce(mpsc::Receiver<Job>) -> Writer) -> io::Result<Self> {
        let (jobs, receiver) = mpsc::channel(LENGTH);
        let writer = writer(receiver);
        if simulation::active() {
            weft_tasks::spawn(writer.run());
            return Ok(Self { jobs, thread: None });
        }
        let thread = thread::Builder::new().name("raft-log".to_owned()).spawn(move || block_on(writer.run()))?;
        Ok(Self { jobs, thread: Some(thread) })
    }

    pub(super) async fn submit(&self, job: Job) -> io::Result<()> {
        self.jobs.send(job).await.map_err(|_| stopped())
    }

    /// Submits a job to the log's writer, and waits until the job's changes are durable.
    pub(super) async fn complete(&self, job: impl FnOnce(Done) -> Job) -> io::Result<()> {
        let (done, wait) = oneshot::channel();
        self.submit(job(done)).await?;
        wait.await.map_err(|_| stopped())
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        // The log's writer ends when the last sender of jobs is dropped.
        drop(std::mem::replace(&mut self.jobs, mpsc::channel(1).0));
        if let Some(thread) = self.thread.take() {
            // If the log's writer panicked, the panic has already been reported.
            drop(thread.join());
        }
    }
}

pub(super) fn stopped() -> io::Error {
    io::Error::other("the log is closed")
}
