//! Damages the log of a stopped server as a purge of weft 0.2.0 could.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::data_dir::DataDir;
use crate::disk::{Disk, RecordBatch, RecordChange};
use crate::log_store::{Durability, decode_entry, ends, purged_record};
use crate::snapshot::{LogBounds, SnapshotStore};
use crate::storage::RealDisk;

/// Purges the log until `kept` entries of its newest raft snapshot are left, and deletes the first entry that is left.
/// With `kept` 0, no raft snapshot covers that entry. Returns its index.
///
/// # Errors
/// The data directory is in use, or has no raft snapshot.
pub fn lose_first_entry(dir: &Path, kept: u64) -> io::Result<u64> {
    let disk = RealDisk::new(Arc::new(DataDir::existing(dir).map_err(io::Error::other)?), Durability::Synced);
    let records = disk.records().map_err(io::Error::other)?;
    let log = ends(&*records, disk.metadata()).map_err(io::Error::other)?;
    let bounds = LogBounds { purged: log.purged, last: log.last };
    let (snapshots, _) = SnapshotStore::open(disk.snapshots(), bounds).map_err(io::Error::other)?;
    let lost = snapshots.last().ok_or_else(|| io::Error::other("there is no raft snapshot"))?.index + 1 - kept;
    let mut batch = RecordBatch::of([RecordChange::Remove(0..lost + 1)]);
    records.entries(lost - 1, lost, &mut |index, value| {
        batch.add(purged_record(&decode_entry(index, value)?.log_id)?);
        Ok(())
    })?;
    records.write(batch)?;
    records.sync()?;
    Ok(lost)
}
