//! The contents of a simulated disk, and the effects of a crash on them.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;
use weft_raft::disk::{RecordBatch, RecordChange};

/// How a simulated server is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Crash {
    /// The process ends. Data that was flushed to the operating system is kept.
    Kill,
    /// The machine loses power. Data that was not synced may be lost.
    PowerCut,
}

/// A directory on a simulated disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Area {
    Metadata,
    Snapshots,
}

/// The records of the Raft log.
#[derive(Clone, Default)]
pub(super) struct Table {
    pub(super) metadata: HashMap<String, Vec<u8>>,
    pub(super) entries: BTreeMap<u64, Vec<u8>>,
}

/// A file's contents, and how many of its bytes are durable.
#[derive(Clone)]
pub(super) struct File {
    pub(super) bytes: Arc<Vec<u8>>,
    pub(super) safe: usize,
}

pub(crate) struct DiskState {
    server: u64,
    rng: SmallRng,
    /// The number of the server's current run.
    boot: u64,
    running: bool,
    pub(super) visible: Table,
    safe: Table,
    tail: Vec<RecordBatch>,
    flushed: usize,
    pub(super) files: BTreeMap<(Area, String), File>,
    /// The next sync of the disk fails.
    pub(crate) fail_sync: bool,
    /// The disk is full.
    pub(crate) full: bool,
    /// The maximum duration of a sync of the disk, in milliseconds.
    pub(crate) sync_ms_max: u64,
    /// No write to the log ends before this time.
    pub(crate) hangs_until: Option<Instant>,
    /// Whether the disk has returned an injected error in this run of the server, after which the server must abort.
    failed: bool,
    /// Whether the disk has returned an injected error for the log, after which nothing may be written to it. A failed
    /// write of another file does not affect acknowledged data.
    log_failed: bool,
    /// The number of writes to the log after the disk has returned an injected error for it.
    pub(crate) writes_after_failure: u64,
    /// The number of write batches that power cuts removed from the log.
    pub(crate) lost: u64,
}

/// The maximum duration of a sync on a healthy disk, in milliseconds.
pub(crate) const HEALTHY_SYNC_MS_MAX: u64 = 4;

impl DiskState {
    pub(crate) fn new(server: u64, seed: u64) -> Self {
        Self {
            server,
            rng: SmallRng::seed_from_u64(seed),
            boot: 0,
            running: false,
            visible: Table::default(),
            safe: Table::default(),
            tail: Vec::new(),
            flushed: 0,
            files: BTreeMap::new(),
            fail_sync: false,
            full: false,
            sync_ms_max: HEALTHY_SYNC_MS_MAX,
            hangs_until: None,
            failed: false,
            log_failed: false,
            writes_after_failure: 0,
            lost: 0,
        }
    }

    pub(super) fn boot(&mut self) -> u64 {
        self.boot += 1;
        self.running = true;
        (self.failed, self.log_failed) = (false, false);
        self.boot
    }

    /// Whether the disk has returned an injected error in this run of the server, after which the server must abort.
    pub(crate) fn has_failed(&self) -> bool {
        self.failed
    }

    /// The encoded log entry at an index, as the running server sees it.
    pub(crate) fn entry(&self, index: u64) -> Option<&[u8]> {
        self.visible.entries.get(&index).map(Vec::as_slice)
    }

    /// Ends the run of the disk's server. Data that is not durable may be lost.
    pub(crate) fn crash(&mut self, crash: Crash) {
        self.running = false;
        let kept = match crash {
            Crash::Kill => self.flushed,
            Crash::PowerCut => self.rng.random_range(0..=self.tail.len()),
        };
        if crash == Crash::PowerCut {
            self.lost += (self.tail.len() - kept) as u64;
        }
        self.tail.truncate(kept);
        self.flushed = self.tail.len();
        if crash == Crash::PowerCut {
            self.settle();
            self.tear_files();
        }
        self.visible = self.safe.clone();
        for batch in &self.tail {
            self.visible.apply(batch);
        }
    }

    fn tear_files(&mut self) {
        for file in self.files.values_mut() {
            let kept = self.rng.random_range(file.safe..=file.bytes.len());
            if kept < file.bytes.len() {
                file.bytes = Arc::new(file.bytes[..kept].to_vec());
            }
            file.safe = kept;
        }
    }

    /// Makes all writes to the log durable.
    fn settle(&mut self) {
        for batch in self.tail.drain(..) {
            self.safe.apply(&batch);
        }
        self.flushed = 0;
    }

    /// Fails if this run of the disk's server has ended.
    pub(super) fn check(&self, boot: u64) -> io::Result<()> {
        if self.running && self.boot == boot {
            return Ok(());
        }
        Err(io::Error::other(format!("simulated: server {} has crashed", self.server)))
    }

    /// Whether a server has created its files on this disk.
    pub(crate) fn has_started(&self) -> bool {
        self.files.keys().any(|(area, _)| *area == Area::Metadata)
    }

    /// Fails when the disk is full.
    pub(super) fn check_space(&self) -> io::Result<()> {
        if !self.full {
            return Ok(());
        }
        Err(io::Error::new(
            io::ErrorKind::StorageFull,
            format!("simulated: the disk of server {} is full", self.server),
        ))
    }

    pub(super) fn write(&mut self, batch: RecordBatch) -> io::Result<()> {
        self.count_write_after_failure();
        self.check_space().inspect_err(|_| self.log_failed = true)?;
        self.visible.apply(&batch);
        self.tail.push(batch);
        Ok(())
    }

    /// Allows writes to the log again after a lack of space, but not after a failed sync.
    pub(super) fn reopen(&mut self) -> io::Result<()> {
        self.check_space()?;
        self.log_failed = self.failed;
        Ok(())
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.flushed = self.tail.len();
        Ok(())
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.count_write_after_failure();
        if !self.fail_sync {
            self.settle();
            return Ok(());
        }
        self.fail_sync = false;
        (self.failed, self.log_failed) = (true, true);
        // As in a real kernel, the data that could not be written is dropped, and later syncs report no
        // error.
        let kept = self.rng.random_range(0..=self.tail.len());
        self.tail.truncate(kept);
        self.settle();
        Err(io::Error::other(format!("simulated: a sync of server {} failed", self.server)))
    }

    pub(super) fn latency(&mut self) -> Duration {
        let hang = self.hangs_until.map(|until| until.saturating_duration_since(Instant::now()));
        hang.unwrap_or_default() + Duration::from_millis(self.rng.random_range(0..=self.sync_ms_max))
    }

    fn count_write_after_failure(&mut self) {
        if self.log_failed {
            self.writes_after_failure += 1;
        }
    }
}

impl Table {
    fn apply(&mut self, batch: &RecordBatch) {
        for change in batch.changes() {
            match change {
                RecordChange::Metadata(name, bytes) => {
                    self.metadata.insert((*name).to_owned(), bytes.clone());
                }
                RecordChange::Entry(index, bytes) => {
                    self.entries.insert(*index, bytes.clone());
                }
                RecordChange::Remove(range) => {
                    let mut after = self.entries.split_off(&range.start);
                    if range.end < u64::MAX {
                        self.entries.append(&mut after.split_off(&range.end));
                    }
                }
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn remove_affects_only_its_range() {
        let entries = (0..10).map(|index| (index, vec![])).collect();
        let mut table = Table { entries, ..Table::default() };
        let batch = |_| RecordBatch::of([RecordChange::Remove(3..5), RecordChange::Remove(8..u64::MAX)]);
        table.apply(&batch(()));
        assert_eq!(table.entries.keys().copied().collect::<Vec<_>>(), [0, 1, 2, 5, 6, 7]);
    }

    #[test]
    fn writes_are_counted_after_an_error_of_the_log_but_not_of_a_file() {
        let batch = || RecordBatch::of([RecordChange::Entry(0, vec![])]);
        let mut disk_state = DiskState::new(1, 0);
        disk_state.boot();
        disk_state.full = true;
        disk_state.check_space().unwrap_err();
        disk_state.write(batch()).unwrap_err();
        assert!(!disk_state.has_failed(), "a full disk does not end its server");
        assert_eq!(disk_state.writes_after_failure, 0);
        disk_state.full = false;
        disk_state.write(batch()).unwrap();
        assert_eq!(disk_state.writes_after_failure, 1);
        disk_state.reopen().unwrap();
        disk_state.write(batch()).unwrap();
        assert_eq!(disk_state.writes_after_failure, 1);
    }

    #[test]
    fn a_power_cut_removes_only_the_last_unsynced_writes() {
        let mut lost = 0;
        for seed in 0..50 {
            let mut disk_state = DiskState::new(1, seed);
            disk_state.boot();
            for index in 0..10 {
                disk_state.write(RecordBatch::of([RecordChange::Entry(index, vec![])])).unwrap();
                if index == 4 {
                    disk_state.sync().unwrap();
                }
            }
            disk_state.crash(Crash::PowerCut);
            let kept: Vec<_> = disk_state.visible.entries.keys().copied().collect();
            assert!(kept.len() >= 5);
            assert_eq!(kept, (0..kept.len() as u64).collect::<Vec<_>>());
            lost += 10 - kept.len();
        }
        assert!(lost > 50, "{lost}");
    }
}
