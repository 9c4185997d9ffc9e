//! Moves a server's files into a folder below `set-aside`, which is a data directory in its own right.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::data_dir::DataDir;
use super::identity::Identity;
use super::storage::{SetAside, Storage};

pub(super) const FOLDER: &str = "set-aside";

/// The folder that collects the files, so that the next start can complete a move that a crash has interrupted.
const INCOMPLETE: &str = "incomplete";

/// The folder for the files of the last `weft leave`. With `leave_on_terminate`, each restart would add another one.
const LEFT: &str = "left";

const REFUSAL: &str = "these files were set aside when their server joined its cluster anew. To use their data, run \
     `weft operator raft recover` on them";

pub(super) fn run(dir: &Path, identity: &Identity, reason: SetAside) -> anyhow::Result<()> {
    let parent = dir.join(FOLDER);
    let incomplete = parent.join(INCOMPLETE);
    if !dir.join("raft").try_exists()? && !incomplete.try_exists()? {
        return Ok(());
    }

    DirBuilder::new().recursive(true).mode(0o700).create(&incomplete)?;
    sync(&[&parent, dir])?;
    let former = Identity { refused: Some(REFUSAL.to_owned()), left: false, ..identity.clone() };
    DataDir::new(&incomplete).save(&former)?;
    if_exists(fs::copy(dir.join("node-id"), incomplete.join("node-id")))?;

    let names: &[&str] = match reason {
        SetAside::Left | SetAside::Recovered => &["raft", "snapshots"],
        SetAside::Refused => &["raft", "snapshots", "leaves", "node-id", "definitions.json"],
    };
    for name in names {
        if_exists(fs::rename(dir.join(name), incomplete.join(name)))?;
    }
    sync(&[&incomplete, dir])?;

    let folder = free_folder(&parent, reason)?;
    fs::rename(&incomplete, &folder)?;
    sync(&[&parent])?;
    tracing::warn!("starting as a new server; the previous files are in {}", folder.display());
    Ok(())
}

fn free_folder(parent: &Path, reason: SetAside) -> io::Result<PathBuf> {
    if reason == SetAside::Left {
        let folder = parent.join(LEFT);
        if_exists(fs::remove_dir_all(&folder))?;
        return Ok(folder);
    }

    Ok(parent.join((highest_number(parent)? + 1).to_string()))
}

/// The folder of the last recovery or rejoin.
pub(super) fn latest(dir: &Path) -> Option<PathBuf> {
    let parent = dir.join(FOLDER);
    let number = highest_number(&parent).ok().filter(|number| *number > 0)?;
    Some(parent.join(number.to_string()))
}

fn highest_number(parent: &Path) -> io::Result<u64> {
    let mut highest = 0;
    for entry in fs::read_dir(parent)? {
        let number = entry?.file_name().to_string_lossy().parse::<u32>().unwrap_or_default();
        highest = highest.max(u64::from(number));
    }
    Ok(highest)
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn sync(folders: &[&Path]) -> io::Result<()> {
    folders.iter().try_for_each(|folder| File::open(folder)?.sync_all())
}
