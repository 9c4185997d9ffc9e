//! What a datacenter knows about its backups. Whoever saves a snapshot reports the outcome, because a server cannot see
//! whether a download was stored.

use serde::{Deserialize, Serialize};

use crate::{GoDuration, Timestamp};

/// The number of jobs that a datacenter remembers.
pub const JOBS_MAX: usize = 16;

/// A series of backups. Each has its own record, so that a local job that works does not hide an upload that fails.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupJob {
    pub last_attempt: Timestamp,
    pub last_success: Option<Timestamp>,
    /// Why the last attempt has failed.
    pub error: Option<String>,
    /// The age from which the last backup is overdue. `None`: no further backup is expected.
    pub max_age: Option<GoDuration>,
}

/// A change of the records of backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupOp {
    /// Records an attempt that has just ended.
    Report { job: String, error: Option<String>, max_age: Option<GoDuration> },
    /// Removes the record of a job. Also succeeds if there is none.
    Forget { job: String },
}

impl BackupJob {
    /// Whether the job has promised a newer backup than it has.
    #[must_use]
    pub fn is_overdue(&self, now: Timestamp) -> bool {
        let Some(max_age) = self.max_age else { return false };
        self.last_success.is_none_or(|at| now.since(at) > max_age.0)
    }
}
