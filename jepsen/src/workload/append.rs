//! Workload W3: transactions that read lists and append to them, on one to four keys. Appends use compare-and-set on
//! the index of the last read.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use futures::future::BoxFuture;
use rand::RngExt;
use serde_json::{Value, json};

use super::completion::Completion;
use super::keys::Rotation;
use super::session::Session;
use super::spec::{Concurrency, Step, Workload};
use super::txn::{self, Committed};
use crate::history::{Meta, OpResult};

pub struct AppendWorkload {
    keys: Rotation,
    next: AtomicU64,
}

/// The number of workers that repeat the request of an append only after an indeterminate result.
const NORMAL_WORKERS: usize = 6;
/// The number of workers that always repeat the request of an append.
const REPEATING_WORKERS: usize = 6;

/// A list as it was read: its text and `ModifyIndex`, which is 0 for an absent key.
type List = (String, u64);

impl Default for AppendWorkload {
    fn default() -> Self {
        Self { keys: Rotation::new("append", 5, 200), next: AtomicU64::new(1) }
    }
}

impl AppendWorkload {
    /// Reads several lists in one transaction.
    async fn read(&self, session: &mut Session, keys: &[String]) -> Option<BTreeMap<String, List>> {
        let input: Vec<Value> = keys.iter().map(|key| json!(["r", key, null])).collect();
        let pending = session.invoke("append.txn", &keys[0], Value::Array(input));
        let steps: Vec<Value> = keys.iter().map(|key| txn::kv("get-or-empty", key)).collect();
        let completion = txn::read(session, &steps).await.and_then(|rows| lists(keys, &rows));
        completion
            .end(session, pending, |lists| keys.iter().map(|key| json!(["r", key, numbers(&lists[key].0)])).collect())
    }

    /// Reads the lists, then appends to some of them in a transaction that succeeds only if these lists have not
    /// changed, and that reads the others again.
    async fn append(&self, session: &mut Session, keys: &[String]) {
        let Some(before) = self.read(session, keys).await else { return };
        let mut input = Vec::new();
        let mut steps = Vec::new();
        for (at, key) in keys.iter().enumerate() {
            let (text, index) = &before[key];
            if at == 0 || session.rng.random_bool(0.6) {
                let value = self.next.fetch_add(1, Ordering::Relaxed);
                if session.rng.random_bool(0.5) {
                    input.push(json!(["r", key, null]));
                }
                input.push(json!(["append", key, value]));
                steps.push(txn::cas(key, &format!("{text}{value} "), *index));
            } else {
                input.push(json!(["r", key, null]));
                steps.push(txn::kv("get-or-empty", key));
            }
        }
        let pending = session.invoke("append.txn", &keys[0], Value::Array(input.clone()));
        let completion = if session.worker < NORMAL_WORKERS {
            txn::commit(session, &steps, 2).await
        } else {
            repeat_request(session, &steps).await
        };
        match completion {
            Completion::Ok(Committed::Yes { rows, .. }, meta) => match output(&input, &before, &rows) {
                Ok(value) => session.end(pending, OpResult::Ok(value), meta),
                Err(what) => session.unexpected(pending, &what),
            },
            // A refused transaction has a complete response, so the worker keeps its process id in the history.
            Completion::Ok(Committed::No(why), meta) => pending.end(OpResult::Fail(why), meta),
            Completion::Fail(why) => session.end(pending, OpResult::Fail(why), Meta::default()),
            Completion::Info(why) => session.end(pending, OpResult::Info(why), Meta::default()),
            Completion::Unexpected(what) => session.unexpected(pending, &what),
        }
    }
}

/// Commits a transaction, ignores the first response and repeats the request some seconds later. Meanwhile the server
/// may have lost power, or the leader may have changed.
async fn repeat_request(session: &mut Session, steps: &[Value]) -> Completion<Committed> {
    let later = Duration::from_millis(session.rng.random_range(500..3000));
    txn::commit_again(session, steps, later).await
}

/// The result of a transaction: lists whose last read its compare-and-set steps confirmed, and lists that it read
/// itself.
fn output(input: &[Value], before: &BTreeMap<String, List>, rows: &[Value]) -> Result<Value, String> {
    let mut read: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for row in rows {
        let key =
            row.pointer("/KV/Key").and_then(Value::as_str).ok_or_else(|| format!("expected a KV row, found {row}"))?;
        let text = txn::kv_row(row)?.map_or(String::new(), |(text, _)| text);
        read.insert(key.to_owned(), numbers(&text));
    }
    let guarded = |key: &str| input.iter().any(|step| step[0] == "append" && step[1] == key);
    let mut steps = Vec::new();
    for step in input {
        let key = step[1].as_str().unwrap_or_default();
        if step[0] == "append" {
            steps.push(step.clone());
        } else if guarded(key) {
            steps.push(json!(["r", key, numbers(&before[key].0)]));
        } else {
            steps.push(json!(["r", key, read.get(key).ok_or_else(|| format!("the response has no row for {key}"))?]));
        }
    }
    Ok(Value::Array(steps))
}

fn lists(keys: &[String], rows: &[Value]) -> Result<BTreeMap<String, List>, String> {
    if rows.len() != keys.len() {
        return Err(format!("the response has {} rows for {} keys", rows.len(), keys.len()));
    }
    let list = |row: &Value| txn::kv_row(row).map(Option::unwrap_or_default);
    keys.iter().zip(rows).map(|(key, row)| Ok((key.clone(), list(row)?))).collect()
}

/// Parses the elements of a list. Text that is not a number is shown as 0, which no client appends.
fn numbers(text: &str) -> Vec<Value> {
    text.split_terminator(' ').map(|word| Value::from(word.parse::<u64>().unwrap_or(0))).collect()
}

impl Workload for AppendWorkload {
    fn name(&self) -> &'static str {
        "append"
    }

    fn concurrency(&self) -> Concurrency {
        Concurrency { workers: NORMAL_WORKERS + REPEATING_WORKERS, pause: Duration::from_millis(40) }
    }

    fn step<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<Step>> {
        Box::pin(async move {
            let wanted = session.rng.random_range(1..=4);
            let mut keys: Vec<String> = (0..wanted).map(|_| self.keys.draw(&mut session.rng)).collect();
            keys.sort();
            keys.dedup();
            if session.rng.random_bool(0.3) {
                self.read(session, &keys).await;
            } else {
                self.append(session, &keys).await;
            }
            Ok(Step::Next)
        })
    }

    fn finish<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            for keys in self.keys.used().chunks(4) {
                if self.read(session, keys).await.is_none() {
                    self.read(session, keys).await;
                }
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guarded_read_is_what_the_guard_compared() {
        let input = [json!(["r", "a", null]), json!(["append", "a", 3]), json!(["r", "b", null])];
        let before = BTreeMap::from([("a".to_owned(), ("1 2 ".to_owned(), 5)), ("b".to_owned(), (String::new(), 0))]);
        let rows = [
            json!({"KV": {"Key": "a", "Value": null, "ModifyIndex": 9}}),
            json!({"KV": {"Key": "b", "Value": "NyA=", "ModifyIndex": 7}}),
        ];
        let expected = json!([["r", "a", [1, 2]], ["append", "a", 3], ["r", "b", [7]]]);
        assert_eq!(output(&input, &before, &rows), Ok(expected));
    }
}
