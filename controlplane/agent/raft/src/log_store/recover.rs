//! Reads and checks the Raft log when a server starts.

use std::io;

use super::codec;
use super::gap::Gap;
use super::sizes::Sizes;
use super::watermark::Watermark;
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
    pub(crate) gap: Option<Gap>,
    pub(super) sizes: Sizes,
}

/// Reads the whole Raft log once. This verifies every checksum, and finds missing entries now, not when a follower asks
/// for them. Only the first entry after the purged ones may be missing: it is returned as `gap`, for a later repair.
pub(super) fn recover(records: &dyn Records, watermark: &Watermark) -> Result<Recovered, StartError> {
    let damaged = |error: io::Error| StartError::damaged(records.path(), error.to_string());
    let purged = read_metadata(records, PURGED).map_err(damaged)?;
    let mut recovered = Recovered {
        vote: read_metadata(records, VOTE).map_err(damaged)?,
        committed: read_metadata(records, COMMITTED).map_err(damaged)?,
        purged,
        last: purged,
        gap: None,
        sizes: Sizes::default(),
    };
    scan(records, &mut recovered).map_err(damaged)?;

    // The log is empty, but is known to have had exactly one more entry: that entry is a gap at its end.
    if let Some(purged) = purged
        && let Some(end) = watermark.log().max(recovered.committed)
        && recovered.last == Some(purged)
        && end.index == purged.index + 1
    {
        recovered.last = Some(end);
        recovered.gap = Some(Gap { index: end.index, next: None });
    }

    // Fails if the log or the vote is older than the watermark, a lower bound that is saved in a separate file.
    watermark.check(&recovered, records.path())?;
    Ok(recovered)
}

/// Reads and decodes a metadata value of the log, such as the vote.
pub(super) fn read_metadata<T: DeserializeOwned>(records: &dyn Records, name: &str) -> io::Result<Option<T>> {
    records.metadata(name)?.map(|bytes| codec::decode_record(name, &bytes)).transpose()
}

/// Finds the last entry of the log, and its gap.
fn scan(records: &dyn Records, recovered: &mut Recovered) -> io::Result<()> {
    let start = recovered.purged.map_or(0, |purged| purged.index + 1);
    records.entries(start, u64::MAX, &mut |index, value| {
        let last = recovered.last;
        let next = codec::decode_log_id(index, value)?;
        let mut expected = last.map_or(0, |last| last.index + 1);

        // The only gap that is tolerated is a single missing entry right after the purged ones.
        if last.is_some() && expected == start && index == start + 1 {
            recovered.gap = Some(Gap { index: start, next: Some(next) });
            expected = index;
        }

        // Indexes must be consecutive, and terms must not decrease.
        if index != expected || Some(next.leader_id) < last.map(|last| last.leader_id) {
            return Err(io::Error::other(format!("entry {next} follows {}", log_id_text(last))));
        }
        recovered.last = Some(next);
        recovered.sizes.append(index, value.len() as u64);
        Ok(())
    })
}

/// A log id as `TERM.INDEX`, for messages.
pub(crate) fn log_id_text(log_id: Option<LogId>) -> String {
    log_id.map_or_else(|| "nothing".to_owned(), |log_id| log_id.to_string())
}
