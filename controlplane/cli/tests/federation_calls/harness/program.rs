//! A `weft` command that keeps running, and that a test can start again.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::http::Api;
use super::process::Process;
use super::{SECOND, until_ok};

/// A server, a sidecar or a gateway, killed when dropped.
pub(crate) struct Program {
    pub(crate) name: String,
    arguments: Vec<String>,
    dir: PathBuf,
    pub(super) process: Process,
    /// The address of the server's REST API, or of the proxy's admin interface.
    address: String,
}

impl Program {
    /// Starts `weft` with these arguments, which are separated by spaces.
    pub(super) fn start(name: &str, arguments: &str, dir: &Path, address: String) -> Self {
        let arguments: Vec<String> = arguments.split_whitespace().map(str::to_owned).collect();
        Self { name: name.to_owned(), process: spawn(name, &arguments, dir), arguments, dir: dir.to_owned(), address }
    }

    pub(super) fn restart(&mut self) {
        self.process = spawn(&self.name, &self.arguments, &self.dir);
    }

    pub(crate) fn signal(&self, signal: &str) {
        self.process.signal(signal);
    }

    /// Sends one request on a new connection, and returns the body. A status other than 200 is an error.
    pub(crate) async fn send(&self, method: &str, path: &str, body: &str) -> Result<String, String> {
        let reply = Api::at(&self.address).send(method, path, body.to_owned()).await?;
        if reply.status == 200 { Ok(reply.text()) } else { Err(format!("{} {}", reply.status, reply.text())) }
    }

    /// Repeats a request until it returns 200, and returns the body.
    pub(crate) async fn until_answered(&self, method: &str, path: &str, body: &str) -> String {
        let what = format!("{} answers {method} {path}", self.name);
        until_ok(&what, 20 * SECOND, async || self.send(method, path, body).await).await.0
    }

    /// The sum of a proxy's statistics whose names match a regular expression.
    pub(crate) async fn sum_of_stats(&self, filter: &str) -> u64 {
        let stats = self.until_answered("GET", &format!("/stats?filter={filter}"), "").await;
        stats.lines().map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }
}

fn spawn(name: &str, arguments: &[String], dir: &Path) -> Process {
    Process::start(name, Command::new(env!("CARGO_BIN_EXE_weft")).args(arguments), dir)
}
