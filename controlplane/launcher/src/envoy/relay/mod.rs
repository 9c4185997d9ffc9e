//! Gives Envoy the certificate files of a gateway. Envoy itself notices only some ways of replacing a file, loses all
//! certificates of a listener with one wrong key, and reports no certificate that clients refuse.
//!
//! ```text
//! agent <─ADS─> relay <─ADS on a Unix socket─> Envoy
//!                 └── reads and checks the files that secrets name
//! ```
//!
//! The relay passes all other resources on unchanged, and private keys only to Envoy. It is a child process of a supervisor,
//! which is a child process of Envoy, so that Envoy's configuration depends on no process that cannot come back.

mod secrets;
mod streams;

use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::{CommandExt as _, parent_id};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use weft_client::TlsSettings;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context as _, DONE};

/// The environment variable that makes `weft connect envoy` one of the child processes. Its value is a [`Relay`] in JSON.
const VARIABLE: &str = "WEFT_ENVOY_RELAY";

const POLL: Duration = Duration::from_millis(200);

/// What a child process knows. Its standard input is the listening socket.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Relay {
    /// The addresses of the control plane.
    addresses: Vec<String>,
    tls: Option<TlsSettings>,
    parent: u32,
    is_supervisor: bool,
}

/// A listening socket without a name in the file system, which only the processes of this user can reach.
pub struct Socket {
    listener: UnixListener,
    /// The deleted file of the socket. Envoy inherits it.
    file: OwnedFd,
}

impl Socket {
    pub fn bind() -> io::Result<Self> {
        let dir =
            tempfile::Builder::new().permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700)).tempdir()?;
        // The path of the directory may be too long for a socket.
        let opened = File::open(dir.path())?;
        let path = format!("/proc/self/fd/{}/xds", opened.as_raw_fd());
        let listener = UnixListener::bind(&path)?;
        let socket = Self { listener, file: rustix::fs::open(&path, OFlags::PATH, Mode::empty())? };
        dir.close()?;
        // The `/proc` of some sandboxes does not lead to a deleted socket.
        UnixStream::connect(socket.path())?;
        socket.listener.accept()?;
        Ok(socket)
    }

    pub fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.file.as_raw_fd()).into()
    }
}

impl Relay {
    pub fn new(addresses: Vec<String>, tls: Option<TlsSettings>) -> Self {
        Self { addresses, tls, parent: std::process::id(), is_supervisor: true }
    }

    /// `Some` in a child process.
    pub fn of(env: &Env) -> Option<Self> {
        weft_codec::json::from_str(env.plain(VARIABLE)?).ok()
    }

    /// Starts the supervisor. The socket has to stay open until Envoy has replaced this process.
    pub fn start(&self, socket: &Socket) -> io::Result<()> {
        let mut command = self.command(&std::env::current_exe()?)?;
        // Signals that a terminal or logrotate sends to Envoy's process group must not end the children.
        command.stdin(OwnedFd::from(socket.listener.try_clone()?)).process_group(0).spawn().map(drop)
    }

    fn command(&self, program: &Path) -> io::Result<Command> {
        let mut command = Command::new(program);
        command
            .arg0("weft")
            .args(["connect", "envoy"])
            .env(VARIABLE, weft_codec::json::to_string(self)?)
            .stdout(Stdio::null());
        Ok(command)
    }

    /// The work of a child process. It ends when its parent has ended.
    pub async fn run(&self) -> CommandResult {
        let log = tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(io::stderr().is_terminal());
        // A closed standard error must not end the process. Another subscriber that is already installed gets the log.
        let _ = log.log_internal_errors(false).try_init();
        let orphaned = async {
            while parent_id() == self.parent {
                sleep(POLL).await;
            }
        };
        let work = async { if self.is_supervisor { self.supervise().await } else { self.serve().await } };
        tokio::select! {
            () = orphaned => Ok(DONE),
            ended = work => ended.map(|()| DONE).context("==> the relay of Envoy's configuration has failed"),
        }
    }

    async fn supervise(&self) -> io::Result<()> {
        let relay = Self { parent: std::process::id(), is_supervisor: false, ..self.clone() };
        loop {
            // After an upgrade, the file of the program is another one.
            let mut command = tokio::process::Command::from(relay.command(Path::new("/proc/self/exe"))?);
            let ended = command.kill_on_drop(true).status().await;
            let why = ended.map_or_else(|error| error.to_string(), |status| status.to_string());
            tracing::warn!("the relay of Envoy's configuration has ended, and starts again: {why}");
            sleep(5 * POLL).await;
        }
    }

    async fn serve(&self) -> io::Result<()> {
        let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
        listener.set_nonblocking(true)?;
        streams::serve(tokio::net::UnixListener::from_std(listener)?, &self.addresses, self.tls.as_ref()).await;
        Ok(())
    }
}
