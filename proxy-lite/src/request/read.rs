//! The phase `read`: waits for the head of a client's next request, and parses it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use super::admit::Caller;
use super::exchange::source;
use super::failure::Failure;
use super::record::Record;
use super::reply::LocalReply;
use super::serve::{Next, Reply};
use crate::clock;
use crate::conn::{Conn, IDLE_MAX};
use crate::http1::request::{self, Refusal};
use crate::listener::{ActiveListener, ListenerHandle, Service};

/// A future that is ready once an idle client connection should be closed.
type Gone<'a> = Option<Pin<Box<dyn Future<Output = ()> + 'a>>>;

/// Waits for the next HTTP request of a client; `None`: the connection ends.
pub(super) async fn read<'a>(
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
                    client.has_sent_all = !request.keeps_alive && request.body.is_done();
                    // The response announces the end of the connection, so that the client sends no further request.
                    request.keeps_alive &= !current.is_over();
                    return Some(caller.admit(&live, http, &request));
                }
                Ok(None) => client.listener_header_timeout = http.settings.header_timeout,
                Err(refusal) => return Some(refused(refusal, &live)),
            }
        }
        let limit = if client.input.is_empty() { IDLE_MAX } else { client.header_timeout() };
        // The timeout applies to the whole head of the request, not to each piece of it.
        let deadline = if client.input.is_empty() {
            clock::now() + limit
        } else {
            *until.get_or_insert_with(|| clock::now() + limit)
        };
        client.charge(0);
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
            None => return current.get().map(|live| unread(Failure::HeadTimedOut.reply(), &live)),
        }
    }
}

fn refused(refusal: Refusal, live: &Arc<ActiveListener>) -> Next {
    let reply = match refusal {
        Refusal::ParseError(wrong) => Failure::InvalidRequest(wrong).reply(),
        Refusal::TooLarge => Failure::HeadTooLarge.reply(),
        Refusal::Moved(path) => LocalReply { location: Some(path), ..LocalReply::new(307, "") },
    };
    unread(reply, live)
}

/// The reply to a request that is not read any further. The connection is closed after it.
fn unread(reply: LocalReply, live: &Arc<ActiveListener>) -> Next {
    Next::Reply(Box::new(Reply { reply, length: 0, guard: None, record: Record::begin(live, None) }))
}
