//! The socket below TLS. It reads large pieces, because the TLS library asks for small ones.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::io::poll_read_buf;

use crate::buffer::{MUCH, READ_MAX};

thread_local! {
    /// The buffer that the connections of this thread share for small reads.
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_MAX]);
}

pub(crate) struct Socket {
    pub(crate) stream: TcpStream,
    /// Bytes that were read from the socket before TLS asked for them; TLS has received the first `taken` of them.
    ahead: Vec<u8>,
    taken: usize,
    /// The last read was large, so the next one is likely to be large, too.
    reads_much: bool,
}

impl Socket {
    pub(crate) const fn new(stream: TcpStream) -> Self {
        Self { stream, ahead: Vec::new(), taken: 0, reads_much: false }
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, ahead, taken, reads_much } = self.get_mut();
        if ahead.is_empty() && *reads_much {
            ahead.reserve(READ_MAX);
            let read = poll_read_buf(Pin::new(stream), cx, ahead);
            *reads_much = !matches!(read, Poll::Ready(Ok(..MUCH)));
            if ahead.is_empty() {
                *ahead = Vec::new();
                return read.map_ok(drop);
            }
        }
        if ahead.is_empty() {
            return SCRATCH.with_borrow_mut(|scratch| {
                let mut read = ReadBuf::new(scratch);
                ready!(Pin::new(stream).poll_read(cx, &mut read))?;
                let (now, later) = read.filled().split_at(read.filled().len().min(buffer.remaining()));
                buffer.put_slice(now);
                ahead.extend_from_slice(later);
                *reads_much = later.len() >= MUCH;
                Poll::Ready(Ok(()))
            });
        }
        let rest = &ahead[*taken..];
        let now = rest.len().min(buffer.remaining());
        buffer.put_slice(&rest[..now]);
        *taken += now;
        if *taken == ahead.len() {
            (*ahead, *taken) = (Vec::new(), 0);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}
