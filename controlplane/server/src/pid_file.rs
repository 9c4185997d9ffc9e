//! `pid_file`: a file with the process ID, which exists while the agent runs.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use weft_raft::disk::is_no_space;

/// The file with the process ID. Dropping this deletes the file.
pub(crate) struct PidFile(PathBuf);

impl PidFile {
    /// Writes the process ID to the file. An existing file is replaced: it was left behind by a crashed agent. On a
    /// full disk the agent runs without the file.
    pub(crate) fn write(path: &Path) -> anyhow::Result<Self> {
        let text = std::process::id().to_string();
        match fs::write(path, text) {
            Err(error) if is_no_space(&error) => {
                tracing::warn!(%error, "cannot write pid_file {}", path.display());
                drop(fs::remove_file(path));
            }
            written => written.with_context(|| format!("pid_file {}", path.display()))?,
        }
        Ok(Self(path.to_owned()))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        // If the file cannot be deleted, it contains the ID of an ended process, as after a crash.
        drop(fs::remove_file(&self.0));
    }
}
