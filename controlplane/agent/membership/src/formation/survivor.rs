//! The data directory of a stopped server, as `weft operator raft recover` uses it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use anyhow::Context;
use weft_raft::{Server, StoppedServer};

use super::data_dir::{DataDir, IDENTITY_FILE, LOCK_FILE};
use super::data_dir_check;
use super::identity::Identity;
use super::set_aside;
use super::storage::{Storage, request_recovery};

/// All that the command may create or replace.
const WRITTEN: [&str; 4] = [IDENTITY_FILE, LOCK_FILE, "raft/LOCK", "snapshots"];

/// A stopped server. It cannot start while this value exists.
pub struct Survivor {
    pub log: StoppedServer,
    pub identity: Identity,
    dir: PathBuf,
    _lock: Option<File>,
}

impl Survivor {
    /// Reads a data directory. Blocks.
    ///
    /// # Errors
    /// The directory is in use, is damaged, or has not been used by a server.
    pub fn open(dir: &Path) -> anyhow::Result<Self> {
        let identity = DataDir::new(dir).load()?;
        let lock = if identity.is_some() { Some(data_dir_check::lock(dir, LOCK_FILE)?) } else { None };

        let log = weft_raft::inspect(dir);
        restore_owner(dir)?;
        Ok(Self { log: log?, identity: identity.unwrap_or_default(), dir: dir.to_owned(), _lock: lock })
    }

    /// The files that this server has set aside last, if it has not become a member of a cluster since.
    #[must_use]
    pub fn previous_files(&self) -> Option<PathBuf> {
        if self.log.members.contains_key(&self.log.id) {
            return None;
        }
        set_aside::latest(&self.dir)
    }

    /// Whether both servers have been through the same recoveries. Otherwise each may have writes that the other lacks.
    #[must_use]
    pub fn has_incarnation_of(&self, other: &Self) -> bool {
        self.identity.incarnation == other.identity.incarnation
    }

    /// See [`request_recovery`].
    ///
    /// # Errors
    /// The directory cannot be written, or belongs to no cluster.
    pub fn request_recovery(&self, peers: BTreeMap<u64, Server>) -> anyhow::Result<()> {
        request_recovery(&DataDir::new(&self.dir), peers)?;
        restore_owner(&self.dir)
    }
}

/// Gives the files that root has written to the user who runs the server.
fn restore_owner(dir: &Path) -> anyhow::Result<()> {
    let Ok(original) = fs::metadata(dir.join("raft/FORMAT")) else { return Ok(()) };

    for path in WRITTEN.map(|name| dir.join(name)) {
        let is_foreign = |file: fs::Metadata| file.uid() != original.uid() && !file.is_symlink();
        if fs::symlink_metadata(&path).is_ok_and(is_foreign) {
            let changed = lchown(&path, Some(original.uid()), Some(original.gid()));
            changed.with_context(|| format!("cannot give {} to user {}", path.display(), original.uid()))?;
        }
    }
    Ok(())
}
