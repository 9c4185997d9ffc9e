//! Entries of the key/value store, and the operations on them, which are Consul's KV verbs.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::is_default;
use crate::session::SessionId;

/// A key of the key/value store: any UTF-8 string. Keys are ordered by their bytes.
pub type Key = Arc<str>;

/// A value in the key/value store, with its lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvEntry {
    #[serde(default, skip_serializing_if = "Bytes::is_empty")]
    pub value: Bytes,
    /// A number that clients store with the value. Servers do not interpret it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub flags: u64,
    /// The fencing token: how often the key's lock was acquired, not counting repeated requests of its holder. A plain
    /// write sets it to 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lock_index: u64,
    /// The session that holds the key's lock. `None` if the key is not locked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SessionId>,
}

/// The verb of a KV operation. `DeleteTree` and `GetTree` apply to all keys with the given prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvVerb {
    Set,
    /// Writes only if the key's modify index equals `index`. Index 0 means that the key must not exist.
    Cas {
        index: u64,
    },
    Lock {
        session: SessionId,
    },
    Unlock {
        session: SessionId,
    },
    Delete,
    /// Deletes only if the key's modify index equals `index`.
    DeleteCas {
        index: u64,
    },
    DeleteTree,
    Get,
    GetTree,
    /// Like `Get`, but returns an entry without a value if the key does not exist.
    GetOrEmpty,
    /// Fails unless the key's modify index equals `index`.
    CheckIndex {
        index: u64,
    },
    /// Fails unless this session holds the lock. `None` means that the key must not be locked.
    CheckSession {
        session: Option<SessionId>,
    },
    CheckNotExists,
}

/// One operation on the key/value store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvOp {
    pub verb: KvVerb,
    pub key: Key,
    /// The value to write. Only verbs that write use it.
    #[serde(default)]
    pub value: Bytes,
    /// The flags to write. Only verbs that write use them.
    #[serde(default)]
    pub flags: u64,
}

impl KvVerb {
    /// Whether the KV verb can change the key/value store.
    #[must_use]
    pub const fn is_write(self) -> bool {
        match self {
            Self::Set
            | Self::Cas { .. }
            | Self::Lock { .. }
            | Self::Unlock { .. }
            | Self::Delete
            | Self::DeleteCas { .. }
            | Self::DeleteTree => true,
            Self::Get
            | Self::GetTree
            | Self::GetOrEmpty
            | Self::CheckIndex { .. }
            | Self::CheckSession { .. }
            | Self::CheckNotExists => false,
        }
    }

    /// Whether the KV verb deletes keys.
    #[must_use]
    pub const fn is_delete(self) -> bool {
        matches!(self, Self::Delete | Self::DeleteCas { .. } | Self::DeleteTree)
    }

    /// The KV verb's name in Consul.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Set => "set",
            Self::Cas { .. } => "cas",
            Self::Lock { .. } => "lock",
            Self::Unlock { .. } => "unlock",
            Self::Delete => "delete",
            Self::DeleteCas { .. } => "delete-cas",
            Self::DeleteTree => "delete-tree",
            Self::Get => "get",
            Self::GetTree => "get-tree",
            Self::GetOrEmpty => "get-or-empty",
            Self::CheckIndex { .. } => "check-index",
            Self::CheckSession { .. } => "check-session",
            Self::CheckNotExists => "check-not-exists",
        }
    }
}

impl fmt::Display for KvVerb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl KvOp {
    /// A KV operation without a value.
    #[must_use]
    pub fn new(verb: KvVerb, key: impl Into<Key>) -> Self {
        Self { verb, key: key.into(), value: Bytes::new(), flags: 0 }
    }

    /// A KV operation that writes a value unconditionally.
    #[must_use]
    pub fn set(key: impl Into<Key>, value: impl Into<Bytes>) -> Self {
        Self { value: value.into(), ..Self::new(KvVerb::Set, key) }
    }
}
