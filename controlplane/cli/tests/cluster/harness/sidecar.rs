//! Sidecar processes: Envoy with the addresses of all servers, or weft's own proxy.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::http::Api;
use super::process::Process;
use super::{free_port, until_ok};

const START: Duration = Duration::from_secs(30);

/// A running sidecar, killed when dropped.
pub(crate) struct Sidecar {
    _process: Process,
    admin: Api,
}

impl Sidecar {
    /// Starts Envoy as the sidecar of a service that is registered at the first of these server addresses, and waits
    /// until Envoy is live.
    pub(crate) async fn start(dir: &Path, id: &str, servers: &[String]) -> Self {
        Self::start_by(Path::new(env!("CARGO_BIN_EXE_weft")), dir, id, servers).await
    }

    /// Starts Envoy as a sidecar with another weft binary than the current build.
    pub(crate) async fn start_by(binary: &Path, dir: &Path, id: &str, servers: &[String]) -> Self {
        Self::envoy(binary, dir, ["--sidecar-for", id], servers).await
    }

    /// Starts Envoy as the mesh gateway that is registered with this ID.
    pub(crate) async fn start_gateway(dir: &Path, id: &str, server: &str) -> Self {
        Self::envoy(Path::new(env!("CARGO_BIN_EXE_weft")), dir, ["--proxy-id", id], &[server.to_owned()]).await
    }

    async fn envoy(binary: &Path, dir: &Path, [flag, id]: [&str; 2], servers: &[String]) -> Self {
        let admin = free_port();
        let grpc: Vec<_> = servers.iter().map(|address| format!("{address}:8502")).collect();
        let mut command = Command::new(binary);
        command.args(["connect", "envoy", flag, id, "--http-addr", &format!("{}:8500", servers[0])]);
        command.args(["--grpc-addr", &grpc.join(","), "--admin-bind", &format!("127.0.0.1:{admin}")]);
        let envoy = std::env::var_os("WEFT_ENVOY").unwrap_or_else(|| OsString::from("envoy"));
        command.arg("--envoy-binary").arg(envoy);
        command.args(["--", "--concurrency", "1", "--log-level", "warn"]);
        let process = Process::start(&format!("envoy-{id}"), &mut command, dir);
        Self::live(process, admin).await
    }

    /// Starts weft's own proxy as the sidecar of a service that is registered with this agent.
    pub(crate) async fn start_own(dir: &Path, id: &str, agent: &str) -> Self {
        let admin = free_port();
        let mut command = Command::new(env!("CARGO_BIN_EXE_weft"));
        command.args(["connect", "proxy", "--sidecar-for", id, "--http-addr", &format!("{agent}:8500")]);
        command.args(["--admin-bind", &format!("127.0.0.1:{admin}"), "--concurrency", "1", "--state-dir", ""]);
        Self::live(Process::start(&format!("proxy-{id}"), &mut command, dir), admin).await
    }

    async fn live(process: Process, admin: u16) -> Self {
        let sidecar = Self { _process: process, admin: Api::of(admin) };
        until_ok("the sidecar is live", START, async || {
            let reply = sidecar.admin.send("GET", "/ready", "").await?;
            if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
        })
        .await;
        sidecar
    }

    /// The sidecar's own certificates and its trusted CA certificates.
    pub(crate) async fn certificates(&self) -> String {
        self.admin.send("GET", "/certs", "").await.unwrap().text()
    }

    /// Waits until Envoy has closed all connections to listeners that were replaced.
    pub(crate) async fn wait_drained(&self) {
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
    pub(crate) async fn wait_for(&self, word: &str) -> Duration {
        until_ok(word, START, async || {
            let dump = self.admin.send("GET", "/config_dump?include_eds", "").await?.text();
            if dump.contains(word) { Ok(()) } else { Err("the word is not in the configuration".to_owned()) }
        })
        .await
        .1
    }
}
