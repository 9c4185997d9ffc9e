//! An HTTP/2 connection: one task reads and writes the socket for all its streams.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use super::Conn;
use crate::buffer;
use crate::config::Pings;
use crate::http2::{PREFACE, Role, Session, Stream};

/// While more bytes than this wait to be written to the socket of an HTTP/2 connection, nothing is read from it.
const OUTPUT_MAX: usize = 1 << 20;

/// The maximum number of reads from the socket of an HTTP/2 connection before the output is written.
const READS_MAX: usize = 16;

/// How long the peer may take to acknowledge a GOAWAY, and to accept the last output.
const END_MAX: Duration = Duration::from_secs(5);

/// An HTTP/2 connection. Clones refer to the same connection.
#[derive(Clone)]
pub(crate) struct Connection(Rc<RefCell<Session>>);

/// Whether the input of a connection begins with the preface of HTTP/2; `None`: more input is needed.
pub(crate) fn is_preface(input: &[u8]) -> Option<bool> {
    let known = input.len().min(PREFACE.len());
    let fits = input[..known] == PREFACE[..known];
    (!fits || known == PREFACE.len()).then_some(fits)
}

impl Connection {
    /// An HTTP/2 connection on which this proxy sends the requests, and the future that runs the connection until its
    /// end.
    pub(crate) fn open(conn: Conn, pings: Option<Pings>) -> (Self, impl Future<Output = io::Result<()>>) {
        let connection = Self(Rc::new(RefCell::new(Session::new(Role::Client))));
        let own = connection.clone();
        let running = async move {
            tokio::select! {
                // Input that has arrived counts before the time limit of a ping.
                biased;
                ended = own.clone().run(conn, |_| {}) => ended,
                () = own.until_silent(pings) => Err(io::Error::new(io::ErrorKind::TimedOut, "a ping has no answer")),
            }
        };
        (connection, running)
    }

    /// Sends pings until the peer does not answer in time. Any frame counts as an answer.
    async fn until_silent(&self, pings: Option<Pings>) {
        let Some(Pings { interval, timeout }) = pings else { return std::future::pending().await };
        let first_look = interval.min(timeout);
        loop {
            let received = self.0.borrow().received;
            let is_silent = || self.0.borrow().received == received;
            self.0.borrow_mut().send_keepalive();
            sleep(first_look).await;
            if is_silent() {
                sleep(timeout - first_look).await;
                if is_silent() {
                    return;
                }
            }
            sleep(interval - first_look).await;
        }
    }

    /// Passes each HTTP/2 stream that the client opens to `serve`, until the connection ends. Once `gone` is ready, the
    /// connection is drained.
    pub(crate) async fn accept(conn: Conn, gone: impl Future<Output = ()>, serve: impl FnMut(Stream)) {
        let connection = Self(Rc::new(RefCell::new(Session::new(Role::Server))));
        let mut running = std::pin::pin!(connection.clone().run(conn, serve));
        let ended = tokio::select! {
            ended = &mut running => ended,
            () = gone => {
                connection.drain();
                match timeout(END_MAX, &mut running).await {
                    Ok(ended) => ended,
                    Err(_) => {
                        // The client has not acknowledged the first GOAWAY in time: send the final one without waiting
                        // any longer.
                        connection.0.borrow_mut().send_final_goaway();
                        running.await
                    }
                }
            }
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "the connection of a client has failed");
        }
    }

    /// Opens an HTTP/2 stream; `None`: the peer accepts no more streams now.
    pub(crate) fn stream(&self) -> Option<Stream> {
        let id = self.0.borrow_mut().open()?;
        Some(Stream::new(Rc::clone(&self.0), id))
    }

    /// Opens an HTTP/2 stream that is a tunnel for a TCP connection to the cluster `name`.
    pub(crate) fn tunnel(&self, name: &str) -> Option<Stream> {
        let id = self.0.borrow_mut().open()?;
        self.0.borrow_mut().tunnel(id, name);
        Some(Stream::new(Rc::clone(&self.0), id))
    }

    /// Whether the HTTP/2 connection takes no new streams any more.
    pub(crate) fn is_draining(&self) -> bool {
        self.0.borrow().is_draining
    }

    /// The number of open streams on the HTTP/2 connection.
    pub(crate) fn load(&self) -> usize {
        self.0.borrow().streams.len()
    }

    /// Drains the HTTP/2 connection: open streams go on until they end, and no new ones are opened.
    pub(crate) fn drain(&self) {
        self.0.borrow_mut().drain();
    }

    async fn run(self, mut conn: Conn, mut serve: impl FnMut(Stream)) -> io::Result<()> {
        let _ending = Ending(self.clone());
        let mut since = Instant::now();
        let ended = std::future::poll_fn(|cx| self.poll(cx, &mut conn, &mut since, &mut serve)).await;
        self.0.borrow_mut().break_all();
        // The rest of the output may hold a GOAWAY with the reason why the connection ends: write it.
        let _ = timeout(END_MAX, conn.finish()).await;
        ended
    }

    fn poll(
        &self,
        cx: &mut Context<'_>,
        conn: &mut Conn,
        since: &mut Instant,
        serve: &mut impl FnMut(Stream),
    ) -> Poll<io::Result<()>> {
        loop {
            // Several reads come before a write, so that the responses on several streams are sent together.
            let mut reads = 0;
            let is_held = || self.0.borrow().output.len() > OUTPUT_MAX;
            let was_held = is_held() || conn.output.len() > OUTPUT_MAX;
            while reads < READS_MAX && !was_held && !is_held() && !self.0.borrow().is_over {
                match conn.poll_fill(cx)? {
                    Poll::Ready(0) => return Poll::Ready(Ok(())),
                    Poll::Ready(_) => self.receive(conn, since, serve),
                    Poll::Pending => break,
                }
                reads += 1;
            }
            let session = &mut *self.0.borrow_mut();
            if conn.output.is_empty() && !session.output.is_empty() {
                std::mem::swap(&mut conn.output, &mut session.output);
                // Prepare the buffer for the next output, which is likely to have a similar size.
                buffer::prepare(&mut session.output);
                session.output.reserve(conn.output.len().min(16 << 10));
            }
            let is_written = conn.poll_flush(cx)?.is_ready();
            let has_more = is_written && !session.output.is_empty();
            if is_written && !has_more {
                session.wake_writers();
                if session.is_done() {
                    return Poll::Ready(Ok(()));
                }
            }
            if reads < READS_MAX && !has_more && !(was_held && is_written) {
                if session.output.is_empty() {
                    buffer::put_back(std::mem::take(&mut session.output));
                }
                session.writer = Some(cx.waker().clone());
                return Poll::Pending;
            }
        }
    }

    fn receive(&self, conn: &mut Conn, since: &mut Instant, serve: &mut impl FnMut(Stream)) {
        let mut session = self.0.borrow_mut();
        let taken = session.receive(&conn.input);
        conn.consume(taken);
        if session.has_idle_frames() && since.elapsed() > Duration::from_secs(1) {
            *since = Instant::now();
            session.reset_idle_frames();
        }
        while let Some(id) = session.opened.pop_front() {
            drop(session);
            serve(Stream::new(Rc::clone(&self.0), id));
            session = self.0.borrow_mut();
        }
    }
}

/// Resets the streams of an HTTP/2 connection when the connection ends, also when its future is dropped.
struct Ending(Connection);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.0.borrow_mut().break_all();
    }
}
