//! A cluster of weft, Consul or etcd servers, each on its own loopback address with the default ports and settings;
//! data on disk, with fsync.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use serde_json::{Value, json};
use tempfile::TempDir;
use weft_testkit::{Process, Subnet, try_until};

use crate::client::Client;
use crate::stats::{cpu, resident_mib};

/// The server software to measure, weft, Consul or etcd, with the path of its binary.
#[derive(Clone)]
pub(crate) enum Product {
    Weft(PathBuf),
    Consul(PathBuf),
    Etcd(PathBuf),
}

/// The default number of servers in a cluster.
pub(crate) const SERVERS: u8 = 3;

impl Product {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Weft(_) => "weft",
            Self::Consul(_) => "consul",
            Self::Etcd(_) => "etcd",
        }
    }

    /// The address at which clients reach server `number`.
    fn address(&self, subnet: &Subnet, number: u8) -> SocketAddr {
        let port = match self {
            Self::Weft(_) | Self::Consul(_) => 8500,
            Self::Etcd(_) => 2379,
        };
        SocketAddr::new(subnet.address(number).parse().expect("a subnet has IP addresses"), port)
    }

    /// The command that starts server `number` of `servers`.
    fn command(&self, subnet: &Subnet, number: u8, servers: u8, home: &Path) -> Command {
        let ip = |number: u8| subnet.address(number);
        let me = ip(number);
        let data = home.join(format!("n{number}"));
        let data = data.display();
        let others = 1..=servers;
        let settings = home.join(SETTINGS);
        let settings = settings.display();
        let (program, text) = match self {
            Self::Weft(program) => {
                let join: Vec<_> = others.map(|other| format!("--retry-join {}:8300", ip(other))).collect();
                (
                    program,
                    format!(
                        "agent --server --node n{number} --bind {me} --client {me} --data-dir {data} --bootstrap-expect {servers} --log-level warn --config-file {settings} {}",
                        join.join(" ")
                    ),
                )
            }
            Self::Consul(program) => {
                let join: Vec<_> = others.map(|other| format!("-retry-join {}", ip(other))).collect();
                (
                    program,
                    format!(
                        "agent -server -node n{number} -bind {me} -client {me} -advertise {me} -data-dir {data} -bootstrap-expect {servers} -retry-interval 1s -dns-port -1 -serf-wan-port -1 -log-level err -config-file {settings} {}",
                        join.join(" ")
                    ),
                )
            }
            Self::Etcd(program) => {
                let all: Vec<_> = others.map(|other| format!("n{other}=http://{}:2380", ip(other))).collect();
                (
                    program,
                    format!(
                        "--name n{number} --data-dir {data} --log-level error --listen-client-urls http://{me}:2379 --advertise-client-urls http://{me}:2379 --listen-peer-urls http://{me}:2380 --initial-advertise-peer-urls http://{me}:2380 --initial-cluster {} --initial-cluster-state new --initial-cluster-token bench",
                        all.join(",")
                    ),
                )
            }
        };
        let mut command = Command::new(program);
        command.args(text.split_whitespace());
        command
    }
}

/// The configuration file that all servers share.
const SETTINGS: &str = "settings.json";

/// A running cluster; its servers are killed when it is dropped.
pub(crate) struct Cluster {
    pub(crate) product: Product,
    size: u8,
    servers: Vec<Process>,
    home: TempDir,
    pub(crate) subnet: Subnet,
    token: Option<&'static str>,
}

impl Cluster {
    /// Starts this many servers and waits until each accepts writes.
    pub(crate) async fn start(product: &Product, servers: u8) -> anyhow::Result<Self> {
        Self::start_with(product, servers, Subnet::new(), json!({}), None).await
    }

    /// The same with further settings, and the ACL token that writes need with them.
    pub(crate) async fn start_with(
        product: &Product,
        servers: u8,
        subnet: Subnet,
        mut settings: Value,
        token: Option<&'static str>,
    ) -> anyhow::Result<Self> {
        let home = TempDir::new()?;
        // All clients of a benchmark have the same address, so the limit of connections per address must be high.
        settings["limits"] = json!({"http_max_conns_per_client": 15000});
        std::fs::write(home.path().join(SETTINGS), settings.to_string())?;
        let mut cluster = Self { product: product.clone(), size: servers, servers: Vec::new(), home, subnet, token };
        for number in 1..=servers {
            let mut command = product.command(&cluster.subnet, number, servers, cluster.home());
            cluster.servers.push(Process::start(&format!("n{number}"), &mut command, cluster.home.path()));
        }
        for place in 0..cluster.servers.len() {
            cluster.wait_ready(place, Duration::from_secs(60)).await?;
        }
        Ok(cluster)
    }

    async fn wait_ready(&self, place: usize, limit: Duration) -> anyhow::Result<()> {
        let address = self.addresses()[place];
        let write =
            async || Client::open(&self.product, address).await?.with_token(self.token).put("ready", b"1").await;

        try_until(limit, write).await.with_context(|| {
            format!(
                "{} at {address} accepts no writes after {limit:?}; {}",
                self.product.name(),
                self.servers[place].end_of_log()
            )
        })
    }

    /// The addresses at which clients reach the servers, in order of the server numbers.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        (1..=self.size).map(|number| self.product.address(&self.subnet, number)).collect()
    }

    /// The index of the leader in `addresses`.
    pub(crate) async fn leader(&self) -> anyhow::Result<usize> {
        try_until(Duration::from_secs(10), async || {
            for (place, address) in self.addresses().into_iter().enumerate() {
                let Ok(mut client) = Client::open(&self.product, address).await else { continue };
                if client.leads(address).await.unwrap_or(false) {
                    return Ok(place);
                }
            }
            bail!("{} has no leader after 10 s", self.product.name())
        })
        .await
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(Process::id).collect()
    }

    /// The folder with the data and the logs of the servers.
    pub(crate) fn home(&self) -> &Path {
        self.home.path()
    }

    /// CPU time that all servers have used.
    pub(crate) fn cpu(&self) -> Duration {
        self.servers.iter().map(|server| cpu(server.id())).sum()
    }

    /// Resident memory in MiB of the server that uses most.
    pub(crate) fn resident_mib(&self) -> f64 {
        self.servers.iter().map(|server| resident_mib(server.id())).fold(0.0, f64::max)
    }

    /// Kills one server with SIGKILL.
    pub(crate) fn kill(&mut self, place: usize) {
        self.servers[place].kill();
    }

    /// Restarts a killed server on its data, and returns the time until it accepts writes.
    pub(crate) async fn restart(&mut self, place: usize) -> anyhow::Result<Duration> {
        let start = Instant::now();
        self.servers[place].restart();
        self.wait_ready(place, Duration::from_secs(120)).await?;
        Ok(start.elapsed())
    }
}
