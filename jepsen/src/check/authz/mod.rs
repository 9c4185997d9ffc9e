//! Checker C6: a call passes only if a written rule allows it, and is refused only if a written rule denies it, also
//! while the control plane is down.
//!
//! The rules of a route are a sequence of versions, and its calls follow each other. Each call must agree with a
//! version whose write had begun. This version is no older than that of the previous call, and no older than a version
//! that the sidecars had enough time to receive. After a write was reported as enforced, no time is allowed.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::calm;
use super::slowness::Slowness;
use super::verdict::{Checker, Finding, INCONCLUSIVE, Verdict};
use crate::history::{FaultRecord, Op, RunData};

/// The checker C6.
#[derive(Clone, Copy, Debug, Default)]
pub struct Authz;

/// The time without faults within which sidecars must enforce an acknowledged rule.
const ENFORCED_NS: u64 = 5_000_000_000;
/// The time after a fault in which the servers elect a leader and the sidecars connect again.
const RECONNECT_NS: u64 = 5_000_000_000;
/// The time after the restart of a sidecar in which its calls may still fail.
const RESTARTED_NS: u64 = 2_000_000_000;
/// The number of writes that must be reported as enforced in a run with restarts of sidecars.
const ENFORCED_WRITES_MIN: usize = 1000;

/// One version of the rule of a route.
#[derive(Clone, Copy, Debug)]
struct Version<'a> {
    allows: bool,
    /// The first write that may have taken effect; `None`: the initial state without an intention.
    write: Option<&'a Op>,
    /// From when on no call may use an older version.
    due_ns: u64,
    /// When a write of this version was first reported as enforced.
    enforced_ns: u64,
}

impl Checker for Authz {
    fn name(&self) -> &'static str {
        "C6-authz"
    }

    fn concerns(&self, run: &RunData) -> bool {
        run.of("authz").next().is_some()
    }

    fn check(&self, run: &RunData) -> Verdict {
        let slow = Slowness::of(run, run.config.warm_up_ns, run.last_ns());
        let routes: BTreeSet<&str> = calls(run).map(|call| call.key.as_str()).collect();
        let mut findings: Vec<Finding> = routes.into_iter().flat_map(|route| check_route(run, route, slow)).collect();
        for (passed, verb) in [(true, "passed"), (false, "was refused")] {
            let mut decided = calls(run).filter(|call| call.ok() == Some(&Value::Bool(passed))).peekable();
            if decided.peek().is_none() {
                findings.push(Finding::new(INCONCLUSIVE, "authz", format!("no call {verb}"), []));
            } else if run.config.injects("kill-all") && !decided.any(|call| is_without_servers(run, call)) {
                findings.push(Finding::new(INCONCLUSIVE, "authz", format!("no call {verb} while no server ran"), []));
            }
        }
        let enforced = run.of("authz").filter_map(enforced_ns).count();
        if run.config.injects("restart-sidecar") && enforced < ENFORCED_WRITES_MIN {
            findings.push(Finding::new(INCONCLUSIVE, "authz", format!("only {enforced} writes were enforced"), []));
        }
        Verdict::of(findings)
    }
}

fn calls(run: &RunData) -> impl Iterator<Item = &Op> {
    run.of("authz").filter(|op| op.call() == "call")
}

fn check_route(run: &RunData, route: &str, slow: Slowness) -> Vec<Finding> {
    let versions = versions(run, route, slow);
    let timed = |what| if slow.too_slow() { INCONCLUSIVE } else { what };
    // The oldest version that explains the calls so far.
    let mut current = 0;
    let mut findings = Vec::new();
    for call in calls(run).filter(|call| call.key == route) {
        // A sidecar that restarts closes connections, but it must not let a denied call pass.
        if call.ok() != Some(&Value::Bool(true)) && meets_restart(run, call) {
            continue;
        }
        let Some(passed) = call.ok().and_then(Value::as_bool) else {
            let text = format!("the call at {} ns ended with {:?}", call.invoke_ns, call.outcome);
            findings.push(Finding::new(timed("call-failed"), route, text, [call.index]));
            continue;
        };
        let is_begun = |version: &Version<'_>| version.write.is_none_or(|write| write.invoke_ns < call.end_ns());
        let agreeing =
            |from| (from..versions.len()).find(|&at| is_begun(&versions[at]) && versions[at].allows == passed);
        let enforced = versions.iter().rposition(|version| version.enforced_ns <= call.invoke_ns).unwrap_or(0);
        let due = versions.iter().rposition(|version| version.due_ns <= call.invoke_ns).unwrap_or(0);
        let due = due.max(enforced).max(current);
        if let Some(at) = agreeing(due) {
            current = at;
            continue;
        }
        let what = match (agreeing(current), passed) {
            (Some(_), _) if agreeing(enforced.max(current)).is_none() => "old-rule-after-enforced",
            (Some(_), _) => timed("late-rule"),
            (None, true) => "passed-without-allow",
            (None, false) => "refused-despite-allow",
        };
        let verb = if passed { "passed" } else { "was refused" };
        let write = versions[due].write;
        let rule = write.map_or("no intention".to_owned(), |write| write.input.to_string());
        let text = format!("the call at {} ns {verb}, but the rule in force was: {rule}", call.invoke_ns);
        findings.push(Finding::new(what, route, text, write.into_iter().chain([call]).map(|op| op.index)));
    }
    if current + 1 < versions.len() {
        findings.push(Finding::new(INCONCLUSIVE, route, "no call has shown the last rule", []));
    }
    findings
}

/// The versions of a route's rule that may have been committed, in their order.
fn versions<'a>(run: &'a RunData, route: &str, slow: Slowness) -> Vec<Version<'a>> {
    let mut versions = BTreeMap::from([(0, Version { allows: false, write: None, due_ns: 0, enforced_ns: 0 })]);
    for write in run.of("authz").filter(|op| op.call() == "write" && op.key == route && !op.failed()) {
        let Some(number) = write.input["version"].as_u64() else { continue };
        let allows = write.input["rule"] == "allow";
        let first = Version { allows, write: Some(write), due_ns: u64::MAX, enforced_ns: u64::MAX };
        let version = versions.entry(number).or_insert(first);
        version.due_ns = version.due_ns.min(due_ns(run, write, slow).unwrap_or(u64::MAX));
        version.enforced_ns = version.enforced_ns.min(enforced_ns(write).unwrap_or(u64::MAX));
    }
    versions.into_values().collect()
}

/// When a write was reported as enforced.
fn enforced_ns(write: &Op) -> Option<u64> {
    let result = write.ok()?;
    if result["enforced"] == true { write.return_ns } else { None }
}

/// Whether a sidecar of a call's route was restarted during the call, or shortly before.
fn meets_restart(run: &RunData, call: &Op) -> bool {
    let mut restarts = run.nemesis.iter().filter(|fault| fault.what == FaultRecord::SIDECAR_RESTART);
    restarts.any(|fault| {
        call.key.split("-to-").any(|service| fault.targets.iter().any(|target| target == service))
            && fault.start_ns <= call.end_ns()
            && fault.end_ns.is_none_or(|end_ns| call.invoke_ns <= end_ns + RESTARTED_NS)
    })
}

/// When the sidecars must enforce a write; `None`: it was not acknowledged.
fn due_ns(run: &RunData, write: &Op, slow: Slowness) -> Option<u64> {
    let limit = slow.extend_limit(ENFORCED_NS);
    let periods = calm::periods(write.return_ns?..u64::MAX, &run.nemesis, RECONNECT_NS);
    periods.iter().find(|period| period.end - period.start >= limit).map(|period| period.start + limit)
}

/// Whether a call was made after a fault had killed all servers, and before any of them answered again.
fn is_without_servers(run: &RunData, call: &Op) -> bool {
    let is_total =
        |fault: &&FaultRecord| fault.covers(call.invoke_ns) && fault.targets.len() == run.config.servers.len();
    run.nemesis.iter().filter(is_total).any(|fault| {
        let exits: Vec<u64> = run.exits.iter().map(|exit| exit.ns).filter(|ns| fault.covers(*ns)).collect();
        let down_ns = exits.iter().max().filter(|ns| exits.len() == fault.targets.len() && **ns < call.invoke_ns);
        down_ns.is_some_and(|ns| !run.dumps.values().flatten().any(|dump| (*ns..call.end_ns()).contains(&dump.ns)))
    })
}
