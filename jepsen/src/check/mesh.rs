//! Checker C14: whatever an operator does, no allowed call fails and no denied call passes. Each procedure succeeds,
//! and the clusters converge afterwards. No fault of this workload hits a proxy, so only an outage that the manual
//! announces for a procedure excuses a failed call.

use std::collections::BTreeMap;

use super::verdict::{Checker, Finding, INCONCLUSIVE, Verdict};
use crate::history::{FaultState, Op, OpResult, RunData};

/// The checker C14.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mesh;

impl Checker for Mesh {
    fn name(&self) -> &'static str {
        "C14-mesh"
    }

    fn concerns(&self, run: &RunData) -> bool {
        run.of("mesh").next().is_some()
    }

    fn check(&self, run: &RunData) -> Verdict {
        let (calls, procedures): (Vec<&Op>, Vec<&Op>) = run.of("mesh").partition(|op| op.call() == "call");
        let mut routes: BTreeMap<&str, Vec<&Op>> = BTreeMap::new();
        for call in calls {
            routes.entry(&call.key).or_default().push(call);
        }
        let mut findings = Vec::from_iter(routes.values().flat_map(|calls| wrong_calls(calls, &procedures)));
        findings.extend(procedures.iter().filter_map(|op| failed_procedure(op)));
        findings.sort_by_key(|finding| finding.ops.last().copied());
        findings.extend(routes.values().filter_map(|calls| missed_fault(run, calls)));
        if !procedures
            .iter()
            .any(|op| op.call() == "converge" && op.ok().is_some() && op.invoke_ns >= run.config.heal_ns)
            || routes.is_empty()
        {
            findings.push(Finding::new(INCONCLUSIVE, "mesh", "the run ended before its last rotation", []));
        }
        Verdict::of(findings)
    }
}

fn is_allowed(call: &Op) -> bool {
    call.input["allowed"] == true
}

fn is_wrong(call: &Op, procedures: &[&Op]) -> bool {
    if call.ok().is_some_and(|passed| passed == true) {
        return !is_allowed(call);
    }

    let excuses = |op: &&Op| {
        let has_route = op.input.as_array().is_some_and(|routes| routes.iter().any(|route| *route == call.key));
        op.call() == "outage" && has_route && op.invoke_ns < call.end_ns() && call.invoke_ns < op.end_ns()
    };
    is_allowed(call) && !procedures.iter().any(excuses)
}

/// One finding for each series of wrong calls of a route, with the action that preceded the series.
fn wrong_calls(calls: &[&Op], procedures: &[&Op]) -> Vec<Finding> {
    let is_wrong = |call: &Op| is_wrong(call, procedures);
    let series = calls.chunk_by(|a, b| is_wrong(a) == is_wrong(b)).filter(|series| is_wrong(series[0]));
    let finding = |series: &[&Op]| {
        let first = series[0];
        let last = series[series.len() - 1];
        let action = procedures
            .iter()
            .rfind(|op| !matches!(op.call(), "save" | "converge" | "outage") && op.invoke_ns < first.end_ns());
        let after = action.map(|op| format!(", after {} in {} at {:.1} s", op.call(), op.key, seconds(op)));
        let count = series.len();
        let from = seconds(first);
        let to = seconds(last);
        let text = format!("{count} calls from {from:.1} s to {to:.1} s{}", after.unwrap_or_default());
        let what = if is_allowed(first) { "allowed-call-failed" } else { "denied-call-passed" };
        Finding::new(what, &first.key, text, action.map(|op| op.index).into_iter().chain([first.index]))
    };
    series.map(finding).collect()
}

fn seconds(op: &Op) -> f64 {
    op.invoke_ns as f64 / 1e9
}

fn failed_procedure(op: &Op) -> Option<Finding> {
    let OpResult::Fail(error) = &op.outcome else { return None };
    let what = if op.call() == "converge" { "not-converged" } else { "procedure-failed" };
    Some(Finding::new(what, &op.key, format!("{} at {:.1} s: {error}", op.call(), seconds(op)), [op.index]))
}

/// A fault during which an allowed route was not called. A fault may be shorter than the pause between two calls.
fn missed_fault(run: &RunData, calls: &[&Op]) -> Option<Finding> {
    const MARGIN_NS: u64 = 2_000_000_000;
    let route = calls.first().filter(|call| is_allowed(call))?;
    let missed = run.nemesis.iter().filter(|fault| fault.state == FaultState::Installed).find(|fault| {
        let period = fault.start_ns..fault.end_ns.map_or(u64::MAX, |end| end + MARGIN_NS);
        !calls.iter().any(|call| period.contains(&call.invoke_ns))
    })?;
    Some(Finding::new(INCONCLUSIVE, &route.key, format!("no call during the fault {}", missed.fault), []))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::check::testing::{Script, anomalies};
    use crate::history::FaultRecord;

    fn correct() -> Script {
        let mut script = Script::default();
        script.ok(1, 2, "mesh.promote", "dc2", Value::Null, json!(""));
        script.ok(3, 4, "mesh.call", "a", json!({"allowed": true}), json!(true));
        script.ok(3, 4, "mesh.call", "d", json!({"allowed": false}), json!(false));
        script.ok(5, 6, "mesh.converge", "dc2", Value::Null, json!(""));
        script
    }

    #[test]
    fn each_series_of_wrong_calls_and_each_failed_procedure_is_found() {
        let mut script = correct();
        assert_eq!(Mesh.check(&script.run(&[])), Verdict::True);
        script.ok(10, 11, "mesh.call", "a", json!({"allowed": true}), json!(false));
        script.info(12, "mesh.call", "a", json!({"allowed": true}));
        script.ok(14, 15, "mesh.call", "a", json!({"allowed": true}), json!(true));
        script.ok(16, 17, "mesh.call", "d", json!({"allowed": false}), json!(true));
        script.fail(18, 19, "mesh.call", "a", json!({"allowed": true}));
        script.fail(20, 21, "mesh.restore", "dc1", Value::Null);
        script.fail(22, 23, "mesh.converge", "dc2", Value::Null);
        assert_eq!(
            anomalies(&Mesh.check(&script.run(&[]))),
            ["allowed-call-failed", "denied-call-passed", "allowed-call-failed", "procedure-failed", "not-converged"]
        );
    }

    #[test]
    fn an_outage_excuses_only_the_failures_of_its_routes_while_it_lasts() {
        let mut script = correct();
        script.ok(10, 20, "mesh.outage", "dc2", json!(["a", "d"]), json!(""));
        script.fail(11, 12, "mesh.call", "a", json!({"allowed": true}));
        assert_eq!(Mesh.check(&script.run(&[])), Verdict::True);

        script.fail(13, 14, "mesh.call", "b", json!({"allowed": true}));
        script.ok(15, 16, "mesh.call", "d", json!({"allowed": false}), json!(true));
        script.fail(21, 22, "mesh.call", "a", json!({"allowed": true}));
        assert_eq!(
            anomalies(&Mesh.check(&script.run(&[]))),
            ["allowed-call-failed", "denied-call-passed", "allowed-call-failed"]
        );
    }

    #[test]
    fn a_fault_without_calls_or_a_missing_last_rotation_is_unknown() {
        let mut run = correct().run(&[]);
        run.nemesis = vec![FaultRecord { state: FaultState::Installed, start_ns: 5, ..FaultRecord::default() }];
        assert!(matches!(Mesh.check(&run), Verdict::Unknown(_)));
        run.nemesis[0].start_ns = 1;
        assert_eq!(Mesh.check(&run), Verdict::True);
        run.config.heal_ns = 7;
        assert!(matches!(Mesh.check(&run), Verdict::Unknown(_)));
    }
}
