//! Writes of policy: the header `X-Weft-Change`, and the parameter `enforced`, which delays the response until every
//! concerned proxy enforces the write.
//!
//! ```text
//! Command ─topics─> WrittenPolicy ─(applied)─> index of the change ─ledgers of all servers─> 200, or 202 with a report
//! ```
//!
//! The server that has committed a write answers with no status 5xx, because clients repeat such requests. The datacenter
//! that got the request asks all others of its federation; a secondary first waits for its copy of the write.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderName};
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use parking_lot::Mutex;
use tokio::time::Instant;
use weft_host::forwarded::REPLICATED;
use weft_host::{Change, Host};
use weft_model::acl::{AccessLevel, Permission};
use weft_model::command::IntentionKey;
use weft_model::config_entry::Kind;
use weft_model::feature::{NAMESPACES, REVISIONS};
use weft_model::names::{ALL, WILDCARD};
use weft_model::{Command, ConfigOp, ServiceName, Topic, TxnOp};
use weft_state::State;
use weft_state::history::Subject;

use crate::answer::{Answer, Layout, Outcome};
use crate::call::Call;
use crate::datacenter;
use crate::error::ApiError;
use crate::v1::changes::{ENFORCED, Wait};
use crate::wire::changes::ChangeReport;

const CHANGE: HeaderName = HeaderName::from_static("x-weft-change");
const SINCE: HeaderName = HeaderName::from_static("x-weft-change-since");
const PARAMETER: &str = "enforced";
const CUT: &str = "cut";
const CUT_INDEX: HeaderName = HeaderName::from_static("x-weft-cut");

/// How long a cut waits for proxies that lack the new rules.
const CUT_DELAY_MAX: Duration = Duration::from_secs(5);

/// The largest response of a write that a report repeats.
const RESULT_MAX: usize = 1 << 20;

/// The policy that one request writes.
#[derive(Debug, Default)]
pub(crate) struct WrittenPolicy(Mutex<Written>);

#[derive(Debug, Default)]
struct Written {
    topics: Vec<Topic>,
    /// What the request names besides, and finds written already.
    relied_on: Vec<Topic>,
    /// The mark of the entries that the client prunes. The request also names those that were deleted earlier.
    mark: Option<String>,
    /// An upper bound of the write's Raft index; `None` if the write has not taken effect.
    committed_until: Option<u64>,
    /// Whether the request asks for a cut of connections.
    cuts: bool,
}

impl WrittenPolicy {
    /// Records the policy that a command names. Refuses a cut of connections if that is no intention.
    pub(crate) fn proposing(&self, command: &Command) -> Result<(), ApiError> {
        let mut written = self.0.lock();
        written.topics = topics(command);
        if written.cuts && written.guarded_services().is_empty() {
            let expected = "a write of the default policy, or of intentions by the name of their destination";
            return Err(ApiError::bad_request(format!("Invalid ?{CUT}: expected {expected}")));
        }
        Ok(())
    }

    /// Records the policy that the operations of a dry run name.
    pub(crate) fn planning(&self, ops: &[TxnOp]) {
        self.0.lock().topics = ops.iter().filter_map(topic_of_operation).collect();
    }

    /// Records that the request also waits for the last changes of these topics.
    pub(crate) fn relying_on(&self, topics: Vec<Topic>) {
        self.0.lock().relied_on = topics;
    }

    /// Records that the request also waits for the deletions of the entries with this mark.
    pub(crate) fn pruning(&self, mark: &str) {
        self.0.lock().mark = Some(mark.to_owned());
    }

    /// Records that the command has taken effect at this Raft index.
    pub(crate) fn committed(&self, index: u64) {
        self.0.lock().committed_until = Some(index);
    }

    /// Records that these topics have the wanted values, so that the request waits for their last change.
    pub(crate) fn found_written(&self, topics: Vec<Topic>) {
        self.0.lock().topics = topics;
        self.committed(u64::MAX);
    }

    /// The last changes of what the write names. So a write that is repeated waits for the effect of the first one. `None`
    /// if the request has written no policy.
    fn change(&self, state: &State) -> Option<Change> {
        let written = self.0.lock();
        let committed_until = written.committed_until?;
        let pruned: Vec<_> = written.mark.iter().flat_map(|mark| state.pruned(mark)).map(Subject::topic).collect();
        let indexes =
            || written.topics.iter().chain(&written.relied_on).chain(&pruned).map(|topic| state.touched_at(topic));
        let newest = indexes().max()?;
        let oldest = indexes().filter(|index| *index > 0).min();
        // A follower that lags can learn of the commit without the entry, and then does not know what it has changed.
        if committed_until != u64::MAX && state.index() < committed_until {
            return Some(Change { index: committed_until, since: oldest.unwrap_or(state.index() + 1) });
        }
        // What has never existed has no index.
        let index = if newest == 0 { state.index() } else { newest }.min(committed_until);
        Some(Change { index, since: oldest.map_or(index, |oldest| oldest.min(index)) })
    }
}

impl Written {
    /// The services whose connections are cut. `*` includes the other namespaces if the writer may decide about them.
    fn cut_services(&self, call: &Call) -> Vec<ServiceName> {
        let (mut services, state) = (self.guarded_services(), call.host.store.current());
        let decides = self.topics.contains(&Topic::DefaultPolicy)
            || call
                .acl_filter(&state)
                .is_ok_and(|filter| filter.allows(&Permission::Intention(ALL.into(), AccessLevel::Write)));
        if decides && state.level() >= NAMESPACES && services.contains(&WILDCARD.into()) {
            services.push(ALL.into());
        }
        services
    }

    /// The services whose intentions the write names. The default policy stands for all services.
    fn guarded_services(&self) -> Vec<ServiceName> {
        self.topics.iter().filter_map(guarded_service).collect()
    }
}

/// The service whose callers a topic decides about.
#[allow(clippy::wildcard_enum_match_arm, reason = "the other topics do not decide who may call")]
pub(crate) fn guarded_service(topic: &Topic) -> Option<ServiceName> {
    match topic {
        Topic::Intentions(service) => Some(service.clone()),
        // No grant has a wildcard as its destination, so the permission for grants must not cut the connections of one.
        Topic::ConfigEntry(kind, name) => kind.destination(name).filter(|to| *kind != Kind::Grant || !to.is_wildcard()),
        Topic::DefaultPolicy => Some(WILDCARD.into()),
        _ => None,
    }
}

#[allow(clippy::wildcard_enum_match_arm, reason = "the other commands write no policy")]
pub(crate) fn topics(command: &Command) -> Vec<Topic> {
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
    let entry = op.entry().map(|(kind, name)| Topic::ConfigEntry(kind, name.to_owned()));
    entry.or_else(|| matches!(op, ConfigOp::DefaultPolicy { .. }).then_some(Topic::DefaultPolicy))
}

/// A request to a route that can write policy.
pub(crate) struct PolicyWrite {
    host: Arc<Host>,
    written: Arc<WrittenPolicy>,
    /// With `enforced` or `cut`: the wait, and the request, whose token decides which proxies the report names.
    wait: Option<(Wait, Box<Call>)>,
    /// Whether the request has `enforced`, and so expects a report.
    reports: bool,
}

impl PolicyWrite {
    /// Prepares the wait, so that a wrong parameter and too many waits are refused before the write. `None` if the route
    /// writes no policy.
    pub(crate) fn of(call: &Call) -> Result<Option<Self>, ApiError> {
        let Some(written) = call.policy.clone() else { return Ok(None) };
        let cuts = call.flag(CUT)?;
        if cuts && (call.query.has("dry-run") || call.query.has("trial")) {
            return Err(ApiError::bad_request(format!("Invalid ?{CUT}: a dry run closes no connections")));
        }
        if cuts && call.host.store.current().level() < REVISIONS {
            return Err(call.too_early("a cut of connections", REVISIONS));
        }
        written.0.lock().cuts = cuts;
        let reports = call.query.has(PARAMETER);
        let wait = (reports || cuts).then(|| Wait::of(call, PARAMETER)).transpose()?;
        let wait = wait.map(|wait| (wait, Box::new(call.clone())));
        Ok(Some(Self { host: Arc::clone(&call.host), written, wait, reports }))
    }

    /// Lets the primary datacenter write, and names the change by its copy in this one.
    pub(crate) async fn forward(self, primary: &str, mut head: Parts, body: Bytes) -> Outcome {
        if self.wait.is_some() {
            datacenter::remove_parameter(&mut head, PARAMETER);
            datacenter::remove_parameter(&mut head, CUT);
            head.headers.remove(ACCEPT_ENCODING);
        }
        let mut answer = datacenter::forward_to_primary(&self.host, primary, head, body).await?;
        // The indexes of the primary mean nothing here.
        answer.headers_mut().remove(SINCE);
        if answer.headers_mut().remove(CHANGE).is_none() {
            return Ok(answer);
        }
        if answer.headers_mut().get(REPLICATED).is_some_and(|is_copied| is_copied == "true") {
            self.written.committed(u64::MAX);
            return Ok(self.finish(answer).await);
        }
        // A client that makes several writes must not wait for the others only.
        answer.headers_mut().insert(CHANGE, HeaderValue::from(0));
        Ok(if self.reports { incomplete(answer, ChangeReport::incomplete(0)).await } else { answer })
    }

    /// Names the change in the response to the write, and waits for the proxies if the request asks for it.
    pub(crate) async fn finish(self, mut answer: Answer) -> Answer {
        let Some(change) = self.written.change(&self.host.store.current()) else { return answer };
        name(&mut answer, change);
        let Some((wait, call)) = &self.wait else { return answer };
        let (deadline, mut change) = (Instant::now() + wait.duration, change);
        if self.cuts() {
            // The cut follows the new rules, so that a caller who connects again meets them.
            let has_rules = ChangeReport::of(call, change, CUT_DELAY_MAX.min(wait.duration / 2)).await.complete;
            let services = self.written.0.lock().cut_services(call);
            let Some(index) = self.cut(call, services.clone()).await else {
                let report = ChangeReport::incomplete(change.index);
                return if self.reports { incomplete(answer, report).await } else { answer };
            };
            let Some(server) = &self.host.server else { return answer };
            for datacenter in server.datacenters.cut(change, index, services).await {
                answer = answer.notice(&format!("the datacenter {datacenter} has not cut its connections yet"));
            }
            change = Change { index, since: if has_rules { index } else { change.since } };
            answer.headers_mut().insert(CUT_INDEX, HeaderValue::from(index));
        }
        if !self.reports {
            return answer;
        }
        let report = ChangeReport::of(call, change, deadline.saturating_duration_since(Instant::now())).await;
        answer.headers_mut().extend(report.counts().map(|counts| (ENFORCED, counts)));
        if report.complete { answer } else { incomplete(answer, report).await }
    }

    /// Whether a cut of connections has to follow the write, even if the client disconnects.
    pub(crate) fn cuts(&self) -> bool {
        self.written.0.lock().cuts
    }

    /// Commits the cut in this datacenter, and returns its index.
    async fn cut(&self, call: &Call, services: Vec<ServiceName>) -> Option<u64> {
        let services = Some(services).filter(|services| !services.is_empty())?;
        let cut =
            self.host.store.propose_proven(Some(call.author()), String::new(), Command::ConnectionsCut(services), None);
        cut.await.inspect_err(|error| tracing::warn!(%error, "cannot cut connections")).ok().map(|(index, _)| index)
    }
}

/// Adds the headers with which a client can ask about a change.
fn name(answer: &mut Answer, change: Change) {
    let headers = answer.headers_mut();
    headers.insert(CHANGE, HeaderValue::from(change.index));
    headers.extend((change.since < change.index).then(|| (SINCE, HeaderValue::from(change.since))));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_lacks_the_committed_entry_names_no_earlier_change() {
        let written = WrittenPolicy::default();
        written.found_written(vec![Topic::DefaultPolicy]);
        written.committed(7);
        assert_eq!(written.change(&State::default()), Some(Change { index: 7, since: 1 }));
    }
}
