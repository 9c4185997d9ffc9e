//! A record of the audit log.

use std::net::IpAddr;
use std::sync::Arc;

use smallvec::SmallVec;
use weft_model::secret::Secret;
use weft_model::{Command, Timestamp};
use weft_state::{State, Store};

use super::changes::{Change, changes, of_key};
use crate::access::{AccessControl, BearerName, TokenLabel};
use crate::forwarded::Origin;

/// The size limit of a text that a client can choose, in bytes.
const TEXT_BYTES_MAX: usize = 512;

/// How many changes a record lists: those of the largest transaction of keys, and fewer if nothing was done.
pub(super) const CHANGES_MAX: usize = 128;
const ATTEMPTED_CHANGES_MAX: usize = 4;

/// Which requests of one kind the audit log records. Refusals are recorded for all kinds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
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

impl Audit {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Data => "data",
            Self::Login => "login",
            Self::Secret => "secret",
            Self::Heartbeat => "heartbeat",
            Self::Read => "read",
            Self::Log => "log",
        }
    }
}

/// How a request has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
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

impl AuditResult {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Unchanged => "unchanged",
            Self::Denied => "denied",
            Self::Limited => "limited",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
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
    pub changes: SmallVec<Change, 1>,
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

    /// Adds the changes of a command. The most frequent one needs no list.
    pub fn add_command(&mut self, command: &Command, store: &Store) {
        if let Command::Kv(op) = command {
            self.add(of_key(op));
        } else {
            self.add(changes(command, store));
        }
    }

    /// Whether the request has done something, even if a later step has failed.
    pub(super) fn has_effect(&self) -> bool {
        self.result == AuditResult::Ok || self.index.is_some()
    }

    pub(super) fn listed_changes(&self) -> &[Change] {
        let most = if self.has_effect() { CHANGES_MAX } else { ATTEMPTED_CHANGES_MAX };
        &self.changes[..self.changes.len().min(most)]
    }

    /// Estimates the size of the line, in which a control character takes six bytes.
    pub(super) fn bytes(&self) -> usize {
        const RECORD_BYTES: usize = 256;
        const CHANGE_BYTES: usize = 48;
        let escaped = |text: &str| text.len() + 5 * text.bytes().filter(|byte| needs_escape(*byte)).count();

        let mut bytes = RECORD_BYTES;
        for text in [&self.object, &self.reason, &self.note] {
            bytes += escaped(bounded(text));
        }
        if let Some(label) = &self.actor.label {
            bytes += escaped(&label.person) + escaped(&label.description);
        }
        for change in self.listed_changes() {
            bytes += CHANGE_BYTES + escaped(&change.name) + escaped(&change.detail);
        }
        bytes
    }
}

pub(super) fn bounded(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

pub(super) const fn needs_escape(byte: u8) -> bool {
    matches!(byte, ..b' ' | b'"' | b'\\')
}
