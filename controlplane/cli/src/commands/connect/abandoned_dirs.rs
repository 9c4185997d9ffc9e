//! Deletes the default state directories of proxies that no longer run. Each proxy ID has one, with a private key in it.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use weft_proxy_lite::StateDir;

/// How long a directory stays after its last change. A running proxy changes it with each new certificate.
const KEPT: Duration = Duration::from_secs(30 * 24 * 3600);

/// The files of the built-in proxy, and of `weft connect grpc`. Other programs may have directories in the same place.
const SIGNATURES: [[&str; 2]; 2] = [["lock", super::saved_config::FILE], ["lock", "xds@localhost"]];

/// Deletes the abandoned directories beside `own`, if that is about to be created. A known proxy deletes nothing, because
/// after a reboot the others have not started yet.
pub(super) fn delete_beside(own: &Path) {
    if own.exists() {
        return;
    }

    let Some(parent) = own.parent() else { return };
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let path = entry.path();
        if let Err(error) = delete_if_abandoned(&path) {
            tracing::warn!("cannot delete the unused state directory {}: {error}", path.display());
        }
    }
}

fn delete_if_abandoned(path: &Path) -> io::Result<()> {
    let is_of_proxy = SIGNATURES.iter().any(|files| files.iter().all(|file| path.join(file).exists()));
    if !is_of_proxy || path.is_symlink() || path.metadata()?.modified()?.elapsed().unwrap_or_default() < KEPT {
        return Ok(());
    }
    if StateDir::is_locked(path) {
        return File::open(path)?.set_modified(SystemTime::now());
    }

    let _locked = StateDir::open(path.to_owned())?;
    fs::remove_dir_all(path)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_new_proxy_deletes_only_old_directories_of_stopped_proxies() {
        let parent = tempfile::tempdir().unwrap();
        let create = |name: &str, file: &str, age: Duration| {
            let dir = StateDir::open(parent.path().join(name)).unwrap();
            dir.write(file, name, Vec::new()).unwrap();
            File::open(dir.path()).unwrap().set_modified(SystemTime::now() - age).unwrap();
            dir
        };
        let _running = create("running", "registration", KEPT * 2);
        create("abandoned", "registration", KEPT * 2);
        create("stopped", "registration", KEPT / 2);
        create("database", "table", KEPT * 2);
        let existing = || ["running", "abandoned", "stopped", "database"].map(|name| parent.path().join(name).exists());

        delete_beside(&parent.path().join("stopped"));
        assert_eq!(existing(), [true; 4]);
        delete_beside(&parent.path().join("new"));
        assert_eq!(existing(), [true, false, true, true]);
    }
}
