//! Applies `limits.request_limits` to a request, before its body is read or the leader is asked, and to its response.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use http::StatusCode;
use http::header::RETRY_AFTER;
use tokio::sync::OwnedSemaphorePermit;
use weft_host::Host;
use weft_host::admission::{AnswerBudget, Client, Excess, Mode, Operation, Unread};
use weft_host::forwarded::Caller;
use weft_host::metrics::ApiMetrics;
use weft_model::ErrorCode;
use weft_model::secret::Secret;

use crate::answer::{Answer, Layout};
use crate::body;
use crate::call::ApiCall;
use crate::error::ApiError;
use crate::route::{Access, Options, Route, Verb};

/// How long a refusal is held back. A client that repeats its request at once would otherwise keep a core busy.
const REFUSAL_DELAY: Duration = Duration::from_millis(100);

/// Counts a request, and returns the limit for which it must be refused.
pub(crate) fn exceeded(host: &Host, route: &Route, token: &Secret, request: &Request) -> Option<Excess> {
    // Load balancers must not take a busy server for a failed one.
    if !host.admission.rates.is_on() || route.path.starts_with("/v1/status/") {
        return None;
    }

    // A body without a declared length counts as the largest one.
    let body_max = route.body_max.bytes(&host.agent.limits);
    let declared = request.body().size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
    let body_bytes = declared.unwrap_or(body_max).min(body_max);

    let address = request.extensions().get::<Caller>().map(|caller| caller.0);
    let client = client(host, token, address);
    let excess = host.admission.rates.admit(client, operation(route), body_bytes, Instant::now()).err()?;
    host.metrics.excess(&excess);
    (excess.mode == Mode::Enforcing).then_some(excess)
}

/// The response to a request that [`exceeded`] a limit.
pub(crate) async fn refusal(excess: Excess, content: Body) -> Answer {
    // An unread body would hold up the other requests of a client agent's connection.
    body::discard(content);
    tokio::time::sleep(REFUSAL_DELAY).await;
    too_many(excess, "")
}

fn too_many(excess: Excess, cause: &str) -> Answer {
    let text = format!("{}, try again later: {excess}{cause}", ErrorCode::RateLimited);
    Answer::from(ApiError::new(StatusCode::TOO_MANY_REQUESTS, text))
        .number(RETRY_AFTER, excess.retry_after.as_secs() + 1)
}

/// Waits for the earlier writes of the request's client.
pub(crate) async fn turn(call: &ApiCall) -> Result<Option<OwnedSemaphorePermit>, ApiError> {
    let rates = &call.host.admission.rates;
    if !rates.is_on() {
        return Ok(None);
    }

    let turn = Box::pin(rates.turn(client(&call.host, &call.token, call.caller), call.body.len())).await;
    turn.map_err(|backlog| ApiError::new(StatusCode::TOO_MANY_REQUESTS, backlog.to_string()))
}

/// The limit on the large responses to a request's client. It does nothing unless `token_read_rate` is enforced.
pub(crate) struct AnswerLimit(Option<(Arc<AnswerBudget>, Arc<ApiMetrics>)>);

impl AnswerLimit {
    pub(crate) fn of(call: &ApiCall) -> Self {
        let rates = &call.host.admission.rates;
        let budget = if rates.is_on() { rates.answers(client(&call.host, &call.token, call.caller)) } else { None };
        Self(budget.map(|budget| (budget, Arc::clone(&call.host.metrics))))
    }

    pub(crate) const fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Encodes the response of a read, or replaces it by a refusal. Admission is too early for this, because any number
    /// of admitted reads can wait for the same change.
    pub(crate) fn render(&self, answer: Answer, layout: Layout) -> Answer {
        let Some((budget, metrics)) = &self.0 else { return answer.rendered(layout) };
        let refuse = |cause: &str| {
            let excess = budget.excess(Instant::now());
            metrics.excess(&excess);
            too_many(excess, cause)
        };
        if budget.is_spent(Instant::now()) {
            return refuse(" by the size of its responses");
        }

        let answer = answer.rendered(layout);
        let unread = budget.spend(answer.rendered_len(), Instant::now());
        if unread.as_ref().is_some_and(Unread::is_excess) {
            return refuse(" by responses that it has not read");
        }
        answer.counted_as(unread)
    }

    /// Encodes the results of a transaction when its client has room for them. It may have written, so it is not refused.
    pub(crate) async fn render_later(&self, answer: Answer, layout: Layout) -> Answer {
        let Some((budget, _)) = &self.0 else { return answer };
        // The handler has encoded and counted the results of a transaction that only reads.
        if answer.rendered_len() > 0 {
            return answer;
        }

        while budget.is_full() || budget.is_spent(Instant::now()) {
            tokio::time::sleep(REFUSAL_DELAY).await;
        }

        let answer = answer.rendered(layout);
        let unread = budget.spend(answer.rendered_len(), Instant::now());
        answer.counted_as(unread)
    }
}

fn client(host: &Host, token: &Secret, address: Option<IpAddr>) -> Client {
    Client::of(&*host.access, &host.store, token, address)
}

fn operation(route: &Route) -> Operation {
    let is_about_agent =
        route.options == Options::Agent && matches!(route.access, Access::AgentRead | Access::AgentWrite);
    if is_about_agent || route.path.starts_with("/v1/operator/raft/") {
        return Operation::Operate;
    }

    let only_asks =
        matches!(route.access, Access::AclRead | Access::ConfigRead | Access::IntentionRead | Access::ServiceRead)
            || route.path.ends_with("/authorize");
    if route.verb == Verb::Get || only_asks { Operation::Read } else { Operation::Write }
}
