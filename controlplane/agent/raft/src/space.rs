//! Whether this server's disk has space for writes.
//!
//! ```text
//! Ok <─> Low ── less than the reserve is free, or a write fails ──> Full ── twice the reserve, and a probe ──> Ok, Low
//! ```
//!
//! The reserve lets most writes be refused before they reach the log. Nothing relies on it: another program can take
//! it at any moment, and the file system does not report a user's quota. openraft treats each error of its storage as
//! fatal, so an operation that finds no space waits, and is repeated.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::blocking::blocking;
use crate::disk::{Usage, Volume, is_no_space};
use crate::fatal::abort_process;

/// The limits of the reserve, which is 1/32 of the disk between them.
const RESERVE_MIN: u64 = 1 << 20;
const RESERVE_MAX: u64 = 32 << 20;
const RESERVE_FILES: u64 = 16;

/// The disk is measured after this many bytes of the log.
const UNMEASURED_MAX: u64 = RESERVE_MIN / 32;

/// A disk is low on space with less than a tenth of it free, up to this limit.
const LOW_MAX: u64 = 2 << 30;
/// A small disk is low on space with less than a quarter free, up to this limit, because RocksDB takes megabytes at once.
const SMALL_LOW_MAX: u64 = 128 << 20;

/// The part of the reserve that a probe writes at most.
const PROBE_MAX: u64 = 8 << 20;

/// How often an operation that waits for space looks for it.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(250);

/// How much space a server's disk has left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskState {
    #[default]
    Ok,
    /// The server works, but its disk will soon be full.
    Low,
    /// The server accepts no log entries, and neither votes nor asks for votes.
    Full,
}

impl DiskState {
    /// The state's name for operators.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Low => "low",
            Self::Full => "full",
        }
    }

    fn of(usage: Usage) -> Self {
        let low = (usage.total_bytes / 10).min(LOW_MAX).max((usage.total_bytes / 4).min(SMALL_LOW_MAX));
        if !has(usage, 1, 0) {
            Self::Full
        } else if !has(usage, 4, 0) || usage.available_bytes < low {
            Self::Low
        } else {
            Self::Ok
        }
    }
}

fn reserve(usage: Usage) -> u64 {
    (usage.total_bytes / 32).clamp(RESERVE_MIN, RESERVE_MAX)
}

/// Whether this multiple of the reserve stays free after `bytes` are written.
fn has(usage: Usage, reserves: u64, bytes: u64) -> bool {
    usage.available_bytes.saturating_sub(bytes) >= reserve(usage) * reserves
        && usage.available_files.is_none_or(|files| files >= RESERVE_FILES * reserves)
}

/// The state of this server's disk, which all of its writers share.
#[derive(Default)]
pub(crate) struct Space {
    volume: OnceLock<Arc<dyn Volume>>,
    state: watch::Sender<DiskState>,
    shortage: Mutex<Shortage>,
    /// The bytes that [`Space::written`] has counted since it last measured.
    unmeasured: AtomicU64,
    closed: CancellationToken,
}

/// What keeps a disk in the state [`DiskState::Full`].
#[derive(Default)]
struct Shortage {
    /// The number of operations that wait for space.
    stalls: usize,
    /// The size in bytes of the largest write that did not fit.
    bytes: u64,
}

/// An operation that waits for space. The disk counts as full until this value is dropped.
pub(crate) struct Stall<'a>(&'a Space);

impl Space {
    /// Begins to measure the space of a volume.
    pub(crate) fn attach(&self, volume: Arc<dyn Volume>) {
        drop(self.volume.set(volume));
        self.admit(0);
    }

    pub(crate) fn state(&self) -> DiskState {
        *self.state.borrow()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.state() == DiskState::Full
    }

    /// Waits until the disk's state satisfies `fits`.
    pub(crate) async fn wait_for(&self, fits: impl Fn(DiskState) -> bool) {
        // Waiting on the channel cannot fail, because `self` owns the sender.
        drop(self.state.subscribe().wait_for(|state| fits(*state)).await);
    }

    pub(crate) fn usage(&self) -> Option<Usage> {
        self.volume.get()?.usage()
    }

    /// Measures the disk, and returns whether a write of this size may begin. If not, the disk is full.
    pub(crate) fn admit(&self, bytes: u64) -> bool {
        match self.usage() {
            Some(usage) if !has(usage, 1, bytes) => self.mark_full(bytes),
            Some(usage) => {
                let measured = DiskState::of(usage);
                self.state.send_if_modified(|state| {
                    *state != DiskState::Full && std::mem::replace(state, measured) != measured
                });
            }
            None => {}
        }
        !self.is_full()
    }

    /// Counts bytes that were written, and measures the disk when they add up to a noticeable part of the reserve.
    pub(crate) fn written(&self, bytes: u64) {
        if self.unmeasured.fetch_add(bytes, Ordering::Relaxed) + bytes >= UNMEASURED_MAX {
            self.unmeasured.store(0, Ordering::Relaxed);
            self.admit(0);
        }
    }

    /// Whether work that can be left undone may write this much without bringing the disk near to full. On a full
    /// disk it may use the reserve.
    pub(crate) fn can_spare(&self, bytes: u64) -> bool {
        self.is_full() || self.usage().is_none_or(|usage| has(usage, 2, bytes))
    }

    /// Records that a write of this size has found no space.
    pub(crate) fn mark_full(&self, bytes: u64) {
        let mut shortage = self.shortage.lock();
        shortage.bytes = shortage.bytes.max(bytes);
        self.state.send_if_modified(|state| std::mem::replace(state, DiskState::Full) != DiskState::Full);
    }

    /// Records that an operation waits for space, after this error.
    pub(crate) fn stall(&self, bytes: u64, error: &io::Error) -> Stall<'_> {
        tracing::warn!(%error, "a write to the data directory waits for space");
        self.shortage.lock().stalls += 1;
        self.mark_full(bytes);
        Stall(self)
    }

    /// Whether the disk has enough space to try writes again. Blocks.
    pub(crate) fn has_room(&self) -> bool {
        let bytes = self.shortage.lock().bytes;
        let usage = self.usage();
        let probed = usage.map_or(RESERVE_MIN, reserve).min(PROBE_MAX) + bytes;
        if usage.is_some_and(|usage| !has(usage, 2, bytes)) {
            return false;
        }
        match self.volume.get().map_or(Ok(()), |volume| volume.probe(probed)) {
            // A broken disk must not pass for a full one, which the server would wait for.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => {
                abort_process("write to the data directory", &error)
            }
            probed => probed.is_ok(),
        }
    }

    /// Ends the state [`DiskState::Full`], if no operation waits and the disk has room. Blocks.
    pub(crate) fn try_resume(&self) {
        if self.shortage.lock().stalls > 0 || !self.has_room() {
            return;
        }
        let measured = self.usage().map_or(DiskState::Ok, DiskState::of);
        let mut shortage = self.shortage.lock();
        if shortage.stalls == 0 {
            shortage.bytes = 0;
            self.state.send_replace(measured);
        }
    }

    /// Runs a write of about this size on a thread that may block, and repeats it for as long as it finds no space.
    pub(crate) async fn retry(
        self: &Arc<Self>,
        bytes: u64,
        write: impl FnMut() -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let write = Arc::new(Mutex::new(write));
        let mut stall = None;
        loop {
            let space = Arc::clone(self);
            let write = Arc::clone(&write);
            let has_failed = stall.is_some();
            let attempt = move || {
                if has_failed && !space.has_room() { Err(io::ErrorKind::StorageFull.into()) } else { (*write.lock())() }
            };
            match blocking(attempt).await {
                Err(error) if is_no_space(&error) && !self.is_closed() => {
                    stall.get_or_insert_with(|| self.stall(bytes, &error));
                    sleep(LOOK_EVERY).await;
                }
                written => return written,
            }
        }
    }

    /// Makes the operations that wait for space fail, because the server stops.
    pub(crate) fn close(&self) {
        self.closed.cancel();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.is_cancelled()
    }
}

impl Drop for Stall<'_> {
    fn drop(&mut self) {
        self.0.shortage.lock().stalls -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A disk of 100 GiB: its free space, and whether a quota is used up.
    struct Fake(Mutex<(u64, bool)>);

    impl Volume for Fake {
        fn usage(&self) -> Option<Usage> {
            Some(Usage { total_bytes: 100 << 30, available_bytes: self.0.lock().0, available_files: None })
        }

        fn probe(&self, _: u64) -> io::Result<()> {
            if self.0.lock().1 { Err(io::ErrorKind::QuotaExceeded.into()) } else { Ok(()) }
        }
    }

    #[test]
    fn the_limits_follow_the_size_of_the_disk() {
        let state = |total: u64, available: u64, available_files| {
            DiskState::of(Usage { total_bytes: total * MIB, available_bytes: available * MIB, available_files })
        };
        let states = |total, available: [u64; 3]| available.map(|available| state(total, available, None));
        let all = [DiskState::Full, DiskState::Low, DiskState::Ok];
        assert_eq!(states(16, [0, 3, 4]), all);
        assert_eq!(states(200, [6, 49, 50]), all);
        assert_eq!(states(10_240, [31, 1023, 1024]), all);
        assert_eq!(states(1_000_000, [31, 2047, 2048]), all);
        assert_eq!([15, 63, 64].map(|files| state(1000, 1000, Some(files))), all);
    }

    #[test]
    fn a_full_disk_needs_twice_the_reserve_a_probe_and_no_waiting_write() {
        let space = Space::default();
        let disk = Arc::new(Fake(Mutex::new((40 * MIB, false))));
        space.attach(disk.clone());
        assert!(space.admit(MIB) && !space.admit(9 * MIB));
        let resumes = |available: u64, is_over_quota| {
            *disk.0.lock() = (available * MIB, is_over_quota);
            space.try_resume();
            space.admit(0)
        };
        assert!(!resumes(72, false) && !resumes(5000, true));
        let stall = space.stall(0, &io::ErrorKind::StorageFull.into());
        assert!(!resumes(5000, false));
        drop(stall);
        assert!(resumes(73, false));
    }
}
