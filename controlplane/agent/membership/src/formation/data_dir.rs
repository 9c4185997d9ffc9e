//! Opens the data directory at start: checks its owner, locks it and increments the counter that reveals older copies
//! of it.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use anyhow::{Context, bail};

use super::data_dir_check;
use super::identity::{Identity, IdentityFile, lacks_space};

/// The locked data directory and this server's identity.
pub struct Opened {
    pub identity: Identity,
    /// The identity on the disk. On a full disk it lacks the count of this start.
    pub(super) saved: Identity,
    pub(super) identity_file: IdentityFile,
    _lock: Option<File>,
}

/// How to treat a data directory that the cluster has refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejoin {
    /// Fail to start, and keep the refused data directory.
    No,
    /// Empty the refused data directory, and join as a new server.
    AsNew,
}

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
    match IdentityFile::new(Some(dir)).load()? {
        Some(identity) => check(&identity, dir, datacenter, rejoin),
        None => Ok(()),
    }
}

/// Opens a data directory that [`inspect`] has accepted. Without one, each start creates a new server. Blocks.
///
/// # Errors
/// The directory is in use, not accessible, belongs to another datacenter, or the cluster has refused it.
pub fn open(data_dir: Option<&Path>, datacenter: &str, rejoin: Rejoin) -> anyhow::Result<Opened> {
    let identity_file = IdentityFile::new(data_dir);
    let lock = data_dir.map(|dir| data_dir_check::lock(dir, "server.lock")).transpose()?;

    let loaded = identity_file.load()?;
    let mut identity = match (loaded.clone(), data_dir) {
        (Some(identity), Some(dir)) => resume(identity, dir, datacenter, rejoin)?,
        (Some(identity), None) => identity,
        (None, dir) => Identity::new(dir.and_then(former_id).unwrap_or_else(draw), datacenter),
    };
    identity.count += 1;

    // A full disk does not prevent the start if the file already has this Raft ID.
    let on_disk = loaded.filter(|loaded| loaded.raft_id == identity.raft_id);
    let saved = match (identity_file.save(&identity), on_disk) {
        (Ok(()), _) => identity.clone(),
        (Err(error), Some(loaded)) if lacks_space(&error) => loaded,
        (Err(error), _) => return Err(error),
    };
    Ok(Opened { identity, saved, identity_file, _lock: lock })
}

fn check(identity: &Identity, dir: &Path, datacenter: &str, rejoin: Rejoin) -> anyhow::Result<()> {
    if identity.datacenter != datacenter {
        bail!(
            "data directory {} belongs to datacenter {:?}, not {datacenter:?}, and a server cannot change its \
             datacenter: start it with its former --datacenter, or with an empty --data-dir",
            dir.display(),
            identity.datacenter
        );
    }
    if let Some(why) = &identity.refused
        && !identity.left
        && rejoin == Rejoin::No
    {
        bail!("{why}");
    }
    Ok(())
}

/// The identity with which the server continues: the saved one, or a new one in an emptied directory.
fn resume(identity: Identity, dir: &Path, datacenter: &str, rejoin: Rejoin) -> anyhow::Result<Identity> {
    check(&identity, dir, datacenter, rejoin)?;
    if identity.left {
        tracing::info!("this server has left its cluster: starting as a new server");
        empty(dir, &["raft", "snapshots"])?;
        return Ok(Identity::new(draw(), datacenter));
    }
    match (&identity.refused, rejoin) {
        (Some(why), Rejoin::AsNew) => {
            tracing::warn!(%why, "emptying the data directory to join as a new server");
            empty(dir, &["raft", "snapshots", "leaves", "node-id", "definitions.json"])?;
            Ok(Identity::new(draw(), datacenter))
        }
        (None, Rejoin::AsNew) => {
            tracing::warn!("--rejoin-as-new has no effect: no cluster has refused this data directory");
            Ok(identity)
        }
        (_, Rejoin::No) => Ok(identity),
    }
}

fn empty(dir: &Path, names: &[&str]) -> anyhow::Result<()> {
    for name in names {
        let path = dir.join(name);
        let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        match removed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(error).with_context(|| path.display().to_string());
            }
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// The Raft ID in a data directory from a version of weft without `server.json`.
fn former_id(dir: &Path) -> Option<u64> {
    let text = fs::read_to_string(dir.join("raft/FORMAT")).ok()?;
    text.lines().find_map(|line| line.strip_prefix("node = ")?.trim().parse().ok())
}

/// A random Raft ID: below 2^63, never 0.
fn draw() -> u64 {
    (rand::random::<u64>() >> 1).max(1)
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
    fn only_a_refused_directory_is_emptied() {
        let dir = tempfile::tempdir().unwrap();
        let Opened { identity, identity_file, _lock, .. } = open(Some(dir.path()), "dc1", Rejoin::AsNew).unwrap();
        fs::create_dir_all(dir.path().join("raft")).unwrap();
        drop(_lock);
        assert_eq!(open(Some(dir.path()), "dc1", Rejoin::AsNew).unwrap().identity.raft_id, identity.raft_id);
        identity_file.save(&Identity { refused: Some("an older copy".to_owned()), ..identity.clone() }).unwrap();
        assert_eq!(said(open(Some(dir.path()), "dc1", Rejoin::No)), "an older copy");
        let anew = open(Some(dir.path()), "dc1", Rejoin::AsNew).unwrap().identity;
        assert!(anew.raft_id != identity.raft_id && !dir.path().join("raft").exists());
    }
}
