use serde_json::{Value, json};

use super::*;
use crate::check::testing::{Script, anomalies};

const PRIMARY: &str = "s1";
const SECONDARY: &str = "s2";
const SECOND: u64 = 1_000_000_000;

/// A history whose operations follow each other, on one server in each of two datacenters.
#[derive(Default)]
struct History {
    script: Script,
    now: u64,
}

impl History {
    fn op(mut self, server: &str, kind: &str, input: Value, result: Value) -> Self {
        self.now += 10;
        self.script.ok(self.now, self.now + 5, kind, "entries", input, result).server = server.to_owned();
        self
    }

    fn write(self, server: &str, call: &str, row: u64, replicated: bool) -> Self {
        self.op(server, &format!("federation.{call}"), json!(row), json!({"replicated": replicated}))
    }

    fn list(self, server: &str, rows: &[u64]) -> Self {
        self.op(server, "federation.list", Value::Null, json!(rows))
    }

    fn dump(self, server: &str, rows: Value) -> Self {
        self.op(server, "federation.dump", Value::Null, rows)
    }

    fn run(&self) -> RunData {
        let mut run = self.script.run(&[PRIMARY, SECONDARY]);
        run.config.datacenters = vec![vec![PRIMARY.to_owned()], vec![SECONDARY.to_owned()]];
        run
    }

    fn verdict(&self) -> Verdict {
        Federation.check(&self.run())
    }
}

fn created(server: &str, replicated: bool) -> History {
    History::default().write(server, "create", 1, replicated)
}

#[test]
fn the_primary_has_what_a_secondary_acknowledges() {
    assert_eq!(anomalies(&created(SECONDARY, false).list(PRIMARY, &[]).verdict()), ["missing-row"]);
    let deleted = created(PRIMARY, false).write(SECONDARY, "delete", 1, false);
    assert_eq!(anomalies(&deleted.list(PRIMARY, &[1]).verdict()), ["deleted-row"]);
}

#[test]
fn a_secondary_may_lag_until_it_answers_a_write_as_replicated() {
    assert!(anomalies(&created(SECONDARY, false).list(SECONDARY, &[]).verdict()).is_empty());
    assert_eq!(anomalies(&created(SECONDARY, true).list(SECONDARY, &[]).verdict()), ["missing-row"]);
    let later = created(PRIMARY, false).write(SECONDARY, "create", 2, true);
    assert_eq!(anomalies(&later.list(SECONDARY, &[2]).verdict()), ["missing-row"]);
}

#[test]
fn a_deleted_row_does_not_come_back() {
    let deleted = || created(SECONDARY, true).write(PRIMARY, "delete", 1, false).list(SECONDARY, &[1]);
    assert!(anomalies(&deleted().verdict()).is_empty());
    assert_eq!(anomalies(&deleted().list(SECONDARY, &[]).list(SECONDARY, &[1]).verdict()), ["deleted-row"]);
    let kept = deleted().write(SECONDARY, "create", 2, true).list(SECONDARY, &[1, 2]);
    assert_eq!(anomalies(&kept.verdict()), ["deleted-row"]);
}

#[test]
fn an_indeterminate_write_may_take_effect_late_but_a_failed_one_never() {
    let mut history = History::default();
    history.script.info(1, "federation.create", "entries", json!(1));
    history.script.fail(2, 3, "federation.create", "entries", json!(2));
    let history = history.list(PRIMARY, &[]).list(PRIMARY, &[1]);
    assert!(anomalies(&history.verdict()).is_empty());
    assert_eq!(anomalies(&history.list(PRIMARY, &[2]).verdict()), ["missing-row", "phantom-row"]);
}

#[test]
fn the_tables_of_all_servers_are_equal_at_the_end() {
    let read = || created(SECONDARY, true).dump(PRIMARY, json!([{"ModifyIndex": 7}]));
    assert!(matches!(read().verdict(), Verdict::Unknown(_)));
    assert_eq!(read().dump(SECONDARY, json!([{"ModifyIndex": 7}])).verdict(), Verdict::True);
    assert_eq!(anomalies(&read().dump(SECONDARY, json!([{"ModifyIndex": 6}])).verdict()), ["tables-differ"]);
}

#[test]
fn a_secondary_keeps_reading_during_a_cut_unless_another_fault_disturbs_it() {
    let add = |history: History, server| history.op(server, "set.add", json!(1), json!(true));
    let history = || add(add(created(PRIMARY, false).write(PRIMARY, "delete", 1, false), PRIMARY), SECONDARY);
    let fault = |what: &str| FaultRecord {
        what: what.to_owned(),
        state: FaultState::Installed,
        end_ns: Some(5 * SECOND),
        ..FaultRecord::default()
    };
    let found = |history: History, faults: &[&str]| {
        let run =
            RunData { nemesis: faults.iter().map(|what| fault(what)).collect(), ..history.list(PRIMARY, &[]).run() };
        available_during_cuts(&run).into_iter().map(|found| format!("{} {}", found.what, found.key)).collect::<Vec<_>>()
    };
    assert!(found(history().list(SECONDARY, &[]), &[FaultRecord::WAN_CUT]).is_empty());
    assert_eq!(found(history(), &[FaultRecord::WAN_CUT]), ["unavailable dc2"]);
    assert!(found(history(), &[FaultRecord::WAN_CUT, "kill"]).is_empty());
}
