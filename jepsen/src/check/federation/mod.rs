//! Checker C12: the primary datacenter has every acknowledged write, a secondary's copy follows the primary, both work
//! during a WAN cut, and the tables are equal at the end.

mod rows;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ops::Range;

use super::calm;
use super::slowness::Slowness;
use super::verdict::{Checker, Finding, INCONCLUSIVE, Verdict};
use crate::history::{FaultRecord, FaultState, Op, RunData};

/// The checker C12.
#[derive(Clone, Copy, Debug, Default)]
pub struct Federation;

/// The shortest part of a WAN cut in which operations must succeed, and the time for an election after another fault.
const WINDOW_MIN_NS: u64 = 3_000_000_000;
/// Operations must succeed in each window of at most this length.
const WINDOW_MAX_NS: u64 = 10_000_000_000;

/// The operations that each datacenter must serve during a WAN cut, and those that only the primary must serve.
const LOCAL: [&str; 2] = ["federation.list", "set.add"];
const OWNED: [&str; 2] = ["federation.create", "federation.delete"];

impl Checker for Federation {
    fn name(&self) -> &'static str {
        "C12-federation"
    }

    fn concerns(&self, run: &RunData) -> bool {
        run.of("federation").next().is_some()
    }

    fn check(&self, run: &RunData) -> Verdict {
        let tables: BTreeSet<&str> = run.of("federation").map(|op| op.key.as_str()).collect();
        let mut findings = Vec::new();
        for table in tables {
            findings.extend(rows::check(run, table));
            findings.extend(equal_at_end(run, table));
        }
        findings.extend(available_during_cuts(run));
        if !run.of("federation").any(is_replicated) {
            findings.push(uncovered("no write through a secondary was answered as replicated".to_owned()));
        }
        Verdict::of(findings)
    }
}

/// Whether a secondary answered this write with `X-Weft-Replicated: true`.
fn is_replicated(op: &Op) -> bool {
    op.ok().is_some_and(|result| result["replicated"] == true)
}

fn uncovered(text: String) -> Finding {
    Finding::new(INCONCLUSIVE, "federation", text, [])
}

/// Compares the complete rows, with their indexes, that all servers returned at the end.
fn equal_at_end(run: &RunData, table: &str) -> Vec<Finding> {
    let is_dump = |op: &&Op| op.call() == "dump" && op.key == table && op.ok().is_some();
    let dumps: Vec<&Op> = run.of("federation").filter(is_dump).collect();
    let unread = run.config.last_servers().iter().filter(|server| !dumps.iter().any(|dump| dump.server == **server));
    let mut findings: Vec<Finding> =
        unread.map(|server| uncovered(format!("the {table} were not read on {server} at the end"))).collect();
    for dump in dumps.iter().filter(|dump| dump.ok() != dumps[0].ok()) {
        let text = format!("{} and {} have different {table} at the end", dumps[0].server, dump.server);
        findings.push(Finding::new("tables-differ", table, text, [dumps[0].index, dump.index]));
    }
    findings
}

/// Checks that each datacenter serves its operations throughout each WAN cut, except around other faults.
fn available_during_cuts(run: &RunData) -> Vec<Finding> {
    let (cuts, others): (Vec<_>, Vec<_>) = run.nemesis.iter().partition(|fault| fault.what == FaultRecord::WAN_CUT);
    let mut findings = Vec::new();
    let mut is_covered = false;
    for cut in cuts.iter().filter(|cut| cut.state == FaultState::Installed) {
        let end_ns = cut.end_ns.unwrap_or(run.config.heal_ns);
        let periods = calm::periods(cut.start_ns..end_ns, others.iter().copied(), WINDOW_MIN_NS);
        for window in periods.into_iter().flat_map(windows) {
            is_covered = true;
            findings.extend(available(run, &window, end_ns));
        }
    }
    if !is_covered && run.config.injects("wan-cut") {
        findings.push(uncovered("no WAN cut was in force for long enough without another fault".to_owned()));
    }
    findings
}

/// Splits a period into windows of equal length; a period that is too short has none.
fn windows(period: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let length = period.end - period.start;
    let count = if length < WINDOW_MIN_NS { 0 } else { length.div_ceil(WINDOW_MAX_NS) };
    (0..count).map(move |at| period.start + length * at / count..period.start + length * (at + 1) / count)
}

fn available(run: &RunData, window: &Range<u64>, cut_end_ns: u64) -> Vec<Finding> {
    let slow = Slowness::of(run, window.start, window.end);
    let is_too_slow = slow.too_slow() || slow.extend_limit(WINDOW_MIN_NS) > window.end - window.start;
    // An operation that waited for the end of the cut does not count.
    let is_served = |op: &&Op| window.contains(&op.invoke_ns) && op.ok().is_some() && op.end_ns() < cut_end_ns;
    let served: Vec<&Op> = run.history.iter().filter(is_served).collect();
    let mut findings = Vec::new();
    for (at, servers) in run.config.datacenters.iter().enumerate() {
        let owned: &[_] = if at == 0 { &OWNED[..] } else { &[] };
        for kind in LOCAL.iter().chain(owned) {
            if !served.iter().any(|op| op.kind == *kind && servers.contains(&op.server)) {
                let text = format!("no {kind} succeeded from {} to {} ns, during a WAN cut", window.start, window.end);
                let what = if is_too_slow { INCONCLUSIVE } else { "unavailable" };
                findings.push(Finding::new(what, &format!("dc{}", at + 1), text, []));
            }
        }
    }
    findings
}
