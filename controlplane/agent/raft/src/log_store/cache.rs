//! The part of the Raft log that is in memory: its first and last index, the vote, and the newest entries.

use std::collections::VecDeque;

use openraft::EntryPayload;

use super::gap::Gap;
use super::recover::Recovered;
use super::sizes::Sizes;
use crate::types::{Entry, LogId, Vote};

/// The total size above which durable log entries leave memory. The entries in memory serve the state machine and
/// followers that are nearly up to date.
const RECENT_BYTES_MAX: usize = 4 << 20;

/// The Raft log as its readers see it. Appended entries are visible at once, and stay in memory at least until they can
/// be read from RocksDB.
pub(super) struct LogCache {
    pub(super) last: Option<LogId>,
    pub(super) purged: Option<LogId>,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// The gap that the log has on the disk, until it is repaired.
    pub(super) gap: Option<Gap>,
    pub(super) sizes: Sizes,
    /// The last log entry that is durable.
    durable: Option<LogId>,
    /// The index of the first entry that the log still has.
    first: u64,
    recent: VecDeque<Entry>,
    recent_bytes: usize,
}

impl LogCache {
    pub(super) fn new(recovered: Recovered) -> Self {
        Self {
            last: recovered.last,
            purged: recovered.purged,
            vote: recovered.vote,
            committed: recovered.committed,
            gap: recovered.gap,
            sizes: recovered.sizes,
            durable: recovered.last,
            first: next(recovered.purged),
            recent: VecDeque::new(),
            recent_bytes: 0,
        }
    }

    /// The first index of the log, and the index after its last entry.
    pub(super) fn bounds(&self) -> (u64, u64) {
        (self.first, next(self.last).max(self.first))
    }

    /// The log entries of `start..end` that are in memory, and the index of the first entry in memory.
    pub(super) fn recent(&self, start: u64, end: u64) -> (u64, Vec<Entry>) {
        let first = self.recent_first();
        let skip = start.saturating_sub(first) as usize;
        let take = end.saturating_sub(start.max(first)) as usize;
        (first, self.recent.iter().skip(skip).take(take).cloned().collect())
    }

    /// Returns whether the log has grown enough to compare its size with the limit again.
    pub(super) fn append(&mut self, entries: &[Entry]) -> bool {
        let (first, next) = self.bounds();
        if let (true, Some(entry)) = (first == next, entries.first()) {
            self.first = entry.log_id.index;
        }

        let mut has_grown = false;
        for entry in entries {
            has_grown |= self.sizes.append(entry.log_id.index, size(entry) as u64);
            self.last = Some(entry.log_id);
            self.recent_bytes += size(entry);
            self.recent.push_back(entry.clone());
        }
        has_grown
    }

    pub(super) fn last_durable(&self) -> Option<LogId> {
        self.durable
    }

    /// Records that the log is on the disk up to `last`, so that its oldest entries can leave memory.
    pub(super) fn set_durable(&mut self, last: LogId) {
        self.durable = Some(last);
        while self.recent_bytes > RECENT_BYTES_MAX && self.recent_first() < next(self.durable) {
            self.drop_first();
        }
    }

    pub(super) fn truncate_after(&mut self, last: Option<LogId>) {
        while self.recent.back().is_some_and(|entry| entry.log_id.index >= next(last)) {
            if let Some(entry) = self.recent.pop_back() {
                self.recent_bytes -= size(&entry);
            }
        }
        self.sizes.truncate(next(last));
        self.last = self.last.min(last);
        self.durable = self.durable.min(last);
    }

    pub(super) fn purge(&mut self, upto: LogId) {
        while self.recent.front().is_some_and(|entry| entry.log_id.index <= upto.index) {
            self.drop_first();
        }
        self.sizes.purge(upto.index);
        self.purged = Some(upto);
        self.first = upto.index + 1;
        self.last = self.last.max(Some(upto));
        self.durable = self.durable.max(Some(upto));
    }

    fn recent_first(&self) -> u64 {
        self.recent.front().map_or_else(|| self.bounds().1, |entry| entry.log_id.index)
    }

    fn drop_first(&mut self) {
        if let Some(entry) = self.recent.pop_front() {
            self.recent_bytes -= size(&entry);
        }
    }
}

fn next(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index + 1)
}

fn size(entry: &Entry) -> usize {
    let payload = match &entry.payload {
        EntryPayload::Normal(request) => request.encoded().len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    };
    payload + size_of::<Entry>()
}
