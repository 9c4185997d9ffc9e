//! The result of a forwarded write, as the leader returns it.

use openraft::errors::{ClientWriteError, Fatal};
use openraft::raft::WriteResult;
use serde::{Deserialize, Serialize};
use weft_model::{ApplyError, Reply};

use crate::types::Types;

/// The outcome of a forwarded write. After `NotAppended` a client may be told that the write failed; after `Unknown` it
/// may not.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ForwardResult {
    /// The log index of the write's entry, and the result of applying it.
    Applied(u64, Result<Reply, ApplyError>),
    /// The leader certainly did not append the write to its log.
    NotAppended,
    /// The write may be in a log, and may still be applied.
    Unknown(String),
}

impl ForwardResult {
    /// openraft returns `ForwardToLeader` only for entries that it did not append.
    pub(crate) fn new(result: Option<Result<WriteResult<Types>, Fatal<Types>>>) -> Self {
        match result {
            None => Self::Unknown("the server is shutting down".to_owned()),
            Some(Err(fatal)) => Self::Unknown(fatal.to_string()),
            Some(Ok(Ok(written))) => match written.response {
                Some(reply) => Self::Applied(written.log_id.index, reply),
                None => Self::Unknown("the entry was applied without a result".to_owned()),
            },
            Some(Ok(Err(ClientWriteError::ForwardToLeader(_)))) => Self::NotAppended,
            // This server discarded the log entry, but the new leader may have kept it.
            Some(Ok(Err(error @ ClientWriteError::LogEntryDiscarded(_)))) => Self::Unknown(error.to_string()),
            Some(Ok(Err(
                error @ (ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_)),
            ))) => Self::Unknown(error.to_string()),
        }
    }
}
