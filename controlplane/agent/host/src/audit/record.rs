//! A record of the audit log, and its line of JSON.

use std::net::IpAddr;
use std::sync::Arc;

use serde::Serialize;
use uuid::Uuid;
use weft_model::acl::Token;
use weft_model::secret::Secret;
use weft_model::{Timestamp, rfc3339};
use weft_state::State;

use super::changes::Change;
use crate::access::{AccessControl, BearerName, TokenLabel};
use crate::forwarded::Origin;

/// The size limit of a text that a client can choose, in bytes.
const TEXT_BYTES_MAX: usize = 512;

/// How many changes a record lists: those of the largest transaction of keys, and fewer if nothing was done.
pub(super) const CHANGES_MAX: usize = 128;
const ATTEMPTED_CHANGES_MAX: usize = 4;

/// Which requests of one kind the audit log records. Refusals are recorded for all kinds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Audit {
    /// Each write, however many there are.
    #[default]
    Write,
    /// Each write of applications' data, such as keys and registrations, except in a flood.
    Data,
    Login,
    /// Each read, because the response has a secret or a snapshot.
    Secret,
    /// A summary, because clients repeat the request every few seconds.
    Heartbeat,
    /// Only refusals.
    Read,
    /// What the audit log says about itself.
    Log,
}

/// How a request has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditResult {
    #[default]
    Ok,
    /// The condition of a write did not hold.
    Unchanged,
    /// Credentials were wrong or insufficient.
    Denied,
    /// The client was over a limit.
    Limited,
    Failed,
    /// The client has left before the result was known.
    Unknown,
}

/// Who has sent a request.
#[derive(Clone, Debug, Default)]
pub struct Actor {
    /// `None` without ACLs, and for an unknown token.
    pub token: Option<BearerName>,
    pub label: Option<Arc<TokenLabel>>,
    /// The other end of the connection.
    pub address: Option<IpAddr>,
    pub origin: Option<Origin>,
}

impl Actor {
    /// Names the owner of a token, if it is known.
    pub fn identify(&mut self, access: &dyn AccessControl, token: &Secret, state: &State) {
        if access.enabled()
            && let Ok(bearer) = access.bearer(token, state)
        {
            self.token = Some(bearer.name);
            self.label = Some(bearer.label);
        }
    }
}

/// One request, or a summary of many. No field may hold a secret, a value or a part of a request's body other than names.
#[derive(Clone, Debug, Default)]
pub struct Record {
    pub kind: Audit,
    pub result: AuditResult,
    pub actor: Actor,
    /// The HTTP method, or a word for what an agent or proxy does.
    pub verb: &'static str,
    /// What `object` is in a summary: a path without its parameters.
    pub route: &'static str,
    pub object: String,
    pub changes: Vec<Change>,
    pub status: Option<u16>,
    /// The Raft index of the last write that has taken effect.
    pub index: Option<u64>,
    pub reason: String,
    pub note: String,
    /// For a summary: the number of requests, and the time of the first.
    pub count: Option<u64>,
    pub since: Option<Timestamp>,
}

impl Record {
    /// Adds changes, and one more than a line can list to show that it omits some.
    pub fn add(&mut self, changes: impl IntoIterator<Item = Change>) {
        let room = (CHANGES_MAX + 1).saturating_sub(self.changes.len());
        self.changes.extend(changes.into_iter().take(room));
    }

    /// Whether the request has done something, even if a later step has failed.
    pub(super) fn has_effect(&self) -> bool {
        self.result == AuditResult::Ok || self.index.is_some()
    }

    fn listed_changes(&self) -> usize {
        self.changes.len().min(if self.has_effect() { CHANGES_MAX } else { ATTEMPTED_CHANGES_MAX })
    }

    /// Drops what the line omits, so that it takes no memory in the queue.
    pub(super) fn trim(&mut self) {
        for text in [&mut self.object, &mut self.reason, &mut self.note] {
            if text.len() > TEXT_BYTES_MAX {
                *text = bounded(text).to_owned();
            }
        }

        let kept = self.listed_changes() + 1;
        if self.changes.len() > kept {
            self.changes.truncate(kept);
            self.changes.shrink_to_fit();
        }
    }

    /// Estimates the size of the line, in which a control character takes six bytes.
    pub(super) fn bytes(&self) -> usize {
        const RECORD_BYTES: usize = 256;
        const CHANGE_BYTES: usize = 48;
        let escaped =
            |text: &str| text.len() + 5 * text.bytes().filter(|byte| matches!(*byte, ..b' ' | b'"' | b'\\')).count();

        let mut bytes = RECORD_BYTES + escaped(&self.object) + escaped(&self.reason) + escaped(&self.note);
        if let Some(label) = &self.actor.label {
            bytes += escaped(&label.person) + escaped(&label.description);
        }
        for change in &self.changes {
            bytes += CHANGE_BYTES + escaped(&change.name) + escaped(&change.detail);
        }
        bytes
    }

    /// Appends the record as one line.
    pub(super) fn encode(&self, time: Timestamp, datacenter: &str, agent: &str, lines: &mut Vec<u8>) {
        let label = self.actor.label.as_deref();
        let listed = self.listed_changes();
        let mut buffer = Uuid::encode_buffer();
        let accessor: &str = match self.actor.token {
            None => "",
            Some(BearerName::Token(Token::ANONYMOUS)) => "anonymous",
            Some(BearerName::Token(accessor)) => accessor.hyphenated().encode_lower(&mut buffer),
            Some(BearerName::Recovery) => "agent recovery token",
        };

        let line = Line {
            time: rfc3339(time),
            datacenter,
            agent,
            kind: self.kind,
            person: label.map_or("", |label| &label.person),
            accessor,
            description: label.map_or("", |label| &label.description),
            address: self.actor.address,
            origin: self.actor.origin.as_ref(),
            verb: self.verb,
            object: &self.object,
            changes: &self.changes[..listed],
            more_changes: listed < self.changes.len(),
            result: self.result,
            status: self.status,
            index: self.index,
            reason: &self.reason,
            note: &self.note,
            count: self.count,
            since: self.since.map(rfc3339),
        };
        // Writing to memory does not fail.
        let _ = serde_json::to_writer(&mut *lines, &line);
        lines.push(b'\n');
    }
}

pub(super) fn bounded(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    datacenter: &'a str,
    agent: &'a str,
    kind: Audit,
    #[serde(skip_serializing_if = "str::is_empty")]
    person: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    accessor: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    description: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<&'a Origin>,
    verb: &'a str,
    object: &'a str,
    #[serde(skip_serializing_if = "<[Change]>::is_empty")]
    changes: &'a [Change],
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    more_changes: bool,
    result: AuditResult,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u64>,
    #[serde(skip_serializing_if = "str::is_empty")]
    reason: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    note: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<String>,
}
