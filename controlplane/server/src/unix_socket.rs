//! The Unix socket of the HTTP API. The agent binds it before anything else, and deletes its file at the end.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::net::{SocketAddr, UnixStream};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use tokio::net::UnixListener;
use weft_settings::{Owner, Socket};

/// The file of the HTTP API's Unix socket. Dropping this deletes it, unless another process has replaced it.
pub(crate) struct SocketFile {
    path: PathBuf,
    /// The device and inode numbers of the socket's file, which show whether it was replaced.
    identity: Option<(u64, u64)>,
}

/// Binds a Unix socket. A stale socket of an earlier agent is replaced; any other file is an error.
///
/// # Errors
/// The socket cannot be created, or its owner or mode cannot be set.
pub(crate) fn bind(socket: &Socket) -> anyhow::Result<(UnixListener, SocketFile)> {
    let Socket { path, owner } = socket;
    if is_existing_socket(path)? {
        match UnixStream::connect(path).map_err(|error| error.kind()) {
            Err(ErrorKind::ConnectionRefused) => {}
            Ok(_) => bail!("the HTTP socket {} is in use: another process listens there", path.display()),
            Err(kind) => bail!("the HTTP socket {} exists, and connecting to it failed: {kind}", path.display()),
        }
        tracing::warn!("replacing the stale socket {}", path.display());
        fs::remove_file(path).with_context(|| path.display().to_string())?;
    }

    let listener = UnixListener::bind(path).with_context(|| format!("the HTTP socket {}", path.display()))?;
    let file = SocketFile { path: path.clone(), identity: identity(path) };
    set_owner(path, owner).with_context(|| format!("unix_sockets: {}", path.display()))?;
    Ok((listener, file))
}

/// Checks the path and the owner of a Unix socket, without creating it.
pub(crate) fn check(socket: &Socket) -> anyhow::Result<()> {
    let Socket { path, owner } = socket;
    SocketAddr::from_pathname(path).with_context(|| format!("the HTTP socket {}", path.display()))?;
    is_existing_socket(path)?;
    ids(owner).with_context(|| format!("unix_sockets: {}", path.display()))?;
    Ok(())
}

/// Whether there is a socket at `path`. Any other file there is an error.
fn is_existing_socket(path: &Path) -> anyhow::Result<bool> {
    let Ok(found) = fs::symlink_metadata(path) else {
        return Ok(false);
    };
    if !found.file_type().is_socket() {
        bail!("the HTTP socket {} cannot be created: another file with this name exists", path.display());
    }
    Ok(true)
}

fn identity(path: &Path) -> Option<(u64, u64)> {
    fs::symlink_metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()))
}

fn set_owner(path: &Path, owner: &Owner) -> anyhow::Result<()> {
    let (user, group) = ids(owner)?;
    if user.is_some() || group.is_some() {
        chown(path, user, group)?;
    }
    if let Some(mode) = owner.mode {
        fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// The IDs of the owner's user and group.
fn ids(owner: &Owner) -> anyhow::Result<(Option<u32>, Option<u32>)> {
    let user = owner.user.as_deref().map(|user| id_of(user, "/etc/passwd")).transpose()?;
    let group = owner.group.as_deref().map(|group| id_of(group, "/etc/group")).transpose()?;
    Ok((user, group))
}

/// The ID of a user or group, from a file with lines like `NAME:…:ID:…`.
fn id_of(name: &str, list: &str) -> anyhow::Result<u32> {
    if let Ok(number) = name.parse() {
        return Ok(number);
    }

    let text = fs::read_to_string(list).with_context(|| list.to_owned())?;
    let line = text.lines().find(|line| line.split(':').next() == Some(name));
    let id = line.and_then(|line| line.split(':').nth(2)?.parse().ok());
    id.with_context(|| format!("{name:?} not found in {list}"))
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if identity(&self.path) == self.identity {
            // Deleting fails if the socket's file is already gone.
            drop(fs::remove_file(&self.path));
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use tempfile::TempDir;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixStream;

    use crate::app::Agent;
    use weft_settings::Flags;

    #[tokio::test]
    async fn an_agent_serves_http_on_a_unix_socket_and_deletes_it() {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("weft.sock");
        let text = format!(
            "addresses {{ http = \"unix://{}\" }}\nunix_sockets {{ user = \"root\" group = \"0\" mode = \"0640\" }}",
            path.display()
        );
        let user =
            if rustix::process::geteuid().is_root() { text } else { text.replace("user = \"root\" group = \"0\"", "") };
        let flags = || Flags { hcl: vec![user.clone()], ..Flags::ephemeral() };
        // A stale socket of an earlier agent must be replaced.
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let agent = Agent::start(weft_settings::load(&flags()).unwrap()).await.unwrap();
        assert_eq!(agent.addresses().http, None);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
        let mut stream = UnixStream::connect(&path).await.unwrap();
        stream.write_all(b"GET /v1/status/leader HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
        // A second agent must not take over the socket.
        let refused = Agent::start(weft_settings::load(&flags()).unwrap()).await.err().unwrap();
        assert!(refused.to_string().contains("is in use"), "{refused:#}");
        assert!(UnixStream::connect(&path).await.is_ok());
        agent.shutdown().await;
        assert!(!path.exists());
        fs::write(&path, "precious").unwrap();
        let refused = Agent::start(weft_settings::load(&flags()).unwrap()).await.err().unwrap();
        assert!(refused.to_string().contains("another file with this name exists"), "{refused:#}");
        assert_eq!(fs::read_to_string(&path).unwrap(), "precious");
    }
}
