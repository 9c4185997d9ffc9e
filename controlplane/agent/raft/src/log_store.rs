//! The Raft log and vote on RocksDB.
//!
//! ```text
//! append ─> LogCache (readable at once) ─> job queue ─> writer thread: one batch, one sync ─> callbacks
//! ```
//!
//! One thread does all writes and syncs, in the order of the calls. Jobs that arrive during a sync share the
//! next one. Reads come from the [`LogCache`], which keeps the newest entries decoded; older entries are read
//! from RocksDB, off the runtime's threads.

mod cache;
mod codec;
mod db;
mod gap;
mod offline;
mod queue;
mod reader;
mod recover;
mod reopening;
mod sizes;
mod torn_writes;
mod watermark;
mod write_group;
mod writer;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend};
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, oneshot};

use crate::blocking::blocking;
use crate::disk::{Disk, Records, is_no_space};
use crate::error::StartError;
use crate::progress::Progress;
use crate::space::DiskState;
use crate::types::{Entry, LogId, Types, Vote};
use cache::LogCache;
#[cfg(any(test, feature = "testing"))]
pub(crate) use codec::decode_entry;
pub(crate) use db::{Access, Db, Durability};
#[cfg(test)]
pub(crate) use offline::replayed;
pub(crate) use offline::{ends, entry_record, log_membership, purged_record, skip_entry, vote_record};
use queue::Queue;
pub(crate) use recover::{Recovered, log_id_text};
pub(crate) use reopening::ReopeningDb;
pub(crate) use sizes::Sizes;
use watermark::{Mark, Watermark};
use write_group::DelayedWrites;
use writer::{Job, Writer};

/// A handle to the Raft log. Clones share the same log.
#[derive(Clone)]
pub(crate) struct LogStore {
    inner: Arc<Inner>,
}

struct Inner {
    // Must be the first field, so that the writer ends before the database closes.
    queue: Queue,
    records: Arc<dyn Records>,
    durable: bool,
    cache: Arc<Mutex<LogCache>>,
    watermark: Arc<tokio::sync::Mutex<Watermark>>,
    /// Locked for writing while entries are removed, and for reading while entries are read from the disk. openraft
    /// needs each read to be atomic.
    removal: tokio::sync::RwLock<()>,
    progress: Arc<Progress>,
}

impl LogStore {
    /// Opens or creates the Raft log, checks all of it, and starts its writer.
    pub(crate) fn open(disk: &dyn Disk, progress: Arc<Progress>) -> Result<Self, StartError> {
        let records = disk.records()?;
        let path = records.path().to_owned();
        // The watermark is a separate file with a lower bound for the end of the log, which reveals lost entries.
        let mut watermark = Watermark::open(disk.metadata())?;
        let recovered = recover::recover(&*records, &watermark)?;
        // If the log was cut at a lost entry and is still being repaired, its previous end restricts voting.
        progress.set_former_log_end(watermark.former_end());

        let durable = disk.is_durable();
        if durable {
            // Creates the watermark file, which must exist before the first write to the log.
            watermark.begin().map_err(StartError::io(&path))?;
        }

        // On a full disk the database opens for reading only. The server starts anyway.
        progress.space.attach(disk.volume());
        if records.check_writable().is_err() {
            progress.space.mark_full(0);
        }

        let cache = Arc::new(Mutex::new(LogCache::new(recovered)));
        let new_writer = |jobs| Writer {
            records: Arc::clone(&records),
            jobs,
            cache: Arc::clone(&cache),
            progress: Arc::clone(&progress),
            durable,
            delayed: DelayedWrites::default(),
        };
        let queue = Queue::start(new_writer).map_err(StartError::io(&path))?;

        let watermark = Arc::new(tokio::sync::Mutex::new(watermark));
        let removal = tokio::sync::RwLock::default();
        Ok(Self { inner: Arc::new(Inner { queue, records, durable, cache, watermark, removal, progress }) })
    }

    /// The log ids of the Raft log's last entry and last purged entry.
    pub(crate) fn ends(&self) -> (Option<LogId>, Option<LogId>) {
        let cache = self.inner.cache.lock();
        (cache.last, cache.purged)
    }

    pub(crate) fn sizes(&self) -> Sizes {
        self.inner.cache.lock().sizes.clone()
    }

    /// Rewrites the files of the log without the purged entries.
    pub(crate) async fn compact(&self) -> io::Result<()> {
        if self.inner.progress.space.is_full() {
            // The last purge may still wait for space.
            return Err(io::ErrorKind::StorageFull.into());
        }
        let records = Arc::clone(&self.inner.records);
        blocking(move || records.compact()).await
    }

    /// See [`Records::purgeable_bytes`]. Blocks.
    pub(crate) fn purgeable_bytes(&self) -> io::Result<u64> {
        self.inner.records.purgeable_bytes()
    }

    /// The last log entry that is on the disk.
    pub(crate) fn last_durable(&self) -> Option<LogId> {
        self.inner.cache.lock().last_durable()
    }

    /// The vote and the last log entry that are on the disk, at one moment.
    pub(crate) fn durable(&self) -> (Option<Vote>, Option<LogId>) {
        let cache = self.inner.cache.lock();
        (cache.vote, cache.last_durable())
    }

    /// The last log entry that is known to be committed.
    pub(crate) fn committed(&self) -> Option<LogId> {
        self.inner.cache.lock().committed
    }

    /// Saves the watermark: how far the log reaches. A later start uses the watermark to notice that the end
    /// of the log is missing. On a full disk the former watermark stays, which is a lower bound too.
    pub(crate) async fn save_watermark(&self) -> io::Result<()> {
        if !self.inner.durable {
            return Ok(());
        }

        let mut watermark = tokio::select! {
            biased;
            () = self.inner.progress.space.wait_for(|state| state == DiskState::Full) => return Ok(()),
            watermark = Arc::clone(&self.inner.watermark).lock_owned() => watermark,
        };

        let (vote, last) = self.durable();
        let raising = move || watermark.raise(Mark::new(vote, last)).map(|()| watermark.former_end());
        match blocking(raising).await {
            Ok(None) if self.inner.progress.set_former_log_end(None).is_some() => {
                tracing::info!("the raft log is complete again");
            }
            Ok(_) => {}
            Err(error) if is_no_space(&error) => self.inner.progress.space.mark_full(0),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Waits for a sync of the log, even if nothing has changed.
    pub(crate) async fn sync(&self) -> io::Result<()> {
        self.inner.queue.complete(Job::Sync).await
    }

    /// Completes the queued writes to the log and ends its writer. The database closes with the last handle.
    pub(crate) async fn close(self) -> io::Result<()> {
        if let Some(committed) = self.committed()
            && !self.inner.progress.space.is_full()
        {
            // A writer that has ended fails the next job too.
            drop(self.inner.queue.submit(Job::Committed(committed)).await);
        }

        match self.inner.queue.complete(Job::Stop).await {
            // The writer has given up writes that found no space. None of them was acknowledged.
            Err(_) if self.inner.progress.space.is_full() => {}
            stopped => stopped?,
        }

        self.save_watermark().await?;
        blocking(move || {
            drop(self);
            Ok(())
        })
        .await
    }

    /// Waits until a purge is durable, unless the disk is full: openraft also purges when it starts, and answers nothing
    /// while it waits. A raft snapshot has the purged entries, and later writes queue behind the purge.
    async fn write_purge(&self, upto: LogId) -> io::Result<()> {
        // A purge beyond the end of the log raises the next watermark, which must not reach the disk first.
        let watermark: Option<OwnedMutexGuard<Watermark>> = if Some(upto) > self.last_durable() {
            Some(Arc::clone(&self.inner.watermark).lock_owned().await)
        } else {
            None
        };

        let (done, mut written) = oneshot::channel();
        self.inner.queue.submit(Job::Purge { upto, done }).await?;
        tokio::select! {
            biased;
            written = &mut written => return written.map_err(|_| queue::stopped()),
            () = self.inner.progress.space.wait_for(|state| state == DiskState::Full) => {}
        }

        // The disk is full. Return now, but keep the watermark locked until the purge is written.
        weft_tasks::spawn(async move { drop((written.await, watermark)) });
        Ok(())
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let (last, purged) = self.ends();
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.or(purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        self.inner.queue.complete(|done| Job::Vote { vote, done }).await?;
        self.inner.cache.lock().vote = Some(vote);
        if vote.committed {
            self.remove_hidden_entries().await?;
        }
        Ok(())
    }

    /// Does not wait until the commit index is on the disk: after a restart an older one is still correct, and only has to
    /// catch up. While further entries wait for their commit, the index is written with the next entries.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let is_last = {
            let mut cache = self.inner.cache.lock();
            cache.committed = committed;
            committed >= cache.last
        };

        if is_last && let Some(committed) = committed {
            self.inner.queue.submit(Job::Committed(committed)).await?;
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.inner.cache.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let committed = {
            let mut cache = self.inner.cache.lock();
            // While entries wait for their commit, `save_committed` leaves the commit index to this write.
            let committed = if cache.committed < cache.last { cache.committed } else { None };
            if cache.append(&entries) {
                self.inner.progress.log_grown.notify_one();
            }
            committed
        };
        self.inner.queue.submit(Job::Append { entries, committed, done: callback }).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        // The watermark is lowered before the log is truncated, because a crash in between must not look like
        // data loss. The guard prevents a new watermark until the log is truncated.
        let watermark = Arc::clone(&self.inner.watermark).lock_owned().await;
        let watermark = Arc::new(Mutex::new(watermark));
        let lowered = Arc::clone(&watermark);
        self.inner.progress.space.retry(0, move || lowered.lock().lower(last)).await?;

        let _removal = self.inner.removal.write().await;
        self.inner.queue.complete(|done| Job::Truncate { after: last, done }).await?;
        self.inner.cache.lock().truncate_after(last);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let _removal = self.inner.removal.write().await;
        self.write_purge(upto).await?;
        self.inner.cache.lock().purge(upto);
        Ok(())
    }
}
