//! Decodes the commands in log entries, for tests that inspect disks.

use std::io;

use openraft::EntryPayload;
use weft_model::Envelope;

use crate::log_store::decode_entry;

/// The command in an encoded log entry; `None` for blank entries and memberships.
///
/// # Errors
/// The entry or its command cannot be decoded.
pub fn envelope(index: u64, entry: &[u8]) -> io::Result<Option<Envelope>> {
    match decode_entry(index, entry)?.payload {
        EntryPayload::Normal(request) => request.envelope().map(Some),
        EntryPayload::Blank | EntryPayload::Membership(_) => Ok(None),
    }
}
