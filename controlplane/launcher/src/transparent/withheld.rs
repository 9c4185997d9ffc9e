//! How `weft transparent enable` keeps a running machine from redirecting new services: briefly while it records how they
//! behave without the mesh, and until its next run if the move has changed that.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use weft_base::secret_file::{self, Durability};

const PAUSE_FILE: &str = "paused";
const WITHHELD_FILE: &str = "withheld.json";
/// An interrupted command must not leave later services unprotected.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// While this exists, no further sidecar is redirected.
pub struct Pause(PathBuf);

impl Pause {
    pub fn begin(state_dir: &Path) -> io::Result<Self> {
        let path = state_dir.join(PAUSE_FILE);
        if state_dir.is_dir() {
            fs::write(&path, "\n")?;
        }
        Ok(Self(path))
    }

    pub(super) fn is_active(state_dir: &Path) -> bool {
        let written = fs::metadata(state_dir.join(PAUSE_FILE)).and_then(|file| file.modified());
        written.is_ok_and(|written| written.elapsed().is_ok_and(|age| age < PAUSE_MAX))
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        // After an error, the pause expires.
        let _ = secret_file::remove(&self.0);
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
