//! Sidecars and gateways: Envoy or the built-in proxy. Tests read their state from the admin port.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::{Agent, Api, Process, Scratch, Xds, binary, envoy_binary, free_port, run, until_ok};

const START: Duration = Duration::from_secs(30);
/// Envoy's flags for one worker thread and no hot restart, so that many Envoys can run at the same time.
pub const SMALL_ENVOY: [&str; 5] = ["--concurrency", "1", "--disable-hot-restart", "--log-level", "warn"];

/// The program that a sidecar or gateway runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyKind {
    Envoy,
    Own,
}

/// A running sidecar or gateway, killed when dropped.
pub struct Sidecar {
    pub process: Process,
    admin: Api,
}

/// Declares two tests for a function that takes the proxy of its gateways and that of its sidecars: gateways of weft's own
/// proxy with Envoy as sidecars, and the reverse.
#[macro_export]
macro_rules! with_both_proxies {
    ($test:ident) => {
        mod $test {
            use $crate::ProxyKind::{Envoy, Own};

            #[tokio::test]
            async fn built_in_gateway() {
                super::$test(Own.varied(), Envoy.varied()).await;
            }

            #[tokio::test]
            async fn envoy_gateway() {
                super::$test(Envoy.varied(), Own.varied()).await;
            }
        }
    };
}

impl ProxyKind {
    /// This proxy, unless `WEFT_PROXIES` chooses another: `weft`, `envoy` or `swapped`. A test of gateways names one
    /// combination of proxies, and `make nightly` runs the others.
    pub fn varied(self) -> Self {
        match (std::env::var("WEFT_PROXIES").unwrap_or_default().as_str(), self) {
            ("", _) => self,
            ("weft", _) | ("swapped", Self::Envoy) => Self::Own,
            ("envoy", _) | ("swapped", Self::Own) => Self::Envoy,
            (other, _) => panic!("WEFT_PROXIES: expected weft, envoy or swapped, found {other:?}"),
        }
    }

    /// Starts this proxy as the sidecar of a service, and waits until it is live.
    pub async fn sidecar_for(self, scratch: &Scratch, agent: &Agent, id: &str) -> Sidecar {
        self.start(scratch, agent, id, &["--sidecar-for", id]).await
    }

    /// Registers and starts a gateway with this kind, service name and port, and waits until it is live.
    pub async fn gateway(
        self,
        scratch: &Scratch,
        agent: &Agent,
        kind: &str,
        name: &str,
        port: u16,
        more: &[&str],
    ) -> Sidecar {
        let address = format!("127.0.0.1:{port}");
        let flags = [&["--gateway", kind, "--register", "--service", name, "--address", &address], more].concat();
        self.start(scratch, agent, name, &flags).await
    }

    /// Starts the gateway with this kind and ID, which the agent has a registration of, and waits until it is live.
    pub async fn registered_gateway(self, scratch: &Scratch, agent: &Agent, kind: &str, id: &str) -> Sidecar {
        self.start(scratch, agent, id, &["--gateway", kind, "--service", id, "--proxy-id", id]).await
    }

    async fn start(self, scratch: &Scratch, agent: &Agent, id: &str, flags: &[&str]) -> Sidecar {
        let launched = match self {
            Self::Envoy => Sidecar::envoy_of(scratch, agent, id, flags),
            Self::Own => Sidecar::launch_built_in_at(free_port(), scratch, agent, id, flags),
        };
        launched.live().await
    }
}

/// The proxies of a single [`Agent`].
impl Sidecar {
    /// Starts Envoy as the sidecar of a service and waits until it is live with its listeners.
    pub async fn sidecar_for(scratch: &Scratch, agent: &Agent, id: &str, xds: Xds) -> Self {
        match xds {
            Xds::Delta => Self::launch_with(scratch, agent, id, &[]).live().await,
            Xds::StateOfTheWorld => Self::by_bootstrap(scratch, agent, id).await.live().await,
        }
    }

    /// Starts the built-in proxy as the sidecar of a service, and waits until it is live.
    pub async fn built_in_sidecar_for(scratch: &Scratch, agent: &Agent, id: &str) -> Self {
        Self::launch_built_in(scratch, agent, id).live().await
    }

    /// Starts the built-in proxy without waiting until it is live.
    pub fn launch_built_in(scratch: &Scratch, agent: &Agent, id: &str) -> Self {
        Self::launch_built_in_at(free_port(), scratch, agent, id, &["--sidecar-for", id])
    }

    /// Starts a new process of the built-in proxy, which replaces `former` by hot restart.
    pub fn take_over(scratch: &Scratch, agent: &Agent, id: &str, former: &Self) -> Self {
        Self::launch_built_in_at(former.admin.port(), scratch, agent, id, &["--sidecar-for", id, "--hot-restart"])
    }

    /// Starts the built-in proxy of this weft binary with this number of worker threads, and waits until it is live.
    pub async fn built_in_with(weft: &Path, scratch: &Scratch, agent: &Agent, id: &str, threads: usize) -> Self {
        let address = agent.address();
        let threads = threads.to_string();
        let flags = ["--sidecar-for", id, "--http-addr", &address, "--state-dir", "", "--concurrency", &threads];
        Self::built_in_by(weft, scratch.path(), id, free_port(), &flags).live().await
    }

    fn launch_built_in_at(admin: u16, scratch: &Scratch, agent: &Agent, id: &str, more: &[&str]) -> Self {
        let address = agent.address();
        let state = state_dir(scratch, id);
        let flags = ["--http-addr", &address, "--state-dir", state.to_str().unwrap()];
        Self::own(
            scratch.path(),
            id,
            admin,
            &[&flags[..], &["--log-level", "debug", "--concurrency", "2"], more].concat(),
        )
    }

    /// Starts Envoy as a sidecar with more flags for `connect envoy`, without waiting until it is live.
    pub fn launch_with(scratch: &Scratch, agent: &Agent, id: &str, flags: &[String]) -> Self {
        let flags: Vec<&str> = ["--sidecar-for", id].into_iter().chain(flags.iter().map(String::as_str)).collect();
        Self::envoy_of(scratch, agent, id, &flags)
    }

    fn envoy_of(scratch: &Scratch, agent: &Agent, id: &str, flags: &[&str]) -> Self {
        Self::envoy(&binary(), scratch.path(), id, &[&["--http-addr", &agent.address()], flags].concat())
    }

    /// Starts Envoy with the output of `connect envoy --bootstrap`, changed to the state-of-the-world variant.
    async fn by_bootstrap(scratch: &Scratch, agent: &Agent, id: &str) -> Self {
        let admin = free_port();
        let address = agent.address();
        let bind = format!("127.0.0.1:{admin}");
        let printed = envoy_bootstrap(&["--sidecar-for", id, "--http-addr", &address, "--admin-bind", &bind]).await;
        let bootstrap = printed.replace("DELTA_GRPC", "GRPC");
        assert_ne!(bootstrap, printed, "expected DELTA_GRPC in the bootstrap: {bootstrap}");
        let file = scratch.path().join(format!("{}-bootstrap.json", id.replace('/', ".")));
        std::fs::write(&file, bootstrap).unwrap();
        let mut command = Command::new(envoy_binary());
        command.arg("--config-path").arg(file).args(["--drain-time-s", "1"]).args(SMALL_ENVOY);
        Self { process: Process::start(&format!("envoy-{id}"), &mut command, scratch.path()), admin: Api::of(admin) }
    }
}

/// The proxies of agents with the default ports. Each function waits until its proxy is live.
impl Sidecar {
    /// Starts Envoy with the addresses of these servers, as the sidecar of a service that is registered at the first.
    pub async fn start(dir: &Path, id: &str, servers: &[String]) -> Self {
        Self::start_by(&binary(), dir, id, servers).await
    }

    /// Starts Envoy as a sidecar with another weft binary than the current build.
    pub async fn start_by(weft: &Path, dir: &Path, id: &str, servers: &[String]) -> Self {
        Self::envoy_at(weft, dir, ["--sidecar-for", id], servers).await
    }

    /// Starts the gateway that is registered with this ID.
    pub async fn start_gateway(proxy: ProxyKind, dir: &Path, id: &str, server: &str) -> Self {
        match proxy {
            ProxyKind::Envoy => Self::envoy_at(&binary(), dir, ["--proxy-id", id], &[server.to_owned()]).await,
            ProxyKind::Own => Self::built_in_at(dir, ["--proxy-id", id], server).await,
        }
    }

    async fn envoy_at(weft: &Path, dir: &Path, [flag, id]: [&str; 2], servers: &[String]) -> Self {
        let grpc = Vec::from_iter(servers.iter().map(|address| format!("{address}:8502"))).join(",");
        let http = format!("{}:8500", servers[0]);
        Self::envoy(weft, dir, id, &[flag, id, "--http-addr", &http, "--grpc-addr", &grpc]).live().await
    }

    /// Starts the built-in proxy as the sidecar of a service that is registered with this agent.
    pub async fn start_built_in(dir: &Path, id: &str, agent: &str) -> Self {
        Self::built_in_at(dir, ["--sidecar-for", id], agent).await
    }

    async fn built_in_at(dir: &Path, [flag, id]: [&str; 2], agent: &str) -> Self {
        let http = format!("{agent}:8500");
        let flags = [flag, id, "--http-addr", &http, "--concurrency", "1", "--state-dir", ""];
        Self::own(dir, id, free_port(), &flags).live().await
    }
}

impl Sidecar {
    /// Starts `weft connect envoy` with these flags.
    pub fn envoy(weft: &Path, dir: &Path, name: &str, flags: &[&str]) -> Self {
        Self::envoy_with_arguments(weft, dir, name, flags, &[])
    }

    /// The same, with `arguments` for Envoy itself.
    pub fn envoy_with_arguments(weft: &Path, dir: &Path, name: &str, flags: &[&str], arguments: &[&str]) -> Self {
        let admin = free_port();
        let mut command = Command::new(weft);
        command.args(["connect", "envoy", "--admin-bind", &format!("127.0.0.1:{admin}")]).args(flags);
        command.arg("--envoy-binary").arg(envoy_binary()).arg("--").args(SMALL_ENVOY).args(arguments);
        Self { process: Process::start(&format!("envoy-{name}"), &mut command, dir), admin: Api::of(admin) }
    }

    /// Starts `weft connect proxy` with these flags.
    pub fn own(dir: &Path, name: &str, admin: u16, flags: &[&str]) -> Self {
        Self::built_in_by(&binary(), dir, name, admin, flags)
    }

    fn built_in_by(weft: &Path, dir: &Path, name: &str, admin: u16, flags: &[&str]) -> Self {
        let mut command = Command::new(weft);
        command.args(["connect", "proxy", "--admin-bind", &format!("127.0.0.1:{admin}")]).args(flags);
        // Without this setting, the allocator keeps freed memory, so that the process would seem to use it.
        command.env("MIMALLOC_PURGE_DELAY", "0");
        Self { process: Process::start(&format!("proxy-{name}"), &mut command, dir), admin: Api::of(admin) }
    }

    async fn live(self) -> Self {
        self.wait_live().await;
        self
    }

    pub fn memory(&self) -> u64 {
        self.process.memory()
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// The log of this process, and of earlier ones for the same service.
    pub fn log(&self) -> String {
        self.process.log()
    }

    pub fn admin_address(&self) -> String {
        format!("127.0.0.1:{}", self.admin.port())
    }

    /// The value of an Envoy counter, or `None` if Envoy does not answer yet.
    pub async fn try_stat(&self, name: &str) -> Option<u64> {
        let reply = self.admin.send("GET", &format!("/stats?format=json&filter=^{name}$"), "").await.ok()?;
        reply.json()["stats"].get(0)?["value"].as_u64()
    }

    pub async fn is_live(&self) -> bool {
        self.admin.send("GET", "/ready", "").await.is_ok_and(|reply| reply.status == 200)
    }

    pub async fn wait_live(&self) {
        self.admin.until_answered("GET", "/ready", "").await;
    }

    async fn ask(&self, path: &str) -> Value {
        let reply = self.admin.send("GET", path, "").await.unwrap();
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
        reply.json()
    }

    /// Envoy's counters and gauges whose names match a regular expression.
    pub async fn stats(&self, filter: &str) -> BTreeMap<String, u64> {
        let stats = self.ask(&format!("/stats?format=json&filter={filter}")).await;
        let stats = stats["stats"].as_array().unwrap();
        let pair = |stat: &Value| Some((stat["name"].as_str()?.to_owned(), stat["value"].as_u64()?));
        stats.iter().filter_map(pair).collect()
    }

    /// The value of an Envoy counter or gauge, or 0 if it does not exist.
    pub async fn stat(&self, name: &str) -> u64 {
        let filter = format!("^{}$", name.replace('.', "\\."));
        self.stats(&filter).await.get(name).copied().unwrap_or(0)
    }

    /// The sidecar's active xDS configuration. Listeners, clusters and routes have the version and time of their last
    /// update.
    pub async fn config_dump(&self) -> Value {
        self.ask("/config_dump?include_eds").await
    }

    /// Sends a POST to the sidecar's admin interface.
    pub async fn post(&self, path: &str) {
        let answer = self.admin.send("POST", path, "").await.unwrap();
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    }

    /// The sidecar's own certificates and its trusted CA certificates.
    pub async fn certificates(&self) -> Value {
        serde_json::from_str(&self.admin.until_answered("GET", "/certs", "").await.0).unwrap()
    }

    /// The lines of the statistics whose names match a regular expression, once the proxy answers.
    pub async fn stats_text(&self, filter: &str) -> String {
        self.admin.until_answered("GET", &format!("/stats?filter={filter}"), "").await.0
    }

    /// The sum of the statistics whose names match a regular expression.
    pub async fn sum_of_stats(&self, filter: &str) -> u64 {
        let stats = self.stats_text(filter).await;
        stats.lines().map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }

    /// Waits until Envoy has closed all connections to listeners that were replaced.
    pub async fn wait_drained(&self) {
        until_ok("replaced listeners are drained", START, async || {
            // Envoy's old listener starts to drain when the new one has finished warming.
            if self.admin.send("GET", "/config_dump", "").await?.text().contains("warming_state") {
                return Err("a new listener is warming".to_owned());
            }
            let stats = self.admin.send("GET", "/stats?filter=listener_manager.*_draining", "").await?.text();
            if stats.lines().all(|line| line.ends_with(": 0")) { Ok(()) } else { Err(stats) }
        })
        .await;
    }

    /// Waits until the sidecar's configuration contains a word, and returns the time that this took.
    pub async fn wait_for(&self, word: &str) -> Duration {
        until_ok(word, START, async || {
            let dump = self.admin.send("GET", "/config_dump?include_eds", "").await?.text();
            if dump.contains(word) { Ok(()) } else { Err("the word is not in the configuration".to_owned()) }
        })
        .await
        .1
    }
}

/// The output of `weft connect envoy --bootstrap` with these flags, for the Envoy of the tests.
pub async fn envoy_bootstrap(flags: &[&str]) -> String {
    let envoy = envoy_binary().display().to_string();
    let printed = run(&[&["connect", "envoy", "--bootstrap", "--envoy-binary", &envoy], flags].concat()).await;
    assert_eq!(printed.code, 0, "{}", printed.stderr);
    printed.stdout
}

/// The state directory of the built-in proxy for a service.
pub fn state_dir(scratch: &Scratch, id: &str) -> PathBuf {
    scratch.path().join(format!("state-{id}"))
}
