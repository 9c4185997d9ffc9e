use serde_json::json;

use super::*;
use crate::check::testing::{Script, anomalies};
use crate::history::{Exit, FaultState};

const SECOND: u64 = 1_000_000_000;
const ROUTE: &str = "web-to-api";

/// A history of acknowledged rules and of calls, each with its second.
fn history(rules: &[(u64, &str)], calls: &[(u64, bool)]) -> Script {
    let mut script = Script::default();
    for (at, (second, rule)) in rules.iter().enumerate() {
        let input = json!({"version": at + 1, "rule": rule});
        script.ok(second * SECOND, second * SECOND + 1, "authz.write", ROUTE, input, json!(true));
    }
    for (second, passed) in calls {
        script.ok(second * SECOND, second * SECOND + 1, "authz.call", ROUTE, Value::Null, json!(passed));
    }
    script
}

fn verdict(script: &Script) -> Verdict {
    Authz.check(&script.run(&["s1"]))
}

fn kill(from: u64, to: u64) -> FaultRecord {
    FaultRecord {
        targets: vec!["s1".to_owned()],
        state: FaultState::Installed,
        start_ns: from * SECOND,
        end_ns: Some(to * SECOND),
        ..FaultRecord::default()
    }
}

#[test]
fn a_call_passes_only_after_a_write_that_may_have_allowed_it() {
    assert_eq!(verdict(&history(&[(2, "allow")], &[(1, false), (3, false), (4, true)])), Verdict::True);
    assert_eq!(anomalies(&verdict(&history(&[(2, "allow")], &[(1, true)]))), ["passed-without-allow"]);

    let mut script = history(&[], &[(20, false), (21, true)]);
    let allow = json!({"version": 1, "rule": "allow"});
    script.fail(1, 2, "authz.write", ROUTE, allow.clone());
    assert_eq!(anomalies(&verdict(&script)), ["passed-without-allow"]);
    script.info(3, "authz.write", ROUTE, allow);
    assert_eq!(verdict(&script), Verdict::True);
}

#[test]
fn a_sidecar_never_goes_back_to_an_older_rule() {
    let back = history(&[(1, "allow"), (3, "deny")], &[(2, true), (4, false), (5, true)]);
    assert_eq!(anomalies(&verdict(&back)), ["passed-without-allow"]);
}

#[test]
fn a_rule_is_enforced_in_time_unless_a_fault_delays_it() {
    let late = history(&[(1, "allow"), (3, "absent")], &[(2, true), (9, true), (10, false)]);
    let mut run = late.run(&["s1"]);
    assert_eq!(anomalies(&Authz.check(&run)), ["late-rule"]);
    run.nemesis.push(kill(4, 6));
    assert_eq!(Authz.check(&run), Verdict::True);
}

#[test]
fn after_the_answer_enforced_no_call_meets_the_old_rule() {
    let with = |enforced: bool, faults: Vec<FaultRecord>| {
        let mut script = history(&[(1, "allow")], &[(2, true), (4, true), (5, false)]);
        let deny = json!({"version": 2, "rule": "deny"});
        script.ok(3 * SECOND, 4 * SECOND - 1, "authz.write", ROUTE, deny, json!({"enforced": enforced}));
        Authz.check(&RunData { nemesis: faults, ..script.run(&["s1"]) })
    };
    assert_eq!(with(false, vec![]), Verdict::True);
    for faults in [vec![], vec![kill(3, 9)], vec![restart("api", 3, 4)]] {
        assert_eq!(anomalies(&with(true, faults))[0], "old-rule-after-enforced");
    }
}

#[test]
fn the_restart_of_a_sidecar_excuses_only_its_own_refusals() {
    let run = history(&[(1, "allow")], &[(2, true), (4, false), (9, true)]).run(&["s1"]);
    let with = |fault| Authz.check(&RunData { nemesis: vec![fault], ..run.clone() });
    assert!(!matches!(with(restart("api", 3, 5)), Verdict::False(_)));
    assert_eq!(anomalies(&with(restart("db", 3, 5))), ["refused-despite-allow"]);
    assert_eq!(anomalies(&with(restart("api", 6, 7))), ["refused-despite-allow"]);
}

fn restart(service: &str, from: u64, to: u64) -> FaultRecord {
    FaultRecord { what: FaultRecord::SIDECAR_RESTART.to_owned(), targets: vec![service.to_owned()], ..kill(from, to) }
}

#[test]
fn no_fault_excuses_a_call_that_is_refused_or_fails() {
    let mut script = history(&[(1, "allow")], &[(2, true), (4, false)]);
    script.fail(5 * SECOND, 6 * SECOND, "authz.call", ROUTE, Value::Null);
    let run = RunData { nemesis: vec![kill(3, 9)], ..script.run(&["s1"]) };
    assert_eq!(anomalies(&Authz.check(&run)), ["refused-despite-allow", "call-failed"]);
}

#[test]
fn calls_must_show_the_last_rule_and_be_made_without_servers() {
    assert!(matches!(verdict(&history(&[(2, "allow"), (4, "deny")], &[(1, false), (3, true)])), Verdict::Unknown(_)));

    let mut run = history(&[(1, "allow")], &[(3, false), (4, true)]).run(&["s1"]);
    run.config.extra = json!({"fault_names": ["kill-all"]});
    run.nemesis.push(kill(2, 9));
    assert!(matches!(Authz.check(&run), Verdict::Unknown(_)));
    run.exits.push(Exit { ns: 2 * SECOND + 1, ..Exit::default() });
    assert_eq!(Authz.check(&run), Verdict::True);
}
