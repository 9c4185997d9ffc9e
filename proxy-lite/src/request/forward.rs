//! Leads a routed request through the phases from `authorize` to `record`, with as many attempts as `retry` allows.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use tokio::time::Instant;

use super::admit::Caller;
use super::exchange::{ExchangeError, exchange};
use super::failure::Failure;
use super::record::{Outcome, Record, Upstream, protocol};
use super::reply::LocalReply;
use super::retry::{Retry, Unanswered};
use super::route_state::{Hooks, RouteState};
use super::serve::After;
use crate::access_log::{Entry, Flags};
use crate::conn::{Conn, HalfClose, tunnel};
use crate::http1::body::{Body, Framing};
use crate::http1::head::{Head, set};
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
    pub(super) may_repeat: bool,
    /// The host of the request becomes the host name of its endpoint, if that has one.
    pub(super) takes_endpoint_host: bool,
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

/// Forwards an HTTP request to an endpoint, and its response to the client.
pub(super) async fn forward(
    client: &mut Conn,
    mut request: Box<ForwardRequest>,
    caller: &Caller,
    current: &ListenerHandle,
    pools: &Rc<Pools>,
) -> After {
    client.consume(request.length);
    let _memory = client.client().map(|client| client.charge(request.head.capacity()));
    let mut outcome = Outcome::default();
    let mut state = request.state.take();
    let mut forwarding = Forwarding {
        client,
        request: &mut request,
        state: state.as_deref_mut(),
        caller,
        current,
        pools,
        outcome: &mut outcome,
        unprocessed: 0,
    };
    let after = match forwarding.run().await {
        Ok(after) => after,
        Err(failure) => {
            let is_framed = matches!(failure, Failure::Truncated { is_framed: true, .. });
            match forwarding.fail(failure) {
                Some(reply) => reply.send(client, request.info.keeps_alive && request.body.0.is_done()).await,
                None if is_framed => After::Ends,
                None => After::Breaks,
            }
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
pub(super) struct Forwarding<'a> {
    pub(super) client: &'a mut Conn,
    pub(super) request: &'a mut ForwardRequest,
    pub(super) state: Option<&'a mut RouteState>,
    pub(super) caller: &'a Caller,
    current: &'a ListenerHandle,
    pub(super) pools: &'a Rc<Pools>,
    pub(super) outcome: &'a mut Outcome,
    /// The number of attempts that an endpoint has not processed.
    unprocessed: u32,
}

impl Forwarding<'_> {
    /// Sends the request until the client has the response of an endpoint.
    async fn run(&mut self) -> Result<After, Failure> {
        if self.state.is_some() {
            self.authorize().await?;
            self.limit().await?;
            self.prepare().await?;
        }
        let first = if self.request.info.websocket.is_some() { Want::Upgrade } else { Want::Any };
        let mut want = first;
        loop {
            if self.state.as_ref().is_none_or(|state| state.resumed.is_none()) {
                self.outcome.attempts += 1;
                self.select_member();
            }
            let retry = match self.attempt(want).await {
                Ok(after) => return Ok(after),
                Err(unanswered) => self.retry(unanswered)?,
            };
            want = if retry == Retry::OnNewConnection && first == Want::Any { Want::Fresh } else { first };
            if retry == Retry::AfterPause {
                self.pause().await?;
            }
        }
    }

    /// Records a failure as the result of the request, and returns its reply with the header changes of the route.
    fn fail(&mut self, failure: Failure) -> Option<Box<LocalReply>> {
        let Self { request, state, caller, outcome, .. } = self;
        if !failure.has_reply() {
            outcome.flags = failure.flags();
            return None;
        }
        let mut reply =
            Box::new(LocalReply { is_head: request.info.is_head, is_grpc: request.is_grpc, ..failure.reply() });
        let sent = Head(&request.head);
        let entry = request.entry(caller, outcome.upstream.as_deref());
        let entry = Entry { request: Some(&sent), ..entry };
        reply.headers.extend(state.iter().flat_map(|state| state.changes.reply_headers(&entry)));
        request.target.stats.answered(reply.status);
        outcome.set_reply(&reply);
        Some(reply)
    }

    /// Selects the member of an aggregate cluster for the next attempt: the former one may have no healthy endpoint left.
    fn select_member(&mut self) {
        let Some(aggregate) = self.state.as_ref().and_then(|state| state.aggregate.as_ref()) else { return };
        let member = aggregate.member();
        let former = &self.request.target;
        // The request was prepared for the protocol of the former member.
        if !Arc::ptr_eq(member, former) && member.speaks() == former.speaks() {
            self.request.record.set_target(member);
            self.request.target = Arc::clone(member);
        }
    }

    /// Sends the request to one endpoint: the phases `connect` and `exchange`.
    async fn attempt(&mut self, want: Want) -> Result<After, Unanswered> {
        let resumed = self.state.as_mut().and_then(|state| state.resumed.take());
        let is_sent = resumed.is_some();
        let mut held = match resumed {
            Some(held) => held,
            None => self.connect(want).await.map_err(Unanswered::Failed)?,
        };
        let Self { client, request, state, caller, outcome, .. } = self;
        let Ok(_socket) = client.admit_endpoint(&held.conn) else {
            if !is_sent {
                held.give_back();
            }
            return Err(Unanswered::Failed(Failure::Overflow));
        };
        if request.takes_endpoint_host
            && let Some(host) = held.host()
        {
            set(&mut request.head, "host", host.as_bytes());
            request.record.update_request(&request.head);
        }
        let request: &ForwardRequest = request;
        if !held.conn.accepts_head(&request.head) {
            return Err(Unanswered::Failed(Failure::HeadTooLarge));
        }
        if request.record.is_logged() || state.is_some() {
            outcome.upstream = Some(Box::new(request.record.upstream(&held)));
        }
        let timeouts = state.as_mut().map_or(request.timeouts, |state| state.begin(held.address(), request.timeouts));
        let hooks = state.as_mut().map(|state| Hooks { state, request, caller, upstream: outcome.upstream.as_deref() });
        let mut body = request.body.clone();
        if is_sent {
            body.0 = Body::Done;
        } else if request.info.websocket.is_some() {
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
            Err(error) => {
                // As in Envoy, a response counts by its status once the client has its head.
                if let Some((status, _)) = client.interrupted {
                    stats.answered(status);
                    if matches!(error, ExchangeError::ClientGone(_)) {
                        held.report_status(status);
                    }
                }
                return Err(self.unanswered(error, held, begun, !is_sent && want == Want::Any));
            }
        };
        let status = done.status;
        let endpoint_stays = done.endpoint_stays;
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
            return Ok(Box::pin(self.upgraded(held)).await);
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
    async fn upgraded(&mut self, mut held: PooledConn) -> After {
        let unobserved = &mut ();
        let ended = tokio::select! {
            ended = tunnel(self.client, &mut held.conn, self.request.timeouts.idle, HalfClose::Ends, unobserved) => ended,
            () = self.caller.until_denied(self.current) => Ok(()),
        };
        if ended.is_ok() {
            return After::Ends;
        }
        held.reset();
        After::Breaks
    }

    /// Counts an exchange without a complete response, and keeps its connection if that is still of use. `may_be_stale`:
    /// the request may have been written to an idle connection.
    fn unanswered(&mut self, error: ExchangeError, held: PooledConn, begun: Instant, may_be_stale: bool) -> Unanswered {
        let Self { client, request, state, .. } = self;
        let stats = &request.target.stats;
        let cluster = &request.target.cluster.name;
        let failure = match error {
            ExchangeError::Dropped { status, endpoint_stays } => {
                stats.dropped();
                held.report_status(status);
                if endpoint_stays {
                    held.give_back();
                }
                return Unanswered::Dropped;
            }
            ExchangeError::Overtaken => {
                if let Some(state) = state {
                    state.waiting.push(held);
                }
                return Unanswered::Hedged;
            }
            ExchangeError::TimedOut(Expired::Attempt) if state.as_ref().is_some_and(|state| state.hedges()) => {
                Failure::EndpointTimedOut(Expired::Attempt).count(stats, &held);
                if let Some(state) = state {
                    state.hedge(held, client, &request.target);
                }
                return Unanswered::Hedged;
            }
            ExchangeError::TimedOut(expired) => {
                if expired != Expired::Upload {
                    held.abandoned_after(clock::now() - begun);
                }
                if matches!(expired, Expired::Caller | Expired::Upload) {
                    Failure::TimedOut(expired)
                } else {
                    if let Some(stream) = held.conn.stream() {
                        stream.on_timeout();
                    }
                    Failure::EndpointTimedOut(expired)
                }
            }
            ExchangeError::Unprocessed if self.unprocessed < UNPROCESSED_MAX => {
                self.unprocessed += 1;
                return Unanswered::Stale;
            }
            ExchangeError::Unprocessed => Failure::Refused,
            // The endpoint may have closed the idle connection before the request came.
            ExchangeError::NoResponse(_) if may_be_stale && held.is_used && request.may_repeat => {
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
            ExchangeError::InvalidBody(wrong) => Failure::InvalidRequest(wrong),
            ExchangeError::Abandoned(waited) => {
                held.abandoned_after(waited);
                Failure::ClientGone
            }
            ExchangeError::Truncated { cause, is_framed } => {
                tracing::debug!(cluster, ?cause, "the response of an endpoint has ended early");
                Failure::Truncated { is_framed, expired: cause.ok() }
            }
            ExchangeError::ClientGone(error) => {
                tracing::debug!(cluster, %error, "a client is gone, or has sent an invalid body");
                Failure::ClientGone
            }
        };
        failure.count(stats, &held);
        Unanswered::Failed(failure)
    }
}
