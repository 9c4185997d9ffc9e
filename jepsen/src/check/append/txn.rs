//! The transactions of the workload `append` (W3), recorded as `[["r", "k", [1, 2]], ["append", "k", 3]]`.

use serde_json::Value;

use crate::history::{Op, OpResult};

/// One step of a transaction: it reads a list or appends an element to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Micro {
    /// The key of the list, and the elements that the client read; `None`: the client got no response.
    Read(String, Option<Vec<u64>>),
    Append(String, u64),
}

/// Whether a transaction took effect, as far as the client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Committed,
    Aborted,
    Doubtful,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Txn {
    /// The index of the transaction's operation in the history.
    pub op: u64,
    pub status: Status,
    pub micros: Vec<Micro>,
    pub invoke_ns: u64,
    /// When the transaction ended; `None`: it is indeterminate and may take effect at any later time.
    pub return_ns: Option<u64>,
}

/// Parses an operation of the workload `append`.
///
/// # Errors
/// When the operation is not a transaction.
pub fn parse(op: &Op) -> Result<Txn, String> {
    let (status, value) = match &op.outcome {
        OpResult::Ok(value) => (Status::Committed, value),
        OpResult::Fail(_) => (Status::Aborted, &op.input),
        OpResult::Info(_) => (Status::Doubtful, &op.input),
    };
    let steps = value.as_array().and_then(|steps| steps.iter().map(micro).collect());
    let micros = steps.ok_or_else(|| format!("operation {} is not a transaction: {value}", op.index))?;
    Ok(Txn { op: op.index, status, micros, invoke_ns: op.invoke_ns, return_ns: op.return_ns })
}

fn micro(step: &Value) -> Option<Micro> {
    let [call, key, value] = step.as_array()?.as_slice() else { return None };
    let key = key.as_str()?.to_owned();
    match call.as_str()? {
        "append" => Some(Micro::Append(key, value.as_u64()?)),
        "r" if value.is_null() => Some(Micro::Read(key, None)),
        "r" => Some(Micro::Read(key, Some(value.as_array()?.iter().map(Value::as_u64).collect::<Option<_>>()?))),
        _ => None,
    }
}

impl Txn {
    /// The elements that the transaction appended to lists, in order.
    pub fn appends(&self) -> impl Iterator<Item = (&str, u64)> {
        self.micros.iter().filter_map(|micro| match micro {
            Micro::Append(key, value) => Some((key.as_str(), *value)),
            Micro::Read(..) => None,
        })
    }

    /// The lists that the transaction read, without its own appends at the end.
    pub fn foreign_reads(&self) -> Vec<(&str, &[u64])> {
        let mut reads = Vec::new();
        for (at, micro) in self.micros.iter().enumerate() {
            let Micro::Read(key, Some(list)) = micro else { continue };
            let own =
                self.micros[..at].iter().filter(|micro| matches!(micro, Micro::Append(to, _) if to == key)).count();
            reads.push((key.as_str(), &list[..list.len().saturating_sub(own)]));
        }
        reads
    }
}
