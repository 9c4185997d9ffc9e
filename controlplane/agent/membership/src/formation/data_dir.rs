//! A server's data directory: checks its owner, locks it, and stores the server's identity.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail};
use weft_base::secret_file::{self, Durability};
use weft_raft::StartError;

use super::identity::Identity;
use super::storage::{Opened, Rejoin, SetAside, Storage, check_not_refused};
use super::{data_dir_check, set_aside};

pub(super) const IDENTITY_FILE: &str = "server.json";
pub(super) const LOCK_FILE: &str = "server.lock";

/// Checks that a server can use this data directory, without changing or locking it. A new directory may contain the
/// entries for which `is_configured` holds. Blocks.
///
/// # Errors
/// The directory is not accessible, belongs to another program or datacenter, or the cluster has refused it.
pub fn inspect(
    dir: &Path,
    datacenter: &str,
    rejoin: Rejoin,
    is_configured: &dyn Fn(&Path) -> bool,
) -> anyhow::Result<()> {
    data_dir_check::check(dir, is_configured)?;
    let Some(identity) = DataDir::new(dir).load()? else { return Ok(()) };
    check_datacenter(&identity, dir, datacenter)?;
    check_not_refused(&identity, rejoin)
}

/// Opens a data directory that [`inspect`] has accepted. Without one, each start creates a new server. Blocks.
///
/// # Errors
/// The directory is in use, not accessible, belongs to another datacenter, or the cluster has refused it.
pub fn open(data_dir: Option<&Path>, datacenter: &str, rejoin: Rejoin) -> anyhow::Result<Opened> {
    let Some(dir) = data_dir else { return Opened::new(Arc::new(DataDir(None)), datacenter, rejoin) };
    let lock = data_dir_check::lock(dir, LOCK_FILE)?;
    let storage = DataDir::new(dir);

    if let Some(identity) = storage.load()? {
        check_datacenter(&identity, dir, datacenter)?;
    } else if let Some(raft_id) = former_id(dir) {
        storage.save(&Identity::new(raft_id, datacenter))?;
    }
    Ok(Opened { _lock: Some(lock), ..Opened::new(Arc::new(storage), datacenter, rejoin)? })
}

fn check_datacenter(identity: &Identity, dir: &Path, datacenter: &str) -> anyhow::Result<()> {
    if identity.datacenter != datacenter {
        bail!(
            "data directory {} belongs to datacenter {:?}, not {datacenter:?}, and a server cannot change its \
             datacenter: start it with its former --datacenter, or with an empty --data-dir",
            dir.display(),
            identity.datacenter
        );
    }
    Ok(())
}

/// The Raft ID in a data directory from a version of weft without `server.json`.
fn former_id(dir: &Path) -> Option<u64> {
    let text = fs::read_to_string(dir.join("raft/FORMAT")).ok()?;
    text.lines().find_map(|line| line.strip_prefix("node = ")?.trim().parse().ok())
}

/// The path of the data directory. Without one, nothing is saved.
pub(super) struct DataDir(Option<PathBuf>);

impl DataDir {
    pub(super) fn new(dir: &Path) -> Self {
        Self(Some(dir.to_owned()))
    }
}

impl Storage for DataDir {
    fn load(&self) -> anyhow::Result<Option<Identity>> {
        let Some(dir) = &self.0 else { return Ok(None) };
        let path = dir.join(IDENTITY_FILE);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(StartError::io(&path)(error).into()),
        };

        let identity = weft_codec::json::from_slice(&bytes);
        Ok(Some(identity.map_err(|error| StartError::damaged(&path, error.to_string()))?))
    }

    fn save(&self, identity: &Identity) -> anyhow::Result<()> {
        let Some(dir) = &self.0 else { return Ok(()) };
        let path = dir.join(IDENTITY_FILE);
        let bytes = weft_codec::json::indented(&weft_codec::json::to_vec(identity)?, 2);
        secret_file::replace(&path, &bytes, Durability::Synced).with_context(|| path.display().to_string())
    }

    fn continue_alone(&self) -> anyhow::Result<()> {
        let Some(dir) = &self.0 else { return Ok(()) };
        weft_raft::recover(dir).context("cannot recover the cluster")
    }

    fn set_aside(&self, identity: &Identity, reason: SetAside) -> anyhow::Result<()> {
        let Some(dir) = &self.0 else { return Ok(()) };
        let moved = set_aside::run(dir, identity, reason);
        moved.with_context(|| format!("cannot move this server's files to {}", dir.join(set_aside::FOLDER).display()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn said(opened: anyhow::Result<Opened>) -> String {
        opened.err().unwrap().to_string()
    }

    #[test]
    fn a_server_keeps_its_raft_id_and_counts_its_starts() {
        let dir = tempfile::tempdir().unwrap();
        let first = open(Some(dir.path()), "dc1", Rejoin::No).unwrap().identity;
        let second = open(Some(dir.path()), "dc1", Rejoin::No).unwrap().identity;
        assert_eq!((first.raft_id, first.count, second.count), (second.raft_id, 1, 2));
    }

    #[test]
    fn a_directory_in_use_and_one_of_another_datacenter_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let held = open(Some(dir.path()), "dc1", Rejoin::No).unwrap();
        assert!(said(open(Some(dir.path()), "dc1", Rejoin::No)).contains("in use"));
        drop(held);
        assert!(said(open(Some(dir.path()), "dc2", Rejoin::No)).contains("belongs to datacenter \"dc1\""));
    }

    #[test]
    fn only_a_refused_directory_is_set_aside() {
        let dir = tempfile::tempdir().unwrap();
        let Opened { identity, storage, _lock, .. } = open(Some(dir.path()), "dc1", Rejoin::AsNew).unwrap();
        fs::create_dir_all(dir.path().join("raft")).unwrap();
        drop(_lock);
        assert_eq!(open(Some(dir.path()), "dc1", Rejoin::AsNew).unwrap().identity.raft_id, identity.raft_id);
        storage.save(&Identity { refused: Some("an older copy".to_owned()), ..identity.clone() }).unwrap();
        assert_eq!(said(open(Some(dir.path()), "dc1", Rejoin::No)), "an older copy");
        let anew = open(Some(dir.path()), "dc1", Rejoin::AsNew).unwrap().identity;
        assert!(anew.raft_id != identity.raft_id && !dir.path().join("raft").exists());

        let kept = dir.path().join("set-aside/1");
        assert!(kept.join("raft").exists());
        assert!(said(open(Some(&kept), "dc1", Rejoin::No)).contains("were set aside"));
    }

    #[test]
    fn an_interrupted_move_is_completed_and_replaces_no_earlier_one() {
        let dir = tempfile::tempdir().unwrap();
        for folder in ["set-aside/1/raft", "set-aside/incomplete/raft", "snapshots"] {
            fs::create_dir_all(dir.path().join(folder)).unwrap();
        }

        for _ in 0..2 {
            DataDir::new(dir.path()).set_aside(&Identity::new(7, "dc1"), SetAside::Recovered).unwrap();
        }
        for kept in ["1/raft", "2/raft", "2/snapshots", "2/server.json"] {
            assert!(dir.path().join("set-aside").join(kept).exists(), "{kept}");
        }
        assert_eq!(fs::read_dir(dir.path().join("set-aside")).unwrap().count(), 2);
    }
}
