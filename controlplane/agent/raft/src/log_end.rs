//! The end of a Raft log, by which logs are compared.

use std::cmp::Ordering;
use std::fmt;

use serde::{Deserialize, Serialize};
use weft_model::mutant::{Mutant, active};

use crate::types::LogId;

/// The term and the index of a log's last entry. The greater value belongs to the more recent log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    pub term: u64,
    pub index: u64,
}

impl LogEnd {
    pub(crate) fn of(last: Option<LogId>) -> Self {
        last.map(|last| Self { term: last.leader_id.term, index: last.index }).unwrap_or_default()
    }
}

/// The term decides first: a leader that was cut off may have a long log of entries that were never committed.
impl Ord for LogEnd {
    fn cmp(&self, other: &Self) -> Ordering {
        if active(Mutant::LongestLogWins) {
            return (self.index, self.term).cmp(&(other.index, other.term));
        }
        (self.term, self.index).cmp(&(other.term, other.index))
    }
}

impl PartialOrd for LogEnd {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for LogEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "term {}, index {}", self.term, self.index)
    }
}
