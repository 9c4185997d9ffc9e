//! Raft snapshots: the whole state as of one log entry, in a file.
//!
//! A raft snapshot replaces the log entries below it, so it must be as safe as they are: it is verified with
//! a digest, it is durable before anything relies on it, and the previous one is kept as a spare.

mod format;
mod policy;
mod store;

#[cfg(test)]
mod tests;

use std::io;

use bytes::Bytes;
use weft_state::State;

use crate::disk::{FileReader, read_all, read_range};
use crate::types::{SnapshotMeta, Types};

pub(crate) use policy::is_snapshot_due;
pub(crate) use store::{LogBounds, SnapshotStore};

/// A raft snapshot with its metadata, as openraft passes it on.
pub(crate) type Snapshot = openraft::alias::SnapshotOf<Types, SnapshotFile>;

/// An open raft snapshot. It stays readable after its file has been removed.
#[derive(Debug)]
pub(crate) struct SnapshotFile(Box<dyn FileReader>);

impl SnapshotFile {
    /// Wraps a raft snapshot that was received from the leader.
    pub(crate) fn received(file: Box<dyn FileReader>) -> Self {
        Self(file)
    }

    /// The file of a raft snapshot that was not written.
    pub(crate) fn empty() -> Self {
        Self(Box::new(Empty))
    }

    pub(crate) fn length(&self) -> io::Result<u64> {
        self.0.length()
    }

    /// Reads `length` bytes of the raft snapshot, or fewer at its end. Blocks.
    pub(crate) fn piece(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        read_range(&*self.0, offset, length).map(Bytes::from)
    }

    /// Reads and verifies a raft snapshot from the leader, and returns its state and its bytes. Blocks.
    pub(crate) fn decode(self, expected: &SnapshotMeta) -> io::Result<(State, Vec<u8>)> {
        let bytes = read_all(&*self.0)?;
        let (meta, state) = format::decode(&bytes).map_err(io::Error::other)?;
        if meta != *expected {
            return Err(io::Error::other(format!("expected the raft snapshot {expected}, received {meta}")));
        }
        Ok((state, bytes))
    }
}

#[derive(Debug)]
struct Empty;

impl FileReader for Empty {
    fn length(&self) -> io::Result<u64> {
        Ok(0)
    }

    fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        Ok(0)
    }
}
