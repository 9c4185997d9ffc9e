//! The programs that run beside the servers: client agents, proxies and small TCP applications.
//!
//! Proxies and applications use a loopback address in the harness's network namespace, so no fault of the test network
//! separates them.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use http::Method;
use parking_lot::Mutex;
use rustix::process::Signal;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use weft_testkit::try_until;

use super::process::Process;
use super::servers::Cluster;
use super::system::ask;
use super::weft::{datacenter_name, join_secret};

/// The address of all proxies and applications.
pub(super) const HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 30, 250);
/// The time limit for a proxy to start, and for a client agent to copy a registration into the catalog.
pub(super) const START: Duration = Duration::from_secs(60);
/// The client agents' numbers in the test network count down from here, above those of the servers.
const AGENTS: u8 = 100;
const GRPC_PORT: u16 = 8502;
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// A weft process that can be started again. Dropping the value ends the process.
pub(super) struct Program {
    command_line: Vec<String>,
    env: Vec<(String, String)>,
    log: PathBuf,
    process: Mutex<Process>,
}

/// The settings of a sidecar or gateway.
pub(super) struct Proxy<'a> {
    pub(super) id: &'a str,
    pub(super) admin: SocketAddr,
    /// The HTTP API of the client agent with which the proxy is registered.
    pub(super) agent: SocketAddr,
    /// The agents from which the proxy gets its configuration.
    pub(super) control_plane: &'a [SocketAddr],
    /// The path of Envoy; `None`: the built-in proxy.
    pub(super) envoy: Option<&'a Path>,
}

impl Program {
    /// Starts the client agent of the datacenter with this number, and returns the address of its HTTP API too.
    pub(super) fn client_agent(cluster: &Cluster, node: &str, datacenter: u8) -> Result<(Self, SocketAddr)> {
        let setup = &cluster.setup;
        let peer_port = cluster.setup.system.peer_port();
        let addresses = setup.network.attach(AGENTS - datacenter, peer_port)?;
        let mut args: Vec<String> = ["agent", "--node", node, "--dns-port", "-1"].map(str::to_owned).into();
        let mut flag = |name: &str, value: String| args.extend([name.to_owned(), value]);
        flag("--datacenter", datacenter_name(datacenter).to_owned());
        flag("--data-dir", setup.dir.join("data").join(node).display().to_string());
        flag("--bind", addresses.bind.to_string());
        flag("--advertise", addresses.advertise.to_string());
        flag("--client", addresses.client.to_string());
        flag("--encrypt", join_secret(datacenter));
        for name in &cluster.datacenters()[usize::from(datacenter) - 1] {
            flag("--retry-join", format!("{}:{peer_port}", cluster.info(name)?.advertise));
        }
        let program = Self::start(cluster, node, addresses.netns.as_deref(), args)?;
        Ok((program, (addresses.client, setup.system.client_port()).into()))
    }

    pub(super) fn proxy(cluster: &Cluster, proxy: &Proxy<'_>) -> Result<Self> {
        let grpc = Vec::from_iter(proxy.control_plane.iter().map(|address| format!("{}:{GRPC_PORT}", address.ip())));
        let mut args = vec!["connect".to_owned(), if proxy.envoy.is_some() { "envoy" } else { "proxy" }.to_owned()];
        // A restart must also work while the cluster has no leader, from which `proxy-defaults` could be read.
        args.extend(proxy.envoy.map(|_| "--no-central-config".to_owned()));
        let mut flag = |name: &str, value: String| args.extend([name.to_owned(), value]);
        flag("--proxy-id", proxy.id.to_owned());
        flag("--http-addr", proxy.agent.to_string());
        flag("--grpc-addr", grpc.join(","));
        flag("--admin-bind", proxy.admin.to_string());
        match proxy.envoy {
            Some(envoy) => {
                flag("--envoy-binary", envoy.display().to_string());
                flag("--", "--disable-hot-restart".to_owned());
            }
            None => flag("--state-dir", cluster.setup.dir.join(proxy.id).display().to_string()),
        }
        // With several threads, one could still use the old rules after another has used the new ones.
        flag("--concurrency", "1".to_owned());
        Self::start(cluster, proxy.id, None, args)
    }

    fn start(cluster: &Cluster, name: &str, netns: Option<&Path>, args: Vec<String>) -> Result<Self> {
        let setup = &cluster.setup;
        let mut command_line = Process::entering(netns);
        command_line.push(setup.system.program().display().to_string());
        command_line.extend(args);
        let log = setup.dir.join("logs").join(format!("{name}.log"));
        let env = setup.system.env();
        let process = Mutex::new(Process::start(&command_line, &env, &log)?);
        Ok(Self { command_line, env, log, process })
    }

    pub(super) fn signal(&self, signal: Signal) {
        self.process.lock().signal(signal);
    }

    pub(super) fn start_again(&self) -> Result<()> {
        *self.process.lock() = Process::start(&self.command_line, &self.env, &self.log)?;
        Ok(())
    }
}

/// Registers a proxy with a client agent, and waits until the catalog has it. The registration must have no check,
/// because the agent's network namespace does not reach the proxy.
pub(super) async fn register(agent: SocketAddr, registration: &Value) -> Result<()> {
    let name = registration["Name"].as_str().context("the registration has no name")?;
    try_until(START, async || {
        let registered = ask(agent, Method::PUT, "/v1/agent/service/register", &registration.to_string()).await;
        let listed = ask(agent, Method::GET, &format!("/v1/health/service/{name}?passing"), "").await;
        let instances = listed.as_ref().ok().and_then(|reply| serde_json::from_slice::<Vec<Value>>(&reply.body).ok());
        let is_listed = instances.is_some_and(|instances| !instances.is_empty());
        ensure!(is_listed, "{name} is not in the catalog: {registered:?}, {listed:?}");
        Ok(())
    })
    .await
}

/// Binds an application that answers the first byte of each connection with its name. Envoy authorizes a TCP connection
/// at the caller's first byte, so the application must not speak first.
pub(super) async fn application(address: SocketAddr, name: String) -> Result<impl Future<Output = ()>> {
    let listener = TcpListener::bind(address).await.with_context(|| format!("bind {address}"))?;
    Ok(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let name = name.clone();
            tokio::spawn(async move {
                stream.read_u8().await?;
                stream.write_all(name.as_bytes()).await
            });
        }
    })
}

/// Calls the application with this name on a new connection to a sidecar; `false`: a proxy closed the connection.
///
/// # Errors
/// When the sidecar does not listen, the call times out, or another application answers.
pub async fn call(upstream: SocketAddr, name: &str) -> io::Result<bool> {
    let exchange = async {
        let mut stream = TcpStream::connect(upstream).await?;
        let mut answer = vec![0; name.len()];
        let exchanged = async {
            stream.write_u8(b'?').await?;
            stream.read_exact(&mut answer).await
        };
        match exchanged.await {
            Ok(_) if answer == name.as_bytes() => Ok(true),
            Ok(_) => Err(io::Error::other(format!("another service answered: {}", answer.escape_ascii()))),
            Err(_) => Ok(false),
        }
    };
    match tokio::time::timeout(CALL_TIMEOUT, exchange).await? {
        // The sidecar can close the connection before `connect` has returned.
        Err(error) if error.kind() == ErrorKind::ConnectionReset => Ok(false),
        passed => passed,
    }
}
