//! Changes to the log's records that are applied together.

use std::ops::Range;

/// One change of the Raft log's records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordChange {
    /// Sets the log's metadata value with this name.
    Metadata(&'static str, Vec<u8>),
    /// Sets or replaces the log entry at an index.
    Entry(u64, Vec<u8>),
    /// Removes the log entries at these indexes.
    Remove(Range<u64>),
}

/// An ordered list of changes to the log's records. A later change overrides an earlier one.
#[derive(Clone, Debug, Default)]
pub struct RecordBatch {
    changes: Vec<RecordChange>,
    bytes: usize,
}

impl RecordBatch {
    pub fn of(changes: impl IntoIterator<Item = RecordChange>) -> Self {
        let mut batch = Self::default();
        changes.into_iter().for_each(|change| batch.add(change));
        batch
    }

    pub(crate) fn add(&mut self, change: RecordChange) {
        self.bytes += match &change {
            RecordChange::Metadata(_, bytes) | RecordChange::Entry(_, bytes) => bytes.len(),
            RecordChange::Remove(_) => 0,
        };
        self.changes.push(change);
    }

    /// The number of bytes that the batch writes to the log's records.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    #[must_use]
    pub fn changes(&self) -> &[RecordChange] {
        &self.changes
    }
}
