//! Writes `counterexample.txt`: a minimal history of the first failed key, in about ten lines.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::html::seconds;
use super::shrink::shrink;
use crate::check::linear::{Answer, Call, Found, Slot, Timed, key_ops, search_key};
use crate::check::{CheckerResult, Finding, Verdict};
use crate::history::{Op, OpResult, RunData};

const MAX_LINES: usize = 10;

/// The counterexample for a test run's first finding that names operations; `None`: no checker found a violation.
#[must_use]
pub fn write(run: &RunData, checked: &[CheckerResult]) -> Option<String> {
    let (checker, finding) = checked.iter().find_map(|checked| match &checked.verdict {
        Verdict::False(findings) => findings
            .iter()
            .find(|finding| !finding.ops.is_empty())
            .or(findings.first())
            .map(|finding| (&checked.checker, finding)),
        Verdict::True | Verdict::Unknown(_) => None,
    })?;
    let indexes = if finding.what == "not-linearizable" { register(run, finding) } else { finding.ops.clone() };
    let mut ops: Vec<&Op> = run.history.iter().filter(|op| indexes.contains(&op.index)).collect();
    ops.sort_by_key(|op| op.invoke_ns);
    let skip = ops.len().saturating_sub(MAX_LINES);
    let lines: Vec<String> = ops.iter().skip(skip).map(|op| line(op)).collect();
    Some(format!("{checker}: {} {} {}\n{}\n", finding.what, finding.key, finding.text, lines.join("\n")))
}

fn line(op: &Op) -> String {
    let end = op.return_ns.map_or("never".to_owned(), seconds);
    let said = match &op.outcome {
        OpResult::Ok(value) => format!("ok {value}"),
        OpResult::Fail(why) => format!("fail ({why})"),
        OpResult::Info(why) => format!("unknown ({why})"),
    };
    let said: String = said.chars().take(200).collect();
    format!(
        "{:>12} to {end:<12} p{:<4} {:<8} {} {} {} -> {said}",
        seconds(op.invoke_ns),
        op.process,
        op.server,
        op.call(),
        op.input,
        op.key
    )
}

/// The indexes of a minimal set of operations on the finding's key that is not linearizable.
fn register(run: &RunData, finding: &Finding) -> Vec<u64> {
    let Ok(ops) = key_ops(run.of("register"), &finding.key) else { return finding.ops.clone() };
    let deadline = Instant::now() + Duration::from_secs(20);
    let fails = |part: &[Timed]| {
        let soon = (Instant::now() + Duration::from_millis(500)).min(deadline);
        is_conclusive(&ops, part) && matches!(search_key(part, soon), Found::Stuck { .. })
    };
    shrink(&ops, fails).into_iter().map(|(index, _)| index).collect()
}

/// Whether a violation in this part of a key's history is also one in the whole history. The part must contain every
/// operation that could have produced an observed value. If it contains a refused compare-and-set, it must contain all
/// writes.
fn is_conclusive(all: &[Timed], part: &[Timed]) -> bool {
    let kept: BTreeSet<u64> = part.iter().map(|(index, _)| *index).collect();
    let mut observed: BTreeSet<Slot> = BTreeSet::new();
    let mut refused = false;
    for (_, span) in part {
        match span.op {
            (Call::Read, Answer::Holds(value)) => drop(observed.insert(value)),
            (Call::Cas { expect, .. }, answer) => {
                observed.insert(expect);
                refused |= answer == Answer::Swapped(false);
            }
            (Call::DeleteIf(expect), answer) => {
                observed.extend([Some(expect), None]);
                refused |= answer == Answer::Swapped(false);
            }
            (Call::Read | Call::Write(_) | Call::Delete, _) => {}
        }
    }
    let needed = |span: &(Call, Answer)| match *span {
        (Call::Write(value), _) => refused || observed.contains(&Some(value)),
        (Call::Cas { .. } | Call::DeleteIf(_), Answer::Swapped(false)) | (Call::Read, _) => false,
        (Call::Delete | Call::DeleteIf(_), _) => refused || observed.contains(&None),
        (Call::Cas { new, .. }, _) => refused || observed.contains(&new),
    };
    all.iter().all(|(index, span)| kept.contains(index) || !needed(&span.op))
}
