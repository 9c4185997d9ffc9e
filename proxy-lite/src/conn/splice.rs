//! Moves bytes between two TCP sockets through a pipe, so that the kernel does not copy them to this process and back.

use std::cell::RefCell;
use std::io;
use std::os::fd::OwnedFd;
use std::task::{Context, Poll, ready};

use rustix::io::Errno;
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
use tokio::io::Interest;
use tokio::net::TcpStream;

use crate::buffer::READ_MAX;

/// The number of pipes that a thread may have. While all of them hold bytes, connections use buffers.
const PIPES_MAX: usize = 16;

/// The ends of a pipe for reading and for writing.
type Pipe = (OwnedFd, OwnedFd);

thread_local! {
    /// The pipes that hold no bytes; `None`: the pipe has to be opened first.
    static FREE: RefCell<Vec<Option<Pipe>>> = RefCell::new((0..PIPES_MAX).map(|_| None).collect());
}

/// Bytes that wait in a pipe.
pub(super) struct Spliced {
    pipe: Option<Pipe>,
    pub(super) length: usize,
}

impl Spliced {
    /// Takes what a socket has received. `None`: an ordinary read has to tell whether there is input, an end or an error.
    pub(super) fn read(socket: &TcpStream) -> io::Result<Option<Self>> {
        let Some(pipe) = FREE.with_borrow_mut(Vec::pop) else { return Ok(None) };
        let mut spliced = Self { pipe: pipe.or_else(open), length: 0 };
        let Some((_, writer)) = &spliced.pipe else { return Ok(None) };
        match splice(socket, None, writer, None, READ_MAX, SpliceFlags::NONBLOCK) {
            Ok(length) => spliced.length = length,
            // A sandbox may lack or forbid the system call.
            Err(Errno::AGAIN | Errno::INVAL | Errno::NOSYS | Errno::PERM) => {}
            Err(error) => return Err(error.into()),
        }
        Ok((spliced.length > 0).then_some(spliced))
    }

    /// Writes some of the bytes, and returns their number.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>, socket: &TcpStream) -> Poll<io::Result<usize>> {
        let (reader, _) = self.pipe.as_ref().ok_or(io::ErrorKind::BrokenPipe)?;
        loop {
            ready!(socket.poll_write_ready(cx))?;
            let write = || Ok(splice(reader, None, socket, None, self.length, SpliceFlags::NONBLOCK)?);
            match socket.try_io(Interest::WRITABLE, write) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Ok(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => return Poll::Ready(written.inspect(|written| self.length -= written)),
            }
        }
    }
}

impl Drop for Spliced {
    fn drop(&mut self) {
        // A pipe that still holds bytes is closed, because they must not reach another connection.
        let reusable = if self.length == 0 { self.pipe.take() } else { None };
        FREE.with_borrow_mut(|free| free.push(reusable));
    }
}

fn open() -> Option<Pipe> {
    let pipe = pipe_with(PipeFlags::NONBLOCK | PipeFlags::CLOEXEC).ok()?;
    // A pipe of the default size works, too.
    let _ = fcntl_setpipe_size(&pipe.1, READ_MAX);
    Some(pipe)
}
