//! Checker C13: no server accepts an ACL token after its deletion was acknowledged, and none refuses a token between the
//! acknowledgement of its creation and the start of its deletion.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::verdict::{Checker, Finding, Verdict};
use crate::history::{Op, RunData};

/// The checker C13.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tokens;

impl Checker for Tokens {
    fn name(&self) -> &'static str {
        "C13-tokens"
    }

    fn concerns(&self, run: &RunData) -> bool {
        run.of("tokens").next().is_some()
    }

    fn check(&self, run: &RunData) -> Verdict {
        let of_call = |call: &'static str| run.of("tokens").filter(move |op| op.call() == call);
        let by_token = |call| of_call(call).map(|op| (op.key.as_str(), op)).collect::<BTreeMap<_, _>>();
        let creations = by_token("create");
        let deletions = by_token("delete");
        let listed = of_call("keys").filter_map(|op| op.ok()?.as_array());
        let stored: BTreeSet<&str> = listed.flatten().filter_map(Value::as_str).collect();
        let mut findings = Vec::new();
        let mut refusals = 0;
        for request in of_call("write").chain(of_call("read")) {
            let token = request.key.as_str();
            let server = &request.server;
            let creation = creations.get(token).copied();
            let deletion = deletions.get(token).copied();
            let precedes = |op: &&Op| answer(op) == Some(true) && op.end_ns() < request.invoke_ns;
            if let Some(deletion) = deletion.filter(precedes) {
                refusals += usize::from(answer(request) == Some(false));
                // A write without an answer was accepted too if its key exists.
                if answer(request) == Some(true) || request.input.as_str().is_some_and(|key| stored.contains(key)) {
                    let text = format!("{server} has accepted a {} after the token's deletion", request.call());
                    findings.push(Finding::new("deleted-token-accepted", token, text, [deletion.index, request.index]));
                }
            } else if let Some(creation) = creation.filter(precedes)
                && answer(request) == Some(false)
                && deletion.is_none_or(|deletion| request.end_ns() < deletion.invoke_ns)
            {
                let text = format!("{server} has refused a {} with a token that exists", request.call());
                findings.push(Finding::new("live-token-refused", token, text, [creation.index, request.index]));
            }
        }
        if findings.is_empty() && (refusals == 0 || stored.is_empty()) {
            return Verdict::Unknown("no deleted token was refused, or the written keys were not read".to_owned());
        }
        Verdict::of(findings)
    }
}

/// Whether a server has accepted a request; `None` without an answer.
fn answer(op: &Op) -> Option<bool> {
    op.ok()?.as_bool()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::check::testing::{Script, anomalies};

    /// A token that is created until 10, and deleted from 50 to 60. The keys `early` and `late` exist at the end.
    fn verdict(more: impl Fn(&mut Script)) -> Verdict {
        let mut script = Script::default();
        script.ok(0, 10, "tokens.create", "t", Value::Null, json!(true));
        script.ok(20, 30, "tokens.write", "t", json!("early"), json!(true));
        script.ok(50, 60, "tokens.delete", "t", Value::Null, json!(true));
        script.ok(70, 80, "tokens.read", "t", json!(""), json!(false));
        script.ok(200, 210, "tokens.keys", "", Value::Null, json!(["early", "late"]));
        more(&mut script);
        Tokens.check(&script.run(&["s1"]))
    }

    #[test]
    fn only_requests_that_overlap_a_creation_or_deletion_may_get_either_answer() {
        let accepted = vec!["deleted-token-accepted"];
        let refused = vec!["live-token-refused"];
        for (from, to, answer, expected) in [
            (5, 15, false, vec![]),
            (20, 30, false, refused),
            (45, 55, false, vec![]),
            (55, 90, true, vec![]),
            (61, 90, true, accepted.clone()),
        ] {
            let found = verdict(|script| {
                script.ok(from, to, "tokens.read", "t", json!(""), json!(answer));
            });
            assert_eq!(anomalies(&found), expected, "{from}..{to}");
        }
        for (key, expected) in [("late", accepted), ("absent", vec![])] {
            let found = verdict(|script| {
                script.info(61, "tokens.write", "t", json!(key));
            });
            assert_eq!(anomalies(&found), expected, "{key}");
        }
        assert_eq!(verdict(|_| {}), Verdict::True);
    }

    #[test]
    fn a_run_without_a_refusal_proves_nothing() {
        let mut script = Script::default();
        script.ok(0, 10, "tokens.create", "t", Value::Null, json!(true));
        assert!(matches!(Tokens.check(&script.run(&["s1"])), Verdict::Unknown(_)));
    }
}
