//! Checks that a directory can be this server's data directory, before anything is written to it.

use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;

use anyhow::{Context, bail};

/// The files and folders that a server creates in its data directory.
const SERVER_FILES: [&str; 10] = [
    "server.json",
    "server.json.tmp",
    "server.tmp",
    "server.lock",
    "raft",
    "snapshots",
    "leaves",
    "node-id",
    "definitions.json",
    super::set_aside::FOLDER,
];

/// The file that only a client agent's data directory has.
pub const CLIENT_FILE: &str = "client.json";

/// The folder that `mkfs` creates in a new file system.
const LOST_AND_FOUND: &str = "lost+found";

/// Checks a directory without changing it. A directory that does not exist is accepted, and so are the entries for
/// which `is_configured` holds, such as the agent's certificates.
///
/// # Errors
/// The path is not a directory, cannot be read, or contains files of another program.
pub(super) fn check(dir: &Path, is_configured: &dyn Fn(&Path) -> bool) -> anyhow::Result<()> {
    match fs::metadata(dir) {
        Ok(attributes) if !attributes.is_dir() => {
            bail!("data directory {} is a file: give --data-dir a directory", dir.display())
        }
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error).with_context(|| unusable(dir)),
    }

    if dir.join(CLIENT_FILE).exists() {
        bail!(
            "data directory {} belongs to a client agent: start the agent without --server, or with an empty \
             --data-dir",
            dir.display()
        );
    }

    let entries = fs::read_dir(dir).with_context(|| unusable(dir))?;
    let names: Vec<_> = entries
        .filter_map(Result::ok)
        .filter(|entry| !is_configured(&entry.path()))
        .map(|entry| entry.file_name())
        .collect();
    if let Some(name) = foreign(&names) {
        bail!(
            "data directory {} contains {:?}, which is not a file of weft: give --data-dir an empty directory",
            dir.display(),
            name
        );
    }

    weft_raft::check_data_dir(dir).map_err(Into::into)
}

/// Whether an agent has run with this data directory, or may have because the directory cannot be read.
#[must_use]
pub fn is_used(dir: &Path) -> bool {
    ["server.json", CLIENT_FILE].iter().any(|name| dir.join(name).try_exists().unwrap_or(true))
}

/// Creates a data directory, and locks its file `name` until the returned file is dropped. Blocks.
///
/// # Errors
/// The directory is in use or not accessible.
pub fn lock(dir: &Path, name: &str) -> anyhow::Result<File> {
    fs::create_dir_all(dir).with_context(|| unusable(dir))?;
    let path = dir.join(name);
    let file = File::options().create(true).truncate(false).write(true).open(&path).with_context(|| unusable(dir))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => bail!("data directory {} is in use by another process", dir.display()),
        Err(TryLockError::Error(error)) => Err(error).with_context(|| path.display().to_string()),
    }
}

/// The error context of a data directory that cannot be read or written.
#[must_use]
pub fn unusable(dir: &Path) -> String {
    format!(
        "data directory {} cannot be used: give this process read and write permission, or set another --data-dir",
        dir.display()
    )
}

/// The first file name in a directory that does not belong to a server's data. A directory that a server has already
/// used may contain other files.
fn foreign(names: &[impl AsRef<OsStr>]) -> Option<&OsStr> {
    let mut names = names.iter().map(AsRef::as_ref);
    if names.clone().any(|name| name == "server.json" || name == "server.lock") {
        return None;
    }
    let hidden = |name: &OsStr| name.as_encoded_bytes().starts_with(b".");
    names.find(|name| !SERVER_FILES.iter().any(|ours| name == ours) && *name != LOST_AND_FOUND && !hidden(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_foreign_files_is_refused() {
        assert_eq!(foreign(&[] as &[&str]), None);
        assert_eq!(foreign(&["lost+found", ".nfs01", "node-id"]), None);
        assert_eq!(foreign(&["raft", "snapshots", "server.json", "notes.txt"]), None);
        for name in ["serf", "checkpoint-signature", "member", "letter.txt"] {
            assert_eq!(foreign(&["node-id", "raft", name]), Some(OsStr::new(name)));
        }
    }
}
