//! The phase `exchange`: one request and its response, between the connections of a client and an endpoint. Both bodies
//! are forwarded at the same time, and none is read faster than it is written.

use std::io;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::Instant;
use weft_resilience::Outcome;

use super::body_rate::BodyRate;
use super::divert::Watch;
use super::grpc_bridge;
use super::replay::Replay;
use super::route_state::Hooks;
use super::transfer::{Side, Transfer};
use crate::buffer;
use crate::clock;
use crate::conn::Conn;
use crate::http1::ParseError;
use crate::http1::body::{Body, Framing, Source};
use crate::http1::grpc_web::{self, Translation};
use crate::http1::head::value;
use crate::http1::response::{self, RequestInfo, Response};
use crate::routes::{Expired, Timeouts};

/// The total length of the interim responses that are forwarded for a request. Flow control does not limit them.
const INTERIM_MAX: usize = 64 << 10;

/// How long a client that expects `100 Continue` waits for the endpoint's. Some endpoints never send one, and others refuse
/// the request at once, which saves the upload.
const CONTINUE_AFTER: Duration = Duration::from_millis(250);

/// The part of a request that Envoy buffers for an endpoint that does not read. The timeouts of the response begin once a
/// request has arrived, so they also apply here while no more than that waits for the endpoint.
const ENVOY_BUFFER: u64 = 1 << 20;

/// The result of an HTTP request whose whole response was forwarded to the client.
pub(crate) struct Done {
    pub(crate) status: u16,
    /// See [`Response::marked`].
    pub(crate) marked: Option<Outcome>,
    /// The head of the response, and its trailers as lines.
    pub(crate) head: Vec<u8>,
    pub(crate) trailers: Option<Vec<u8>>,
    /// The status that the client has received. It differs from `status` if a gRPC call over HTTP/1.1 has failed.
    pub(crate) status_sent: u16,
    /// The time from the end of the request to the beginning of the response.
    pub(crate) waited: Duration,
    /// When the last byte of the request was received from the client, and when it was sent to the endpoint; `None`: the
    /// response came earlier.
    pub(crate) received: Option<Instant>,
    pub(crate) sent: Option<Instant>,
    /// When the response began.
    pub(crate) begun: Instant,
    /// The length of the request's body, and of the response's body.
    pub(crate) request_bytes: u64,
    pub(crate) answer_bytes: u64,
    /// Whether the connections of the client and of the endpoint can be reused.
    pub(crate) client_stays: bool,
    pub(crate) endpoint_stays: bool,
}

impl Done {
    /// The status of a gRPC call, which is in the trailers, or in the head of a response without a body.
    pub(super) fn grpc_status(&self) -> Option<u32> {
        [self.trailers.as_deref(), Some(&self.head)].into_iter().flatten().find_map(grpc_status_in)
    }
}

/// The gRPC status in a head or in trailers. One that is no number counts as `UNKNOWN`.
pub(super) fn grpc_status_in(lines: &[u8]) -> Option<u32> {
    const UNKNOWN: u32 = 2;
    let text = str::from_utf8(value(lines, "grpc-status")?).unwrap_or_default();
    Some(text.parse().unwrap_or(UNKNOWN))
}

/// Why the client got no complete response to its request.
#[derive(Debug)]
pub(crate) enum ExchangeError {
    /// The endpoint closed the connection before it responded.
    NoResponse(io::Error),
    /// The endpoint has not processed the request, whose body is in the client's input again.
    Unprocessed,
    /// The endpoint sent an invalid response, of which the client has received nothing.
    InvalidResponse(ParseError),
    TimedOut(Expired),
    /// Another attempt has a response, with which the request goes on.
    Overtaken,
    /// The endpoint seems to hang, so the request also goes to another one.
    Hangs,
    /// The request is sent again after this response, of which the client has received nothing.
    Dropped {
        /// The [equivalent status](weft_resilience::equivalent_status).
        status: u16,
        marked: Option<Outcome>,
        /// Whether the connection to the endpoint can be reused.
        endpoint_stays: bool,
    },
    /// The client is gone, or has sent an invalid body. Its connection has to be closed.
    ClientGone(io::Error),
    /// The client is gone after it has waited so long for the beginning of the response.
    Abandoned(Duration),
    /// The body of the request is invalid, and the client has received no response.
    InvalidBody(ParseError),
    /// The body of the request exceeds the limit of its route.
    BodyTooLarge,
    /// The response ended early, after a part of it was sent to the client, which has to see that the rest is missing.
    Truncated {
        /// The timeout that has ended the response, or the failure of the endpoint.
        cause: Result<Expired, io::Error>,
        /// The length or the chunks of the response show that a part is missing, also without a reset.
        is_framed: bool,
    },
}

impl ExchangeError {
    /// What this error means once the client has a part of the response, and so cannot get an error response.
    fn after_response_began(self, is_framed: bool) -> Self {
        match self {
            Self::TimedOut(expired) => Self::Truncated { cause: Ok(expired), is_framed },
            Self::NoResponse(error) => Self::Truncated { cause: Err(error), is_framed },
            Self::BodyTooLarge => Self::ClientGone(io::ErrorKind::FileTooLarge.into()),
            Self::InvalidBody(error) => Self::ClientGone(io::Error::other(error)),
            Self::Unprocessed
            | Self::InvalidResponse(_)
            | Self::Overtaken
            | Self::Hangs
            | Self::Dropped { .. }
            | Self::ClientGone(_)
            | Self::Abandoned(_)
            | Self::Truncated { .. } => self,
        }
    }
}

/// The state of an HTTP request that is being forwarded.
struct Request {
    transfer: Transfer,
    /// When the last byte of the request was received, and when it was sent; `None`: a part of it is missing.
    received: Option<Instant>,
    sent: Option<Instant>,
    timeouts: Timeouts,
    deadline: Option<(Instant, Expired)>,
    /// When the request looks whether its endpoint hangs.
    review_at: Option<Instant>,
    /// The number of forwarded bytes of both bodies together.
    progress_bytes: u64,
    /// When a byte or a head was last forwarded. The idle timeout counts from here.
    progress_at: Instant,
    /// When the proxy itself asks the client for the body; `None`: the client does not wait for that.
    continues_at: Option<Instant>,
    /// The client has received `100 Continue`.
    is_continued: bool,
    /// The beginning of the body, if the route does not keep it.
    kept: Option<Box<Replay>>,
    /// `None`: the body may come at any rate.
    rate: Option<Box<BodyRate>>,
}

/// Whether the HTTP messages of a client or an endpoint come over the connection itself or on an HTTP/2 stream.
pub(super) fn source(conn: &Conn) -> Source {
    conn.stream().map_or(Source::Connection, |stream| Source::Stream { has_ended: stream.has_ended() })
}

/// Forwards the body of a request to the endpoint, and the response to the client. The caller has already written the
/// head of the request. The upload continues during all steps, because an endpoint may respond before it is complete.
///
/// `hooks` let the route keep the body for retries, and change or drop the response. In the result, `client_stays` and
/// `endpoint_stays` say which connections can carry another request.
///
/// # Errors
/// There is no complete response.
#[allow(clippy::manual_async_fn, reason = "the future of an async fn has its arguments twice")]
pub(super) fn exchange(
    client: &mut Conn,
    endpoint: &mut Conn,
    (body, framing): (Body, Framing),
    info: RequestInfo,
    timeouts: Timeouts,
    mut hooks: Option<Hooks<'_>>,
    mut watch: Option<Watch<'_>>,
) -> impl Future<Output = Result<Done, ExchangeError>> {
    async move {
        let mut request = Request::new(client, endpoint, Transfer::new(body, framing), &info, timeouts, hooks.as_mut());
        request.review_at = watch.as_ref().and_then(Watch::review_at);

        // Keep the body for another attempt, unless the route does so: the called sidecar may not deliver the request, and an
        // HTTP/2 endpoint may refuse the stream.
        if !request.transfer.body.is_done() && hooks.as_mut().and_then(Hooks::replay).is_none() {
            if info.mark.is_some() && watch.as_ref().is_some_and(|watch| watch.request.has_alternatives) {
                request.kept = Some(Box::new(Replay::for_redelivery()));
            } else if endpoint.stream().is_some() {
                request.kept = Some(Box::new(Replay::for_refusals()));
            }
        }

        // Wait for the head of the final response. Several interim responses may precede it (RFC 9110, 15.2).
        let mut interim_bytes = 0_usize;
        let (response, mut head) = loop {
            let mut head = buffer::take();
            let response = std::future::poll_fn(|cx| {
                let polled = request.poll_response_head(cx, client, endpoint, &info, &mut hooks, &mut head);
                if let Some(watch) = &mut watch {
                    watch.follow_upload(!request.transfer.body.is_done() && !endpoint.is_blocked());
                }
                polled
            });
            let response = match response.await {
                Ok(response) => response,
                Err(ExchangeError::Hangs) if !watch.as_mut().is_some_and(Watch::review) => {
                    request.review_at = watch.as_ref().and_then(Watch::review_at);
                    continue;
                }
                // If the endpoint has refused the stream, `unanswered` tries to put the body back for another attempt.
                Err(error) => return Err(request.unanswered(error, client, hooks.as_mut())),
            };
            endpoint.consume(response.length);
            request.progress_at = clock::now();
            if !client.accepts_head(&head) {
                return Err(ExchangeError::InvalidResponse("the head of the response is too large for the client"));
            }
            if response.status >= 200 || response.status == 101 {
                break (response, head);
            }

            // Forward an interim response, except to an HTTP/1.0 client, as a second `100 Continue`, or over the limit.
            let is_repeated = response.status == 100 && request.is_continued;
            request.is_continued |= response.status == 100;
            interim_bytes = interim_bytes.saturating_add(head.len());
            if !info.is_old && !is_repeated && interim_bytes <= INTERIM_MAX {
                client.write_head(&head, false);
                client.flush().await.map_err(ExchangeError::ClientGone)?;
            }
        };

        // After an error, another instance may get the request even without a retry policy.
        let mut status = response.status;
        let mut is_dropped = false;
        let uploaded = if request.transfer.carried > 0 { request.sent } else { None };
        if let Some(watch) = &mut watch {
            status = watch.responded(&response, &head, uploaded);
            let is_hedged = hooks.as_ref().is_some_and(|hooks| !hooks.state.waiting.is_empty());
            is_dropped =
                status >= 500 && request.put_back_if(client, hooks.as_mut(), || watch.diverts(&response, is_hedged));
        }

        // The response has begun: stop the `100 Continue` timer, the copy for a refused stream, and the minimum upload
        // rate.
        request.continues_at = None;
        request.kept = None;
        request.rate = None;
        request.review_at = None;

        // The route either applies its header changes to the response, or drops it in order to retry the request.
        let client_stays = info.keeps_alive && request.transfer.body.is_done() && !response.ends_by_closing;
        if is_dropped || hooks.as_mut().is_some_and(|hooks| !hooks.accept(&response, &mut head)) {
            let endpoint_stays = request.is_fully_sent() && response.keeps_alive && discard(endpoint, response.body);
            return Err(ExchangeError::Dropped { status, marked: response.marked, endpoint_stays });
        }
        request.timeouts.attempt = None;

        // Forward the head, unless it has to wait for the gRPC status in the trailers.
        let is_upgraded = response.status == 101;
        let begun = clock::now();
        let mut transfer = Transfer::new(response.body, response.framing);
        transfer.stays_open = is_upgraded;
        if let Some(encoding) = info.grpc_web {
            transfer.translation = grpc_web::translate_response(&mut head, encoding).map(Box::new);
        }
        client.is_last_message = !client_stays;
        if info.is_bridged && !transfer.body.is_done() {
            transfer.held_back = Some(head.clone());
        } else {
            client.write_head(&head, transfer.body.is_done() && !is_upgraded);
        }

        // Forward the body.
        let ended = std::future::poll_fn(|cx| {
            let is_uploading = request.sent.is_none();
            if is_uploading {
                request.poll(cx, client, endpoint, transfer.carried, hooks.as_mut())?;
            }
            let forwarded = transfer.poll(cx, endpoint, client, None);
            // A gRPC call with a deadline has waited until now.
            if (transfer.carried > 0 || matches!(forwarded, Poll::Ready(Ok(()))))
                && let Some(watch) = watch.take()
            {
                watch.attempt.answered(uploaded);
            }
            if matches!(forwarded, Poll::Ready(Ok(()))) {
                return Poll::Ready(Ok(()));
            }

            request.note_progress(transfer.carried);
            if !is_uploading {
                request.poll(cx, client, endpoint, transfer.carried, hooks.as_mut())?;
            }
            if forwarded.is_pending() {
                client.charge_with(endpoint, 0);
            }
            forwarded.map_err(|side| match side {
                Side::Reader(error) => ExchangeError::NoResponse(error),
                Side::Invalid(wrong) => ExchangeError::NoResponse(io::Error::other(wrong)),
                Side::TooLarge => ExchangeError::NoResponse(io::ErrorKind::FileTooLarge.into()),
                Side::Writer(error) => ExchangeError::ClientGone(error),
            })
        });
        let ended = ended.await;
        // After a large response, closing has to linger, even if the client has announced that it sends nothing more.
        client.has_sent_all &= transfer.carried < buffer::MUCH as u64;
        client.interrupted = None;

        if let Err(error) = ended {
            // The client has received nothing of a response that was held back, so it can still get an error response.
            if transfer.held_back.is_some() {
                client.output.clear();
                return Err(error);
            }
            client.interrupted = Some((response.status, transfer.carried));
            let is_framed = !response.ends_by_closing && client.stream().is_none();
            return Err(error.after_response_began(is_framed));
        }

        let has_bridged_call_failed = info.is_bridged && grpc_bridge::has_failed(transfer.trailers.as_deref());
        Ok(Done {
            status: response.status,
            marked: response.marked,
            head,
            status_sent: if has_bridged_call_failed { 503 } else { response.status },
            waited: request.sent.map_or(Duration::ZERO, |sent| begun.saturating_duration_since(sent)),
            trailers: transfer.trailers,
            received: request.received,
            sent: request.sent,
            begun,
            request_bytes: request.transfer.carried,
            answer_bytes: transfer.carried,
            client_stays,
            endpoint_stays: request.is_fully_sent() && response.keeps_alive,
        })
    }
}

impl Request {
    /// The state of a request whose head has just been written to the endpoint. `transfer` is its body.
    #[inline]
    fn new(
        client: &Conn,
        endpoint: &Conn,
        mut transfer: Transfer,
        info: &RequestInfo,
        timeouts: Timeouts,
        hooks: Option<&mut Hooks<'_>>,
    ) -> Self {
        let has_body = !transfer.body.is_done();
        let is_http2 = endpoint.stream().is_some();
        if is_http2 {
            if transfer.framing == Framing::FromBase64 {
                transfer.translation = Some(Box::new(Translation::Request(Vec::new())));
            }
            transfer.framing = Framing::Plain;
        }
        transfer.stays_open = info.websocket.is_some();
        if let Some(limit) = hooks.as_ref().and_then(|hooks| hooks.state.body_limit) {
            transfer.carried_max = limit;
        }

        // Gateways can demand a minimum upload rate. gRPC streams and callers from the mesh are exempt.
        let rate = if has_body && !info.may_pause { client.limits().and_then(BodyRate::new) } else { None };

        Self {
            continues_at: (info.expects_continue && has_body).then(|| clock::now() + CONTINUE_AFTER),
            is_continued: false,
            rate: rate.map(Box::new),
            kept: None,
            review_at: None,
            transfer,
            received: None,
            sent: None,
            timeouts,
            deadline: info.deadline,
            progress_bytes: 0,
            progress_at: clock::now(),
        }
    }

    /// Whether the whole request was forwarded. If not, the endpoint would take the next request for the rest of it.
    #[inline]
    fn is_fully_sent(&self) -> bool {
        self.sent.is_some() && self.transfer.body.is_done()
    }

    /// Continues the upload until the endpoint has sent a response head, which is written to `head`. Fails with
    /// `Overtaken` if an earlier attempt of a hedged request responds first.
    #[inline]
    fn poll_response_head(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut Conn,
        endpoint: &mut Conn,
        info: &RequestInfo,
        hooks: &mut Option<Hooks<'_>>,
        head: &mut Vec<u8>,
    ) -> Poll<Result<Response, ExchangeError>> {
        // Besides uploading, this fails on a timeout or if the client is gone. The 0 is the number of response body
        // bytes forwarded so far, which count as progress for the idle timeout.
        let is_uploading = self.sent.is_none();
        if is_uploading {
            self.poll(cx, client, endpoint, 0, hooks.as_mut())?;
        }

        // An early response ends an HTTP/1.1 connection: the rest of the body would be taken for the next request.
        let is_body_read = self.transfer.body.is_done();
        let keeps_alive = info.keeps_alive && (info.is_on_stream || is_body_read);
        let response = poll_head(cx, endpoint, RequestInfo { keeps_alive, ..*info }, head);
        // A response that has arrived needs no look at the timeouts and the client.
        if !is_uploading && !matches!(response, Poll::Ready(Ok(_))) {
            self.poll(cx, client, endpoint, 0, hooks.as_mut())?;
        }
        if response.is_ready() {
            return response;
        }

        // While the request waits, its buffers count against the client's memory limit.
        let kept = hooks.as_mut().and_then(Hooks::replay).or(self.kept.as_deref_mut());
        client.charge_with(endpoint, kept.map_or(0, |kept| kept.memory()));

        // Switching attempts any earlier would leave the rest of the body in the client's input.
        if is_body_read
            && let Some(hooks) = hooks
            && hooks.poll_overtaken(cx).is_ready()
        {
            return Poll::Ready(Err(ExchangeError::Overtaken));
        }
        Poll::Pending
    }

    /// The error for a request whose response has not begun.
    fn unanswered(&mut self, error: ExchangeError, client: &mut Conn, hooks: Option<&mut Hooks<'_>>) -> ExchangeError {
        match (error, self.sent) {
            (ExchangeError::NoResponse(error), _) if error.kind() == io::ErrorKind::ConnectionRefused => {
                if self.put_back_if(client, hooks, || true) {
                    ExchangeError::Unprocessed
                } else {
                    ExchangeError::NoResponse(error)
                }
            }
            (ExchangeError::ClientGone(_), Some(sent)) => {
                ExchangeError::Abandoned(clock::now().saturating_duration_since(sent))
            }
            (error, _) => error,
        }
    }

    /// Returns the body to the client's input for another attempt, if nothing of it is lost and `is_wanted` agrees.
    #[cold]
    fn put_back_if(
        &mut self,
        client: &mut Conn,
        hooks: Option<&mut Hooks<'_>>,
        is_wanted: impl FnOnce() -> bool,
    ) -> bool {
        let replay = hooks.and_then(Hooks::replay).or(self.kept.as_deref_mut());
        let is_complete = replay.as_ref().map_or(self.transfer.carried == 0, |replay| replay.has_all_so_far());
        if !is_complete || !is_wanted() {
            return false;
        }

        if let Some(replay) = replay {
            replay.restore(client);
        }
        true
    }

    /// Sends `100 Continue` to a client that has waited long enough for that of the endpoint.
    fn poll_continue(&mut self, cx: &mut Context<'_>, client: &mut Conn) -> io::Result<()> {
        let Some(until) = self.continues_at else { return Ok(()) };
        if !self.is_continued && self.transfer.carried == 0 && client.request_deadline.poll(cx, until).is_ready() {
            client.write_head(b"HTTP/1.1 100 Continue\r\n\r\n", false);
            self.is_continued = true;
        }
        if let Poll::Ready(Err(error)) = client.poll_flush(cx) { Err(error) } else { Ok(()) }
    }

    /// Restarts the idle timeout if either body has advanced.
    fn note_progress(&mut self, response_bytes: u64) {
        let total = self.transfer.carried + response_bytes;
        if total != self.progress_bytes {
            self.progress_bytes = total;
            self.progress_at = clock::now();
        }
    }

    /// The timeout that passes first. `is_blocked`: the endpoint accepts no more of the request.
    fn next_timeout(&self, client: &Conn, is_blocked: bool, hedges: bool) -> Option<(Instant, Expired)> {
        let rest = || match self.transfer.body {
            Body::Done => Some(0),
            Body::Length(rest) => Some(rest),
            Body::Chunked(_) | Body::UntilEnd => client.stream()?.missing_bytes(),
        };
        let counts_as_arrived = is_blocked && rest().is_some_and(|rest| rest <= ENVOY_BUFFER);
        let waits_since = self.sent.or(counts_as_arrived.then_some(self.progress_at));

        let idle = if is_blocked || self.received.is_some() { Expired::Idle } else { Expired::Upload };
        let limits = [
            (waits_since, self.timeouts.response, Expired::Response),
            // A hedged attempt goes on beside the next one, so it needs the whole request.
            (if hedges { self.sent } else { waits_since }, self.timeouts.attempt, Expired::Attempt),
            (Some(self.progress_at), self.timeouts.idle, idle),
        ];
        let limits = limits.into_iter().filter_map(|(since, limit, expired)| Some((since? + limit?, expired)));
        let of_rate = self.rate.as_ref().and_then(|rate| Some((rate.due?, Expired::Upload)));
        limits.chain(self.deadline).chain(of_rate).min_by_key(|(until, _)| *until)
    }

    /// Forwards the part of the request that has arrived. Then checks the timeouts, and whether the client is still
    /// connected.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut Conn,
        endpoint: &mut Conn,
        response_bytes: u64,
        hooks: Option<&mut Hooks<'_>>,
    ) -> Result<(), ExchangeError> {
        let hedges = hooks.as_ref().is_some_and(|hooks| hooks.state.hedges());
        if self.sent.is_none() {
            match self.transfer.poll(cx, client, endpoint, hooks.and_then(Hooks::replay).or(self.kept.as_deref_mut())) {
                Poll::Pending => self.poll_continue(cx, client).map_err(ExchangeError::ClientGone)?,
                Poll::Ready(Err(Side::Invalid(wrong))) => return Err(ExchangeError::InvalidBody(wrong)),
                Poll::Ready(Err(Side::TooLarge)) => return Err(ExchangeError::BodyTooLarge),
                Poll::Ready(Err(Side::Reader(error))) => return Err(ExchangeError::ClientGone(error)),
                // A write that fails is no error yet: the endpoint may have responded before it closed the connection.
                Poll::Ready(Ok(()) | Err(Side::Writer(_))) => self.sent = Some(clock::now()),
            }
            if self.received.is_none() && self.transfer.body.is_done() {
                self.received = Some(clock::now());
            }
        }
        self.note_progress(response_bytes);

        let is_blocked = self.sent.is_none() && endpoint.is_blocked();
        if let Some(rate) = &mut self.rate {
            rate.update(self.transfer.carried, self.sent.is_none() && !is_blocked, clock::now());
        }

        // Prefer the timer of a connection to that of an HTTP/2 stream: a connection reuses it for the next request.
        let next_timeout = self.next_timeout(client, is_blocked, hedges);
        let timer_owner = if client.stream().is_some() { endpoint } else { &mut *client };
        if let Some(review_at) = self.review_at
            && self.sent.is_some()
            && next_timeout.is_none_or(|(until, _)| review_at < until)
        {
            if timer_owner.answer_deadline.poll(cx, review_at).is_ready() {
                return Err(ExchangeError::Hangs);
            }
        } else if let Some((until, expired)) = next_timeout
            && timer_owner.answer_deadline.poll(cx, until).is_ready()
        {
            return Err(ExchangeError::TimedOut(expired));
        }

        // Until the request is complete, the input of a connection belongs to it, so only a reset shows that the client is gone.
        let gone = match self.sent {
            Some(_) => client.poll_gone(cx),
            None if is_blocked => client.poll_reset(cx),
            None => Poll::Pending,
        };
        match gone {
            Poll::Ready(error) => Err(ExchangeError::ClientGone(error)),
            Poll::Pending => Ok(()),
        }
    }
}

/// Discards the body of a response, if it has arrived completely. Otherwise the connection cannot be reused.
fn discard(endpoint: &mut Conn, mut body: Body) -> bool {
    match body.take(&endpoint.input, &mut Vec::new(), true) {
        Ok((taken, _)) => {
            endpoint.consume(taken);
            body.is_done()
        }
        Err(_) => false,
    }
}

/// Reads from the endpoint until its input has a complete response head, and writes the head for the client to `head`.
fn poll_head(
    cx: &mut Context<'_>,
    endpoint: &mut Conn,
    info: RequestInfo,
    head: &mut Vec<u8>,
) -> Poll<Result<Response, ExchangeError>> {
    loop {
        if !endpoint.input.is_empty()
            && let Some(response) =
                response::read(&endpoint.input, info, source(endpoint), head).map_err(ExchangeError::InvalidResponse)?
        {
            return Poll::Ready(Ok(response));
        }

        match ready!(endpoint.poll_fill(cx)) {
            Ok(0) => return Poll::Ready(Err(ExchangeError::NoResponse(io::ErrorKind::UnexpectedEof.into()))),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::InvalidData && endpoint.stream().is_some() => {
                return Poll::Ready(Err(ExchangeError::InvalidResponse("the response is invalid or too large")));
            }
            Err(error) => return Poll::Ready(Err(ExchangeError::NoResponse(error))),
        }
    }
}
