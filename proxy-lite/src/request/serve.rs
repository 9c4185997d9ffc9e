//! The connections of an HTTP listener: one request after the other, or many at the same time on HTTP/2 streams. The
//! newest RBAC rules apply to each request.

use std::rc::Rc;
use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::timeout;

use super::admit::Caller;
use super::authorize::Guard;
use super::forward::{ForwardRequest, forward};
use super::read::read;
use super::record::{Record, RequestSummary};
use super::reply::LocalReply;
use super::wait::delayed;
use crate::conn::{Conn, Connection};
use crate::listener::ListenerHandle;
use crate::stats::WorkerStats;
use crate::upstream::Pools;

/// How long unread input is discarded before the connection is closed, so that the client receives the response.
const LINGER_MAX: Duration = Duration::from_secs(1);
/// How long an HTTP/2 client may go on with its request after the response, if it makes no pause of [`LINGER_MAX`].
const LATE_UPLOAD_MAX: Duration = Duration::from_secs(30);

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
    /// `None`: no service has to allow the reply.
    pub(super) guard: Option<Guard>,
}

/// What happens to the client's connection after a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum After {
    Stays,
    Ends,
    /// The response is incomplete, and a reset shows that to the client.
    Breaks,
}

/// Serves a client's HTTP/1.1 connection until one side ends it, or an HTTP/2 stream until its request has a response.
#[allow(clippy::manual_async_fn, reason = "the future of an async fn has its arguments twice")]
pub(crate) fn serve(
    mut client: Conn,
    caller: Rc<Caller>,
    current: ListenerHandle,
    pools: Rc<Pools>,
) -> impl Future<Output = ()> {
    async move {
        let mut gone = None;
        while let Some(next) = read(&mut client, &caller, &current, &mut gone).await {
            WorkerStats::called();
            let after = match next {
                Next::Forward(request) => forward(&mut client, request, &caller, &current, &pools).await,
                Next::Reply(reply) => send_reply(&mut client, reply, &caller, &pools).await,
            };

            if after == After::Breaks {
                return client.reset();
            }
            if let Some(stream) = client.stream() {
                // A stream carries one request. Some clients only read the response after their whole upload, so the rest
                // of it is discarded. Other proxies of the mesh stop at a reset.
                if !stream.has_ended() && caller.peer.is_none() {
                    let _ = timeout(LATE_UPLOAD_MAX, Box::pin(discard_upload(&mut client))).await;
                }
                return;
            }
            if after == After::Ends {
                break;
            }
        }

        // A stream only gets here if no request was read from it.
        if let Some(stream) = client.stream() {
            return stream.refuse();
        }
        // Closing a socket with unread input would reset it, and the client could lose the last response.
        let _ = timeout(LINGER_MAX, Box::pin(client.linger())).await;
    }
}

/// Sends a local reply, and records the request. If an authorization service or a shared rate limit refuses the
/// request, that refusal is sent instead.
async fn send_reply(client: &mut Conn, pending: Box<Reply>, caller: &Caller, pools: &Rc<Pools>) -> After {
    let Reply { mut reply, length, record, guard } = *pending;

    // A stream has no further request, and may wait long for its client to take the reply, so all input is freed.
    client.consume(if client.stream().is_some() { client.input.len() } else { length });
    let location_bytes = reply.location.as_ref().map_or(0, String::len);
    let guard_bytes = guard.as_ref().map_or(0, |guard| guard.head.capacity());
    client.charge(location_bytes + guard_bytes);

    if let Some(guard) = guard
        && let Err(failure) = Box::pin(guard.ask(pools)).await
    {
        reply = LocalReply { is_head: reply.is_head, is_grpc: reply.is_grpc, ..failure.reply() };
    }

    // The client may disconnect during an injected delay.
    if let Err(failure) = delayed(client, reply.delay).await {
        record.end(client, caller, &RequestSummary::without_reply(failure.flags()));
        return After::Breaks;
    }

    // A length of 0 stands for a request after which the connection cannot be reused, such as an invalid one.
    let stays_open = length > 0;
    let after = reply.send(client, stays_open).await;
    record.end(client, caller, &RequestSummary::of_reply(&reply));
    after
}

async fn discard_upload(client: &mut Conn) {
    client.finish().await;
    while matches!(timeout(LINGER_MAX, client.fill()).await, Ok(Ok(1..))) {
        client.input.clear();
    }
}

/// Serves the streams of a client's HTTP/2 connection until one side ends the connection.
pub(crate) async fn serve_streams(client: Conn, caller: Rc<Caller>, current: ListenerHandle, pools: Rc<Pools>) {
    let limited = client.client().cloned();
    let threads = pools.threads;
    let listener = current.clone();
    let serve = move |stream| {
        let served = serve(
            Conn::of_stream(stream).limited(limited.as_ref()),
            Rc::clone(&caller),
            current.clone(),
            Rc::clone(&pools),
        );
        spawn_local(served);
    };
    Connection::accept(client, threads, listener.until_drained(), serve).await;
}
