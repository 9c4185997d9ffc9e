//! Access to the Raft log of a server that does not run.

use std::io;
use std::sync::Arc;

use openraft::EntryPayload;
use weft_model::Command;

use super::codec;
use super::recover::{PURGED, Recovered, VOTE, recover};
use super::watermark::Watermark;
use crate::disk::{Files, RecordChange, Records};
use crate::error::StartError;
use crate::types::{Entry, LogId, Membership, Vote};

/// Reads and checks the whole Raft log.
pub(crate) fn ends(records: &dyn Records, metadata: Arc<dyn Files>) -> Result<Recovered, StartError> {
    recover(records, &Watermark::open(metadata)?)
}

/// The changes that put an entry without effect into the place of a missing one. The later entries that compare the
/// hash of the state lose their effect too, because the state no longer has that hash.
pub(crate) fn skip_entry(records: &dyn Records, missing: LogId) -> io::Result<Vec<RecordChange>> {
    let blank = |log_id| entry_record(&Entry { log_id, payload: EntryPayload::Blank });
    let mut changes = vec![blank(missing)?];
    records.entries(missing.index + 1, u64::MAX, &mut |index, value| {
        let entry = codec::decode_entry(index, value)?;
        if let EntryPayload::Normal(request) = &entry.payload
            && matches!(request.envelope()?.command, Command::Verify { .. })
        {
            changes.push(blank(entry.log_id)?);
        }
        Ok(())
    })?;
    Ok(changes)
}

/// The newest cluster membership in the Raft log.
pub(crate) fn log_membership(records: &dyn Records, from: u64) -> io::Result<Option<Membership>> {
    let mut newest = None;
    records.entries(from, u64::MAX, &mut |index, value| {
        if codec::is_membership(value)
            && let EntryPayload::Membership(membership) = codec::decode_entry(index, value)?.payload
        {
            newest = Some(membership);
        }
        Ok(())
    })?;
    Ok(newest)
}

/// The state after replaying the Raft log up to the entry at `upto`.
#[cfg(test)]
pub(crate) fn replayed(records: &dyn Records, upto: u64) -> io::Result<weft_state::State> {
    let mut state = weft_state::State::default();
    records.entries(0, upto + 1, &mut |index, value| {
        if let EntryPayload::Normal(request) = codec::decode_entry(index, value)?.payload {
            state = weft_state::apply(&state, index, &request.envelope()?).state;
        }
        Ok(())
    })?;
    Ok(state)
}

pub(crate) fn vote_record(vote: &Vote) -> io::Result<RecordChange> {
    Ok(RecordChange::Metadata(VOTE, codec::encode_record(vote)?))
}

pub(crate) fn purged_record(upto: &LogId) -> io::Result<RecordChange> {
    Ok(RecordChange::Metadata(PURGED, codec::encode_record(upto)?))
}

pub(crate) fn entry_record(entry: &Entry) -> io::Result<RecordChange> {
    Ok(RecordChange::Entry(entry.log_id.index, codec::encode_entry(entry)?))
}
