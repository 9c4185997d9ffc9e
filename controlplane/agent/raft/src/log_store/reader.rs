//! Reads the Raft log: from memory where possible, else from RocksDB on a thread that may block.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use openraft::OptionalSend;
use openraft::storage::RaftLogReader;

use super::{LogStore, codec};
use crate::blocking::blocking;
use crate::disk::Records;
use crate::types::{Entry, Types, Vote};
use crate::wire;

/// The limits of one message with log entries to a follower: a number of entries, and a size in bytes after which no
/// entry is added.
const LIMITED_ENTRIES: u64 = 1024;
const LIMITED_BYTES: usize = 4 << 20;

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read(range, usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.inner.cache.lock().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start..end.min(start.saturating_add(LIMITED_ENTRIES)), LIMITED_BYTES).await
    }
}

impl LogStore {
    /// The first log entries of a range, until their total size reaches `bytes`.
    async fn read(&self, range: impl RangeBounds<u64>, bytes: usize) -> io::Result<Vec<Entry>> {
        let (on_disk, mut recent) = self.locate(&range);
        if on_disk.is_empty() {
            limit(&mut recent, bytes);
            return Ok(recent);
        }

        // Entries may be removed while this waits for the lock, so the range is located again.
        let _removal = self.inner.removal.read().await;
        let (Range { start, end }, recent) = self.locate(&range);
        let records = Arc::clone(&self.inner.records);
        let mut entries = blocking(move || stored(&*records, start, end, bytes)).await?;

        let reaches_cached_entries = start + entries.len() as u64 == end;
        if reaches_cached_entries {
            entries.extend(recent);
            limit(&mut entries, bytes);
        }
        Ok(entries)
    }

    /// Divides the log's entries in a range: the indexes of those that are only on the disk, and those in memory.
    fn locate(&self, range: &impl RangeBounds<u64>) -> (Range<u64>, Vec<Entry>) {
        let cache = self.inner.cache.lock();
        let (start, end) = clamp(range, cache.bounds());
        let (memory_first, recent) = cache.recent(start, end);
        (start..end.min(memory_first).max(start), recent)
    }
}

/// Drops the entries that follow the one with which the total size reaches `bytes`.
fn limit(entries: &mut Vec<Entry>, bytes: usize) {
    let mut total = 0_usize;
    for (position, entry) in entries.iter().enumerate() {
        total = total.saturating_add(wire::size(entry));
        if total >= bytes {
            entries.truncate(position + 1);
            return;
        }
    }
}

fn clamp(range: &impl RangeBounds<u64>, (first, next): (u64, u64)) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&end) => end.saturating_add(1),
        Bound::Excluded(&end) => end,
        Bound::Unbounded => u64::MAX,
    };
    (start.max(first), end.min(next))
}

/// Reads the log entries `start..end` from the disk, and stops early once their total size has reached `bytes`. A
/// missing entry is an error, never a shorter result.
fn stored(records: &dyn Records, start: u64, end: u64, bytes: usize) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    let mut sum = 0_usize;
    let read = records.entries(start, end, &mut |index, value| {
        // `Interrupted` only stops the iteration, at the size limit or at a gap.
        if sum >= bytes || index != start + entries.len() as u64 {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let entry = codec::decode_entry(index, value)?;
        sum = sum.saturating_add(wire::size(&entry));
        entries.push(entry);
        Ok(())
    });
    if let Err(error) = read
        && error.kind() != io::ErrorKind::Interrupted
    {
        return Err(error);
    }

    let found = entries.len() as u64;
    if found != end - start && sum < bytes {
        return Err(io::Error::other(format!("expected log entries {start} to {end}, found only the first {found}")));
    }
    Ok(entries)
}
