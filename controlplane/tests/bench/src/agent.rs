//! A single weft or Consul server on a loopback address, with its data on disk.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use anyhow::Context;
use tempfile::TempDir;
use weft_testkit::free_port;

use crate::{http, server_log};

/// The server to measure, weft or Consul, with the path of its binary.
pub(crate) enum AgentBinary {
    Weft(PathBuf),
    Consul(PathBuf),
}

impl AgentBinary {
    pub(crate) fn all(weft: &Path, consul: Option<&Path>) -> Vec<Self> {
        let products = consul.map(|path| Self::Consul(path.to_owned()));
        std::iter::once(Self::Weft(weft.to_owned())).chain(products).collect()
    }

    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Weft(_) => "weft",
            Self::Consul(_) => "consul",
        }
    }
}

/// A running server; killed when dropped.
pub(crate) struct Agent {
    child: Child,
    pub(crate) http: SocketAddr,
    pub(crate) grpc: SocketAddr,
    pub(crate) dns: SocketAddr,
    command: PathBuf,
    arguments: Vec<String>,
    log: PathBuf,
    _data: TempDir,
}

impl Agent {
    /// Starts a server and waits until it is the leader.
    pub(crate) async fn start(binary: &AgentBinary) -> anyhow::Result<Self> {
        let data = TempDir::new()?;
        let [http, grpc, dns, server, serf] = std::array::from_fn(|_| free_port());
        let dir = data.path().join("data").display().to_string();
        // All clients of a benchmark have the same address, so the limit of connections per address must be high. No
        // other default limit affects them.
        let config = data.path().join("limits.json");
        std::fs::write(&config, r#"{"limits": {"http_max_conns_per_client": 15000}}"#)?;
        let config = config.display();
        let (command, text) = match binary {
            AgentBinary::Weft(path) => (
                path,
                format!(
                    "agent --server --bootstrap-expect 1 --data-dir {dir} --node bench --bind 127.0.0.1 --client 127.0.0.1 --http-port {http} --grpc-port {grpc} --dns-port {dns} --server-port {server} --log-level warn --config-file {config}"
                ),
            ),
            AgentBinary::Consul(path) => (
                path,
                format!(
                    "agent -server -bootstrap-expect 1 -data-dir {dir} -node bench -bind 127.0.0.1 -client 127.0.0.1 -http-port {http} -grpc-port {grpc} -dns-port {dns} -server-port {server} -serf-lan-port {serf} -serf-wan-port -1 -log-level err -config-file {config}"
                ),
            ),
        };
        let arguments: Vec<String> = text.split(' ').map(str::to_owned).collect();
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let log = data.path().join("log");
        let agent = Self {
            child: spawn(command, &arguments, &log)?,
            http: address(http),
            grpc: address(grpc),
            dns: address(dns),
            command: command.clone(),
            arguments,
            log,
            _data: data,
        };
        agent.wait_ready().await?;
        Ok(agent)
    }

    /// Kills the server, restarts it on the same data, and returns the time until it is the leader.
    pub(crate) async fn restart(&mut self) -> anyhow::Result<std::time::Duration> {
        self.child.kill()?;
        self.child.wait()?;
        let start = std::time::Instant::now();
        self.child = spawn(&self.command, &self.arguments, &self.log)?;
        self.wait_ready().await?;
        Ok(start.elapsed())
    }

    async fn wait_ready(&self) -> anyhow::Result<()> {
        http::wait_ready(self.http).await.with_context(|| server_log::last_lines(&self.log))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        // Killing fails if the process has exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn spawn(program: &Path, arguments: &[String], log: &Path) -> anyhow::Result<Child> {
    let mut command = Command::new(program);
    command.args(arguments);
    server_log::capture_output(&mut command, log)?;
    command.spawn().with_context(|| format!("starting {}", program.display()))
}
