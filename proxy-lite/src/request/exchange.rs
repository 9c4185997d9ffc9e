//! The phase `exchange`: one request and its response, between the connections of a client and an endpoint. Both bodies
//! are forwarded at the same time, and none is read faster than it is written.

use std::io::{self, Write as _};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::Instant;

use super::grpc_bridge;
use super::replay::Replay;
use super::route_state::Hooks;
use crate::buffer;
use crate::clock;
use crate::conn::Conn;
use crate::http1::ParseError;
use crate::http1::body::{Body, Framing, Source};
use crate::http1::head::value;
use crate::http1::response::{self, RequestInfo, Response};
use crate::http2;
use crate::routes::{Expired, Timeouts};

/// The maximum number of bytes of a body that are gathered before they are written.
const GATHER_MAX: usize = 64 << 10;

/// The result of an HTTP request whose whole response was forwarded to the client.
pub(crate) struct Done {
    pub(crate) status: u16,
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
    pub(super) fn grpc_status(&self) -> Option<&[u8]> {
        [self.trailers.as_deref(), Some(&self.head)].into_iter().flatten().find_map(|lines| value(lines, "grpc-status"))
    }
}

/// Why the client got no complete response to its request.
#[derive(Debug)]
pub(crate) enum ExchangeError {
    /// The endpoint closed the connection before it responded.
    NoResponse(io::Error),
    /// The endpoint sent an invalid response, of which the client has received nothing.
    InvalidResponse(ParseError),
    TimedOut(Expired),
    /// Another attempt has a response, with which the request goes on.
    Overtaken,
    /// The route sends the request again after this response, of which the client has received nothing.
    Dropped {
        status: u16,
        /// Whether the connection to the endpoint can be reused.
        endpoint_stays: bool,
    },
    /// The client is gone, or has sent an invalid body. Its connection has to be closed.
    ClientGone(io::Error),
    /// The response ended early, after a part of it was sent to the client, which has to see that the rest is missing.
    Truncated(io::Error),
}

/// The body of a request or response that is being forwarded.
struct Transfer {
    body: Body,
    framing: Framing,
    /// The number of bytes of the body that were forwarded.
    carried: u64,
    trailers: Option<Vec<u8>>,
    /// The head of a gRPC response for an HTTP/1.1 client, which has to wait for the end of the body.
    held_back: Option<Vec<u8>>,
    /// The bytes of an upgraded connection follow.
    stays_open: bool,
}

/// The connection that failed while a body was forwarded: the one that is read, or the one that is written to.
enum Side {
    Reader(io::Error),
    Writer(io::Error),
}

/// The state of an HTTP request that is being forwarded.
struct Request {
    transfer: Transfer,
    /// When the last byte of the request was received, and when it was sent; `None`: a part of it is missing.
    received: Option<Instant>,
    sent: Option<Instant>,
    timeouts: Timeouts,
    deadline: Option<(Instant, Expired)>,
    /// How long the endpoint may take until its response begins; `None`: as long as for the whole response.
    attempt_timeout: Option<Duration>,
    /// The number of forwarded bytes of the request's and the response's body together, and the time when it last grew.
    moved: (u64, Instant),
}

/// Whether the HTTP messages of a client or an endpoint come over the connection itself or on an HTTP/2 stream.
pub(super) fn source(conn: &Conn) -> Source {
    conn.stream().map_or(Source::Connection, |stream| Source::Stream { has_ended: stream.has_ended() })
}

/// Forwards the body of a request to the endpoint, and the response to the client. The head of the request was written
/// before.
///
/// # Errors
/// There is no complete response.
pub(crate) async fn exchange(
    client: &mut Conn,
    endpoint: &mut Conn,
    (body, framing): (Body, Framing),
    info: RequestInfo,
    timeouts: Timeouts,
    mut hooks: Option<Hooks<'_>>,
) -> Result<Done, ExchangeError> {
    let framing = if endpoint.stream().is_some() { Framing::Plain } else { framing };
    let mut request = Request {
        transfer: Transfer { stays_open: info.upgrades, ..Transfer::new(body, framing) },
        received: None,
        sent: None,
        timeouts,
        deadline: info.deadline,
        attempt_timeout: hooks.as_ref().and_then(Hooks::attempt_timeout),
        moved: (0, clock::now()),
    };
    let (response, mut head) = loop {
        let mut head = buffer::take();
        let response = std::future::poll_fn(|cx| {
            request.poll(cx, client, endpoint, 0, hooks.as_mut())?;
            let response = poll_head(cx, endpoint, info, &mut head);
            // The rest of the request's body must not stay in the client's input.
            if response.is_pending()
                && request.transfer.body.is_done()
                && hooks.as_mut().is_some_and(|hooks| hooks.poll_overtaken(cx).is_ready())
            {
                return Poll::Ready(Err(ExchangeError::Overtaken));
            }
            response
        });
        let response = response.await?;
        endpoint.consume(response.length);
        // Several interim responses may precede the final one (RFC 9110, 15.2).
        if response.status >= 200 || response.status == 101 {
            break (response, head);
        }
        if !info.is_old {
            client.write_head(&head, false);
            client.flush().await.map_err(ExchangeError::ClientGone)?;
        }
    };
    if let Some(hooks) = &mut hooks
        && !hooks.accept(response.status, &mut head)
    {
        let is_whole = request.sent.is_some() && request.transfer.body.is_done() && response.keeps_alive;
        let endpoint_stays = is_whole && discard(endpoint, response.body);
        return Err(ExchangeError::Dropped { status: response.status, endpoint_stays });
    }
    request.attempt_timeout = None;
    let is_upgraded = response.status == 101;
    let transfer = Transfer::new(response.body, response.framing);
    let (begun, mut transfer) = (clock::now(), Transfer { stays_open: is_upgraded, ..transfer });
    if info.is_bridged && !transfer.body.is_done() {
        transfer.held_back = Some(head.clone());
    } else {
        client.write_head(&head, transfer.body.is_done() && !is_upgraded);
    }
    let ended = std::future::poll_fn(|cx| {
        request.poll(cx, client, endpoint, transfer.carried, hooks.as_mut())?;
        transfer.poll(cx, endpoint, client, None).map_err(|side| match side {
            Side::Reader(error) => ExchangeError::NoResponse(error),
            Side::Writer(error) => ExchangeError::ClientGone(error),
        })
    });
    match ended.await {
        Ok(()) => {}
        // The client has received nothing of a response that is held back, so it can get an error response.
        Err(broken) if transfer.held_back.is_some() => {
            client.output.clear();
            return Err(broken);
        }
        Err(ExchangeError::TimedOut(_)) => return Err(ExchangeError::Truncated(io::ErrorKind::TimedOut.into())),
        Err(ExchangeError::NoResponse(error)) => return Err(ExchangeError::Truncated(error)),
        Err(broken) => return Err(broken),
    }
    // If the response came before the end of the request, the connections are not reused: the rest of the request would
    // be taken for the next one.
    let is_whole = request.sent.is_some() && request.transfer.body.is_done();
    Ok(Done {
        status: response.status,
        head,
        status_sent: if info.is_bridged && grpc_bridge::has_failed(transfer.trailers.as_deref()) {
            503
        } else {
            response.status
        },
        waited: request.sent.map_or(Duration::ZERO, |sent| begun.saturating_duration_since(sent)),
        trailers: transfer.trailers,
        received: request.received,
        sent: request.sent,
        begun,
        request_bytes: request.transfer.carried,
        answer_bytes: transfer.carried,
        client_stays: is_whole && info.keeps_alive && !response.ends_by_closing,
        endpoint_stays: is_whole && response.keeps_alive,
    })
}

impl Request {
    /// Forwards the part of the request that has arrived. Then checks the timeouts, and whether the client is still
    /// connected.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut Conn,
        endpoint: &mut Conn,
        answered: u64,
        hooks: Option<&mut Hooks<'_>>,
    ) -> Result<(), ExchangeError> {
        if self.sent.is_none() {
            match self.transfer.poll(cx, client, endpoint, hooks.and_then(Hooks::replay)) {
                Poll::Pending => {}
                Poll::Ready(Err(Side::Reader(error))) => return Err(ExchangeError::ClientGone(error)),
                // A write that fails is no error yet: the endpoint may have responded before it closed the connection.
                Poll::Ready(Ok(()) | Err(Side::Writer(_))) => self.sent = Some(clock::now()),
            }
            if self.received.is_none() && self.transfer.body.is_done() {
                self.received = Some(clock::now());
            }
        }
        let moved = self.transfer.carried + answered;
        if moved != self.moved.0 {
            self.moved = (moved, clock::now());
        }
        let after = |limit: Option<Duration>| self.sent.zip(limit).map(|(sent, limit)| sent + limit);
        let limits = [
            (after(self.timeouts.response), Expired::Response),
            (after(self.attempt_timeout), Expired::Attempt),
            (self.timeouts.idle.map(|idle| self.moved.1 + idle), Expired::Idle),
        ];
        // Use the timer of a connection, and not of an HTTP/2 stream: only a connection can use it again for the next
        // request.
        let keeper = if client.stream().is_some() { endpoint } else { &mut *client };
        let limits = limits.into_iter().filter_map(|(until, expired)| Some((until?, expired)));
        let first = limits.chain(self.deadline).min_by_key(|(until, _)| *until);
        if let Some((until, expired)) = first
            && keeper.answer_deadline.poll(cx, until).is_ready()
        {
            return Err(ExchangeError::TimedOut(expired));
        }
        // Until the request is complete, input of the client belongs to it, and does not show whether the client is
        // gone.
        if self.sent.is_none() {
            return Ok(());
        }
        match client.poll_gone(cx) {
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
        let read = match ready!(endpoint.poll_fill(cx)) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            other => other,
        };
        if let Err(error) = read {
            return Poll::Ready(Err(ExchangeError::NoResponse(error)));
        }
    }
}

impl Transfer {
    const fn new(body: Body, framing: Framing) -> Self {
        Self { body, framing, carried: 0, trailers: None, held_back: None, stays_open: false }
    }

    /// Forwards the part of the body that has arrived; ready once the whole body has been written. `replay` keeps a copy
    /// of the received bytes.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut Conn,
        to: &mut Conn,
        mut replay: Option<&mut Replay>,
    ) -> Poll<Result<(), Side>> {
        loop {
            let most = if self.held_back.is_some() { grpc_bridge::BODY_MAX } else { GATHER_MAX };
            let mut is_stuck = from.input.is_empty();
            while !self.body.is_done() && !is_stuck && to.output.len() < most {
                let taken = self
                    .take(from, to, replay.as_deref_mut())
                    .map_err(|wrong| Side::Reader(io::Error::other(wrong)))?;
                is_stuck = taken == 0 || from.input.is_empty();
            }
            // The last bytes of an HTTP/2 stream arrive together with its end, so there is nothing more to wait for.
            if is_stuck && self.body == Body::UntilEnd && from.stream().is_some_and(http2::Stream::has_ended) {
                self.end(from, to, replay.as_deref_mut()).map_err(Side::Reader)?;
            }
            if self.body.is_done() {
                if let Some(head) = self.held_back.take() {
                    to.output = grpc_bridge::response(&head, &to.output, self.trailers.as_deref().unwrap_or_default());
                }
                let written = if self.stays_open { to.poll_flush(cx) } else { to.poll_end(cx) };
                return written.map_err(Side::Writer);
            }
            if self.held_back.is_none() {
                ready!(to.poll_flush(cx)).map_err(Side::Writer)?;
            } else if to.output.len() >= most {
                return Poll::Ready(Err(Side::Reader(io::ErrorKind::FileTooLarge.into())));
            }
            if is_stuck && ready!(from.poll_fill(cx)).map_err(Side::Reader)? == 0 {
                self.end(from, to, replay.as_deref_mut()).map_err(Side::Reader)?;
            }
        }
    }

    /// Forwards the received part of a body, and returns its length.
    fn take(&mut self, from: &mut Conn, to: &mut Conn, replay: Option<&mut Replay>) -> Result<usize, ParseError> {
        buffer::prepare(&mut to.output);
        if self.framing == Framing::Chunks {
            // Writing to a vector cannot fail.
            let _ = write!(to.output, "{:x}\r\n", from.input.len());
        }
        let (taken, carried) = self.body.take(&from.input, &mut to.output, self.framing == Framing::Plain)?;
        self.carried += carried as u64;
        if self.framing == Framing::Chunks {
            to.output.extend_from_slice(b"\r\n");
        }
        if let Some(replay) = replay {
            replay.keep(from.input.get(..taken).unwrap_or_default(), self.body.is_done());
        }
        from.consume(taken);
        Ok(taken)
    }

    /// Ends the forwarded body after its sender has ended the connection or stream.
    fn end(&mut self, from: &Conn, to: &mut Conn, replay: Option<&mut Replay>) -> io::Result<()> {
        self.body.end().map_err(|wrong| io::Error::new(io::ErrorKind::UnexpectedEof, wrong))?;
        if self.framing == Framing::Chunks {
            to.output.extend_from_slice(b"0\r\n\r\n");
        }
        // Only HTTP/2 gets trailers: in HTTP/1.1, they could hold headers that clients must not set.
        self.trailers = from.stream().and_then(http2::Stream::trailers);
        to.trailers = self.trailers.clone().filter(|_| to.stream().is_some());
        match replay {
            // The stream does not deliver its trailers again.
            Some(replay) if self.trailers.is_some() => replay.lose(),
            Some(replay) => replay.keep(&[], true),
            None => {}
        }
        Ok(())
    }
}
