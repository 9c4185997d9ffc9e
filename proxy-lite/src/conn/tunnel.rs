//! Copies bytes between two connections, until both directions have ended.

use std::io;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::timeout;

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

/// Copies bytes between the connections of a client and an endpoint. After `idle` without any bytes, both are closed.
///
/// # Errors
/// One of the connections has failed.
pub(crate) async fn tunnel(
    one: &mut Conn,
    other: &mut Conn,
    idle: Option<Duration>,
    half_close: HalfClose,
    observer: &mut dyn Observer,
) -> io::Result<()> {
    let mut there = Half::Open;
    let mut back = Half::Open;
    let mut deadline = Deadline::default();
    let mut moved = ((0, false), clock::now());
    let was_idle = std::future::poll_fn(|cx| {
        for sender in [Sender::Client, Sender::Server] {
            match sender {
                Sender::Client => there.carry(cx, one, other, (sender, observer)),
                Sender::Server => back.carry(cx, other, one, (sender, observer)),
            }?;
            if (there, back) == (Half::Open, Half::Open) && !one.is_blocked() && observer.takes_over() {
                return Poll::Ready(Ok(false));
            }
        }
        there.watch(cx, back, other, one);
        back.watch(cx, there, one, other);
        if there.is_over() && back.is_over() {
            return Poll::Ready(io::Result::Ok(false));
        }
        one.charge_with(other, 0);
        let is_last = |half| half == Half::Failed || (half == Half::Ended && half_close == HalfClose::Ends);
        let is_broken = is_last(there) || is_last(back);
        let Some(limit) = is_broken.then_some(REST_MAX).or(idle) else { return Poll::Pending };
        let state = (one.received + other.received + one.sent + other.sent, is_broken);
        if state != moved.0 {
            moved = (state, clock::now());
        }
        let has_failed = there == Half::Failed || back == Half::Failed;
        let result = |()| if has_failed { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(!is_broken) };
        deadline.poll(cx, moved.1 + limit).map(result)
    });
    if was_idle.await? {
        let closing = Box::pin(async { tokio::join!(one.finish(), other.finish()) });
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
        observing: (Sender, &mut dyn Observer),
    ) -> io::Result<()> {
        match self.poll(cx, from, to, observing) {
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
        let is_gone = match opposite.is_over() {
            true => !self.is_over() && to.poll_reset(cx).is_ready(),
            false if to.stream().is_none() && from.is_blocked() => {
                matches!(to.poll_reset(cx), Poll::Ready(error) if error.kind() != io::ErrorKind::BrokenPipe)
            }
            false => false,
        };
        if is_gone {
            *self = Self::Failed;
        }
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut Conn,
        to: &mut Conn,
        (sender, observer): (Sender, &mut dyn Observer),
    ) -> Poll<Result<(), Side>> {
        let writer = |_: io::Error| Side::Writer;
        while *self == Self::Open {
            if !from.input.is_empty() {
                ready!(to.poll_flush(cx)).map_err(writer)?;
                ready!(observer.poll_see(cx, sender, &from.input));
                std::mem::swap(&mut from.input, &mut to.output);
            }
            ready!(to.poll_flush(cx)).map_err(writer)?;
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
            ready!(to.poll_finish(cx)).map_err(writer)?;
            *self = Self::Ended;
        }
        Poll::Ready(Ok(()))
    }
}
