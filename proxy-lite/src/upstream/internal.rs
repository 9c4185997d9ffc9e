//! Connections to the internal listeners of this proxy. An API gateway passes one for TLS to an application inside a
//! connection of the mesh, because a cluster has only one layer of TLS.

use std::cell::RefCell;
use std::io;
use std::os::fd::OwnedFd;

use tokio::net::{TcpStream, UnixStream};
use tokio::sync::mpsc;

/// The number of connections that can wait for their listener. Further ones fail.
const WAITING_MAX: usize = 4096;

thread_local! {
    static LISTENERS: RefCell<Option<mpsc::Sender<(String, UnixStream)>>> = const { RefCell::new(None) };
}

/// The connections that this thread opens from now on, each with the name of its listener.
pub(crate) fn connections() -> mpsc::Receiver<(String, UnixStream)> {
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    LISTENERS.set(Some(sender));
    receiver
}

/// The result has the type that TLS takes, but is a Unix socket: options of TCP cannot be set.
pub(super) fn connect(listener: &str) -> io::Result<TcpStream> {
    let (own, other) = UnixStream::pair()?;
    let sent = LISTENERS.with_borrow(|sender| sender.as_ref()?.try_send((listener.to_owned(), other)).ok());
    sent.ok_or(io::ErrorKind::ConnectionRefused)?;
    TcpStream::from_std(OwnedFd::from(own.into_std()?).into())
}
