//! The errors of this crate's public functions.

use std::io;
use std::path::{Path, PathBuf};

/// Why [`Raft::start`](crate::Raft::start) failed.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another process has the data directory open.
    #[error("data directory {0} is in use by another process")]
    Locked(PathBuf),
    /// The data directory belongs to another program or to another server.
    #[error("data directory {path} cannot be used: {why}")]
    Foreign { path: PathBuf, why: String },
    /// The data directory was written by a newer or unknown version of weft.
    #[error("{path} has format {found}, this version of weft reads format {known}")]
    Format { path: PathBuf, found: String, known: u32 },
    /// Acknowledged data is missing or unreadable. Starting would hide the loss.
    #[error(
        "{path} is damaged: {why}. Keep this data directory, because it may hold the only copy of some writes. If the \
         other servers have a leader, start this one with a new --data-dir; otherwise recover another server, or restore \
         a backup into a new directory"
    )]
    Damaged { path: PathBuf, why: String },
    /// A purge of an earlier version has deleted a log entry, and neither a raft snapshot nor another voter has it.
    #[error(
        "{path} lacks the entry {index}, which a purge of weft 0.2.0 or earlier has deleted, and no raft snapshot covers \
         it. That entry is at most one write; all other entries are intact. To continue with this server alone and lose \
         only that write, copy the data directory, and run `weft operator raft recover --data-dir DIR \
         --skip-missing-entry`. A restored backup would lose all writes since the backup"
    )]
    MissingEntry { path: PathBuf, index: u64 },
    /// A file of the data directory belongs to another user.
    #[error(
        "{path}: {why}. Run weft as the owner of the data directory, or give all of its files to this user with `chown -R`"
    )]
    Denied { path: PathBuf, why: String },
    /// An operation on a file of the data directory failed.
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    /// The Raft configuration is not valid.
    #[error("raft configuration: {0}")]
    Config(String),
    /// openraft failed to start.
    #[error("raft did not start: {0}")]
    Raft(String),
}

impl StartError {
    /// Converts the error of an operation on this file.
    pub fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| {
            if source.kind() == io::ErrorKind::PermissionDenied {
                return Self::Denied { path, why: source.to_string() };
            }
            Self::Io { path, source }
        }
    }

    pub fn damaged(path: &Path, why: impl Into<String>) -> Self {
        Self::Damaged { path: path.to_owned(), why: why.into() }
    }
}

/// Why [`Raft::read_index`](crate::Raft::read_index) failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader confirmed its leadership in time.
    #[error("{}", weft_model::ErrorCode::NoLeader)]
    NoLeader,
    /// This server did not apply the leader's entries in time.
    #[error("this server is too far behind the leader")]
    Behind,
    #[error("the server is shutting down")]
    ShuttingDown,
}

/// Why a call to the leader failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaderError {
    /// There is no leader, so the call had no effect.
    #[error("{}", weft_model::ErrorCode::NoLeader)]
    NoLeader,
    /// The leader refused the call, which had no effect.
    #[error("{0}")]
    Refused(String),
    /// The outcome of the call is unknown: it may have had an effect.
    #[error("{0}")]
    Unknown(String),
}
