//! The size in bytes of each part of the Raft log.

use std::collections::VecDeque;

/// A run of entries ends when it has this size, so that the list stays short.
const RUN_BYTES: u64 = 256 << 10;

/// Runs of consecutive entries, oldest first. A run that is partly removed still counts as a whole.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sizes(VecDeque<Run>);

#[derive(Clone, Copy, Debug)]
struct Run {
    first: u64,
    last: u64,
    bytes: u64,
}

impl Sizes {
    /// Adds the next entry, and returns whether it begins a run.
    pub(crate) fn append(&mut self, index: u64, bytes: u64) -> bool {
        if let Some(run) = self.0.back_mut().filter(|run| run.bytes < RUN_BYTES) {
            run.last = index;
            run.bytes += bytes;
            return false;
        }
        self.0.push_back(Run { first: index, last: index, bytes });
        true
    }

    /// Removes the entries from this index on.
    pub(super) fn truncate(&mut self, from: u64) {
        self.0.retain(|run| run.first < from);
        if let Some(run) = self.0.back_mut() {
            run.last = run.last.min(from - 1);
        }
    }

    pub(super) fn purge(&mut self, upto: u64) {
        self.0.retain(|run| run.last > upto);
    }

    /// The size of the entries after an index.
    pub(crate) fn bytes_after(&self, index: u64) -> u64 {
        self.0.iter().filter(|run| run.last > index).map(|run| run.bytes).sum()
    }

    /// The index up to which a purge leaves at most this many bytes; 0 if the log is not larger.
    pub(crate) fn index_leaving(&self, bytes: u64) -> u64 {
        let mut kept = 0;
        for run in self.0.iter().rev() {
            kept += run.bytes;
            if kept > bytes {
                return run.last;
            }
        }
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_follow_appends_truncations_and_purges() {
        let mut sizes = Sizes::default();
        for index in 1..=20 {
            assert_eq!(sizes.append(index, RUN_BYTES / 2), index % 2 == 1);
        }
        assert_eq!(sizes.bytes_after(14), 3 * RUN_BYTES);
        assert_eq!(sizes.index_leaving(3 * RUN_BYTES), 14);

        sizes.truncate(16);
        sizes.purge(4);
        assert_eq!(sizes.bytes_after(15), 0);
        assert_eq!(sizes.bytes_after(0), 6 * RUN_BYTES);
        assert_eq!(sizes.index_leaving(6 * RUN_BYTES), 0);
    }
}
