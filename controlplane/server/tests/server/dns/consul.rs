//! Starts a real Consul server, whose DNS responses are compared with weft's.

use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;
use weft_testkit::{SECOND, until};

use super::corpus::ADDRESS;
use crate::support::Client;

/// A running Consul server. It is killed when dropped.
pub(crate) struct Consul {
    child: Child,
    pub(crate) http: SocketAddr,
    pub(crate) dns: SocketAddr,
    _directory: TempDir,
}

impl Consul {
    pub(crate) async fn start(settings: &Value) -> Self {
        let binary = weft_testkit::program_from("WEFT_CONSUL", "scripts/consul.sh");
        let directory = tempfile::tempdir().unwrap();
        let mut config = settings.clone();
        let ours = json!({
            "node_name": "n1", "server": true, "bootstrap_expect": 1, "data_dir": directory.path().join("data"),
            "bind_addr": ADDRESS, "client_addr": ADDRESS, "log_level": "err",
            "ports": {"http": 28500, "dns": 28600, "grpc": 28502, "server": 8300, "serf_lan": 28301, "serf_wan": 28302},
        });
        config.as_object_mut().unwrap().extend(ours.as_object().unwrap().clone());
        let file = directory.path().join("consul.json");
        std::fs::write(&file, config.to_string()).unwrap();
        let mut command = Command::new(binary);
        command.args(["agent", "-config-file"]).arg(&file).stdout(Stdio::null()).stderr(Stdio::null());
        let at = |port: u16| format!("{ADDRESS}:{port}").parse().unwrap();
        let consul = Self { child: command.spawn().unwrap(), http: at(28500), dns: at(28600), _directory: directory };
        consul.until_ready().await;
        consul
    }

    /// Waits until the Consul server is in its own catalog. The leader registers the node, and the agent adds its
    /// metadata later.
    async fn until_ready(&self) {
        until("Consul is ready", 120 * SECOND, async || {
            let answer = Client(self.http).try_call("GET", "/v1/health/service/consul?passing", "").await;
            answer.is_ok_and(|answer| answer.status == 200 && answer.body.contains("consul-network-segment"))
        })
        .await;
    }
}

impl Drop for Consul {
    fn drop(&mut self) {
        // Killing fails if the Consul process has already ended.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
