//! Reads a gateway's certificate files for Envoy. Envoy itself misses some ways of replacing a file, loses all certificates
//! of a listener if one key is wrong, and does not report certificates that clients will refuse.
//!
//! ```text
//! agent <─ADS─> relay <─ADS on a Unix socket─> Envoy
//!                 └── reads and checks the files that secrets name
//! ```
//!
//! The relay forwards all other resources unchanged, and sends private keys only to Envoy. Envoy's configuration depends on the
//! relay, so a supervisor restarts it. That supervisor is a child process of Envoy.

mod secrets;
mod streams;

use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixListener;
use std::os::unix::process::{CommandExt as _, parent_id};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use weft_client::TlsSettings;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context as _, DONE};

use super::socket::Socket;

/// The environment variable that makes `weft connect envoy` one of the child processes. Its value is a [`Relay`] in JSON.
const VARIABLE: &str = "WEFT_ENVOY_RELAY";

/// How often a child process checks that its parent is still running.
const PARENT_POLL: Duration = Duration::from_millis(200);
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// The settings of the relay process or of its supervisor. Their standard input is the listening socket.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Relay {
    /// The addresses of the control plane.
    addresses: Vec<String>,
    tls: Option<TlsSettings>,
    parent: u32,
    is_supervisor: bool,
}

impl Relay {
    pub fn new(addresses: Vec<String>, tls: Option<TlsSettings>) -> Self {
        Self { addresses, tls, parent: std::process::id(), is_supervisor: true }
    }

    /// Reads the settings from the environment. Only the child processes have them.
    pub fn of(env: &Env) -> Option<Self> {
        weft_codec::json::from_str(env.plain(VARIABLE)?).ok()
    }

    /// Starts the supervisor. The socket has to stay open until Envoy has replaced this process.
    pub fn start(&self, socket: &Socket) -> io::Result<()> {
        let mut command = self.command(&std::env::current_exe()?)?;
        // Signals that a terminal or logrotate sends to Envoy's process group must not end the children.
        command.stdin(socket.listener()?).process_group(0).spawn().map(drop)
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

    /// The main function of the relay and of its supervisor. Each runs until its parent exits.
    pub async fn run(&self) -> CommandResult {
        let log = tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(io::stderr().is_terminal());
        // A closed standard error must not end the process. Another subscriber that is already installed gets the log.
        let _ = log.log_internal_errors(false).try_init();

        let orphaned = async {
            while parent_id() == self.parent {
                sleep(PARENT_POLL).await;
            }
        };
        let work = async { if self.is_supervisor { self.supervise().await } else { self.serve().await } };
        tokio::select! {
            () = orphaned => Ok(DONE),
            ended = work => ended.map(|()| DONE).context("==> the relay of Envoy's configuration has failed"),
        }
    }

    /// Runs the relay as a child process, and restarts it whenever it exits.
    async fn supervise(&self) -> io::Result<()> {
        let relay = Self { parent: std::process::id(), is_supervisor: false, ..self.clone() };
        loop {
            // This path leads to the running version of weft, even after an upgrade has replaced the installed file.
            let mut command = tokio::process::Command::from(relay.command(Path::new("/proc/self/exe"))?);
            let why = match command.kill_on_drop(true).status().await {
                Ok(status) => status.to_string(),
                Err(error) => error.to_string(),
            };

            tracing::warn!("the relay of Envoy's configuration has ended, and starts again: {why}");
            sleep(RESTART_PAUSE).await;
        }
    }

    async fn serve(&self) -> io::Result<()> {
        let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
        listener.set_nonblocking(true)?;
        streams::serve(tokio::net::UnixListener::from_std(listener)?, &self.addresses, self.tls.as_ref()).await;
        Ok(())
    }
}
