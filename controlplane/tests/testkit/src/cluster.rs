//! A test cluster of `weft` server processes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::server::{Server, Setup};
use super::{Scratch, Subnet, until_ok};

const FORM: Duration = Duration::from_secs(40);

/// Servers `n1`, `n2` and so on, at the first addresses of a subnet.
pub struct Cluster {
    /// The servers are declared before `dir`, so that they are dropped first: they print their logs from `dir` when a
    /// test fails.
    pub servers: Vec<Server>,
    dir: Scratch,
    subnet: Subnet,
}

impl Cluster {
    /// Starts this many servers that form a cluster.
    pub fn start(count: u8) -> Self {
        Self::configured(count, "")
    }

    /// Starts this many servers that form a cluster, with additional configuration.
    pub fn configured(count: u8, more: &str) -> Self {
        let dir = Scratch::new();
        // Let Autopilot promote new servers to voters quickly.
        let more = format!("autopilot {{ server_stabilization_time = \"500ms\" }}\n{more}\n");
        std::fs::write(dir.path().join("more.hcl"), more).unwrap();
        let mut cluster = Self { subnet: Subnet::new(), dir, servers: Vec::new() };
        for number in 1..=count {
            cluster.add(Setup { expect: u32::from(count), ..cluster.setup(number) });
        }
        cluster
    }

    /// Starts servers and waits until they have formed a cluster.
    pub async fn formed(count: u8) -> Self {
        let cluster = Self::start(count);
        cluster.wait_formed().await;
        cluster
    }

    /// The temporary directory of this test.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// The first three bytes of the addresses, such as `127.1.2`.
    pub fn subnet(&self) -> String {
        self.subnet.to_string()
    }

    /// The address in the cluster's subnet with this last byte.
    pub fn address(&self, host: u8) -> String {
        self.subnet.address(host)
    }

    /// The setup for a server that forms a cluster alone.
    pub fn alone(&self, number: u8) -> Setup {
        Setup { expect: 1, retry_join: Vec::new(), ..self.setup(number) }
    }

    /// The setup for a server that joins the first three servers.
    pub fn setup(&self, number: u8) -> Setup {
        let name = format!("n{number}");
        Setup {
            expect: 0,
            retry_join: (1..=3).map(|number| self.address(number)).collect(),
            more: vec!["--config-file".to_owned(), self.dir.path().join("more.hcl").to_str().unwrap().to_owned()],
            ..Setup::new(&name, &self.address(number), self.dir.path().join(&name))
        }
    }

    /// Starts a client agent of this cluster, at the address `100 + number`, and waits until it is in the catalog.
    pub async fn agent(&self, number: u8) -> Server {
        self.agent_of(number, None).await
    }

    /// Starts a client agent from another `weft` binary; `None` is the current build.
    pub async fn agent_of(&self, number: u8, binary: Option<PathBuf>) -> Server {
        let setup = Setup { address: self.address(100 + number), binary, ..self.setup(number) };
        let name = format!("c{number}");
        let data_dir = self.dir.path().join(format!("c{number}"));
        let agent = Server::start(Setup { name, data_dir, is_server: false, ..setup }, self.dir.path());
        let path = format!("/v1/health/node/{}", agent.setup.name);
        until_ok("the client agent is in the catalog", FORM, async || {
            let checks = agent.ask(&path).await?;
            if checks[0]["Status"] == "passing" { Ok(()) } else { Err(checks.to_string()) }
        })
        .await;
        agent
    }

    /// Starts another server of the cluster, and returns its position in `servers`.
    pub fn add(&mut self, setup: Setup) -> usize {
        self.servers.push(Server::start(setup, self.dir.path()));
        self.servers.len() - 1
    }

    /// Waits until all servers see each other passing in the catalog.
    pub async fn wait_formed(&self) {
        for server in &self.servers {
            until_ok("all servers in the catalog", FORM, async || {
                let servers = server.ask("/v1/health/service/consul?passing").await?;
                let count = servers.as_array().map_or(0, Vec::len);
                if count == self.servers.len() { Ok(()) } else { Err(servers.to_string()) }
            })
            .await;
        }
    }

    /// The leader's position in `servers`, according to the server `asked`.
    pub async fn leader(&self, asked: usize) -> usize {
        let leader = self.servers[asked].leader().await;
        let at = |server: &Server| leader == format!("{}:8300", server.setup.address);
        self.servers.iter().position(at).unwrap_or_else(|| panic!("{leader} is not the address of a server"))
    }

    /// Starts an agent that must exit with code 1, and returns the last line of its log.
    pub async fn refusal(&self, setup: Setup) -> String {
        let mut server = Server::start(setup, self.dir.path());
        let (code, log) = server.ended().await;
        assert_eq!(code, Some(1), "{log}");
        log.lines().last().unwrap_or_default().to_owned()
    }
}
