//! The linearizability checker's model of a register, which holds a value or none. Each value is written at most once
//! to a key.

use serde_json::Value;

use super::search::Model;
use crate::history::{Op, OpResult};

/// The value of a register; `None`: the key is absent.
pub type Slot = Option<u64>;

/// A request to a register. Compare-and-set is recorded with the value that was last read. The client sends the index
/// of that read instead, which is equivalent because no value is written twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    Read,
    Write(u64),
    Cas {
        expect: Slot,
        new: Slot,
    },
    Delete,
    /// Deletes the key if it still holds this value. Consul also returns true if the key is absent.
    DeleteIf(u64),
}

/// A response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The response to a read: the value of the register.
    Holds(Slot),
    /// The response to a compare-and-set or a conditional delete: whether the condition was met.
    Swapped(bool),
    /// The response to an unconditional write or delete.
    Done,
    /// No response: the operation is indeterminate.
    Doubt,
}

/// The linearizability checker's model of one key as a register.
#[derive(Clone, Copy, Debug, Default)]
pub struct Register;

impl Model for Register {
    type State = Slot;
    type Op = (Call, Answer);

    fn init(&self) -> Slot {
        None
    }

    fn step(&self, state: &Slot, (call, answer): &(Call, Answer)) -> Option<Slot> {
        match (*call, *answer) {
            (Call::Read, Answer::Holds(value)) => (*state == value).then_some(*state),
            (Call::Read, Answer::Doubt | Answer::Done | Answer::Swapped(_)) => Some(*state),
            (Call::Write(value), _) => Some(Some(value)),
            (Call::Delete, _) => Some(None),
            (Call::Cas { expect, new }, Answer::Swapped(true) | Answer::Doubt) => (*state == expect).then_some(new),
            (Call::Cas { expect, .. }, Answer::Swapped(false)) => (*state != expect).then_some(*state),
            (Call::DeleteIf(expect), Answer::Swapped(true)) => {
                (state.is_none() || *state == Some(expect)).then_some(None)
            }
            (Call::DeleteIf(expect), Answer::Swapped(false)) => (*state != Some(expect)).then_some(*state),
            (Call::DeleteIf(expect), Answer::Doubt) => (*state == Some(expect)).then_some(None),
            (Call::Cas { .. } | Call::DeleteIf(_), Answer::Holds(_) | Answer::Done) => None,
        }
    }
}

/// Converts an operation of the history to request and response. `None`: the operation had no effect and shows nothing,
/// e.g. a read without response.
///
/// # Errors
/// When the operation does not belong to the workload `register`.
pub(super) fn parse(op: &Op) -> Result<Option<(Call, Answer)>, String> {
    let wrong = || format!("operation {} ({}) is not a register operation: {}", op.index, op.kind, op.input);
    let call = match op.call() {
        "read" => Call::Read,
        "write" => Call::Write(op.input.as_u64().ok_or_else(wrong)?),
        "delete" => Call::Delete,
        "delete-cas" => Call::DeleteIf(op.input.as_array().and_then(|pair| pair.first()?.as_u64()).ok_or_else(wrong)?),
        "cas" => {
            let pair = op.input.as_array().filter(|pair| pair.len() >= 2).ok_or_else(wrong)?;
            Call::Cas { expect: slot(&pair[0]).ok_or_else(wrong)?, new: slot(&pair[1]).ok_or_else(wrong)? }
        }
        _ => return Err(wrong()),
    };
    let value = match &op.outcome {
        OpResult::Fail(_) => return Ok(None),
        OpResult::Info(_) => return Ok((call != Call::Read).then_some((call, Answer::Doubt))),
        OpResult::Ok(value) => value,
    };
    let answer = match call {
        // Clients write only numbers. A read of anything else becomes a read of a number that was never written, so
        // that the search reports it.
        Call::Read => Answer::Holds(slot(value).unwrap_or(Some(u64::MAX))),
        Call::Write(_) | Call::Delete => Answer::Done,
        Call::Cas { .. } | Call::DeleteIf(_) => Answer::Swapped(value.as_bool().ok_or_else(wrong)?),
    };
    Ok(Some((call, answer)))
}

fn slot(value: &Value) -> Option<Slot> {
    if value.is_null() { Some(None) } else { value.as_u64().map(Some) }
}
