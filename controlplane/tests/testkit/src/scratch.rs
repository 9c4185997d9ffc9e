//! A test's temporary folder.

use std::path::Path;

use tempfile::TempDir;

/// A temporary folder, removed when dropped. It must be dropped after the processes whose logs it holds.
pub struct Scratch(TempDir);

impl Scratch {
    pub fn new() -> Self {
        Self(tempfile::Builder::new().prefix("weft-test-").tempdir().unwrap())
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }
}
