//! The only writer of the Raft log. It writes and syncs in the order of the calls.
//!
//! Jobs that arrive during a sync share the next batch and the next sync. Jobs complete in order, after the
//! sync that covers them. A batch that finds no space is written and synced again when there is some, and completes only
//! then.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use weft_model::failpoint;

use super::cache::LogCache;
use super::write_group::{Ack, DelayedWrites, WriteGroup};
use crate::disk::{Records, is_no_space};
use crate::fatal::abort_process;
use crate::progress::Progress;
use crate::simulation;
use crate::space::LOOK_EVERY;
use crate::types::{Entry, LogId, Types, Vote};

/// The size in bytes above which a batch of writes to the log takes no further jobs, so that its jobs do not wait
/// without limit.
const BATCH_BYTES_MAX: usize = 8 << 20;

/// The longest pause between two attempts to write on a disk that seems to have space, in units of [`LOOK_EVERY`].
const PAUSES_MAX: u32 = 16;

/// Signals that the changes of a job are durable in the log.
pub(super) type Done = oneshot::Sender<()>;

pub(super) enum Job {
    Append { entries: Vec<Entry>, committed: Option<LogId>, done: IOFlushed<Types> },
    Vote { vote: Vote, done: Done },
    Committed(LogId),
    Truncate { after: Option<LogId>, done: Done },
    Purge { upto: LogId, done: Done },
    Sync(Done),
    Stop(Done),
}

pub(super) struct Writer {
    pub(super) records: Arc<dyn Records>,
    pub(super) jobs: mpsc::Receiver<Job>,
    pub(super) cache: Arc<Mutex<LogCache>>,
    pub(super) progress: Arc<Progress>,
    /// Whether writes to the log must be synced to the disk.
    pub(super) durable: bool,
    pub(super) delayed: DelayedWrites,
}

impl Writer {
    /// Writes the log until [`Job::Stop`] arrives or the last handle to the log is dropped. Blocks, except in a
    /// simulation. Queued jobs are written as a group with one sync. A full disk makes the writer wait; any other error
    /// aborts the process.
    pub(super) async fn run(mut self) {
        // After a start on a full disk, wait until the database can be opened for writing.
        if let Err(error) = self.records.check_writable()
            && !self.retry_until_durable(&WriteGroup::default(), error).await
        {
            return;
        }

        while let Some(first) = self.jobs.recv().await {
            let group = self.collect_group(first).unwrap_or_else(|error| abort_process("encode a log entry", &error));

            self.progress.disk_latency.begin_write();
            let written = self.records.write(group.batch.clone());
            failpoint::hit("log.written");
            if simulation::active() {
                pause(self.records.latency()).await;
            }
            if let Err(error) = written.and_then(|()| self.sync_group(&group))
                && !self.retry_until_durable(&group, error).await
            {
                return;
            }
            self.progress.disk_latency.end_write();

            // The group is durable, so its jobs can be acknowledged.
            let stop = group.stop;
            self.complete_group(group);
            if stop {
                return;
            }
        }
    }

    /// After a write has failed on a full disk, waits for space, reopens the database and writes the whole group again.
    /// Any other error aborts the process. Returns true once the group is durable, and false if the server stops first.
    /// A failed sync is never just repeated, because the kernel may have dropped the data and would then report
    /// success.
    async fn retry_until_durable(&self, group: &WriteGroup, mut error: io::Error) -> bool {
        let space = &self.progress.space;
        let mut stall = None;
        let mut pauses = 1;

        loop {
            if is_no_space(&error) && space.has_room() {
                let written = self.records.reopen().and_then(|()| self.records.write(group.batch.clone()));
                match written.and_then(|()| self.sync_group(group)) {
                    Ok(()) => return true,
                    Err(next_error) => {
                        error = next_error;
                        pauses = PAUSES_MAX.min(pauses * 2);
                    }
                }
            }
            if !is_no_space(&error) {
                abort_process("write the raft log", &error);
            }

            // Log the stall once, and keep the disk marked as full until this function returns.
            stall.get_or_insert_with(|| space.stall(group.batch.bytes() as u64, &error));
            for _ in 0..pauses {
                if space.is_closed() || self.jobs.is_closed() {
                    return false;
                }
                pause(LOOK_EVERY).await;
            }
        }
    }

    fn collect_group(&mut self, first: Job) -> io::Result<WriteGroup> {
        let mut group = WriteGroup::begin(&mut self.delayed);
        group.add(first, &mut self.delayed)?;
        while !group.stop && group.batch.bytes() < BATCH_BYTES_MAX {
            match self.jobs.try_recv() {
                Ok(job) => group.add(job, &mut self.delayed)?,
                Err(_) => break,
            }
        }
        Ok(group)
    }

    /// Completes the jobs of a group that is durable.
    fn complete_group(&self, group: WriteGroup) {
        failpoint::hit("log.synced");
        if let Some(last) = group.last {
            self.cache.lock().set_durable(last);
        }
        for ack in group.acks {
            match ack {
                Ack::Appended(done) => {
                    failpoint::hit("log.append.flushed");
                    done.io_completed(Ok(()));
                }
                // The receiver of the signal is gone if Raft has been dropped in the meantime.
                Ack::Voted(done) | Ack::Done(done) => drop(done.send(())),
            }
        }
    }

    fn sync_group(&self, group: &WriteGroup) -> io::Result<()> {
        if !self.durable || group.acks.iter().all(Ack::is_early) {
            return self.records.flush();
        }
        self.records.sync()?;
        self.progress.count_sync();
        self.progress.disk_latency.record_sync();
        self.progress.space.written(group.batch.bytes() as u64);
        Ok(())
    }
}

/// Pauses the writer's thread, or in a simulation its task.
#[allow(clippy::disallowed_methods, reason = "the writer has a thread of its own")]
async fn pause(time: Duration) {
    if simulation::active() { tokio::time::sleep(time).await } else { std::thread::sleep(time) }
}
