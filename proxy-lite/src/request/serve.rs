//! The connections of an HTTP listener: one request after the other, or many at the same time on HTTP/2 streams. The
//! newest RBAC rules apply to each request.

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::timeout;

use super::admit::Caller;
use super::exchange::source;
use super::forward::{ForwardRequest, delayed, forward};
use super::record::{Outcome, Record};
use super::reply::LocalReply;
use crate::access_log::Flags;
use crate::clock;
use crate::conn::{Conn, Connection};
use crate::http1::request::{self, Refusal};
use crate::listener::{ActiveListener, ListenerHandle, Service};
use crate::upstream::Pools;

/// How long a client's connection may be idle between two requests, and how long the head of a request may take.
const REST_MAX: Duration = Duration::from_secs(3600);
const HEAD_TIME_MAX: Duration = Duration::from_secs(30);

/// How long unread input is discarded before the connection is closed, so that the client receives the response.
const LINGER_MAX: Duration = Duration::from_secs(1);

/// What to do with an HTTP request of a client.
pub(super) enum Next {
    Forward(Box<ForwardRequest>),
    Reply(Box<Reply>),
}

/// A local reply to a request.
pub(super) struct Reply {
    pub(super) reply: LocalReply,
    /// The length of the request in the client's input. 0: the request is invalid, and the connection is closed.
    pub(super) length: usize,
    pub(super) record: Record,
}

/// A future that is ready once an idle client connection should be closed.
type Gone<'a> = Option<Pin<Box<dyn Future<Output = ()> + 'a>>>;

/// What happens to the client's connection after a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum After {
    Stays,
    Ends,
    /// The response is incomplete, and a reset shows that to the client.
    Breaks,
}

/// Serves a client's HTTP/1.1 connection until one side ends it, or an HTTP/2 stream until its request has a response.
pub(crate) async fn serve(mut client: Conn, caller: Rc<Caller>, current: ListenerHandle, pools: Rc<Pools>) {
    let mut gone = None;
    while let Some(next) = next(&mut client, &caller, &current, &mut gone).await {
        let after = match next {
            Next::Forward(request) => forward(&mut client, request, &caller, &current, &pools).await,
            Next::Reply(reply) => {
                let Reply { reply, length, record } = *reply;
                client.consume(length);
                let (after, outcome) = match delayed(&mut client, reply.delay).await {
                    Some(()) => (send_reply(&mut client, &reply, length > 0).await, Outcome::of_reply(&reply)),
                    None => (After::Breaks, Outcome::of_gone_client()),
                };
                record.end(&mut client, &caller, &outcome);
                after
            }
        };
        if after == After::Breaks {
            return client.reset();
        }
        if client.stream().is_some() {
            return;
        }
        if after == After::Ends {
            break;
        }
    }
    if let Some(stream) = client.stream() {
        return stream.refuse();
    }
    // If the connection were closed with unread input, the kernel would reset it, and the client could lose the
    // response.
    let rest = Box::pin(async {
        client.finish().await;
        while client.fill().await.is_ok_and(|read| read > 0) {
            client.input.clear();
        }
    });
    let _ = timeout(LINGER_MAX, rest).await;
}

/// Serves the streams of a client's HTTP/2 connection until one side ends the connection.
pub(crate) async fn serve_streams(client: Conn, caller: Rc<Caller>, current: ListenerHandle, pools: Rc<Pools>) {
    let serve = |stream| {
        let served = serve(Conn::of_stream(stream), Rc::clone(&caller), current.clone(), Rc::clone(&pools));
        spawn_local(served);
    };
    Connection::accept(client, current.until_drained(), serve).await;
}

/// Sends a local reply.
pub(super) async fn send_reply(client: &mut Conn, reply: &LocalReply, stays: bool) -> After {
    reply.write(client, stays);
    match timeout(HEAD_TIME_MAX, client.end()).await {
        Ok(Ok(())) if stays => After::Stays,
        Ok(Ok(())) => After::Ends,
        Ok(Err(_)) | Err(_) => After::Breaks,
    }
}

/// Waits for the next HTTP request of a client; `None`: the connection ends.
async fn next<'a>(
    client: &mut Conn,
    caller: &Caller,
    current: &'a ListenerHandle,
    gone: &mut Gone<'a>,
) -> Option<Next> {
    let mut until = None;
    loop {
        if !client.input.is_empty() {
            let live = current.get()?;
            let Service::Http(http) = &live.service else { return None };
            let mut slots = request::slots();
            match request::read(&client.input, &mut slots, &http.settings, source(client)) {
                Ok(Some(mut request)) => {
                    // The response announces the end of the connection, so that the client sends no further request.
                    request.keeps_alive &= !current.is_over();
                    return Some(caller.decide(&live, http, &request));
                }
                Ok(None) => {}
                Err(refusal) => return Some(refused(refusal, &live)),
            }
        }
        let limit = if client.input.is_empty() { REST_MAX } else { HEAD_TIME_MAX };
        // The timeout applies to the whole head of the request, not to each piece of it.
        let deadline = if client.input.is_empty() {
            clock::now() + limit
        } else {
            *until.get_or_insert_with(|| clock::now() + limit)
        };
        let is_resting = client.input.is_empty();
        let read = std::future::poll_fn(|cx| match client.poll_fill(cx) {
            Poll::Ready(read) => Poll::Ready(Some(read)),
            Poll::Pending => {
                let is_over = is_resting
                    && gone.get_or_insert_with(|| Box::pin(current.until_gone())).as_mut().poll(cx).is_ready();
                if is_over { Poll::Ready(None) } else { client.request_deadline.poll(cx, deadline).map(|()| None) }
            }
        });
        match read.await {
            Some(Ok(1..)) => {}
            Some(_) => return None,
            None if is_resting => return None,
            None => return current.get().map(|live| error_reply(408, "the request has timed out", &live)),
        }
    }
}

/// The reply to an invalid request, after which the connection is closed.
fn error_reply(status: u16, text: &str, live: &Arc<ActiveListener>) -> Next {
    let reply = LocalReply { flags: Flags::DOWNSTREAM_PROTOCOL_ERROR, ..LocalReply::new(status, text) };
    Next::Reply(Box::new(Reply { reply, length: 0, record: Record::begin(live, None) }))
}

fn refused(refusal: Refusal, live: &Arc<ActiveListener>) -> Next {
    match refusal {
        Refusal::ParseError(wrong) => error_reply(400, wrong, live),
        Refusal::TooLarge => error_reply(431, "the head of the request is too large", live),
        Refusal::Moved(path) => {
            let reply = LocalReply { location: Some(path), ..LocalReply::new(307, "") };
            Next::Reply(Box::new(Reply { reply, length: 0, record: Record::begin(live, None) }))
        }
    }
}
