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
    Tcp(std::net::TcpListener),
    Unix(std::os::unix::net::UnixListener),
    /// The listener has no socket: another one passes connections on.
    Nothing,
}

/// Opens a listening socket on this address for each worker thread.
///
/// # Errors
/// The address is in use, or cannot be bound.
pub(crate) fn open(address: &NetAddr, source: &ConnectionSource, threads: usize) -> io::Result<Vec<Opened>> {
    if matches!(source, ConnectionSource::Listener) {
        return Ok((0..threads).map(|_| Opened::Nothing).collect());
    }
    let uses_tproxy = source.uses_tproxy();
    match address {
        NetAddr::Ip(address) => {
            // Sockets with SO_REUSEPORT would also share the port with another process. Binding a socket without
            // SO_REUSEPORT first detects such a process.
            drop(listen(*address, false, uses_tproxy)?);
            let one = |_| listen(*address, true, uses_tproxy).map(|socket| Opened::Tcp(socket.into()));
            (0..threads).map(one).collect()
        }
        NetAddr::Path(path, mode) => {
            let socket = at_path(path, *mode)?;
            (0..threads).map(|_| socket.try_clone().map(Opened::Unix)).collect()
        }
        NetAddr::Name(name, _) | NetAddr::Internal(name) => {
            Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{name} is not an IP address")))
        }
    }
}

/// After a hot restart, distributes the listening sockets of the previous process to the worker threads. If there are
/// fewer threads than sockets, the connections are lost that wait in the remaining sockets.
///
/// # Errors
/// There are too many open files.
pub(crate) fn adopt(
    address: &NetAddr,
    source: &ConnectionSource,
    sockets: &[OwnedFd],
    threads: usize,
) -> io::Result<Vec<Opened>> {
    if source.uses_tproxy() {
        sockets.iter().try_for_each(|socket| SockRef::from(socket).set_ip_transparent_v4(true))?;
    }
    if matches!(address, NetAddr::Ip(_)) {
        sockets.iter().try_for_each(|socket| prepare(&SockRef::from(socket), address, None))?;
    }
    let shared = sockets.iter().cycle().take(threads).map(OwnedFd::try_clone);
    shared
        .map(|socket| {
            Ok(match address {
                NetAddr::Path(..) => Opened::Unix(socket?.into()),
                NetAddr::Ip(_) | NetAddr::Name(..) | NetAddr::Internal(_) => Opened::Tcp(socket?.into()),
            })
        })
        .collect()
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

fn bind(address: SocketAddr, shared: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(shared)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

fn at_path(path: &Path, mode: u32) -> io::Result<std::os::unix::net::UnixListener> {
    // A former proxy may have left a socket file on which nothing listens: remove it.
    let is_socket = fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket());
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
