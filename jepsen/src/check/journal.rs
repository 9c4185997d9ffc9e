//! Replays the journal of a test workload: all of its changes that took effect, in order, each with its index.
//!
//! The journal was read from the servers under test, so it complements checkers that use only the clients' records and
//! never replaces them. It is compared between servers and with every acknowledged write.

use std::collections::BTreeMap;

use serde_json::Value;

use super::verdict::Finding;
use crate::history::{Op, RunData};

/// The changes that a test workload made, by the index at which they took effect.
#[derive(Clone, Debug, Default)]
pub struct Journal {
    /// The workload's changes that took effect at each index.
    pub entries: BTreeMap<u64, Vec<Value>>,
    /// Contradictions between the servers' copies of the journal, and between the journal and the acknowledgements.
    pub findings: Vec<Finding>,
}

impl Journal {
    /// Combines the copies of a workload's journal that clients read from the servers.
    ///
    /// # Errors
    /// When the journal was not read from any server.
    pub fn of(run: &RunData, workload: &str) -> Result<Self, String> {
        let mut journal = Self::default();
        let mut by_id: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
        let mut journals = 0_u64;
        let mut first_read = u64::MAX;
        for op in run.of(workload).filter(|op| op.call() == "journal") {
            let Some(rows) = op.ok().and_then(Value::as_array) else { continue };
            journals += 1;
            first_read = first_read.min(op.invoke_ns);
            for row in rows {
                journal.row(op, row, &mut by_id);
            }
        }
        if journals == 0 {
            return Err(format!("no server's journal of the workload {workload} was read"));
        }
        for op in run.of(workload) {
            let Some(answer) = op.ok() else { continue };
            let Some(id) = op.input.get("id").and_then(Value::as_u64) else { continue };
            journal.acknowledged(op, answer, by_id.get(&id).copied(), first_read);
        }
        Ok(journal)
    }

    fn row(&mut self, op: &Op, row: &Value, by_id: &mut BTreeMap<u64, (u64, u64)>) {
        let Some(index) = row[0].as_u64() else { return };
        let Some(id) = row[1].as_u64() else { return };
        match by_id.get(&id) {
            Some((known, reader)) if *known != index => {
                let text =
                    format!("journal entry {id} is at index {known} on one server and at {index} on {}", op.server);
                self.findings.push(Finding::new("journals-differ", &op.key, text, [*reader, op.index]));
            }
            Some(_) => {}
            None => {
                by_id.insert(id, (index, op.index));
                let changes = row[2].as_array().cloned().unwrap_or_default();
                self.entries.entry(index).or_default().extend(changes);
            }
        }
    }

    fn acknowledged(&mut self, op: &Op, answer: &Value, journal: Option<(u64, u64)>, first_read: u64) {
        let index = answer.get("index").and_then(Value::as_u64);
        match journal {
            Some((at, _)) if index.is_some_and(|index| index != at) => {
                let text = format!("acknowledged at index {index:?}, but the journal has it at {at}");
                self.findings.push(Finding::new("index-changed", &op.key, text, [op.index]));
            }
            Some(_) => {}
            None if op.end_ns() < first_read => {
                let text = format!("acknowledged at index {index:?}, but not in the journal: {}", op.input);
                self.findings.push(Finding::new("lost", &op.key, text, [op.index]));
            }
            None => {}
        }
    }
}
