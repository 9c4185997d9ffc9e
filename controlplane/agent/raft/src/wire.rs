//! The encoding of messages between servers.
//!
//! ```text
//! others:     1 | MessagePack with field names
//! append:     2 | vote 17 | previous log id | commit log id | count 4 | entries
//! entry:      term 8 | index 8 | kind 1 | length 4 | payload
//! ```
//!
//! Log entries are most of the traffic between servers, so they have a format of their own: their commands
//! are copied once into a frame, and not at all out of it. Numbers are big-endian.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendError, VoteRequest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weft_codec::{Encode, msgpack};

use crate::request::Request;
use crate::types::{Entry, LeaderId, LogId, Payload, Types, Vote};

const NAMED: u8 = 1;
const APPEND: u8 = 2;

const BLANK: u8 = 0;
const NORMAL: u8 = 1;
const MEMBERSHIP: u8 = 2;

/// A follower's answer to one message with log entries: the last entry up to which its log matches the leader's, or why
/// it refused.
pub(crate) type AppendResponse = Result<Option<LogId>, AppendError<Types>>;

/// A request for a vote or pre-vote, in the form that all releases send. openraft's own form names the leader that has
/// asked for a leadership transfer, and older servers would take such a request for an ordinary election.
#[derive(Serialize, Deserialize)]
pub(crate) struct VoteMessage {
    vote: Vote,
    last_log_id: Option<LogId>,
    #[serde(default)]
    leadership_transfer: bool,
}

impl VoteMessage {
    pub(crate) fn new(request: &VoteRequest<Types>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }

    /// The request for a server whose current vote is `own_vote`. The leader that has asked for a transfer is that of
    /// the term before the candidate's.
    pub(crate) fn into_request(self, own_vote: Vote) -> VoteRequest<Types> {
        let mut request = VoteRequest::new(self.vote, self.last_log_id);
        if self.leadership_transfer && own_vote.leader_id.term + 1 == self.vote.leader_id.term {
            request.leadership_transfer_from = Some(own_vote);
        }
        request
    }
}

pub(crate) fn encode(message: &dyn Encode) -> io::Result<Bytes> {
    Ok(msgpack::append(vec![NAMED], message)?.into())
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    match bytes.split_first() {
        Some((&NAMED, body)) => msgpack::from_slice(body).map_err(|error| invalid(error.to_string())),
        Some((format, _)) => Err(invalid(format!("expected message format {NAMED}, found {format}"))),
        None => Err(invalid("the message is empty".to_owned())),
    }
}

pub(crate) fn encode_append(request: &AppendEntriesRequest<Types>) -> io::Result<Bytes> {
    let sizes: usize = request.entries.iter().map(size).sum();
    let mut frame = BytesMut::with_capacity(64 + sizes);
    frame.put_u8(APPEND);
    frame.put_u64(request.vote.leader_id.term);
    frame.put_u64(request.vote.leader_id.voted_for);
    frame.put_u8(u8::from(request.vote.committed));
    put_log_id(&mut frame, request.prev_log_id);
    put_log_id(&mut frame, request.leader_commit);
    frame.put_u32(request.entries.len() as u32);
    for entry in &request.entries {
        put_entry(&mut frame, entry)?;
    }
    Ok(frame.freeze())
}

pub(crate) fn decode_append(mut frame: Bytes) -> io::Result<AppendEntriesRequest<Types>> {
    let format = frame.try_get_u8().map_err(short)?;
    if format != APPEND {
        return Err(invalid(format!("expected append format {APPEND}, found {format}")));
    }
    let term = frame.try_get_u64().map_err(short)?;
    let node = frame.try_get_u64().map_err(short)?;
    let mut vote = Vote::new(term, node);
    vote.committed = frame.try_get_u8().map_err(short)? == 1;
    let prev_log_id = get_log_id(&mut frame)?;
    let leader_commit = get_log_id(&mut frame)?;
    let count = frame.try_get_u32().map_err(short)?;
    // Each log entry takes at least one byte, so a wrong count cannot reserve more memory than the frame allows.
    let mut entries = Vec::with_capacity((count as usize).min(frame.len()));
    for _ in 0..count {
        entries.push(get_entry(&mut frame)?);
    }
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

pub(crate) fn encode_append_response(answer: &AppendResponse) -> Bytes {
    let mut frame = BytesMut::with_capacity(32);
    frame.put_u8(APPEND);
    match answer {
        Ok(log_id) => {
            frame.put_u8(0);
            put_log_id(&mut frame, *log_id);
        }
        Err(AppendError::Conflict { log_id, hint: _ }) => {
            frame.put_u8(1);
            put_log_id(&mut frame, Some(*log_id));
        }
        Err(AppendError::HigherVote(vote)) => {
            frame.put_u8(2);
            frame.put_u64(vote.leader_id.term);
            frame.put_u64(vote.leader_id.voted_for);
            frame.put_u8(u8::from(vote.committed));
        }
    }
    frame.freeze()
}

pub(crate) fn decode_append_response(mut frame: Bytes) -> io::Result<AppendResponse> {
    let format = frame.try_get_u8().map_err(short)?;
    if format != APPEND {
        return Err(invalid(format!("expected append format {APPEND}, found {format}")));
    }
    match frame.try_get_u8().map_err(short)? {
        0 => Ok(Ok(get_log_id(&mut frame)?)),
        1 => {
            let log_id = get_log_id(&mut frame)?.ok_or_else(|| invalid("the conflict has no log id".to_owned()))?;
            Ok(Err(AppendError::Conflict { log_id, hint: None }))
        }
        2 => {
            let term = frame.try_get_u64().map_err(short)?;
            let node = frame.try_get_u64().map_err(short)?;
            let mut vote = Vote::new(term, node);
            vote.committed = frame.try_get_u8().map_err(short)? == 1;
            Ok(Err(AppendError::HigherVote(vote)))
        }
        kind => Err(invalid(format!("unknown kind of append answer: {kind}"))),
    }
}

fn put_log_id(frame: &mut BytesMut, log_id: Option<LogId>) {
    frame.put_u8(u8::from(log_id.is_some()));
    if let Some(log_id) = log_id {
        frame.put_u64(log_id.leader_id.term);
        frame.put_u64(log_id.index);
    }
}

fn get_log_id(frame: &mut Bytes) -> io::Result<Option<LogId>> {
    if frame.try_get_u8().map_err(short)? == 0 {
        return Ok(None);
    }
    let term = frame.try_get_u64().map_err(short)?;
    let index = frame.try_get_u64().map_err(short)?;
    Ok(Some(LogId::new(LeaderId::new(term), index)))
}

/// The approximate size of an encoded log entry in bytes.
pub(crate) fn size(entry: &Entry) -> usize {
    let payload = match &entry.payload {
        EntryPayload::Blank => 0,
        EntryPayload::Normal(request) => request.encoded().len(),
        EntryPayload::Membership(_) => 512,
    };
    payload + 21
}

fn put_entry(frame: &mut BytesMut, entry: &Entry) -> io::Result<()> {
    frame.put_u64(entry.log_id.leader_id.term);
    frame.put_u64(entry.log_id.index);
    match &entry.payload {
        EntryPayload::Blank => {
            frame.put_u8(BLANK);
            frame.put_u32(0);
        }
        EntryPayload::Normal(request) => {
            frame.put_u8(NORMAL);
            put_bytes(frame, request.encoded());
        }
        EntryPayload::Membership(membership) => {
            frame.put_u8(MEMBERSHIP);
            put_bytes(frame, &msgpack::to_vec(membership)?);
        }
    }
    Ok(())
}

fn get_entry(frame: &mut Bytes) -> io::Result<Entry> {
    let term = frame.try_get_u64().map_err(short)?;
    let index = frame.try_get_u64().map_err(short)?;
    let log_id = LogId::new(LeaderId::new(term), index);
    let kind = frame.try_get_u8().map_err(short)?;
    let bytes = get_bytes(frame)?;
    let payload = match kind {
        BLANK => Payload::Blank,
        NORMAL => Payload::Normal(Request::from_encoded(bytes)),
        MEMBERSHIP => Payload::Membership(
            msgpack::from_slice(&bytes).map_err(|error| invalid(format!("membership in entry {index}: {error}")))?,
        ),
        kind => return Err(invalid(format!("entry {index} has the unknown kind {kind}"))),
    };
    Ok(Entry { log_id, payload })
}

pub(crate) fn put_bytes(frame: &mut BytesMut, bytes: &[u8]) {
    frame.put_u32(bytes.len() as u32);
    frame.put_slice(bytes);
}

/// Reads a length and that many bytes from a frame. The result shares the frame's memory.
pub(crate) fn get_bytes(frame: &mut Bytes) -> io::Result<Bytes> {
    let length = frame.try_get_u32().map_err(short)? as usize;
    if frame.len() < length {
        return Err(invalid(format!("expected {length} more bytes, found {}", frame.len())));
    }
    Ok(frame.split_to(length))
}

pub(crate) fn short(_: bytes::TryGetError) -> io::Error {
    invalid("the message is truncated".to_owned())
}

pub(crate) fn invalid(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests;
