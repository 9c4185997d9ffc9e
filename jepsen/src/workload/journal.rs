//! The journal of a test workload. Every write also stores a description of its changes, in the same transaction, under
//! a key of its own. At the end the journal is read back, and checkers replay it: it shows which indeterminate writes
//! took effect, and at which index.

use std::sync::atomic::{AtomicU64, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use serde_json::{Value, json};

use super::completion::{Completion, consul, json as body_json};
use super::session::Session;
use super::txn::{self, Committed};
use crate::client::Reply;
use crate::history::OpResult;

/// The number of journal entries that are read back in one request.
const BLOCK: u64 = 1000;

/// The journal of one test workload, which is stored in the KV store under test.
pub struct Journal {
    workload: &'static str,
    next: AtomicU64,
}

impl Journal {
    /// An empty journal.
    #[must_use]
    pub fn new(workload: &'static str) -> Self {
        Self { workload, next: AtomicU64::new(1) }
    }

    /// Commits the steps together with a journal entry that describes their changes, and records one operation. Returns
    /// the result rows if the transaction was committed.
    pub async fn write(
        &self,
        session: &mut Session,
        call: &str,
        key: &str,
        steps: &[Value],
        changes: Value,
    ) -> Option<Vec<Value>> {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let pending = session.invoke(&format!("{}.{call}", self.workload), key, json!({"id": id, "changes": changes}));
        let mut steps = steps.to_vec();
        steps.push(txn::set(&self.key(id), &changes.to_string()));
        let completion = txn::commit(session, &steps, 1).await;
        if let Completion::Ok(Committed::No(why), meta) = completion {
            // A refused transaction has a complete response, so the worker keeps its process id in the history.
            pending.end(OpResult::Fail(why), meta);
            return None;
        }
        let completion = completion.and_then(|committed| match committed {
            Committed::Yes { rows, index } => Ok((rows, index.ok_or("the response to a write has no index")?)),
            Committed::No(why) => Err(why),
        });
        let done = completion.end(session, pending, |(rows, index)| json!({"index": index, "row": rows.first()}));
        done.map(|(rows, _)| rows)
    }

    /// Reads the workload's whole journal from one server and records it in the history.
    pub async fn read_back(&self, session: &mut Session) {
        for block in 0..=self.next.load(Ordering::Relaxed) / BLOCK {
            for _ in 0..3 {
                let prefix = format!("journal/{}/{block}/", self.workload);
                let pending = session.invoke(&format!("{}.journal", self.workload), &prefix, Value::Null);
                let response = session.ask(Method::GET, &format!("/v1/kv/{prefix}?recurse"), "").await;
                let completion = consul(response, &[404], entries).for_read();
                if completion.end(session, pending, Clone::clone).is_some() {
                    break;
                }
            }
        }
    }

    fn key(&self, id: u64) -> String {
        format!("journal/{}/{}/{id}", self.workload, id / BLOCK)
    }
}

/// The journal entries in a response, as `[[index, id, changes], …]`.
fn entries(reply: &Reply) -> Result<Value, String> {
    if reply.status == 404 {
        return Ok(json!([]));
    }
    let rows = body_json(reply)?;
    let rows = rows.as_array().ok_or("the body is not an array")?;
    rows.iter().map(|row| entry(row).ok_or_else(|| format!("expected a journal entry, found {row}"))).collect()
}

fn entry(row: &Value) -> Option<Value> {
    let id: u64 = row.get("Key")?.as_str()?.rsplit('/').next()?.parse().ok()?;
    let text = STANDARD.decode(row.get("Value")?.as_str()?).ok()?;
    let changes: Value = serde_json::from_slice(&text).ok()?;
    Some(json!([row.get("CreateIndex")?.as_u64()?, id, changes]))
}
