//! The services of the workload W6: a client agent with which they are registered, and for each service a sidecar and a
//! small TCP application.
//!
//! ```text
//! caller -> upstream port of the source's sidecar -> mTLS -> the destination's sidecar -> application
//! ```
//!
//! Sidecars and applications use a loopback address in the harness's network namespace. The first sidecar gets its
//! configuration from the client agent, the others from any server.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use http::Method;
use parking_lot::Mutex;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::process::Process;
use super::servers::Cluster;
use super::system::ask;
use super::weft::SECRET;

/// A service with a sidecar. Each service has all others as upstreams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    Web,
    Api,
    /// The service whose sidecar is Envoy, if the test run has one.
    Db,
}

/// All services with sidecars.
pub const SERVICES: [Service; 3] = [Service::Web, Service::Api, Service::Db];

/// The address of all sidecars and applications.
const HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 30, 250);
/// The client agent's number in the test network, above those of the servers.
const AGENT: u8 = 99;
const GRPC_PORT: u16 = 8502;
/// The time limit for the client agent to join the cluster and to copy a registration into the catalog.
const START: Duration = Duration::from_secs(60);

impl Service {
    /// The service's name in the catalog, with which its application answers.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Web => "web",
            Self::Api => "api",
            Self::Db => "db",
        }
    }

    /// The address at which this service's sidecar accepts calls to `destination`.
    #[must_use]
    pub fn upstream(self, destination: Self) -> SocketAddr {
        self.address(10 + destination as u16)
    }

    fn application(self) -> SocketAddr {
        self.address(0)
    }

    fn public_listener(self) -> SocketAddr {
        self.address(1)
    }

    fn admin(self) -> SocketAddr {
        self.address(2)
    }

    fn address(self, offset: u16) -> SocketAddr {
        (HOST, 21_000 + 100 * self as u16 + offset).into()
    }

    fn proxy_id(self) -> String {
        format!("{}-proxy", self.name())
    }

    /// The sidecar's registration. It has no check, because the agent's network namespace does not reach the sidecar.
    fn registration(self) -> Value {
        let upstream = |to: Self| {
            let port = self.upstream(to).port();
            json!({"DestinationName": to.name(), "LocalBindAddress": HOST, "LocalBindPort": port})
        };
        json!({
            "Kind": "connect-proxy",
            "Name": self.proxy_id(),
            "Address": HOST,
            "Port": self.public_listener().port(),
            "Proxy": {
                "DestinationServiceName": self.name(),
                "LocalServiceAddress": HOST,
                "LocalServicePort": self.application().port(),
                "Upstreams": SERVICES.into_iter().filter(|to| *to != self).map(upstream).collect::<Value>(),
            },
        })
    }
}

/// The running client agent, sidecars and applications. Dropping the value ends them.
pub struct Sidecars {
    /// The client agent, then the sidecars in the order of [`SERVICES`].
    programs: Vec<Program>,
    applications: JoinSet<()>,
}

/// A process that can be started again.
struct Program {
    command_line: Vec<String>,
    env: Vec<(String, String)>,
    log: PathBuf,
    process: Mutex<Process>,
}

impl Sidecars {
    /// Starts the client agent, registers the services, and starts their applications and sidecars.
    ///
    /// # Errors
    /// When a process cannot be started, a port is in use, or a registration does not reach the catalog.
    pub async fn start(cluster: &Cluster, envoy: Option<&Path>) -> Result<Self> {
        let mut all = Self { programs: Vec::new(), applications: JoinSet::new() };
        let agent = all.start_agent(cluster)?;
        let servers = cluster.members().iter().map(|name| cluster.address(name)).collect::<Result<Vec<_>>>()?;
        for service in SERVICES {
            register(agent, service).await?;
            let listener = TcpListener::bind(service.application()).await;
            let listener = listener.with_context(|| format!("bind {}", service.application()))?;
            all.applications.spawn(serve(listener, service));
        }
        for service in SERVICES {
            let control_plane = if service == Service::Web { &[agent][..] } else { &servers };
            let state = cluster.setup.dir.join(service.proxy_id());
            let args = sidecar_args(service, agent, control_plane, envoy.filter(|_| service == Service::Db), &state);
            all.start_weft(cluster, &service.proxy_id(), None, args)?;
        }
        Ok(all)
    }

    /// Suspends or resumes the client agent. Its sidecar goes on with its calls, but gets no updates.
    pub fn pause_agent(&self, is_paused: bool) {
        self.programs[0].process.lock().signal(if is_paused { Signal::STOP } else { Signal::CONT });
    }

    /// Kills a service's sidecar, starts it again after a pause, and waits until it is ready.
    ///
    /// # Errors
    /// When the sidecar cannot be started, or does not become ready.
    pub async fn restart(&self, service: Service, pause: Duration) -> Result<()> {
        let program = &self.programs[1 + service as usize];
        program.process.lock().signal(Signal::KILL);
        tokio::time::sleep(pause).await;
        *program.process.lock() = Process::start(&program.command_line, &program.env, &program.log)?;
        let deadline = Instant::now() + START;
        while !ask(service.admin(), Method::GET, "/ready", "").await.is_ok_and(|reply| reply.status == 200) {
            ensure!(Instant::now() < deadline, "the sidecar of {} is not ready after {START:?}", service.name());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    /// Starts the client agent, and returns the address of its HTTP API.
    fn start_agent(&mut self, cluster: &Cluster) -> Result<SocketAddr> {
        let (setup, peer_port) = (&cluster.setup, cluster.setup.system.peer_port());
        let addresses = setup.network.attach(AGENT, peer_port)?;
        let mut args: Vec<String> = ["agent", "--node", "apps", "--dns-port", "-1"].map(str::to_owned).into();
        let mut flag = |name: &str, value: String| args.extend([name.to_owned(), value]);
        flag("--data-dir", setup.dir.join("data").join("apps").display().to_string());
        flag("--bind", addresses.bind.to_string());
        flag("--advertise", addresses.advertise.to_string());
        flag("--client", addresses.client.to_string());
        flag("--encrypt", SECRET.to_owned());
        for name in cluster.members() {
            flag("--retry-join", format!("{}:{peer_port}", cluster.info(&name)?.advertise));
        }
        self.start_weft(cluster, "apps", addresses.netns.as_deref(), args)?;
        Ok((addresses.client, setup.system.client_port()).into())
    }

    fn start_weft(&mut self, cluster: &Cluster, name: &str, netns: Option<&Path>, args: Vec<String>) -> Result<()> {
        let setup = &cluster.setup;
        let mut command_line = Process::entering(netns);
        command_line.push(setup.system.program().display().to_string());
        command_line.extend(args);
        let log = setup.dir.join("logs").join(format!("{name}.log"));
        let env = setup.system.env();
        let process = Mutex::new(Process::start(&command_line, &env, &log)?);
        self.programs.push(Program { command_line, env, log, process });
        Ok(())
    }
}

/// Registers a service's sidecar with the client agent, and waits until the catalog has it.
async fn register(agent: SocketAddr, service: Service) -> Result<()> {
    let (deadline, registration) = (Instant::now() + START, service.registration().to_string());
    loop {
        let registered = ask(agent, Method::PUT, "/v1/agent/service/register", &registration).await;
        let listed = ask(agent, Method::GET, &format!("/v1/health/connect/{}?passing", service.name()), "").await;
        let instances = listed.as_ref().ok().and_then(|reply| serde_json::from_slice::<Vec<Value>>(&reply.body).ok());
        if instances.is_some_and(|instances| !instances.is_empty()) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "{} is not in the catalog: {registered:?}, {listed:?}", service.name());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn sidecar_args(
    service: Service,
    agent: SocketAddr,
    control_plane: &[SocketAddr],
    envoy: Option<&Path>,
    state: &Path,
) -> Vec<String> {
    let grpc: Vec<String> = control_plane.iter().map(|address| format!("{}:{GRPC_PORT}", address.ip())).collect();
    let mut args = vec!["connect".to_owned(), if envoy.is_some() { "envoy" } else { "proxy" }.to_owned()];
    // A restart must also work while the cluster has no leader, from which `proxy-defaults` could be read.
    args.extend(envoy.map(|_| "--no-central-config".to_owned()));
    let mut flag = |name: &str, value: String| args.extend([name.to_owned(), value]);
    flag("--proxy-id", service.proxy_id());
    flag("--http-addr", agent.to_string());
    flag("--grpc-addr", grpc.join(","));
    flag("--admin-bind", service.admin().to_string());
    match envoy {
        Some(envoy) => {
            flag("--envoy-binary", envoy.display().to_string());
            flag("--", "--disable-hot-restart".to_owned());
        }
        None => flag("--state-dir", state.display().to_string()),
    }
    // With several threads, one could still use the old rules after another has used the new ones.
    flag("--concurrency", "1".to_owned());
    args
}

/// Answers the first byte of each connection with the service's name. Envoy authorizes a TCP connection at the caller's
/// first byte, so the application must not speak first.
async fn serve(listener: TcpListener, service: Service) {
    while let Ok((mut stream, _)) = listener.accept().await {
        tokio::spawn(async move {
            stream.read_u8().await?;
            stream.write_all(service.name().as_bytes()).await
        });
    }
}
