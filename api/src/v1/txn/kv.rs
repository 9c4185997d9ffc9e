//! Transaction operations on keys.

use http::StatusCode;
use serde::Deserialize;
use weft_model::decode::DefaultPartition;
use weft_model::{KvOp, KvVerb, SessionId, TxnOp};

use super::request::{Op, PARSE_FAILED};
use crate::error::ApiError;
use crate::wire::kv::from_base64;

/// An operation on a key, or on all keys with a prefix.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "TxnKeyOperation"))]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct KvRequest {
    #[cfg_attr(test, schemars(extend("enum" = [
        "set", "cas", "lock", "unlock", "get", "get-tree", "get-or-empty", "check-index", "check-session",
        "check-not-exists", "delete", "delete-tree", "delete-cas",
    ])))]
    /// `set`, `cas`, `lock`, `unlock`, `get`, `get-or-empty`, `get-tree`, `check-index`, `check-session`,
    /// `check-not-exists`, `delete`, `delete-cas` or `delete-tree`.
    verb: String,
    /// The key, or the prefix of a tree.
    key: String,
    /// The value, in base64.
    value: Option<String>,
    /// A number that is stored with the key, for the client's own use.
    flags: u64,
    /// The `ModifyIndex` that `cas`, `delete-cas` and `check-index` expect.
    index: u64,
    /// The session of the lock.
    session: String,
    pub(super) namespace: String,
    _partition: DefaultPartition,
}

impl KvRequest {
    pub(super) fn into_op(self, value_max_bytes: usize) -> Result<Op, ApiError> {
        let value = from_base64(self.value.as_deref().unwrap_or_default())
            .map_err(|text| ApiError::bad_request(format!("{PARSE_FAILED}: {text}")).field("KV.Value"))?;
        if value.len() > value_max_bytes {
            let text = format!("Value for key {:?} is too large ({} > {value_max_bytes} bytes)", self.key, value.len());
            return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, text));
        }

        let writes = !self.verb.starts_with("get") && !self.verb.starts_with("check-");
        if self.key.is_empty() && self.verb != "delete-tree" {
            return Ok(Op::unfit("Must provide key", writes));
        }
        Ok(match self.verb() {
            Ok(verb) => Op::good(TxnOp::Kv(KvOp { verb, key: self.key.into(), value, flags: self.flags })),
            Err(what) => Op::fails(what, writes),
        })
    }

    /// Parses the verb together with the index or session that it needs. The errors have Consul's texts.
    fn verb(&self) -> Result<KvVerb, String> {
        let key = &self.key;
        let index = self.index;

        Ok(match self.verb.as_str() {
            "set" => KvVerb::Set,
            "cas" => KvVerb::Cas { index },
            "lock" => KvVerb::Lock { session: SessionId::parse(self.locker()?)? },
            // An invalid session ID holds no lock, so there is none to release.
            "unlock" => KvVerb::Unlock {
                session: SessionId::parse(self.locker()?).map_err(|_| {
                    format!("failed to unlock key {key:?}, lock isn't held, or is held by another session")
                })?,
            },
            "delete" => KvVerb::Delete,
            "delete-cas" => KvVerb::DeleteCas { index },
            "delete-tree" => KvVerb::DeleteTree,
            "get" => KvVerb::Get,
            "get-tree" => KvVerb::GetTree,
            "get-or-empty" => KvVerb::GetOrEmpty,
            "check-index" => KvVerb::CheckIndex { index },
            "check-session" if self.session.is_empty() => KvVerb::CheckSession { session: None },
            "check-session" => KvVerb::CheckSession {
                session: Some(SessionId::parse(&self.session).map_err(|_| {
                    format!("failed session check for key {key:?}, {:?} is not a session ID", self.session)
                })?),
            },
            "check-not-exists" => KvVerb::CheckNotExists,
            other => return Err(format!("unknown KV verb {other:?}")),
        })
    }

    fn locker(&self) -> Result<&str, String> {
        if self.session.is_empty() { Err("missing session".into()) } else { Ok(&self.session) }
    }
}
