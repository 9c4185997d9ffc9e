//! Reads and checks the Raft log when a server starts.

use std::io;

use super::codec;
use crate::disk::Records;
use crate::error::StartError;
use crate::types::{LogId, Vote};
use serde::de::DeserializeOwned;

pub(super) const VOTE: &str = "vote";
pub(super) const COMMITTED: &str = "committed";
pub(super) const PURGED: &str = "purged";

/// The vote, the commit index, and the last purged and last entry of the log, as found at the start of a
/// server.
#[derive(Debug, Default)]
pub(crate) struct Recovered {
    pub(crate) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    /// The last log entry, or the last purged entry if the log is empty.
    pub(crate) last: Option<LogId>,
}

/// Reads the whole Raft log once. This verifies every checksum, and finds a gap or a missing end now, not when a
/// follower asks for the entries.
pub(super) fn recover(records: &dyn Records) -> Result<Recovered, StartError> {
    let damaged = |error: io::Error| StartError::damaged(records.path(), error.to_string());
    let mut found = Recovered {
        vote: read_metadata(records, VOTE).map_err(damaged)?,
        committed: read_metadata(records, COMMITTED).map_err(damaged)?,
        purged: read_metadata(records, PURGED).map_err(damaged)?,
        last: None,
    };
    found.last = scan(records, found.purged).map_err(damaged)?;
    Ok(found)
}

/// Reads and decodes a metadata value of the log, such as the vote.
pub(super) fn read_metadata<T: DeserializeOwned>(records: &dyn Records, name: &str) -> io::Result<Option<T>> {
    records.metadata(name)?.map(|bytes| codec::decode_record(name, &bytes)).transpose()
}

fn scan(records: &dyn Records, purged: Option<LogId>) -> io::Result<Option<LogId>> {
    let mut last = purged;
    let start = purged.map_or(0, |purged| purged.index + 1);
    records.entries(start, u64::MAX, &mut |index, value| {
        let next = codec::decode_log_id(index, value)?;
        let expected = last.map_or(0, |last| last.index + 1);
        if next.index != expected || Some(next.leader_id) < last.map(|last| last.leader_id) {
            return Err(io::Error::other(format!("entry {next} follows {}", log_id_text(last))));
        }
        last = Some(next);
        Ok(())
    })?;
    Ok(last)
}

/// A log id as `TERM.INDEX`, for messages.
pub(crate) fn log_id_text(log_id: Option<LogId>) -> String {
    log_id.map_or_else(|| "nothing".to_owned(), |log_id| log_id.to_string())
}
