//! Compares each read of a table with the writes and reads that had ended when it began.
//!
//! The primary must show a write from its acknowledgement on, whichever datacenter acknowledged it. A secondary must
//! show a write once it has answered this write, or one that began after its acknowledgement, as replicated. No
//! datacenter goes back behind what it has shown.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::is_replicated;
use crate::check::verdict::Finding;
use crate::history::{Op, RunData};

/// The writes of one row that may have taken effect, and what one datacenter is known to have of them.
#[derive(Default)]
struct Row<'a> {
    create: Option<&'a Op>,
    first_delete: Option<&'a Op>,
    /// The operation that ended first among those which prove that the datacenter has the creation.
    created: Option<&'a Op>,
    /// The same for the deletion.
    deleted: Option<&'a Op>,
}

/// Returns the first violation for each row of a table in each datacenter.
pub(super) fn check(run: &RunData, table: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (at, servers) in run.config.datacenters.iter().enumerate() {
        let local = || run.of("federation").filter(|op| servers.contains(&op.server));
        let replicated: Vec<&Op> = local().filter(|op| is_replicated(op)).collect();
        let mut rows = written(run, table, |write| if at == 0 { Some(write) } else { copied(write, &replicated) });
        let mut reported = BTreeSet::new();
        for read in local().filter(|op| op.call() == "list" && op.key == table) {
            let Some(shown) = read.ok().and_then(Value::as_array) else { continue };
            let shown: BTreeSet<u64> = shown.iter().filter_map(Value::as_u64).collect();
            for number in &shown {
                rows.entry(*number).or_default();
            }
            for (number, row) in &mut rows {
                let violation = if shown.contains(number) { row.present_in(read) } else { row.absent_from(read) };
                let Some((what, why)) = violation else { continue };
                if !reported.insert(*number) {
                    continue;
                }
                let text = format!("row {number} in dc{}, read on {}: {why}", at + 1, read.server);
                let ops = [row.create, row.created, row.deleted, Some(read)].into_iter().flatten();
                findings.push(Finding::new(what, table, text, ops.map(|op| op.index)));
            }
        }
    }
    findings
}

/// The rows of a table by number. `proof` gives the operation after whose end a datacenter must show an acknowledged
/// write.
fn written<'a>(run: &'a RunData, table: &str, proof: impl Fn(&'a Op) -> Option<&'a Op>) -> BTreeMap<u64, Row<'a>> {
    let mut rows: BTreeMap<u64, Row<'_>> = BTreeMap::new();
    for write in run.of("federation").filter(|op| op.key == table && !op.failed()) {
        let Some(number) = write.input.as_u64() else { continue };
        let row = rows.entry(number).or_default();
        let proof = write.ok().and_then(|_| proof(write));
        if write.call() == "create" {
            (row.create, row.created) = (Some(write), proof);
        } else {
            row.first_delete.get_or_insert(write);
            row.deleted = earlier(row.deleted, proof);
        }
    }
    rows
}

/// The first of a secondary's replicated writes whose answer implies that the copy has `write`.
fn copied<'a>(write: &Op, replicated: &[&'a Op]) -> Option<&'a Op> {
    let implying = replicated.iter().filter(|op| op.index == write.index || op.invoke_ns > write.end_ns());
    implying.min_by_key(|op| op.end_ns()).copied()
}

fn earlier<'a>(one: Option<&'a Op>, other: Option<&'a Op>) -> Option<&'a Op> {
    one.into_iter().chain(other).min_by_key(|op| op.end_ns())
}

/// The name of a violation, and its description.
type Violation = (&'static str, String);

impl<'a> Row<'a> {
    fn present_in(&mut self, read: &'a Op) -> Option<Violation> {
        if self.create.is_none_or(|create| create.invoke_ns > read.end_ns()) {
            return Some(("phantom-row", "present, but no write has created it".to_owned()));
        }
        self.created = earlier(self.created, Some(read));
        let proof = self.deleted.filter(|proof| proof.end_ns() < read.invoke_ns)?;
        Some(("deleted-row", format!("present, although {} implies its deletion", describe(proof))))
    }

    fn absent_from(&mut self, read: &'a Op) -> Option<Violation> {
        let proof = self.created.filter(|proof| proof.end_ns() < read.invoke_ns)?;
        if self.first_delete.is_some_and(|delete| delete.invoke_ns < read.end_ns()) {
            self.deleted = earlier(self.deleted, Some(read));
            return None;
        }
        Some(("missing-row", format!("absent and not deleted, although {} implies its creation", describe(proof))))
    }
}

fn describe(op: &Op) -> String {
    format!("the earlier operation {} ({} on {})", op.index, op.call(), op.server)
}
