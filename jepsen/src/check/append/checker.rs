use super::cycle::{Cycle, cycles};
use super::graph::{EdgeKind, Graph};
use super::txn::{Micro, Txn, parse};
use super::versions::Versions;
use crate::check::verdict::{Checker, Finding, Verdict};
use crate::history::RunData;

/// The checker C3.
#[derive(Clone, Copy, Debug, Default)]
pub struct Append;

impl Checker for Append {
    fn name(&self) -> &'static str {
        "C3-serializable"
    }

    fn concerns(&self, run: &RunData) -> bool {
        run.of("append").next().is_some()
    }

    fn check(&self, run: &RunData) -> Verdict {
        match run.of("append").map(parse).collect::<Result<Vec<Txn>, String>>() {
            Ok(txns) => Verdict::of(find_anomalies(&txns)),
            Err(error) => Verdict::Unknown(error),
        }
    }
}

/// Finds all anomalies in a history of transactions.
pub(super) fn find_anomalies(txns: &[Txn]) -> Vec<Finding> {
    let mut versions = Versions::of(txns);
    let graph = Graph::of(txns, &versions);
    let mut findings = std::mem::take(&mut versions.findings);
    findings.extend(cycles(&graph).iter().map(|cycle| finding(txns, cycle)));
    findings
}

fn finding(txns: &[Txn], cycle: &Cycle) -> Finding {
    let lines: Vec<String> = cycle
        .edges
        .iter()
        .map(|edge| {
            let from = &txns[edge.from];
            let to = &txns[edge.to];
            let because = match edge.kind {
                EdgeKind::WriteWrite => format!("appended to {} before", edge.key),
                EdgeKind::WriteRead => format!("appended to {} what was read by", edge.key),
                EdgeKind::ReadWrite => format!("read {} without the append of", edge.key),
                EdgeKind::RealTime => "ended before the begin of".to_owned(),
            };
            format!("T{} {} {because} T{}", from.op, show(from), to.op)
        })
        .collect();
    let key = cycle.edges.iter().map(|edge| edge.key.as_str()).find(|key| !key.is_empty()).unwrap_or_default();
    let ops = cycle.edges.iter().map(|edge| txns[edge.from].op);
    Finding::new(cycle.name, key, lines.join("; "), ops)
}

fn show(txn: &Txn) -> String {
    let steps: Vec<String> = txn
        .micros
        .iter()
        .map(|micro| match micro {
            Micro::Read(key, Some(list)) => format!("r {key} {list:?}"),
            Micro::Read(key, None) => format!("r {key} ?"),
            Micro::Append(key, value) => format!("append {key} {value}"),
        })
        .collect();
    format!("[{}]", steps.join(", "))
}
