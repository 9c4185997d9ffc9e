//! A program's connection to the xDS socket.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;
use weft_proxy_lite::AuthorityRewriter;

/// Counts the open connections on which no request has arrived. Cheap to clone.
#[derive(Clone, Default)]
#[allow(clippy::redundant_allocation, reason = "only the inner `Arc` counts connections")]
pub(super) struct UnusedConnections(Arc<Arc<()>>);

/// The share of one connection in [`UnusedConnections`], until its first request.
pub(super) struct Unused(Mutex<Option<Arc<()>>>);

/// A socket that rewrites the `:authority` of the requests that are read from it. grpc-java sends the socket's path there, and
/// gRPC's C core its percent-encoded form, and the crate `h2` would reset such streams.
pub(super) struct Connection {
    socket: UnixStream,
    rewriter: AuthorityRewriter,
    /// The rewritten bytes that the server has not read yet.
    rewritten: Vec<u8>,
}

impl UnusedConnections {
    pub(super) fn accept(&self, socket: UnixStream) -> (Connection, Unused) {
        let unused = Unused(Mutex::new(Some(Arc::clone(&*self.0))));
        (Connection { socket, rewriter: AuthorityRewriter::default(), rewritten: Vec::new() }, unused)
    }

    pub(super) fn exist(&self) -> bool {
        Arc::strong_count(&*self.0) > 1
    }
}

impl Unused {
    pub(super) fn end(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

impl AsyncRead for Connection {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();

        // The rewriter may need several reads before it has output, and returning no bytes would mean the end of the stream.
        while this.rewritten.is_empty() {
            let mut bytes = [0; 4096];
            let mut read = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut this.socket).poll_read(context, &mut read))?;
            if read.filled().is_empty() {
                break;
            }
            this.rewriter.receive(read.filled(), &mut this.rewritten).map_err(io::Error::other)?;
        }

        let length = this.rewritten.len().min(buffer.remaining());
        buffer.put_slice(this.rewritten.drain(..length).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
