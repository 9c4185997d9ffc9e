//! An operation of a client: its request, its outcome, and when it began and ended.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// An operation as the client observed it. Times are nanoseconds of the harness's monotonic clock.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Op {
    pub index: u64,
    /// A process has one operation at a time, and none after an [`OpResult::Info`].
    pub process: u64,
    /// The workload and the call, `workload.call`, e.g. `register.cas`.
    pub kind: String,
    pub key: String,
    pub input: Value,
    pub invoke_ns: u64,
    /// When the operation ended; `None`: it is indeterminate and may take effect at any later time.
    pub return_ns: Option<u64>,
    pub outcome: OpResult,
    pub server: String,
    pub term: Option<u64>,
    /// The index that the response reports (`X-Consul-Index`, or that of a transaction's results).
    pub log_index: Option<u64>,
}

/// The outcome of an operation as the client knows it, as in Jepsen.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OpResult {
    /// The operation succeeded with a complete, valid response.
    Ok(Value),
    /// The operation certainly never took effect.
    Fail(String),
    /// The operation is indeterminate: it may have taken effect, or may still do so.
    Info(String),
}

impl Op {
    /// The workload that this operation belongs to: `register` of `register.cas`.
    #[must_use]
    pub fn workload(&self) -> &str {
        self.kind.split('.').next().unwrap_or_default()
    }

    /// The call within the workload: `cas` of `register.cas`.
    #[must_use]
    pub fn call(&self) -> &str {
        self.kind.split_once('.').map_or("", |(_, call)| call)
    }

    /// The response of a successful operation.
    #[must_use]
    pub fn ok(&self) -> Option<&Value> {
        match &self.outcome {
            OpResult::Ok(value) => Some(value),
            OpResult::Fail(_) | OpResult::Info(_) => None,
        }
    }

    /// Whether the operation certainly never took effect.
    #[must_use]
    pub fn failed(&self) -> bool {
        matches!(self.outcome, OpResult::Fail(_))
    }

    /// Whether the operation is indeterminate, i.e. may or may not have taken effect.
    #[must_use]
    pub fn doubtful(&self) -> bool {
        matches!(self.outcome, OpResult::Info(_))
    }

    /// When the operation ended; for an indeterminate one, `u64::MAX`.
    #[must_use]
    pub fn end_ns(&self) -> u64 {
        self.return_ns.unwrap_or(u64::MAX)
    }
}
