//! The JSON of transaction results.

use serde::Serialize;
use serde::ser::{SerializeSeq as _, Serializer};
use weft_model::{TxnError, TxnResult};

use super::check::CheckRow;
use super::kv::KvRow;
use super::node::NodeRow;
use super::service::ServiceRow;

/// The response to a transaction.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TxnAnswer {
    pub(crate) results: Option<Results>,
    pub(crate) errors: Option<Vec<ErrorRow>>,
    /// The query metadata, only for read-only transactions.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub(crate) read: Option<ReadMeta>,
}

/// The query metadata that Consul adds for read-only transactions.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ReadMeta {
    /// The index is always 0, because transactions cannot block.
    pub(crate) index: u64,
    pub(crate) last_contact: u64,
    pub(crate) known_leader: bool,
    pub(crate) consistency_level: &'static str,
}

/// The results of a transaction's operations.
pub(crate) struct Results(pub(crate) Vec<TxnResult>);

#[derive(Serialize)]
enum Row<'a> {
    #[serde(rename = "KV")]
    Kv(KvRow<'a>),
    Node(NodeRow<'a>),
    Service(Box<ServiceRow<'a>>),
    Check(Box<CheckRow<'a>>),
    #[serde(rename_all = "PascalCase")]
    Config {
        kind: &'static str,
        name: &'a str,
        modify_index: u64,
    },
}

impl Serialize for Results {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut rows = serializer.serialize_seq(Some(self.0.len()))?;
        for result in &self.0 {
            rows.serialize_element(&match result {
                TxnResult::Kv { key, entry } => Row::Kv(KvRow::new(key, entry)),
                TxnResult::Node(node) => Row::Node(node.into()),
                TxnResult::Service { service, .. } => Row::Service(Box::new(ServiceRow::from(service).with_nulls())),
                TxnResult::Check(check) => Row::Check(Box::new(CheckRow::from(check).with_nulls())),
                TxnResult::Config { kind, name, modify_index } => {
                    Row::Config { kind: kind.as_str(), name, modify_index: *modify_index }
                }
            })?;
        }
        rows.end()
    }
}

/// The error of an operation that made a transaction fail.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ErrorRow {
    op_index: usize,
    what: String,
}

impl From<TxnError> for ErrorRow {
    fn from(error: TxnError) -> Self {
        Self { op_index: error.op, what: error.what }
    }
}
