//! Sidecars: Envoy, started by `weft connect envoy`, or weft's own proxy. Tests read their state from the admin port.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::agent::Agent;
use super::http::Api;
use super::process::{self, Process};
use super::{Scratch, free_port, until_ok};

const START: Duration = Duration::from_secs(20);
/// One worker thread and no hot restart, so that many Envoys can run at the same time.
const SMALL: [&str; 5] = ["--concurrency", "1", "--disable-hot-restart", "--log-level", "warn"];

/// The variant of the xDS protocol that an Envoy uses.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Xds {
    Delta,
    StateOfTheWorld,
}

/// A running sidecar.
pub(crate) struct Envoy {
    pub(crate) process: Process,
    admin: Api,
}

impl Envoy {
    /// Starts the sidecar of a service and waits until it is live with its listeners.
    pub(crate) async fn sidecar_for(scratch: &Scratch, agent: &Agent, id: &str, xds: Xds) -> Self {
        let envoy = Self::launch(scratch, agent, id, xds).await;
        envoy.wait_live().await;
        envoy
    }

    /// Starts weft's own proxy as the sidecar of a service, and waits until it is live.
    pub(crate) async fn own_sidecar_for(scratch: &Scratch, agent: &Agent, id: &str) -> Self {
        let proxy = Self::launch_own(scratch, agent, id);
        proxy.wait_live().await;
        proxy
    }

    /// Starts weft's own proxy without waiting until it is live.
    pub(crate) fn launch_own(scratch: &Scratch, agent: &Agent, id: &str) -> Self {
        Self::launch_own_at(free_port(), scratch, agent, id, &[])
    }

    /// Starts a new process of weft's own proxy, which replaces `former` by hot restart.
    pub(crate) fn take_over(scratch: &Scratch, agent: &Agent, id: &str, former: &Self) -> Self {
        Self::launch_own_at(former.admin.port(), scratch, agent, id, &["--hot-restart"])
    }

    fn launch_own_at(admin: u16, scratch: &Scratch, agent: &Agent, id: &str, more: &[&str]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weft"));
        command.args([
            "connect",
            "proxy",
            "--sidecar-for",
            id,
            "--http-addr",
            &agent.address(),
            "--log-level",
            "debug",
        ]);
        command.args(["--admin-bind", &format!("127.0.0.1:{admin}"), "--concurrency", "2", "--state-dir"]);
        command.arg(state_dir(scratch, id)).args(more);
        // Without this setting, the allocator keeps freed memory, so that the process would seem to use it.
        command.env("MIMALLOC_PURGE_DELAY", "0");
        let process = Process::start(&format!("proxy-{id}"), &mut command, scratch.path());
        Self { process, admin: Api::of(admin) }
    }

    pub(crate) fn memory(&self) -> u64 {
        self.process.memory()
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }

    /// The log of this process, and of earlier ones for the same service.
    pub(crate) fn log(&self) -> String {
        self.process.log()
    }

    pub(crate) fn admin_address(&self) -> String {
        format!("127.0.0.1:{}", self.admin.port())
    }

    /// Starts Envoy as a sidecar without waiting until it is live.
    pub(crate) async fn launch(scratch: &Scratch, agent: &Agent, id: &str, xds: Xds) -> Self {
        let admin = free_port();
        let process = match xds {
            Xds::Delta => by_command(scratch, agent, id, admin, &[]),
            Xds::StateOfTheWorld => by_bootstrap(scratch, agent, id, admin).await,
        };
        Self { process, admin: Api::of(admin) }
    }

    /// Starts Envoy as a sidecar with more flags for `connect envoy`, without waiting until it is live.
    pub(crate) fn launch_with(scratch: &Scratch, agent: &Agent, id: &str, flags: &[String]) -> Self {
        let admin = free_port();
        Self { process: by_command(scratch, agent, id, admin, flags), admin: Api::of(admin) }
    }

    /// Registers and starts a gateway with this kind, service name and port, and waits until it is live.
    pub(crate) async fn gateway(
        scratch: &Scratch,
        agent: &Agent,
        kind: &str,
        name: &str,
        port: u16,
        more: &[&str],
    ) -> Self {
        let (admin, address) = (free_port(), format!("127.0.0.1:{port}"));
        let flags = [&["--gateway", kind, "--register", "--service", name, "--address", &address], more].concat();
        let envoy = Self { process: connect_envoy(scratch, agent, name, admin, &flags), admin: Api::of(admin) };
        envoy.wait_live().await;
        envoy
    }

    /// Starts the gateway with this kind and ID, which the agent has a registration of, and waits until it is live.
    pub(crate) async fn registered_gateway(scratch: &Scratch, agent: &Agent, kind: &str, id: &str) -> Self {
        let (admin, flags) = (free_port(), ["--gateway", kind, "--service", id, "--proxy-id", id]);
        let envoy = Self { process: connect_envoy(scratch, agent, id, admin, &flags), admin: Api::of(admin) };
        envoy.wait_live().await;
        envoy
    }

    /// The value of an Envoy counter, or `None` if Envoy does not answer yet.
    pub(crate) async fn try_stat(&self, name: &str) -> Option<u64> {
        let reply = self.admin.send("GET", &format!("/stats?format=json&filter=^{name}$"), "").await.ok()?;
        reply.json()["stats"].get(0)?["value"].as_u64()
    }

    pub(crate) async fn is_live(&self) -> bool {
        self.admin.send("GET", "/ready", "").await.is_ok_and(|reply| reply.status == 200)
    }

    pub(crate) async fn wait_live(&self) {
        until_ok("Envoy is live", START, async || {
            let reply = self.admin.send("GET", "/ready", "").await?;
            if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
        })
        .await;
    }

    async fn ask(&self, path: &str) -> Value {
        let reply = self.admin.send("GET", path, "").await.unwrap();
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
        reply.json()
    }

    /// Envoy's counters and gauges whose names match a regular expression.
    pub(crate) async fn stats(&self, filter: &str) -> BTreeMap<String, u64> {
        let stats = self.ask(&format!("/stats?format=json&filter={filter}")).await;
        let stats = stats["stats"].as_array().unwrap();
        let pair = |stat: &Value| Some((stat["name"].as_str()?.to_owned(), stat["value"].as_u64()?));
        stats.iter().filter_map(pair).collect()
    }

    /// The value of an Envoy counter or gauge, or 0 if it does not exist.
    pub(crate) async fn stat(&self, name: &str) -> u64 {
        let filter = format!("^{}$", name.replace('.', "\\."));
        self.stats(&filter).await.get(name).copied().unwrap_or(0)
    }

    /// The sidecar's active xDS configuration. Listeners, clusters and routes have the version and time of their last
    /// update.
    pub(crate) async fn config_dump(&self) -> Value {
        self.ask("/config_dump?include_eds").await
    }

    /// Sends a POST to the sidecar's admin interface.
    pub(crate) async fn post(&self, path: &str) {
        let answer = self.admin.send("POST", path, "").await.unwrap();
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    }

    /// The sidecar's own certificates and its trusted CA certificates.
    pub(crate) async fn certificates(&self) -> Value {
        self.ask("/certs").await
    }
}

/// The state directory of weft's own proxy for a service.
pub(crate) fn state_dir(scratch: &Scratch, id: &str) -> PathBuf {
    scratch.path().join(format!("state-{id}"))
}

fn binary() -> PathBuf {
    std::env::var_os("WEFT_ENVOY").map_or_else(|| PathBuf::from("envoy"), PathBuf::from)
}

fn by_command(scratch: &Scratch, agent: &Agent, id: &str, admin: u16, flags: &[String]) -> Process {
    let flags: Vec<&str> = ["--sidecar-for", id].into_iter().chain(flags.iter().map(String::as_str)).collect();
    connect_envoy(scratch, agent, id, admin, &flags)
}

fn connect_envoy(scratch: &Scratch, agent: &Agent, id: &str, admin: u16, flags: &[&str]) -> Process {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weft"));
    command.args(["connect", "envoy", "--http-addr", &agent.address()]);
    command.args(["--admin-bind", &format!("127.0.0.1:{admin}"), "--envoy-binary"]).arg(binary());
    command.args(flags).arg("--").args(SMALL);
    Process::start(&format!("envoy-{id}"), &mut command, scratch.path())
}

/// Starts Envoy with the output of `connect envoy --bootstrap`, changed to the state-of-the-world variant.
async fn by_bootstrap(scratch: &Scratch, agent: &Agent, id: &str, admin: u16) -> Process {
    let (address, admin) = (agent.address(), format!("127.0.0.1:{admin}"));
    let flags = ["--sidecar-for", id, "--http-addr", &address, "--admin-bind", &admin, "--bootstrap"];
    let printed = process::run(&[&["connect", "envoy"], &flags[..]].concat()).await;
    assert_eq!(printed.code, 0, "{}", printed.stderr);
    let bootstrap = printed.stdout.replace("DELTA_GRPC", "GRPC");
    assert_ne!(bootstrap, printed.stdout, "expected DELTA_GRPC in the bootstrap: {bootstrap}");
    let file = scratch.path().join(format!("{id}-bootstrap.json"));
    std::fs::write(&file, bootstrap).unwrap();
    let mut command = Command::new(binary());
    command.arg("--config-path").arg(file).args(["--drain-time-s", "1"]).args(SMALL);
    Process::start(&format!("envoy-{id}"), &mut command, scratch.path())
}
