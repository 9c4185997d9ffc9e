//! Forwards a request to an endpoint, and its response to the client.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::admit::Caller;
use super::exchange::{ExchangeError, exchange};
use super::limit;
use super::record::{Outcome, Record, Upstream, protocol};
use super::reply::LocalReply;
use super::route_state::{Hooks, RouteState};
use super::serve::{After, send_reply};
use crate::access_log::{Entry, Flags};
use crate::buffer;
use crate::clock;
use crate::conn::{Conn, tunnel};
use crate::http1::body::{Body, Framing};
use crate::http1::head::Head;
use crate::http1::response::RequestInfo;
use crate::http2;
use crate::listener::ListenerHandle;
use crate::routes::{Expired, Failure, Timeouts};
use crate::stats::UpstreamEvent;
use crate::upstream::{Choice, PoolError, PooledConn, Pools, Target, Want};

/// The gRPC status of a call that has taken too long. Clients repeat calls with the status for 504, `UNAVAILABLE`.
const DEADLINE_EXCEEDED: u32 = 4;

/// A request to forward.
pub(super) struct ForwardRequest {
    pub(super) record: Record,
    /// The head of the request, as it is sent to the endpoint.
    pub(super) head: Vec<u8>,
    /// The length of the request's head in the client's input.
    pub(super) length: usize,
    pub(super) body: (Body, Framing),
    pub(super) info: RequestInfo,
    pub(super) is_grpc: bool,
    pub(super) may_repeat: bool,
    pub(super) target: Arc<Target>,
    pub(super) timeouts: Timeouts,
    /// `None`: the route only forwards its requests to a cluster, as most routes do.
    pub(super) state: Option<Box<RouteState>>,
}

impl ForwardRequest {
    /// The data of the request for command operators in response headers.
    pub(super) fn entry<'a>(&'a self, caller: &'a Caller, upstream: Option<&'a Upstream>) -> Entry<'a> {
        Entry {
            protocol: Some(protocol(self.info.is_on_stream)),
            cluster: Some(self.target.cluster.name.as_str()),
            upstream: upstream.map(|upstream| &upstream.address),
            ..self.record.entry(caller)
        }
    }
}

/// Why an attempt to forward a request has failed.
enum Failed {
    /// The client is gone, or has received a part of the response, which cannot be taken back.
    Finally,
    /// The endpoint had closed the idle connection before the request came.
    Stale,
    /// The response was dropped, because the route retries the request after it.
    Response,
    /// The request was also sent to another endpoint, or goes on with an earlier attempt.
    Hedged,
    /// The client has received nothing, and gets this reply unless the route retries the request after the failure.
    Unanswered(Box<LocalReply>, Option<Failure>),
}

/// Forwards an HTTP request to an endpoint, and its response to the client.
pub(super) async fn forward(
    client: &mut Conn,
    mut request: Box<ForwardRequest>,
    caller: &Caller,
    current: &ListenerHandle,
    pools: &Rc<Pools>,
) -> After {
    client.consume(request.length);
    let (mut outcome, mut state) = (Outcome::default(), request.state.take());
    let mut forwarding = Forwarding {
        client,
        request: &mut request,
        state: state.as_deref_mut(),
        caller,
        current,
        pools,
        outcome: &mut outcome,
    };
    let after = match forwarding.run().await {
        Ok(after) => after,
        Err(None) => After::Breaks,
        Err(Some(reply)) => {
            let (sent, entry) = (Head(&request.head), request.entry(caller, outcome.upstream.as_deref()));
            let entry = Entry { request: Some(&sent), ..entry };
            let mut headers = reply.headers.clone();
            headers.extend(state.iter().flat_map(|state| state.changes.reply_headers(&entry)));
            let (is_head, is_grpc) = (request.info.is_head, request.is_grpc);
            let reply = Box::new(LocalReply { is_head, is_grpc, headers, ..*reply });
            request.target.stats.answered(reply.status);
            outcome.set_reply(&reply);
            send_reply(client, &reply, request.info.keeps_alive && request.body.0.is_done()).await
        }
    };
    outcome.flags = outcome.flags | state.map_or(Flags::NONE, |state| state.flags());
    let ForwardRequest { record, head, .. } = *request;
    record.end(client, caller, &outcome);
    buffer::put_back(head);
    outcome.done.into_iter().for_each(|done| buffer::put_back(done.head));
    after
}

/// A request that is being forwarded.
struct Forwarding<'a> {
    client: &'a mut Conn,
    request: &'a mut ForwardRequest,
    state: Option<&'a mut RouteState>,
    caller: &'a Caller,
    current: &'a ListenerHandle,
    pools: &'a Rc<Pools>,
    outcome: &'a mut Outcome,
}

impl Forwarding<'_> {
    /// Sends the request until there is a response. The error is the local reply that the client gets instead; `None`:
    /// the client is gone, or has received a part of the response.
    async fn run(&mut self) -> Result<After, Option<Box<LocalReply>>> {
        while let Some(state) = self.state.as_mut().filter(|state| !state.checks.is_empty()) {
            let check = state.checks.remove(0);
            let asked = Box::pin(check.ask(&self.request.head, self.pools));
            match unless_gone(self.client, asked).await {
                Some(allowed) => {
                    let allowed = allowed.map_err(Some)?;
                    allowed.apply(&mut self.request.head);
                    state.authorized.extend(allowed.of_response);
                    self.request.record.update_request(&self.request.head);
                }
                None => return Err(self.gone()),
            }
        }
        if let Some(limit) = self.state.as_mut().and_then(|state| state.shared_limit.take()) {
            let admitted = Box::pin(limit::admits(&limit.domain, limit.timeout));
            match unless_gone(self.client, admitted).await {
                Some(true) => {}
                Some(false) => return Err(Some(limited())),
                None => return Err(self.gone()),
            }
        }
        let deadline = self.request.info.deadline;
        if let Some(state) = &mut self.state {
            match before(deadline, state.start(self.client, &self.request.body.0, self.pools)).await {
                Ok(Some(())) => {}
                Ok(None) => return Err(self.gone()),
                Err(expired) => return Err(Some(timed_out(expired))),
            }
        }
        let first = if self.request.info.upgrades { Want::Upgrade } else { Want::Any };
        let mut want = first;
        loop {
            if self.state.as_ref().is_none_or(|state| state.resumed.is_none()) {
                self.outcome.attempts += 1;
                self.select_member();
            }
            let failed = match self.attempt(want).await {
                Ok(after) => return Ok(after),
                Err(failed) => failed,
            };
            match failed {
                Failed::Finally => return Err(None),
                Failed::Stale => {
                    // Send the request again on a new connection or stream.
                    self.request.target.stats.happened(UpstreamEvent::Retry);
                    self.state.iter_mut().for_each(|state| state.forget_attempt());
                    want = Want::Fresh;
                    continue;
                }
                Failed::Hedged => {
                    want = first;
                    continue;
                }
                Failed::Response | Failed::Unanswered(..)
                    if self.state.as_mut().is_some_and(|state| state.resume(self.client)) =>
                {
                    want = first;
                    continue;
                }
                Failed::Response => {}
                Failed::Unanswered(reply, failure) => {
                    let target = &self.request.target;
                    let state = self.state.as_mut().zip(failure);
                    if !state.is_some_and(|(state, failure)| state.retries(failure, target)) {
                        return Err(Some(reply));
                    }
                }
            }
            want = first;
            if let Some(state) = &mut self.state {
                // The future is in a box, because it is large and rarely needed.
                match Box::pin(before(deadline, state.pause(self.client, self.request.timeouts))).await {
                    Ok(Some(Ok(()))) => {}
                    Ok(Some(Err(expired))) | Err(expired) => return Err(Some(timed_out(expired))),
                    Ok(None) => return Err(self.gone()),
                }
            }
        }
    }

    /// Selects the member of an aggregate cluster for the next attempt: the former one may have no healthy endpoint left.
    fn select_member(&mut self) {
        let Some(aggregate) = self.state.as_ref().and_then(|state| state.aggregate.as_ref()) else { return };
        let (member, former) = (aggregate.member(), &self.request.target);
        // The request was prepared for the protocol of the former member.
        if !Arc::ptr_eq(member, former) && member.speaks() == former.speaks() {
            self.request.record.set_target(member);
            self.request.target = Arc::clone(member);
        }
    }

    /// Records that the client is gone. Nothing can be sent to it.
    fn gone(&mut self) -> Option<Box<LocalReply>> {
        self.outcome.flags = Flags::DOWNSTREAM_CONNECTION_TERMINATION;
        None
    }

    /// Sends the request to one endpoint.
    async fn attempt(&mut self, want: Want) -> Result<After, Failed> {
        let resumed = self.state.as_mut().and_then(|state| state.resumed.take());
        let is_sent = resumed.is_some();
        let mut held = match resumed {
            Some(held) => held,
            None => self.take(want).await?,
        };
        let Self { client, request, state, caller, outcome, .. } = self;
        let request: &ForwardRequest = request;
        if request.record.is_logged() || state.is_some() {
            outcome.upstream = Some(Box::new(request.record.upstream(&held)));
        }
        let timeouts = state.as_mut().map_or(request.timeouts, |state| state.begin(held.address(), request.timeouts));
        let hooks = state.as_mut().map(|state| Hooks { state, request, caller, upstream: outcome.upstream.as_deref() });
        let mut body = request.body.clone();
        if is_sent {
            body.0 = Body::Done;
        } else if request.info.upgrades {
            held.conn.write_upgrade(&request.head);
        } else {
            held.conn.write_head(&request.head, body.0.is_done());
        }
        let begun = clock::now();
        let exchanged = exchange(client, &mut held.conn, body, request.info, timeouts, hooks).await;
        let stats = &request.target.stats;
        stats.received(std::mem::take(&mut held.conn.received));
        stats.sent(std::mem::take(&mut held.conn.sent));
        let done = match exchanged {
            Ok(done) => done,
            Err(ExchangeError::Dropped { status, endpoint_stays }) => {
                stats.dropped();
                held.report_status(status);
                if endpoint_stays {
                    held.give_back();
                }
                return Err(Failed::Response);
            }
            Err(ExchangeError::Overtaken) => {
                if let Some(state) = state {
                    state.waiting.push(held);
                }
                return Err(Failed::Hedged);
            }
            Err(ExchangeError::TimedOut(Expired::Attempt)) if state.as_ref().is_some_and(|state| state.hedges()) => {
                stats.happened(UpstreamEvent::Timeout);
                held.report(false);
                if let Some(state) = state {
                    state.hedge(held, client, &request.target);
                }
                return Err(Failed::Hedged);
            }
            Err(ExchangeError::NoResponse(error))
                if !is_sent && want == Want::Any && may_repeat(request, &held, &error) =>
            {
                return Err(Failed::Stale);
            }
            Err(error) => {
                if matches!(error, ExchangeError::TimedOut(_)) {
                    held.answered_after(clock::now() - begun);
                }
                return Err(failed(error, request, &held, outcome));
            }
        };
        let (status, endpoint_stays) = (done.status, done.endpoint_stays);
        stats.answered(status);
        stats.took(status, clock::now() - begun);
        if request.is_grpc && done.grpc_status().is_some_and(|status| status != b"0") {
            stats.happened(UpstreamEvent::GrpcFailure);
        }
        if status < 500 {
            held.answered_after(done.waited);
        }
        let after = if done.client_stays { After::Stays } else { After::Ends };
        outcome.done(done);
        if status == 101 {
            // The future that serves an upgraded connection is in a box, because it is large and rarely needed.
            Box::pin(self.upgraded(held)).await;
            return Ok(After::Ends);
        }
        held.report_status(status);
        if outcome.attempts > 1 && status < 500 {
            stats.happened(UpstreamEvent::RetrySuccess);
        }
        if endpoint_stays {
            held.give_back();
        }
        Ok(after)
    }

    /// Forwards the bytes of an upgraded connection until it ends or is idle for too long, or the RBAC rules deny the client.
    async fn upgraded(&mut self, mut held: PooledConn) {
        tokio::select! {
            // An error is ignored, because it only concerns the client and the endpoint of the upgraded connection.
            _ = tunnel(self.client, &mut held.conn, self.request.timeouts.idle) => {}
            () = self.caller.until_denied(self.current) => {}
        }
    }

    /// Takes a connection to an endpoint for the request.
    async fn take(&mut self, want: Want) -> Result<PooledConn, Failed> {
        let Self { client, request, state, pools, outcome, .. } = self;
        let any = Choice::default();
        let choice = state.as_ref().map_or(&any, |state| &state.choice);
        let ready = std::future::poll_fn(|cx| {
            Poll::Ready((want == Want::Any).then(|| pools.at_once(cx, &request.target, choice)).flatten())
        });
        if let Some(held) = ready.await {
            return Ok(held);
        }
        let of_retries = || Some((state.as_ref()?.deadline(request.timeouts)?, Expired::Response));
        let deadline = request.info.deadline.or_else(of_retries);
        let taking = Box::pin(before(deadline, pools.take(&request.target, want, choice)));
        match unless_gone(client, taking).await {
            Some(Ok(Ok(held))) => Ok(held),
            Some(Ok(Err(untaken))) => {
                let failure = matches!(untaken, PoolError::Failed(_)).then_some(Failure::Connect);
                let reply = refused(&untaken, &request.target.cluster.name);
                if let PoolError::Failed(why) = untaken {
                    outcome.upstream_failure = Some(why.into());
                }
                Err(Failed::Unanswered(reply, failure))
            }
            Some(Err(expired)) => Err(Failed::Unanswered(timed_out(expired), None)),
            None => {
                self.gone();
                Err(Failed::Finally)
            }
        }
    }
}

/// Handles the failure of an exchange with an endpoint.
fn failed(error: ExchangeError, request: &ForwardRequest, held: &PooledConn, outcome: &mut Outcome) -> Failed {
    let (stats, cluster) = (&request.target.stats, &request.target.cluster.name);
    let (reply, failure) = match error {
        ExchangeError::NoResponse(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            let text = "the response is too long for a gRPC client that speaks HTTP/1.1";
            let reply = LocalReply { details: "response_payload_too_large", ..LocalReply::new(502, text) };
            return Failed::Unanswered(Box::new(reply), None);
        }
        ExchangeError::NoResponse(error) => {
            tracing::debug!(cluster, %error, "an endpoint has closed the connection without a response");
            stats.happened(UpstreamEvent::Reset);
            let details = "upstream_reset_before_response_started{connection_termination}";
            let flags = Flags::UPSTREAM_CONNECTION_TERMINATION;
            let reply = LocalReply::new(503, &disconnected("connection termination"));
            let is_refused = error.kind() == io::ErrorKind::ConnectionRefused;
            (LocalReply { flags, details, ..reply }, if is_refused { Failure::Refused } else { Failure::Reset })
        }
        ExchangeError::InvalidResponse(wrong) => {
            tracing::debug!(cluster, "the response of an endpoint is invalid: {wrong}");
            let details = "upstream_reset_before_response_started{protocol_error}";
            let reply = LocalReply::new(502, "upstream connect error: invalid response");
            (LocalReply { flags: Flags::UPSTREAM_PROTOCOL_ERROR, details, ..reply }, Failure::Reset)
        }
        ExchangeError::TimedOut(Expired::Caller) => return Failed::Unanswered(timed_out(Expired::Caller), None),
        ExchangeError::TimedOut(expired) => {
            stats.happened(UpstreamEvent::Timeout);
            held.conn.stream().into_iter().for_each(http2::Stream::on_timeout);
            held.report(false);
            return Failed::Unanswered(timed_out(expired), (expired == Expired::Attempt).then_some(Failure::Reset));
        }
        ExchangeError::Truncated(error) => {
            tracing::debug!(cluster, %error, "the response of an endpoint has ended early");
            stats.happened(UpstreamEvent::Reset);
            outcome.flags = Flags::UPSTREAM_REMOTE_RESET;
            held.report(false);
            return Failed::Finally;
        }
        ExchangeError::ClientGone(error) => {
            tracing::debug!(cluster, %error, "a client is gone, or has sent an invalid body");
            outcome.flags = Flags::DOWNSTREAM_CONNECTION_TERMINATION;
            return Failed::Finally;
        }
        ExchangeError::Dropped { .. } | ExchangeError::Overtaken => return Failed::Response,
    };
    held.report(false);
    Failed::Unanswered(Box::new(reply), Some(failure))
}

/// The reply to a request above the limit of all instances together.
fn limited() -> Box<LocalReply> {
    let headers = b"x-envoy-ratelimited: true\r\nretry-after: 1\r\n".to_vec();
    let (flags, details) = (Flags::RATE_LIMITED, "request_rate_limited");
    Box::new(LocalReply { flags, details, headers, ..LocalReply::new(429, "") })
}

/// The reply to a request whose response has not come in time.
fn timed_out(expired: Expired) -> Box<LocalReply> {
    let (text, flags, details) = match expired {
        Expired::Response => ("upstream request timeout", Flags::UPSTREAM_REQUEST_TIMEOUT, "response_timeout"),
        Expired::Attempt => ("upstream request timeout", Flags::UPSTREAM_REQUEST_TIMEOUT, "upstream_per_try_timeout"),
        Expired::Idle => ("stream timeout", Flags::STREAM_IDLE_TIMEOUT, "stream_idle_timeout"),
        Expired::Call | Expired::Caller => {
            ("downstream duration timeout", Flags::DURATION_TIMEOUT, "max_duration_timeout")
        }
    };
    let grpc_status = matches!(expired, Expired::Call | Expired::Caller).then_some(DEADLINE_EXCEEDED);
    Box::new(LocalReply { flags, details, grpc_status, ..LocalReply::new(504, text) })
}

/// Waits for a future, but not beyond a deadline. The error is the limit that has set the deadline.
async fn before<T>(deadline: Option<(Instant, Expired)>, future: impl Future<Output = T>) -> Result<T, Expired> {
    match deadline {
        Some((until, expired)) => timeout_at(until, future).await.map_err(|_| expired),
        None => Ok(future.await),
    }
}

fn refused(untaken: &PoolError, cluster: &str) -> Box<LocalReply> {
    let (text, flags, details) = match untaken {
        PoolError::NoneHealthy => ("no healthy upstream".to_owned(), Flags::NO_HEALTHY_UPSTREAM, "no_healthy_upstream"),
        PoolError::Overflow => {
            let details = "upstream_reset_before_response_started{overflow}";
            (disconnected("overflow"), Flags::UPSTREAM_OVERFLOW, details)
        }
        PoolError::Failed(why) => {
            tracing::debug!(cluster, "no endpoint accepts a connection: {why}");
            let details = "upstream_reset_before_response_started{remote_connection_failure}";
            (disconnected("remote connection failure"), Flags::UPSTREAM_CONNECTION_FAILURE, details)
        }
    };
    Box::new(LocalReply { flags, details, ..LocalReply::new(503, &text) })
}

/// Waits for `taking`; `None`: the client has closed its own connection meanwhile, and may retry elsewhere.
pub(super) async fn unless_gone<T>(client: &mut Conn, mut taking: impl Future<Output = T> + Unpin) -> Option<T> {
    std::future::poll_fn(|cx| match client.poll_gone(cx) {
        Poll::Ready(_) => Poll::Ready(None),
        Poll::Pending => Pin::new(&mut taking).poll(cx).map(Some),
    })
    .await
}

/// Waits as long as an injected fault demands; `None`: the client has closed its connection meanwhile.
pub(super) async fn delayed(client: &mut Conn, delay: Duration) -> Option<()> {
    match delay.is_zero() {
        true => Some(()),
        false => unless_gone(client, Box::pin(sleep(delay))).await,
    }
}

/// The text of Envoy's error response when an endpoint gives no response. People search for this text.
fn disconnected(why: &str) -> String {
    format!("upstream connect error or disconnect/reset before headers. reset reason: {why}")
}

/// Whether a request that got no response can be sent again at once, also without a retry policy: the endpoint had
/// closed the idle connection before the request came, or has not processed the request.
fn may_repeat(request: &ForwardRequest, held: &PooledConn, error: &io::Error) -> bool {
    let is_unseen = error.kind() == io::ErrorKind::ConnectionRefused;
    request.body.0.is_done() && (is_unseen || (held.is_used && request.may_repeat))
}
