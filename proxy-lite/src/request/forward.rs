//! Leads a routed request through the phases from `authorize` to `record`, with as many attempts as `retry` allows.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use tokio::time::Instant;
use weft_resilience::{Outcome, equivalent_status};

use super::admit::Caller;
use super::divert::{Diversions, Watch};
use super::exchange::{ExchangeError, exchange};
use super::failure::Failure;
use super::record::{Record, RequestSummary, Upstream, protocol};
use super::reply::LocalReply;
use super::retry::{Retry, Unanswered};
use super::route_state::{Hooks, RouteState};
use super::serve::After;
use crate::access_log::{Entry, Flags};
use crate::conn::{Conn, HalfClose, tunnel};
use crate::gate::Admitted;
use crate::http1::body::{Body, Framing};
use crate::http1::head::{Head, set};
use crate::http1::request::line;
use crate::http1::response::RequestInfo;
use crate::listener::ListenerHandle;
use crate::routes::{Expired, Timeouts};
use crate::stats::UpstreamEvent;
use crate::upstream::{PooledConn, Pools, Target, Want};
use crate::{buffer, clock};

/// How often a request is sent again because an endpoint has not processed it. That needs no retry policy.
const UNPROCESSED_MAX: u32 = 2;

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
    /// Whether the request is sent again if an idle connection turns out to be closed.
    pub(super) may_repeat: bool,
    /// Whether it goes to another instance if the first one fails or hangs, although the route has no retry policy.
    pub(super) is_repeatable: bool,
    /// Whether the route leads to more than one endpoint.
    pub(super) has_alternatives: bool,
    /// The aggregate cluster of the route, which selects a member for each attempt; `None`: the cluster is a plain one.
    pub(super) aggregate: Option<Arc<Target>>,
    /// The host of the request becomes the host name of its endpoint, if that has one.
    pub(super) takes_endpoint_host: bool,
    pub(super) target: Arc<Target>,
    pub(super) timeouts: Timeouts,
    /// `None`: the route only forwards its requests to a cluster, as most routes do.
    pub(super) state: Option<Box<RouteState>>,
}

impl ForwardRequest {
    #[inline]
    pub(super) fn has_body(&self) -> bool {
        let (body, _) = &self.body;
        !body.is_done()
    }

    /// The cluster of the route.
    pub(super) fn cluster(&self) -> &Arc<Target> {
        self.aggregate.as_ref().unwrap_or(&self.target)
    }

    pub(super) const fn expects_grpc_status(&self) -> bool {
        self.is_grpc || self.info.grpc_web.is_some()
    }

    /// Whether a gRPC call whose response has begun ends at its caller's deadline. The caller may cancel just before it.
    fn has_missed_deadline(&self, error: &ExchangeError, begun: Instant) -> bool {
        let Some((deadline, Expired::Caller)) = self.info.deadline else { return false };
        let is_ended_by_caller =
            matches!(error, ExchangeError::ClientGone(_) | ExchangeError::Truncated { cause: Ok(Expired::Caller), .. });
        is_ended_by_caller && clock::now() + (clock::now() - begun) / 10 >= deadline
    }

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

/// Forwards an HTTP request to an endpoint and its response to the client, or sends an error reply. Records the result,
/// and returns what is to happen to the client's connection.
pub(super) async fn forward(
    client: &mut Conn,
    mut request: Box<ForwardRequest>,
    caller: &Caller,
    current: &ListenerHandle,
    pools: &Rc<Pools>,
) -> After {
    client.consume(request.length);
    let _memory = client.client().map(|client| client.charge(request.head.capacity()));

    let mut summary = RequestSummary::default();
    let state = request.state.take();
    let mut forwarding = Forwarding {
        client,
        request: &mut request,
        state,
        caller,
        current,
        pools,
        summary: &mut summary,
        unprocessed: 0,
        diversions: Diversions::default(),
        admitted: None,
    };
    let after = match forwarding.run().await {
        Ok(after) => after,
        Err(failure) => {
            let is_framed = matches!(failure, Failure::Truncated { is_framed: true, .. });
            match forwarding.fail(failure) {
                // An unread body would be taken for the next request, so it ends the connection.
                Some(reply) => {
                    let stays = forwarding.request.info.keeps_alive && !forwarding.request.has_body();
                    reply.send(forwarding.client, stays).await
                }
                // The framing shows the client that the response is incomplete. Without it, only a reset does.
                None if is_framed => After::Ends,
                None => After::Breaks,
            }
        }
    };

    let of_retries = forwarding.state.map_or(Flags::NONE, |state| state.flags());
    summary.flags = summary.flags | of_retries;
    let ForwardRequest { record, head, .. } = *request;
    record.end(client, caller, &summary);

    buffer::put_back(head);
    if let Some(done) = summary.done {
        buffer::put_back(done.head);
    }
    after
}

/// A request that is being forwarded.
pub(super) struct Forwarding<'a> {
    pub(super) client: &'a mut Conn,
    pub(super) request: &'a mut ForwardRequest,
    pub(super) state: Option<Box<RouteState>>,
    pub(super) caller: &'a Caller,
    current: &'a ListenerHandle,
    pub(super) pools: &'a Rc<Pools>,
    pub(super) summary: &'a mut RequestSummary,
    /// The number of attempts that an endpoint has not processed.
    unprocessed: u32,
    pub(super) diversions: Diversions,
    /// The result of the phase `hold`, until the response begins.
    pub(super) admitted: Option<Box<Admitted>>,
}

impl Forwarding<'_> {
    /// Asks the authorization services and the shared rate limit, either of which can refuse the request. Then sends
    /// the request until the client has a response or no retry is left.
    async fn run(&mut self) -> Result<After, Failure> {
        if self.state.is_some() {
            self.authorize().await?;
            self.limit().await?;
            self.prepare().await?;
        }

        if let Some(gate) = self.request.target.gate()
            && !gate.is_bypassed()
        {
            Box::pin(self.hold(Arc::clone(gate))).await?;
        }

        let first = if self.request.info.websocket.is_some() { Want::Upgrade } else { Want::Any };
        let mut want = first;
        loop {
            // Resuming a hedged attempt is not a new attempt. A new one may fail over within an aggregate cluster.
            if self.state.as_ref().is_none_or(|state| state.resumed.is_none()) {
                self.summary.attempts += 1;
                self.select_member();
            }

            let retry = match self.attempt(want).await {
                Ok(after) => return Ok(after),
                Err(unanswered) => self.retry(unanswered)?,
            };
            want = if retry == Retry::OnNewConnection && first == Want::Any { Want::Fresh } else { first };
            if retry == Retry::AfterPause {
                // An instance that was down may be back after the pause.
                self.diversions.avoided.clear();
                self.pause().await?;
            }
        }
    }

    /// Records a failure as the result of the request, and returns its reply with the header changes of the route.
    fn fail(&mut self, failure: Failure) -> Option<Box<LocalReply>> {
        if self.summary.attempts > 1 {
            self.charge_retries();
        }
        let Self { client, request, state, caller, summary, admitted, diversions, .. } = self;
        let target = &request.target;
        match (admitted.take(), target.gate()) {
            (Some(admitted), _) if failure.is_undelivered() || matches!(failure, Failure::Reset) => admitted.excuse(),
            (None, Some(gate)) => gate.note_bypassed(request.record.elapsed()),
            (Some(_) | None, _) => {}
        }

        if !failure.has_reply() {
            let has_waited = client.interrupted.is_none() && summary.attempts > 0;
            if has_waited && target.balance.is_long_wait(request.record.elapsed()) {
                target.stats.happened(UpstreamEvent::Abandoned);
            }
            summary.flags = failure.flags();
            return None;
        }

        let mut reply =
            Box::new(LocalReply { is_head: request.info.is_head, is_grpc: request.is_grpc, ..failure.reply() });
        let sent = Head(&request.head);
        let entry = request.entry(caller, summary.upstream.as_deref());
        let entry = Entry { request: Some(&sent), ..entry };
        if let Some(changes) = state.as_ref().and_then(|state| state.changes.as_ref()) {
            reply.headers.extend(changes.reply_headers(&entry));
        }
        if target.cluster.resilience.is_inbound
            && !diversions.may_be_delivered
            && let Some(header) = failure.mark()
        {
            line(&mut reply.headers, header, target.cluster.resilience.mark.as_bytes());
        }

        request.target.stats.answered(reply.status);
        summary.set_reply(&reply);
        Some(reply)
    }

    /// Selects the member of an aggregate cluster for the next attempt: the former one may have no healthy endpoint left.
    fn select_member(&mut self) {
        let member = match (self.diversions.next.take(), &self.request.aggregate) {
            (Some(diverted), _) => diverted,
            (None, Some(aggregate)) if self.state.is_some() && self.diversions.avoided.is_empty() => {
                Arc::clone(aggregate.member())
            }
            (None, _) => return,
        };
        let former = &self.request.target;
        // The request was prepared for the protocol of the former member.
        if !Arc::ptr_eq(&member, former) && member.speaks() == former.speaks() {
            self.request.record.set_target(&member);
            self.request.target = member;
        }
    }

    /// Makes one attempt: gets a connection to an endpoint, sends the request, and forwards the response to the client.
    /// Then updates the statistics, and returns the connection to its pool if it can be reused.
    ///
    /// After status 101, this only returns when the WebSocket ends.
    async fn attempt(&mut self, want: Want) -> Result<After, Unanswered> {
        // A hedged request may resume an earlier attempt, whose endpoint already has the request.
        let resumed = self.state.as_mut().and_then(|state| state.resumed.take());
        let is_sent = resumed.is_some();
        let mut pooled = match resumed {
            Some(pooled) => pooled,
            None => self.connect(want).await.map_err(Unanswered::Failed)?,
        };

        // At a gateway, a socket that serves a single HTTP/2 stream of the client counts against the client's limits.
        let Self { client, request, state, caller, summary, pools, diversions, admitted, .. } = self;
        let Ok(_socket) = client.admit_endpoint(&pooled.conn) else {
            if !is_sent {
                pooled.give_back();
            }
            return Err(Unanswered::Failed(Failure::Overflow));
        };

        if request.takes_endpoint_host
            && let Some(host) = pooled.host()
        {
            set(&mut request.head, "host", host.as_bytes());
            request.record.update_request(&request.head);
        }
        // Behind a TCP listener, the application itself writes all headers.
        request.info.mark = if request.target.is_detected { None } else { request.target.cluster.expected_mark() };
        let request: &ForwardRequest = request;
        if !pooled.conn.accepts_head(&request.head) {
            return Err(Unanswered::Failed(Failure::HeadTooLarge));
        }

        if request.record.is_logged() || state.is_some() {
            summary.upstream = Some(Box::new(request.record.upstream(&pooled)));
        }
        let timeouts = state.as_mut().map_or(request.timeouts, |state| state.begin(pooled.address(), request.timeouts));
        let hooks = state.as_mut().map(|state| Hooks { state, request, caller, upstream: summary.upstream.as_deref() });

        let mut body = request.body.clone();
        if is_sent {
            body.0 = Body::Done;
        } else if request.info.websocket.is_some() {
            pooled.conn.write_upgrade(&request.head);
        } else {
            pooled.conn.write_head(&request.head, body.0.is_done());
        }

        let is_between_streams = client.stream().is_some() && pooled.conn.stream().is_some();
        if is_between_streams {
            pooled.conn.answer_deadline = pools.deadlines.take();
        }
        let begun = clock::now();
        let watch =
            Watch { attempt: &pooled.in_flight.attempt, request, diversions, admitted, begun, is_uploading: false };
        let exchanged = exchange(client, &mut pooled.conn, body, request.info, timeouts, hooks, Some(watch)).await;
        if is_between_streams {
            pools.deadlines.put_back(std::mem::take(&mut pooled.conn.answer_deadline));
        }

        let stats = &request.target.stats;
        stats.received(std::mem::take(&mut pooled.conn.received));
        stats.sent(std::mem::take(&mut pooled.conn.sent));

        let done = match exchanged {
            Ok(done) => done,
            Err(error) => {
                // As in Envoy, a response counts by its status once the client has its head.
                if let Some((status, bytes)) = client.interrupted {
                    stats.answered(status);
                    if bytes == 0 && request.has_missed_deadline(&error, begun) {
                        stats.happened(UpstreamEvent::GrpcFailure);
                        pooled.attempt().count(Outcome::Failed);
                    } else if matches!(error, ExchangeError::ClientGone(_)) {
                        pooled.attempt().end_with_status(status);
                    }
                }
                let may_be_stale = !is_sent && want == Want::Any;
                let unanswered = self.unanswered(error, pooled, begun, may_be_stale);
                // The timeout of the route includes all attempts. A kept body has the deadline for that, and the time of an
                // upload does not count.
                if !self.request.has_body() && self.state.as_ref().is_none_or(|state| state.replay.is_none()) {
                    self.request.timeouts.spend(clock::now() - begun);
                }
                return Err(unanswered);
            }
        };

        let endpoint_stays = done.endpoint_stays;
        stats.answered(done.status);
        stats.took(done.status, clock::now() - begun);
        let grpc_status = if request.expects_grpc_status() { done.grpc_status() } else { None };
        if grpc_status.is_some_and(|status| status != 0) {
            stats.happened(UpstreamEvent::GrpcFailure);
        }

        let status = equivalent_status(done.status, grpc_status);
        end_attempt(&pooled, status, done.marked);
        // Record the latency for load balancing.
        if status < 500 && !is_sent {
            pooled.answered_after(done.waited);
        }

        let after = if done.client_stays { After::Stays } else { After::Ends };
        summary.done(done);
        if status == 101 {
            // The future that serves an upgraded connection is in a box, because it is large and rarely needed.
            return Ok(Box::pin(self.upgraded(pooled)).await);
        }

        if summary.attempts > 1 && status < 500 {
            stats.happened(UpstreamEvent::RetrySuccess);
        } else if summary.attempts > 1 {
            self.charge_retries();
        }
        if endpoint_stays {
            pooled.give_back();
        }
        Ok(after)
    }

    /// Forwards the bytes of an upgraded connection until it ends or is idle for too long, or the RBAC rules deny the client.
    async fn upgraded(&mut self, mut pooled: PooledConn) -> After {
        let idle = self.request.timeouts.idle;
        let unobserved = &mut ();
        let ended = tokio::select! {
            ended = tunnel(self.client, &mut pooled.conn, idle, HalfClose::Ends, unobserved) => ended,
            () = self.caller.until_denied(self.current) => Ok(()),
        };
        if ended.is_ok() {
            return After::Ends;
        }
        pooled.reset();
        After::Breaks
    }

    /// Classifies a failed exchange for the phase `retry`, and counts it. The connection is closed, unless it can return
    /// to its pool or a hedged request still waits on it. `may_be_stale` is set if the request may have been written to
    /// an idle connection.
    fn unanswered(
        &mut self,
        error: ExchangeError,
        pooled: PooledConn,
        begun: Instant,
        may_be_stale: bool,
    ) -> Unanswered {
        let Self { client, request, state, diversions, .. } = self;
        let stats = &request.target.stats;
        let cluster = &request.target.cluster.name;

        let failure = match error {
            // It is already decided that the request is sent again.
            ExchangeError::Dropped { status, marked, endpoint_stays } => {
                stats.dropped();
                end_attempt(&pooled, status, marked);
                if endpoint_stays {
                    pooled.give_back();
                }
                return Unanswered::Dropped;
            }

            // Hedging: this attempt stays open beside another one.
            ExchangeError::Hangs => {
                let state = state.get_or_insert_default();
                state.attempt_timeout =
                    request.timeouts.attempt.map(|limit| limit.saturating_sub(clock::now() - begun));
                state.waiting.push(pooled);
                return Unanswered::Hedged;
            }
            ExchangeError::Overtaken => {
                if let Some(state) = state {
                    state.waiting.push(pooled);
                }
                return Unanswered::Hedged;
            }
            ExchangeError::TimedOut(Expired::Attempt) if state.as_ref().is_some_and(|state| state.hedges()) => {
                Failure::EndpointTimedOut(Expired::Attempt).count(stats, &pooled);
                if let Some(state) = state {
                    state.hedge(pooled, client, &request.target);
                }
                return Unanswered::Hedged;
            }

            ExchangeError::TimedOut(expired) => {
                if expired == Expired::Upload {
                    pooled.attempt().excuse();
                } else {
                    pooled.abandoned_after(clock::now() - begun);
                }
                // A slow upload and a deadline that the client has chosen are not the endpoint's fault.
                if matches!(expired, Expired::Caller | Expired::Upload) {
                    Failure::TimedOut(expired)
                } else {
                    if let Some(stream) = pooled.conn.stream() {
                        stream.on_timeout();
                    }
                    Failure::EndpointTimedOut(expired)
                }
            }

            // A request that the endpoint has not processed is safe to send again, even without a retry policy.
            ExchangeError::Unprocessed if self.unprocessed < UNPROCESSED_MAX => {
                self.unprocessed += 1;
                return Unanswered::Stale;
            }
            ExchangeError::Unprocessed => Failure::Refused,
            // The endpoint may have closed the idle connection before the request came.
            ExchangeError::NoResponse(_) if may_be_stale && pooled.is_used && request.may_repeat => {
                diversions.may_be_delivered = true;
                return Unanswered::Stale;
            }

            ExchangeError::NoResponse(error) if error.kind() == io::ErrorKind::FileTooLarge => {
                Failure::ResponseTooLarge
            }
            ExchangeError::NoResponse(error) => {
                tracing::debug!(cluster, %error, "an endpoint has closed the connection without a response");
                if error.kind() == io::ErrorKind::ConnectionRefused { Failure::Refused } else { Failure::Reset }
            }
            ExchangeError::InvalidResponse(wrong) => {
                tracing::debug!(cluster, "the response of an endpoint is invalid: {wrong}");
                Failure::InvalidResponse
            }
            ExchangeError::BodyTooLarge => Failure::BodyTooLarge,
            ExchangeError::InvalidBody(wrong) => Failure::InvalidRequest(wrong),
            ExchangeError::Abandoned(waited) => {
                pooled.abandoned_after(waited);
                Failure::ClientGone
            }
            ExchangeError::Truncated { cause, is_framed } => {
                tracing::debug!(cluster, ?cause, "the response of an endpoint has ended early");
                Failure::Truncated { is_framed, expired: cause.ok() }
            }
            ExchangeError::ClientGone(error) => {
                tracing::debug!(cluster, %error, "a client is gone, or has sent an invalid body");
                pooled.attempt().excuse();
                Failure::ClientGone
            }
        };

        failure.count(stats, &pooled);
        if matches!(failure, Failure::Reset) {
            diversions.repeat(request, pooled.address());
        }
        Unanswered::Failed(failure)
    }
}

/// Records the outcome of an attempt with a response: the one that the called sidecar has marked, or that of the status.
#[inline]
fn end_attempt(pooled: &PooledConn, status: u16, marked: Option<Outcome>) {
    match marked {
        Some(outcome) => pooled.attempt().end(outcome),
        None => pooled.attempt().end_with_status(status),
    }
}
