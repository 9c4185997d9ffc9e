//! The control file of the shim library that is preloaded into a server. The library changes the server's clocks, syncs
//! and writes.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

/// Positions of the words of `struct control` in `native/shim.c`.
const SEQUENCE: u64 = 0;
const WALL: u64 = 1;
const MONOTONIC: u64 = 4;
const SYNC_MODE: u64 = 7;
const SYNC_DELAY_US: u64 = 8;
const WRITE_ENOSPC: u64 = 9;
const SEEN: u64 = 10;
const WORDS: u64 = 16;

/// A clock of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clock {
    Wall,
    Monotonic,
}

/// How the fsync calls of a server behave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syncs {
    Work,
    /// Syncs fail with EIO.
    Fail,
    /// Syncs do not return.
    Hang,
    /// Syncs take this many microseconds longer.
    Slow(u64),
}

/// The shim's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Seen {
    /// The number of clock readings of the server that the shim library changed.
    pub changed_reads: u64,
    pub syncs: u64,
    pub failed: u64,
    pub hung: u64,
    pub slowed: u64,
    pub refused: u64,
}

/// The control file of the shim library that is preloaded into one server.
#[derive(Debug)]
pub struct Shim {
    file: File,
    pub path: PathBuf,
}

impl Shim {
    /// Creates a control file with which the shim library changes nothing.
    ///
    /// # Errors
    /// When the file cannot be created.
    pub fn create(path: &Path) -> Result<Self> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(path);
        let file = file.with_context(|| format!("create the shim's control file {}", path.display()))?;
        // The shim maps a whole page of the control file, so the file must have this size.
        file.set_len(4096)?;
        Ok(Self { file, path: path.to_owned() })
    }

    /// Changes a clock of the server by an offset and by a rate in parts per million.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn change_clock(&self, clock: Clock, offset_ns: i64, rate_ppm: i64) -> Result<()> {
        let (word, id) = match clock {
            Clock::Wall => (WALL, ClockId::Realtime),
            Clock::Monotonic => (MONOTONIC, ClockId::Monotonic),
        };
        let now = clock_gettime(id);
        let anchor = now.tv_sec * 1_000_000_000 + now.tv_nsec;
        // An odd sequence number tells readers that a write is in progress.
        self.add(SEQUENCE)?;
        for (at, value) in (word..).zip([offset_ns, rate_ppm, anchor]) {
            self.file.write_all_at(&value.to_le_bytes(), at * 8)?;
        }
        self.add(SEQUENCE)
    }

    /// Sets how the fsync calls of the server behave.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn syncs(&self, syncs: Syncs) -> Result<()> {
        let (mode, delay) = match syncs {
            Syncs::Work => (0, 0),
            Syncs::Fail => (1, 0),
            Syncs::Hang => (2, 0),
            Syncs::Slow(us) => (3, us),
        };
        self.put(SYNC_DELAY_US, delay)?;
        self.put(SYNC_MODE, mode)
    }

    /// Sets whether the server's writes to files fail with ENOSPC.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn full(&self, full: bool) -> Result<()> {
        self.put(WRITE_ENOSPC, u64::from(full))
    }

    /// Ends all faults of the server's clocks, syncs and writes. The monotonic clock keeps its offset, because it must
    /// never go back.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn heal(&self) -> Result<()> {
        self.change_clock(Clock::Wall, 0, 0)?;
        self.change_clock(Clock::Monotonic, self.monotonic_offset()?, 0)?;
        self.syncs(Syncs::Work)?;
        self.full(false)
    }

    /// The shim library's counters since the control file was created.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn seen(&self) -> Result<Seen> {
        let mut words = [0; 6];
        for (at, word) in words.iter_mut().enumerate() {
            *word = self.get(SEEN + at as u64)?;
        }
        let [changed_reads, syncs, failed, hung, slowed, refused] = words;
        Ok(Seen { changed_reads, syncs, failed, hung, slowed, refused })
    }

    /// The offset that the shim library adds to the server's monotonic clock now.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn monotonic_offset(&self) -> Result<i64> {
        let [offset, rate, anchor] = [0, 1, 2].map(|at| self.get(MONOTONIC + at).map(u64::cast_signed));
        let now = clock_gettime(ClockId::Monotonic);
        let ran = now.tv_sec * 1_000_000_000 + now.tv_nsec - anchor?;
        let offset = offset?;
        let rate = rate?;
        Ok(if rate == 0 { offset } else { offset + i64::try_from(i128::from(ran) * i128::from(rate) / 1_000_000)? })
    }

    fn get(&self, word: u64) -> Result<u64> {
        assert!(word < WORDS);
        let mut bytes = [0; 8];
        self.file.read_exact_at(&mut bytes, word * 8)?;
        Ok(u64::from_le_bytes(bytes))
    }

    fn put(&self, word: u64, value: u64) -> Result<()> {
        Ok(self.file.write_all_at(&value.to_le_bytes(), word * 8)?)
    }

    fn add(&self, word: u64) -> Result<()> {
        self.put(word, self.get(word)? + 1)
    }
}
