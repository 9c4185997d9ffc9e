//! The data directory of a cloned machine: the mark that keeps it out, and the reset that gives it an identity of its own.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};
use weft_base::secret_file::{Durability, remove, replace};
use weft_membership::formation::data_dir_check::{CLIENT_FILE, lock, unusable};
use weft_membership::node::ID_FILE;
use weft_settings::machine::{CREDENTIALS_FILE, PENDING_FILE};

use super::data_dir::LOCK_FILE;

/// Holds the node ID with which this agent was refused. Without it, a clone would take the original's place as soon as
/// that one restarts.
const MARK_FILE: &str = "refused-as-clone";

pub(super) fn is_marked(dir: &Path, node_id: &str) -> bool {
    fs::read_to_string(dir.join(MARK_FILE)).is_ok_and(|refused| refused.trim() == node_id)
}

/// Records the servers' refusal, and returns it with the next step. Blocks.
pub(super) fn mark(dir: Option<&Path>, node_id: &str, why: &str) -> String {
    let Some(dir) = dir else { return format!("{why}. Give this agent another node_id") };
    let file = dir.join(MARK_FILE);
    if let Err(error) = replace(&file, node_id.as_bytes(), Durability::Synced) {
        tracing::warn!(%error, "cannot write {}", file.display());
    }

    format!(
        "{why}. Give this machine an identity of its own with `weft machine reset --data-dir {}`. If it is to replace \
         the other machine instead, stop that one and delete {}",
        dir.display(),
        file.display()
    )
}

/// How a client agent has got into its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinMethod {
    /// With a join token, which it needs again.
    Token,
    /// With the join secret or the certificates of its configuration.
    Configuration,
}

/// Deletes the node ID and the machine's credentials of a stopped client agent. Blocks.
///
/// # Errors
/// The directory is in use, is not accessible, or does not belong to a client agent.
pub fn reset_identity(dir: &Path) -> anyhow::Result<JoinMethod> {
    let is_client = dir.join(CLIENT_FILE).try_exists().with_context(|| unusable(dir))?;
    ensure!(is_client, "{} is not the data directory of a client agent: it has no {CLIENT_FILE}", dir.display());

    // A lock file that root creates would keep the agent's own user out.
    let _lock = if dir.join(LOCK_FILE).exists() { Some(lock(dir, LOCK_FILE)?) } else { None };
    let method = if dir.join(CREDENTIALS_FILE).exists() { JoinMethod::Token } else { JoinMethod::Configuration };

    // The mark stays, in case the configuration sets the same node ID again.
    for path in [PENDING_FILE, CREDENTIALS_FILE, ID_FILE].map(|name| dir.join(name)) {
        remove(&path).with_context(|| path.display().to_string())?;
    }
    Ok(method)
}
