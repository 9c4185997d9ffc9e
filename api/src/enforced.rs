//! Writes of policy: the header `X-Weft-Change`, and the parameter `enforced`, which delays the response until every
//! concerned proxy enforces the write.
//!
//! ```text
//! Command ─topics─> WrittenPolicy ─(applied)─> index of the change ─ledgers of all servers─> 200, or 202 with a report
//! ```
//!
//! The status is never 5xx after the commit, because clients repeat such requests. Each datacenter answers for its own
//! proxies: a secondary waits for its copy of the write.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderName};
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use parking_lot::Mutex;
use weft_model::command::IntentionKey;
use weft_model::{Command, Topic, TxnOp};
use weft_state::State;

use crate::answer::{Answer, Layout, Outcome};
use crate::call::Call;
use crate::datacenter::{self, REPLICATED};
use crate::error::ApiError;
use crate::host::Host;
use crate::v1::changes::{ChangeReport, ENFORCED, Wait};

const CHANGE: HeaderName = HeaderName::from_static("x-weft-change");
const PARAMETER: &str = "enforced";

/// The largest response of a write that a report repeats.
const RESULT_MAX: usize = 1 << 20;

/// The policy that one request writes.
#[derive(Debug, Default)]
pub(crate) struct WrittenPolicy(Mutex<Written>);

#[derive(Debug, Default)]
struct Written {
    topics: Vec<Topic>,
    /// An upper bound of the write's Raft index; `None` if the write has not taken effect.
    committed_until: Option<u64>,
}

impl WrittenPolicy {
    /// Records the policy that a command names.
    pub(crate) fn proposing(&self, command: &Command) {
        self.0.lock().topics = topics(command);
    }

    /// Records that the command has taken effect at this Raft index.
    pub(crate) fn committed(&self, index: u64) {
        self.0.lock().committed_until = Some(index);
    }

    /// Records a write of the CA's configuration.
    pub(crate) fn wrote_ca(&self) {
        *self.0.lock() = Written { topics: vec![Topic::Ca], committed_until: Some(u64::MAX) };
    }

    /// Records that these topics have the wanted values already, so that the request waits for their last change.
    pub(crate) fn found_written(&self, topics: Vec<Topic>) {
        *self.0.lock() = Written { topics, committed_until: Some(u64::MAX) };
    }

    /// The index of the change: the newest one at which something that the write names was changed. So a write that is
    /// repeated waits for the effect of the first one. `None` if the request has written no policy.
    fn index(&self, state: &State) -> Option<u64> {
        let written = self.0.lock();
        let newest = written.topics.iter().map(|topic| state.touched_at(topic)).max()?;
        // What has never existed has no index.
        Some(if newest == 0 { state.index() } else { newest }.min(written.committed_until?))
    }
}

#[allow(clippy::wildcard_enum_match_arm, reason = "the other commands write no policy")]
fn topics(command: &Command) -> Vec<Topic> {
    match command {
        Command::Once { command, .. } => topics(command),
        Command::ConfigUpsert { entry, .. } => vec![Topic::ConfigEntry(entry.kind(), entry.name().to_owned())],
        Command::ConfigDelete { kind, name, .. } => vec![Topic::ConfigEntry(*kind, name.clone())],
        Command::IntentionUpsert(write) => vec![Topic::Intentions(write.destination.clone())],
        Command::IntentionDelete(IntentionKey::Exact { destination, .. }) => {
            vec![Topic::Intentions(destination.clone())]
        }
        Command::IntentionDelete(IntentionKey::Legacy(_)) => vec![Topic::AllIntentions],
        Command::DefaultPolicySet { .. } => vec![Topic::DefaultPolicy],
        Command::Txn(ops) => ops.iter().filter_map(topic_of_operation).collect(),
        _ => Vec::new(),
    }
}

fn topic_of_operation(op: &TxnOp) -> Option<Topic> {
    let TxnOp::Config(op) = op else { return None };
    Some(op.entry().map_or(Topic::DefaultPolicy, |(kind, name)| Topic::ConfigEntry(kind, name.to_owned())))
}

/// A request to a route that can write policy.
pub(crate) struct PolicyWrite {
    host: Arc<Host>,
    written: Arc<WrittenPolicy>,
    /// With `enforced`: the wait, and the request, whose token decides which proxies the report names.
    wait: Option<(Wait, Box<Call>)>,
}

impl PolicyWrite {
    /// Prepares the wait, so that a wrong parameter and too many waits are refused before the write. `None` if the route
    /// writes no policy.
    pub(crate) fn of(call: &Call) -> Result<Option<Self>, ApiError> {
        let Some(written) = call.policy.clone() else { return Ok(None) };
        let wait = Wait::of(call, PARAMETER)?.map(|wait| (wait, Box::new(call.clone())));
        Ok(Some(Self { host: Arc::clone(&call.host), written, wait }))
    }

    /// Lets the primary datacenter write, and answers for the proxies of this one.
    pub(crate) async fn forward(self, primary: &str, mut head: Parts, body: Bytes) -> Outcome {
        if self.wait.is_some() {
            datacenter::remove_parameter(&mut head, PARAMETER);
            head.headers.remove(ACCEPT_ENCODING);
        }
        let mut answer = datacenter::forward_to_primary(&self.host, primary, head, body).await?;
        // The indexes of the primary mean nothing here.
        if answer.headers_mut().remove(CHANGE).is_none() {
            return Ok(answer);
        }
        if answer.headers_mut().get(REPLICATED).is_some_and(|is_copied| is_copied == "true") {
            self.written.committed(u64::MAX);
            return Ok(self.finish(answer).await);
        }
        Ok(if self.wait.is_some() { incomplete(answer, ChangeReport::default()).await } else { answer })
    }

    /// Names the change in the response to the write, and waits for the proxies if the request asks for it.
    pub(crate) async fn finish(self, mut answer: Answer) -> Answer {
        let Some(index) = self.written.index(&self.host.store.current()) else { return answer };
        answer.headers_mut().insert(CHANGE, HeaderValue::from(index));
        let Some((wait, call)) = self.wait else { return answer };
        let report = ChangeReport::of(&call, index, wait.duration).await;
        answer.headers_mut().extend(report.counts().map(|counts| (ENFORCED, counts)));
        if report.complete { answer } else { incomplete(answer, report).await }
    }
}

/// Replaces the body of a write's response by a report that contains it.
async fn incomplete(answer: Answer, mut report: ChangeReport) -> Answer {
    let (mut head, body) = answer.into_response(Layout::Compact).into_parts();
    let body = axum::body::to_bytes(body, RESULT_MAX).await.unwrap_or_default();
    report.result = serde_json::from_slice(&body).ok();
    head.headers.remove(CONTENT_LENGTH);
    head.headers.remove(CONTENT_TYPE);
    let mut answer = Answer::json(report).status(StatusCode::ACCEPTED);
    answer.headers = head.headers;
    answer
}
