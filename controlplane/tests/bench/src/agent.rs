//! A single weft or Consul server on a loopback address, with its data on disk.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tempfile::TempDir;
use weft_testkit::{Process, free_port, try_until};

use crate::http::Connection;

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
    process: Process,
    pub(crate) http: SocketAddr,
    pub(crate) grpc: SocketAddr,
    pub(crate) dns: SocketAddr,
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
        let (program, text) = match binary {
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
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let agent = Self {
            process: Process::start(binary.name(), Command::new(program).args(text.split(' ')), data.path()),
            http: address(http),
            grpc: address(grpc),
            dns: address(dns),
            _data: data,
        };
        agent.wait_ready().await?;
        Ok(agent)
    }

    /// Kills the server, restarts it on the same data, and returns the time until it is the leader.
    pub(crate) async fn restart(&mut self) -> anyhow::Result<Duration> {
        self.process.kill();
        let start = Instant::now();
        self.process.restart();
        self.wait_ready().await?;
        Ok(start.elapsed())
    }

    async fn wait_ready(&self) -> anyhow::Result<()> {
        let has_leader = async || {
            let (_, leader) = Connection::open(self.http).await?.get("/v1/status/leader").await?;
            ensure!(leader.as_str().is_some_and(|leader| !leader.is_empty()), "{} has no leader", self.http);
            Ok(())
        };
        try_until(Duration::from_secs(30), has_leader).await.with_context(|| self.process.end_of_log())
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }
}
