//! The sockets through which Envoy reaches its child processes.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;

use rustix::fs::{Mode, OFlags};

/// A listening socket without a name in the file system, which only the processes of this user can reach.
pub struct Socket {
    listener: UnixListener,
    /// The deleted file of the socket. Envoy inherits it.
    file: OwnedFd,
}

impl Socket {
    /// Binds the socket in a private directory, and then deletes that directory.
    pub fn bind() -> io::Result<Self> {
        let dir = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir()?;

        // The directory's own path may be too long for a socket address.
        let dir_handle = File::open(dir.path())?;
        let short_path = format!("/proc/self/fd/{}/socket", dir_handle.as_raw_fd());
        let listener = UnixListener::bind(&short_path)?;
        let file = rustix::fs::open(&short_path, OFlags::PATH, Mode::empty())?;
        let socket = Self { listener, file };
        dir.close()?;

        // Try one connection, because in some sandboxes a deleted socket cannot be reached through `/proc`.
        UnixStream::connect(socket.path())?;
        socket.listener.accept()?;
        Ok(socket)
    }

    /// The listening end, for a child process.
    pub(super) fn listener(&self) -> io::Result<OwnedFd> {
        Ok(self.listener.try_clone()?.into())
    }

    /// The path at which Envoy connects. It stays valid because Envoy keeps the ID of this process.
    pub fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.file.as_raw_fd()).into()
    }
}
