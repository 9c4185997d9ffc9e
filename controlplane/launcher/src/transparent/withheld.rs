//! How `weft transparent enable` keeps a running machine from redirecting new services: briefly while it records how they
//! behave without the mesh, and until its next run if the move has changed that.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use weft_base::secret_file::{self, Durability};

const WITHHELD_FILE: &str = "withheld.json";
/// A command that hangs must not leave later services unprotected, or hide their faults.
const PHASE_MAX: Duration = Duration::from_secs(300);

/// What `enable` is doing. It holds the lock of a file, so a phase ends with its process.
#[derive(Clone, Copy)]
pub enum Phase {
    /// No further sidecar is redirected.
    Paused,
    /// A sidecar that is not redirected yet has no fault.
    Moving,
}

/// Ends its phase when it is dropped.
pub struct PhaseGuard {
    path: PathBuf,
    _lock: File,
}

impl Phase {
    pub fn begin(self, state_dir: &Path) -> io::Result<PhaseGuard> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(state_dir)?;
        let path = self.path(state_dir);
        secret_file::replace(&path, b"\n", Durability::Replaceable)?;

        let lock = File::open(&path)?;
        lock.lock()?;
        Ok(PhaseGuard { path, _lock: lock })
    }

    pub(super) fn is_active(self, state_dir: &Path) -> bool {
        let Ok(file) = File::open(self.path(state_dir)) else { return false };
        let written = file.metadata().and_then(|file| file.modified());
        let is_recent = written.is_ok_and(|written| written.elapsed().is_ok_and(|age| age < PHASE_MAX));
        is_recent && matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock))
    }

    fn path(self, state_dir: &Path) -> PathBuf {
        state_dir.join(match self {
            Self::Paused => "paused",
            Self::Moving => "moving",
        })
    }
}

impl Drop for PhaseGuard {
    fn drop(&mut self) {
        // A file without its lock has no effect.
        let _ = secret_file::remove(&self.path);
    }
}

/// The IDs of the sidecars whose move was undone.
#[must_use]
pub fn read(state_dir: &Path) -> BTreeSet<String> {
    let content = fs::read(state_dir.join(WITHHELD_FILE)).unwrap_or_default();
    weft_codec::json::from_slice(&content).unwrap_or_default()
}

pub fn write(state_dir: &Path, ids: &BTreeSet<String>) -> io::Result<()> {
    let path = state_dir.join(WITHHELD_FILE);
    if ids.is_empty() {
        return secret_file::remove(&path);
    }
    secret_file::replace(&path, &weft_codec::json::to_vec(ids)?, Durability::Synced)
}
