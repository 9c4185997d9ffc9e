//! A client agent's data directory.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context, bail};
use serde_json::{Value, json};
use weft_base::secret_file::{Durability, replace};
use weft_membership::formation::data_dir_check::{CLIENT_FILE, lock};

pub(super) const LOCK_FILE: &str = "client.lock";

/// Files that only a server's data directory has.
const SERVER_FILES: [&str; 3] = ["server.json", "raft", "snapshots"];

/// Locks the data directory until the returned file is dropped. Blocks.
///
/// # Errors
/// The directory is in use, not accessible, or belongs to a server or to another datacenter.
pub(super) fn acquire(dir: &Path, datacenter: &str) -> anyhow::Result<File> {
    inspect(dir, datacenter)?;
    let locked = lock(dir, LOCK_FILE)?;

    let path = dir.join(CLIENT_FILE);
    if !path.exists() {
        let bytes = json!({ "datacenter": datacenter }).to_string();
        replace(&path, bytes.as_bytes(), Durability::Synced).with_context(|| path.display().to_string())?;
    }
    Ok(locked)
}

/// Checks that the data directory belongs to no server and to no other datacenter, without changing it. Blocks.
pub(crate) fn inspect(dir: &Path, datacenter: &str) -> anyhow::Result<()> {
    if SERVER_FILES.iter().any(|name| dir.join(name).exists()) {
        bail!(
            "data directory {} belongs to a server: start the agent with --server, or with an empty --data-dir",
            dir.display()
        );
    }
    check_datacenter(dir, datacenter)
}

fn check_datacenter(dir: &Path, datacenter: &str) -> anyhow::Result<()> {
    let path = dir.join(CLIENT_FILE);
    let known = match fs::read(&path) {
        Ok(bytes) => {
            serde_json::from_slice::<Value>(&bytes).with_context(|| format!("{} is damaged", path.display()))?
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error).with_context(|| path.display().to_string()),
    };
    let known = known["datacenter"].as_str().unwrap_or_default();
    if known != datacenter {
        bail!(
            "data directory {} belongs to datacenter {known:?}, not {datacenter:?}: start the agent with its former \
             --datacenter, or with an empty --data-dir",
            dir.display()
        );
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use weft_membership::formation::{self, Rejoin, open};

    #[test]
    fn data_directories_of_the_other_kind_are_refused() {
        let ours = tempfile::tempdir().unwrap();
        let theirs = tempfile::tempdir().unwrap();
        drop(open(Some(theirs.path()), "dc1", Rejoin::No).unwrap());
        assert!(acquire(theirs.path(), "dc1").unwrap_err().to_string().contains("belongs to a server"));
        let held = acquire(ours.path(), "dc1").unwrap();
        assert!(acquire(ours.path(), "dc1").unwrap_err().to_string().contains("in use"));
        drop(held);
        assert!(acquire(ours.path(), "dc2").unwrap_err().to_string().contains("belongs to datacenter \"dc1\""));
        let refused = formation::inspect(ours.path(), "dc1", Rejoin::No, &|_| false).unwrap_err().to_string();
        assert!(refused.contains("belongs to a client agent"), "{refused}");
    }
}
