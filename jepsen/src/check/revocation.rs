//! Checker C15: no call is admitted that begins after a complete report of the revocation of its certificate.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::verdict::{Checker, Finding, Verdict};
use crate::history::{Op, RunData};

/// The checker C15.
#[derive(Clone, Copy, Debug, Default)]
pub struct Revocation;

impl Checker for Revocation {
    fn name(&self) -> &'static str {
        "C15-revocation"
    }

    fn concerns(&self, run: &RunData) -> bool {
        run.of("revocation").next().is_some()
    }

    fn check(&self, run: &RunData) -> Verdict {
        let of_call = |call: &'static str| run.of("revocation").filter(move |op| op.call() == call);
        let is_true = |op: &&Op| op.ok() == Some(&Value::Bool(true));
        let reports: BTreeMap<_, _> = of_call("revoke").filter(is_true).map(|op| (&op.key, op)).collect();
        let mut findings = Vec::new();
        let mut admitted = BTreeSet::new();
        let mut has_refusal = false;
        for call in of_call("call") {
            let pair = (&call.key, call.input.as_str());
            match reports.get(&call.key).filter(|report| report.end_ns() < call.invoke_ns) {
                Some(report) if is_true(&call) => {
                    let text = format!("the sidecar of {} has admitted a revoked certificate", call.input);
                    findings.push(Finding::new("revoked-admitted", &call.key, text, [report.index, call.index]));
                }
                Some(_) => has_refusal |= admitted.contains(&pair),
                None => admitted.extend(is_true(&call).then_some(pair)),
            }
        }
        if findings.is_empty() && !has_refusal {
            return Verdict::Unknown("no sidecar has admitted a certificate and refused it after a report".to_owned());
        }
        Verdict::of(findings)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::check::testing::{Script, anomalies};

    /// A key that is admitted at first, and revoked from 50 to 60.
    fn verdict(is_complete: bool, start: u64, is_admitted: bool) -> Verdict {
        let mut script = Script::default();
        script.ok(0, 10, "revocation.call", "k", json!("api"), json!(true));
        script.ok(50, 60, "revocation.revoke", "k", Value::Null, json!(is_complete));
        script.ok(start, 90, "revocation.call", "k", json!("api"), json!(is_admitted));
        Revocation.check(&script.run(&["s1"]))
    }

    #[test]
    fn only_a_call_after_a_complete_report_is_judged() {
        assert_eq!(anomalies(&verdict(true, 61, true)), ["revoked-admitted"]);
        assert_eq!(verdict(true, 61, false), Verdict::True);
        assert!(matches!(verdict(true, 55, true), Verdict::Unknown(_)));
        assert!(matches!(verdict(false, 61, true), Verdict::Unknown(_)));
    }
}
