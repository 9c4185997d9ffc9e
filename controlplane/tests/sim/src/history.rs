//! The requests of the simulated clients and their answers, in the order in which they happened.

use std::sync::Arc;

use parking_lot::Mutex;

/// The outcome of a client's operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OperationResult<T> {
    /// The operation was applied, with this result, which includes the log index where it is known.
    Done(T),
    /// The operation was certainly not applied.
    Failed,
    /// The operation may have been applied, or may be applied later.
    Unknown,
}

/// The positions of an operation's request and of its answer in the order of all requests and answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) asked: u64,
    /// The position of the answer in the order of all events; `u64::MAX` when there is none.
    pub(crate) answered: u64,
}

/// A client's operation on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RegisterOp {
    Read(Option<u64>),
    Write(u64),
    /// A swap from the first value (`None`: the key does not exist) to the second. The last field tells
    /// whether the swap succeeded; `None` when the outcome is unknown.
    Swap(Option<u64>, u64, Option<bool>),
    Delete,
}

#[derive(Clone, Debug)]
pub(crate) struct Register {
    pub(crate) key: String,
    pub(crate) span: Span,
    pub(crate) op: RegisterOp,
    /// The log index of a write, where it is known.
    pub(crate) index: Option<u64>,
}

/// A node name that a client added to the catalog.
#[derive(Clone, Debug)]
pub(crate) struct Addition {
    pub(crate) name: String,
    pub(crate) outcome: OperationResult<u64>,
}

/// A client's request for a certificate's serial number.
#[derive(Clone, Debug)]
pub(crate) struct Issue {
    pub(crate) span: Span,
    pub(crate) outcome: OperationResult<(u64, u64)>,
}

/// The two keys that are always written together, as a client has read them: each with its value and modify index.
#[derive(Clone, Debug)]
pub(crate) struct Pair {
    pub(crate) one: Option<(String, u64)>,
    pub(crate) other: Option<(String, u64)>,
}

/// A lock that a client held, from its acquisition to its release.
#[derive(Clone, Debug)]
pub(crate) struct Hold {
    pub(crate) client: u64,
    pub(crate) got: Span,
    pub(crate) index: u64,
    /// The lock's fencing token, if it could be read.
    pub(crate) token: Option<u64>,
    /// The position in the order of events at which the client began to release the lock.
    pub(crate) release: u64,
}

/// All requests and answers of the simulated clients.
#[derive(Debug, Default)]
pub(crate) struct Events {
    clock: u64,
    pub(crate) registers: Vec<Register>,
    pub(crate) additions: Vec<Addition>,
    pub(crate) issues: Vec<Issue>,
    pub(crate) pairs: Vec<Pair>,
    pub(crate) holds: Vec<Hold>,
    pub(crate) answered: u64,
    pub(crate) unknown: u64,
}

/// The history of requests and answers, shared by all simulated clients.
#[derive(Clone, Debug, Default)]
pub(crate) struct History(Arc<Mutex<Events>>);

impl History {
    /// The next position in the order of requests and answers.
    pub(crate) fn tick(&self) -> u64 {
        let mut events = self.0.lock();
        events.clock += 1;
        events.clock
    }

    pub(crate) fn note(&self, note: impl FnOnce(&mut Events)) {
        note(&mut self.0.lock());
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&Events) -> T) -> T {
        read(&self.0.lock())
    }
}
