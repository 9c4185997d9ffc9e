//! Hot restart: a new process of the same proxy takes over the listening sockets, so that no connection is refused.
//!
//! ```text
//! new process ─connects to a socket in the state directory─> old process: writes its state, and sends its sockets
//! new process: serves on all of them ─confirms─> old process: closes its sockets, and ends with its last connection
//! ```
//!
//! If the new process fails before it serves, the old one keeps serving.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, SocketAddrUnix, SocketFlags, SocketType, bind, connect, listen, recvmsg, sendmsg, socket_with,
    socketpair,
};

/// The Unix socket in the state directory on which the old process waits for the new one.
const SOCKET: &str = "hot-restart";

/// How long the new process of a hot restart may take until it serves.
const SERVES_MAX: Duration = Duration::from_secs(20);
/// The timeout of each read and write between the two processes of a hot restart.
const PATIENCE: Duration = Duration::from_secs(30);

/// The maximum number of file descriptors that the kernel takes in one message of a Unix socket.
const DESCRIPTORS_MAX: usize = 253;
/// The maximum length of a listener's address in a hot restart message. The longest address is the path of a Unix
/// socket.
const NAME_MAX: usize = 4096;

/// The key of the admin interface's socket in [`Sockets`], where all other keys are addresses.
pub(crate) const ADMIN: &str = "admin";
/// The hot restart message after the last listening socket.
const END: &[u8] = b"end";
/// The message with which the new process confirms that it accepts connections.
const SERVES: &[u8] = b"serves";

/// Listening sockets, by their address.
pub type Sockets = BTreeMap<String, Vec<OwnedFd>>;

/// The running proxy process that this one replaces in a hot restart.
#[derive(Debug)]
pub struct Predecessor {
    connection: UnixStream,
    sockets: Sockets,
    /// The time until which this process has to serve. Otherwise, the predecessor keeps serving.
    pub(crate) until: Instant,
}

impl Predecessor {
    /// Takes over the listening sockets of the proxy process that uses this state directory. That process also releases
    /// the directory. `None`: no process uses it, or that process does not support hot restart. Blocks.
    ///
    /// # Errors
    /// The running process has not sent its listening sockets.
    pub fn ask(state_dir: &Path) -> io::Result<Option<Self>> {
        let until = Instant::now() + SERVES_MAX;
        let socket = sequenced()?;
        let dir = File::open(state_dir);
        let Ok(dir) = dir else { return Ok(None) };
        match connect(&socket, &address(&dir)?) {
            Err(rustix::io::Errno::NOENT | rustix::io::Errno::CONNREFUSED) => return Ok(None),
            outcome => outcome?,
        }
        let connection = UnixStream::from(socket);
        connection.set_read_timeout(Some(PATIENCE))?;
        let sockets = receive_all(&connection)?;
        Ok(Some(Self { connection, sockets, until }))
    }

    pub(crate) fn take_sockets(&mut self) -> Sockets {
        std::mem::take(&mut self.sockets)
    }

    /// Confirms that this process serves, so that the predecessor can stop.
    pub(crate) fn confirm(&mut self) {
        // An error means that the predecessor has already ended.
        let _ = self.connection.write_all(SERVES);
    }
}

/// Accepts new proxy processes that want to take over the listening sockets of this one.
pub(crate) struct Successors(tokio::net::UnixListener);

/// A new proxy process that wants to take over the listening sockets of this one.
pub(crate) struct Successor(UnixStream);

impl Successors {
    /// # Errors
    /// The Unix socket for hot restarts cannot be created.
    pub(crate) fn listen_in(state_dir: &Path) -> io::Result<Self> {
        match fs::remove_file(state_dir.join(SOCKET)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let socket = sequenced()?;
        bind(&socket, &address(&File::open(state_dir)?)?)?;
        listen(&socket, 1)?;
        let listener = UnixListener::from(socket);
        listener.set_nonblocking(true)?;
        tokio::net::UnixListener::from_std(listener).map(Self)
    }

    /// Waits for the next new process that wants to take over the listening sockets. Cancel safe.
    pub(crate) async fn next(&self) -> io::Result<Successor> {
        let connection = self.0.accept().await?.0.into_std()?;
        connection.set_nonblocking(false)?;
        connection.set_read_timeout(Some(PATIENCE))?;
        connection.set_write_timeout(Some(PATIENCE))?;
        Ok(Successor(connection))
    }
}

impl Successor {
    /// Sends the listening sockets to the new process, and waits until that process serves. Blocks.
    ///
    /// # Errors
    /// The new process does not serve, and this one has to continue.
    pub(crate) fn hand_over(mut self, sockets: &Sockets) -> io::Result<()> {
        send_all(&self.0, sockets)?;
        let mut said = [0; SERVES.len()];
        self.0.read_exact(&mut said)
    }
}

/// The address of the hot restart socket in this directory. It refers to the directory by its file descriptor, because
/// the path may be longer than a socket address.
fn address(dir: &File) -> io::Result<SocketAddrUnix> {
    Ok(SocketAddrUnix::new(format!("/proc/self/fd/{}/{SOCKET}", dir.as_raw_fd()))?)
}

/// A Unix socket that preserves the boundaries of messages.
fn sequenced() -> io::Result<OwnedFd> {
    Ok(socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?)
}

/// A Unix socket in which these sockets wait, as the standard input of a program that replaces this one.
///
/// # Errors
/// The socket cannot be created, or has no room.
pub fn pack_sockets(sockets: &Sockets) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let (own, other) = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
    send_all(&own.into(), sockets).map(|()| other)
}

/// The sockets of [`pack_sockets`]; none if the standard input is something else.
#[must_use]
pub fn inherited_sockets() -> Sockets {
    io::stdin().as_fd().try_clone_to_owned().and_then(|input| receive_all(&input.into())).unwrap_or_default()
}

fn send_all(connection: &UnixStream, sockets: &Sockets) -> io::Result<()> {
    for (address, sockets) in sockets {
        for some in sockets.chunks(DESCRIPTORS_MAX) {
            send(connection, address.as_bytes(), some)?;
        }
    }
    send(connection, END, &[])
}

fn receive_all(connection: &UnixStream) -> io::Result<Sockets> {
    let mut sockets = Sockets::new();
    while let Some((address, more)) = receive(connection)? {
        sockets.entry(address).or_default().extend(more);
    }
    Ok(sockets)
}

fn send(connection: &UnixStream, text: &[u8], sockets: &[OwnedFd]) -> io::Result<()> {
    let descriptors: Vec<_> = sockets.iter().map(OwnedFd::as_fd).collect();
    let mut space = vec![MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut attached = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() && !attached.push(SendAncillaryMessage::ScmRights(&descriptors)) {
        return Err(io::Error::other("too many sockets for one message"));
    }
    sendmsg(connection, &[IoSlice::new(text)], &mut attached, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Receives the address of a listener with some or all of its listening sockets from the old process. `None`: the old
/// process has sent all sockets.
fn receive(connection: &UnixStream) -> io::Result<Option<(String, Vec<OwnedFd>)>> {
    let mut text = [0; NAME_MAX];
    let mut space = vec![MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut attached = RecvAncillaryBuffer::new(&mut space);
    let received = recvmsg(connection, &mut [IoSliceMut::new(&mut text)], &mut attached, RecvFlags::CMSG_CLOEXEC)?;
    let text = &text[..received.bytes];
    if text.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if text == END {
        return Ok(None);
    }
    let sockets = attached.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(sockets) => Some(sockets),
        RecvAncillaryMessage::ScmCredentials(_) | _ => None,
    });
    Ok(Some((String::from_utf8_lossy(text).into_owned(), sockets.flatten().collect())))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    fn listening(addresses: &mut Vec<std::net::SocketAddr>) -> OwnedFd {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        addresses.push(listener.local_addr().unwrap());
        listener.into()
    }

    #[tokio::test]
    async fn sockets_go_to_the_next_process_with_the_connections_that_wait_there() {
        let above = tempfile::tempdir().unwrap();
        // The path of this directory is longer than a socket address can be.
        let dir = tempfile::Builder::new().prefix(&"a".repeat(200)).tempdir_in(above.path()).unwrap();
        assert!(Predecessor::ask(dir.path()).unwrap().is_none());
        let successors = Successors::listen_in(dir.path()).unwrap();
        let mut addresses = Vec::new();
        // These are more sockets than fit in one hot restart message.
        let many = (0..300).map(|_| listening(&mut addresses)).collect();
        let sockets = Sockets::from([("many".to_owned(), many), (ADMIN.to_owned(), vec![listening(&mut addresses)])]);
        let waiting = TcpStream::connect(addresses[299]).unwrap();

        let path = dir.path().to_owned();
        let asked = tokio::task::spawn_blocking(move || Predecessor::ask(&path).unwrap().unwrap());
        let successor = successors.next().await.unwrap();
        let given = tokio::task::spawn_blocking(move || successor.hand_over(&sockets));
        let mut predecessor = asked.await.unwrap();
        predecessor.confirm();
        // The old process has closed its sockets once `hand_over` has returned.
        given.await.unwrap().unwrap();
        assert_eq!(predecessor.sockets[ADMIN].len(), 1);
        let last = TcpListener::from(predecessor.sockets.remove("many").unwrap().pop().unwrap());
        assert_eq!(last.accept().unwrap().1, waiting.local_addr().unwrap());
    }

    #[tokio::test]
    async fn a_process_that_fails_before_it_serves_leaves_the_old_one_as_it_was() {
        let dir = tempfile::tempdir().unwrap();
        let successors = Successors::listen_in(dir.path()).unwrap();
        let path = dir.path().to_owned();
        let asked = tokio::task::spawn_blocking(move || drop(Predecessor::ask(&path).unwrap()));
        let successor = successors.next().await.unwrap();
        successor.hand_over(&Sockets::new()).unwrap_err();
        asked.await.unwrap();
    }
}
