//! Copies bytes between two connections, until both directions have ended.

use std::io;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::Conn;
use super::deadline::Deadline;
use crate::clock;

/// How long it may take to close both connections of a tunnel after the idle timeout.
const CLOSING_MAX: Duration = Duration::from_secs(1);

/// How long no bytes may move once a tunnel cannot go on. Until then, the last bytes of a peer that is gone are delivered.
const REST_MAX: Duration = Duration::from_secs(2);

/// What the end of one direction means for the other one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum HalfClose {
    /// The other direction goes on, as in TCP.
    Allowed,
    /// The peer is gone, as with a WebSocket.
    Ends,
}

/// The sender of the bytes in one direction of a tunnel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    Client,
    Server,
}

/// Sees the bytes of a tunnel, and cannot change them.
pub(crate) trait Observer {
    /// Sees bytes before they are forwarded. `Pending` holds them back, and they are shown again.
    fn poll_see(&mut self, _: &mut Context<'_>, _: Sender, _: &[u8]) -> Poll<()> {
        Poll::Ready(())
    }

    /// Learns that one side sends nothing more.
    fn see_end(&mut self, _: Sender) {}

    /// Whether it has to see further bytes, which therefore cannot stay in the kernel.
    fn needs_bytes(&self) -> bool {
        false
    }

    /// Whether the tunnel should end now, and leave both connections open.
    fn takes_over(&mut self) -> bool {
        false
    }
}

impl Observer for () {}

/// The state of one direction of a tunnel between two connections.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Half {
    Open,
    /// All bytes of this direction were read, and the connection that they are written to has to be closed.
    Ending,
    Ended,
    /// The connection that is written to is gone.
    Failed,
}

/// The connection of the tunnel that has failed: the one that is read, or the one that is written to.
enum Side {
    Reader(io::Error),
    Writer,
}

/// Why a tunnel has stopped without an error.
#[derive(PartialEq, Eq)]
enum Stop {
    Finished,
    TakenOver,
    Idle,
}

/// When a tunnel last changed. Its timeouts count from then.
struct Progress {
    bytes: u64,
    is_broken: bool,
    at: Instant,
}

/// Copies bytes between a client and a server until both directions have ended, or the observer takes over. After
/// `idle` without any bytes, both connections are closed.
///
/// With `HalfClose::Ends`, the end of one direction means that the peer is gone. If the observer takes over, the result
/// is `Ok` and both connections stay open.
///
/// # Errors
/// One of the connections has failed.
pub(crate) async fn tunnel(
    client: &mut Conn,
    server: &mut Conn,
    idle: Option<Duration>,
    half_close: HalfClose,
    observer: &mut dyn Observer,
) -> io::Result<()> {
    let mut upload = Half::Open;
    let mut download = Half::Open;
    let mut deadline = Deadline::default();
    let mut progress = Progress { bytes: 0, is_broken: false, at: clock::now() };

    let stopped = std::future::poll_fn(|cx| -> Poll<io::Result<Stop>> {
        for sender in [Sender::Client, Sender::Server] {
            match sender {
                Sender::Client => upload.carry(cx, client, server, sender, observer)?,
                Sender::Server => download.carry(cx, server, client, sender, observer)?,
            }
            if upload == Half::Open && download == Half::Open && !client.is_blocked() && observer.takes_over() {
                return Poll::Ready(Ok(Stop::TakenOver));
            }
        }

        // Notice the reset of a connection that is not being read.
        upload.watch(cx, download, server, client);
        download.watch(cx, upload, client, server);
        if upload.is_over() && download.is_over() {
            return Poll::Ready(Ok(Stop::Finished));
        }
        // At a gateway, the buffers of both connections count against the client's memory limit.
        client.charge_with(server, 0);

        // Once a peer is gone, a short timeout for delivering its last bytes replaces the idle timeout.
        let has_failed = upload == Half::Failed || download == Half::Failed;
        let is_half_closed = upload == Half::Ended || download == Half::Ended;
        let is_broken = has_failed || (is_half_closed && half_close == HalfClose::Ends);
        let limit = if is_broken { Some(REST_MAX) } else { idle };
        let Some(limit) = limit else { return Poll::Pending };

        let bytes = client.received + server.received + client.sent + server.sent;
        if bytes != progress.bytes || is_broken != progress.is_broken {
            progress = Progress { bytes, is_broken, at: clock::now() };
        }
        ready!(deadline.poll(cx, progress.at + limit));
        if has_failed {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Poll::Ready(Ok(if is_broken { Stop::Finished } else { Stop::Idle }))
    });

    if stopped.await? == Stop::Idle {
        let closing = Box::pin(async { tokio::join!(client.finish(), server.finish()) });
        // The time limit is for a peer that does not read, which would delay closing the connection forever.
        let _ = timeout(CLOSING_MAX, closing).await;
    }
    Ok(())
}

impl Half {
    const fn is_over(self) -> bool {
        matches!(self, Self::Ended | Self::Failed)
    }

    /// Forwards the bytes of one direction of a tunnel. If writing fails, only this direction ends: the other one may
    /// still carry data.
    fn carry(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut Conn,
        to: &mut Conn,
        sender: Sender,
        observer: &mut dyn Observer,
    ) -> io::Result<()> {
        match self.poll(cx, from, to, sender, observer) {
            Poll::Ready(Err(Side::Writer)) => *self = Self::Failed,
            Poll::Ready(Err(Side::Reader(error))) => return Err(error),
            Poll::Ready(Ok(())) => {}
            // A reset has to reach a connection that accepts no more bytes, too.
            Poll::Pending => {
                if let Some(Poll::Ready(error)) = from.stream().map(|stream| stream.poll_cut(cx)) {
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Ends this direction if the connection `to` is reset while the `opposite` direction does not read it. After a reset that
    /// follows an ordinary end, all received bytes are still delivered, however slowly they are read.
    fn watch(&mut self, cx: &mut Context<'_>, opposite: Self, to: &mut Conn, from: &Conn) {
        let is_gone = if opposite.is_over() {
            !self.is_over() && to.poll_reset(cx).is_ready()
        } else if to.stream().is_none() && from.is_blocked() {
            matches!(to.poll_reset(cx), Poll::Ready(error) if super::is_reset(&error))
        } else {
            false
        };
        if is_gone {
            *self = Self::Failed;
        }
    }

    /// Copies bytes until `from` ends, and then shuts down the sending side of `to`. Nothing is read before the
    /// previous bytes are written, so a slow receiver slows down the sender.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut Conn,
        to: &mut Conn,
        sender: Sender,
        observer: &mut dyn Observer,
    ) -> Poll<Result<(), Side>> {
        let write_failed = |_: io::Error| Side::Writer;
        while *self == Self::Open {
            // Swap the input with the emptied output buffer instead of copying it.
            if !from.input.is_empty() {
                ready!(to.poll_flush(cx)).map_err(write_failed)?;
                ready!(observer.poll_see(cx, sender, &from.input));
                std::mem::swap(&mut from.input, &mut to.output);
            }
            ready!(to.poll_flush(cx)).map_err(write_failed)?;

            // Bytes that the observer does not need can be spliced within the kernel.
            let read = if observer.needs_bytes() { from.poll_fill(cx) } else { from.poll_fill_for(cx, to) };
            let read = ready!(read).map_err(Side::Reader);
            if !matches!(read, Ok(1..)) {
                observer.see_end(sender);
            }
            if read? == 0 {
                *self = Self::Ending;
            }
        }

        if *self == Self::Ending {
            ready!(to.poll_finish(cx)).map_err(write_failed)?;
            *self = Self::Ended;
        }
        Poll::Ready(Ok(()))
    }
}
