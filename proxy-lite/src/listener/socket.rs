//! Listening sockets: one for each worker thread on the same address, so that the kernel distributes the connections.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::Path;

use socket2::{Domain, Protocol, SockRef, Socket, Type};

use crate::address::NetAddr;
use crate::config::ConnectionSource;
use crate::conn::prepare;

const BACKLOG: i32 = 1024;

/// A listening socket for one worker thread.
pub(crate) enum Opened {
    /// The socket of the listener's address, and that of its further one.
    Tcp(std::net::TcpListener, Option<std::net::TcpListener>),
    Unix(std::os::unix::net::UnixListener),
    /// The listener has no socket: another one passes connections on.
    Nothing,
}

/// Opens a listening socket on `address` for each worker thread, and a second one on `ipv6` if possible.
///
/// # Errors
/// The address is in use, or cannot be bound.
pub(crate) fn open(
    address: &NetAddr,
    ipv6: Option<SocketAddr>,
    source: &ConnectionSource,
    threads: usize,
) -> io::Result<Vec<Opened>> {
    // Such a listener gets its connections from another one.
    if matches!(source, ConnectionSource::Listener) {
        return Ok((0..threads).map(|_| Opened::Nothing).collect());
    }

    let uses_tproxy = source.uses_tproxy();
    match address {
        NetAddr::Ip(address) => {
            // Sockets with SO_REUSEPORT would also share the port with another process. Binding a socket without
            // SO_REUSEPORT first detects such a process.
            drop(listen(*address, false, uses_tproxy)?);

            let mut opened = Vec::with_capacity(threads);
            for _ in 0..threads {
                let socket = listen(*address, true, uses_tproxy)?;
                opened.push(Opened::Tcp(socket.into(), ipv6.and_then(listen_on_ipv6)));
            }
            Ok(opened)
        }
        NetAddr::Path(path, mode) => {
            // A path can only be bound once, so the threads share one socket.
            let socket = at_path(path, *mode)?;
            (0..threads).map(|_| socket.try_clone().map(Opened::Unix)).collect()
        }
        NetAddr::Name(name, _) | NetAddr::Internal(name) => {
            Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{name} is not an IP address")))
        }
    }
}

/// After a hot restart, distributes the listening sockets of the previous process to the worker threads. If there are
/// fewer threads than sockets, the connections queued on the surplus sockets are lost.
///
/// # Errors
/// There are too many open files.
pub(crate) fn adopt(
    address: &NetAddr,
    ipv6: Option<SocketAddr>,
    source: &ConnectionSource,
    sockets: &[OwnedFd],
    threads: usize,
) -> io::Result<Vec<Opened>> {
    // An IPv4 listener may have additional IPv6 sockets.
    let is_ipv4_listener = matches!(address, NetAddr::Ip(address) if address.is_ipv4());
    let (ipv6_sockets, main_sockets): (Vec<_>, Vec<_>) =
        sockets.iter().partition(|socket| is_ipv4_listener && is_ipv6(socket));

    // The previous process may have had other socket options.
    for socket in &main_sockets {
        let socket = SockRef::from(*socket);
        if source.uses_tproxy() {
            socket.set_ip_transparent_v4(true)?;
        }
        if matches!(address, NetAddr::Ip(_)) {
            prepare(&socket, address, None)?;
        }
    }

    // With more threads than sockets, some threads share one.
    let mut ipv6_sockets = ipv6_sockets.into_iter().cycle();
    let mut opened = Vec::with_capacity(threads);
    for socket in main_sockets.into_iter().cycle().take(threads) {
        let socket = socket.try_clone()?;
        if matches!(address, NetAddr::Path(..)) {
            opened.push(Opened::Unix(socket.into()));
            continue;
        }

        let ipv6_socket = match (ipv6, ipv6_sockets.next()) {
            (Some(_), Some(inherited)) => Some(inherited.try_clone()?.into()),
            (Some(address), None) => listen_on_ipv6(address),
            (None, _) => None,
        };
        opened.push(Opened::Tcp(socket.into(), ipv6_socket));
    }
    Ok(opened)
}

fn is_ipv6(socket: &OwnedFd) -> bool {
    SockRef::from(socket).local_addr().is_ok_and(|address| address.is_ipv6())
}

/// Checks whether a listener could bind this address.
///
/// # Errors
/// The address is in use, or cannot be bound.
pub(crate) fn check_bindable(address: &NetAddr) -> io::Result<()> {
    match address {
        NetAddr::Ip(address) => bind(*address, false).map(drop),
        NetAddr::Path(..) | NetAddr::Name(..) | NetAddr::Internal(_) => Ok(()),
    }
}

fn listen(address: SocketAddr, shared: bool, uses_tproxy: bool) -> io::Result<Socket> {
    let socket = bind(address, shared)?;
    if uses_tproxy {
        // Without this, the kernel does not accept connections to the addresses of others.
        socket.set_ip_transparent_v4(true)?;
    }
    prepare(&SockRef::from(&socket), &NetAddr::Ip(address), None)?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

/// The socket for the further address of a listener. A machine without IPv6 has none, and gets no such connections.
fn listen_on_ipv6(address: SocketAddr) -> Option<std::net::TcpListener> {
    let open = || {
        let socket = unbound(address, true)?;
        socket.set_only_v6(true)?;
        socket.bind(&address.into())?;
        prepare(&SockRef::from(&socket), &NetAddr::Ip(address), None)?;
        socket.listen(BACKLOG).map(|()| socket.into())
    };
    open().inspect_err(|error| tracing::warn!("cannot listen on {address}: {error}")).ok()
}

fn bind(address: SocketAddr, shared: bool) -> io::Result<Socket> {
    let socket = unbound(address, shared)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

fn unbound(address: SocketAddr, shared: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(shared)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

fn at_path(path: &Path, mode: u32) -> io::Result<std::os::unix::net::UnixListener> {
    // A former proxy may have left a socket file on which nothing listens: remove it.
    let is_socket = fs::symlink_metadata(path).is_ok_and(|metadata| metadata.file_type().is_socket());
    let refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    if is_socket && std::os::unix::net::UnixStream::connect(path).is_err_and(refused) {
        fs::remove_file(path)?;
    }
    let socket = std::os::unix::net::UnixListener::bind(path)?;
    if mode != 0 {
        fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
    }
    socket.set_nonblocking(true)?;
    Ok(socket)
}
