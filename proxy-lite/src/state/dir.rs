//! The state directory: files that only their owner can read, used by one process at a time.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use weft_base::secret_file::{Durability, remove, replace};

use super::file::{Saved, StateFileError};

/// The state directory of one proxy. The directory is locked until this value is dropped.
#[derive(Debug)]
pub struct StateDir {
    path: PathBuf,
    _lock: File,
}

impl StateDir {
    /// Opens and locks the directory, and creates it if it does not exist. Blocks.
    ///
    /// # Errors
    /// The directory cannot be created or written to, other users have access to it, or another proxy uses it.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
        // The directory may have existed before, with another mode.
        if fs::metadata(&path)?.permissions().mode() & 0o077 != 0 {
            return Err(io::Error::other("other users have access to the directory; set its mode to 0700"));
        }
        let lock = File::options().create(true).truncate(false).write(true).mode(0o600).open(path.join("lock"))?;
        lock.try_lock().map_err(|error| match error {
            fs::TryLockError::WouldBlock => io::Error::other("another running proxy uses the directory"),
            fs::TryLockError::Error(error) => error,
        })?;
        Ok(Self { path, _lock: lock })
    }

    /// Whether a process has opened the directory.
    #[must_use]
    pub fn is_locked(path: &Path) -> bool {
        File::open(path.join("lock"))
            .is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(fs::TryLockError::WouldBlock)))
    }

    /// The path of the state directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the content that `owner` has written to the file `name` of the state directory; `None`: there is no file.
    /// Blocks.
    ///
    /// # Errors
    /// The file cannot be used.
    pub fn read(&self, name: &str, owner: &str) -> Result<Option<Saved>, StateFileError> {
        match fs::read(self.path.join(name)) {
            Ok(bytes) => Saved::decode(&bytes, owner).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Replaces the file `name` of the state directory. If the process is killed meanwhile, the file has either its
    /// former or its new content. The file is not synced to disk: its checksum reveals damage by a power failure.
    /// Blocks.
    ///
    /// # Errors
    /// The file cannot be written. It is removed if its former content is outdated. An unchanged file stays, so that a
    /// full disk does not cost the proxy its certificate.
    pub fn write(&self, name: &str, owner: &str, content: Vec<u8>) -> io::Result<()> {
        let path = self.path.join(name);
        let saved = Saved { at: Timestamp::now(), content };
        let written = replace(&path, &saved.encode(owner), Durability::Replaceable);
        if written.is_err() && !matches!(self.read(name, owner), Ok(Some(former)) if former.content == saved.content) {
            remove(&path)?;
        }
        written
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn files_are_for_their_owner_and_the_directory_for_one_process() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a/web");
        let dir = StateDir::open(path.clone()).unwrap();
        assert_eq!(dir.read("roots", "web").unwrap(), None);
        fs::write(path.join("roots.tmp"), "left by a killed process").unwrap();
        for content in [b"one", b"two"] {
            dir.write("roots", "web", content.to_vec()).unwrap();
            assert_eq!(dir.read("roots", "web").unwrap().unwrap().content, content);
        }
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(&path.join("roots"))), (0o700, 0o600));
        assert!(StateDir::open(path.clone()).unwrap_err().to_string().contains("another running proxy"));
        drop(dir);
        StateDir::open(path).unwrap();
    }
}
