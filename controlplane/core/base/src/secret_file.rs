//! Atomic writes of small files that only their owner may read: tokens, private keys, and an agent's own data.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Whether a file must survive a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The file is synced to disk before the write returns.
    Synced,
    /// Not synced: if a power failure loses the file, its writer creates it again.
    Replaceable,
}

/// Replaces a file atomically, with access for its owner only: readers see the old or the new content, never a mixture.
/// Blocks.
///
/// # Errors
/// The file, or the temporary file `<path>.tmp`, cannot be written.
pub fn replace(path: &Path, bytes: &[u8], durability: Durability) -> io::Result<()> {
    let temporary = path.with_added_extension("tmp");
    // An existing temporary file is never reused: it may have another mode or owner, or be a link.
    remove(&temporary)?;
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;

    let sync = |file: &File| if durability == Durability::Synced { file.sync_all() } else { Ok(()) };
    if let Err(error) = file.write_all(bytes).and_then(|()| sync(&file)).and_then(|()| fs::rename(&temporary, path)) {
        // The first error is the one to report.
        let _ = remove(&temporary);
        return Err(error);
    }

    // The rename survives a crash only once the directory is synced.
    if durability == Durability::Synced {
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or(Path::new(".")))?.sync_all()?;
    }
    Ok(())
}

/// Removes a file if it exists. Blocks.
///
/// # Errors
/// The file exists and cannot be removed.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_leftover_temporary_file_does_not_pass_on_its_mode() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("weft.token");
        let leftover = folder.path().join("weft.token.tmp");
        for (text, durability) in [("one", Durability::Synced), ("two", Durability::Replaceable)] {
            fs::write(&leftover, "left by a crash").unwrap();
            fs::set_permissions(&leftover, fs::Permissions::from_mode(0o666)).unwrap();
            replace(&path, text.as_bytes(), durability).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        }
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn no_other_file_gets_the_secret_or_is_lost() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("weft.token");
        let other = folder.path().join("weft.tmp");
        fs::write(&other, "of the user").unwrap();
        symlink(&other, folder.path().join("weft.token.tmp")).unwrap();
        replace(&path, b"secret", Durability::Synced).unwrap();
        assert_eq!(fs::read_to_string(&other).unwrap(), "of the user");
    }

    #[test]
    fn a_failed_write_leaves_no_copy_of_the_secret() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        fs::create_dir(&path).unwrap();
        replace(&path, b"secret", Durability::Synced).unwrap_err();
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
