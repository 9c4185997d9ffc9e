//! A single server on free ports. Unlike a [`Server`] of a cluster, it must answer each request at the first attempt.

use std::path::Path;
use std::process::ExitStatus;

use serde_json::{Value, json};

use super::{Reply, SECOND, Scratch, Server, Setup, free_port, until_ok};

const POLICY: &str = "--default-intention-policy";

/// Where an agent of a test stores its state.
#[derive(Clone, Copy, Debug)]
pub enum Storage {
    /// In memory only: `weft agent --dev`.
    Memory,
    /// In a data directory below the test's folder.
    Disk,
}

/// A server agent of a test, on its own ports.
pub struct Agent {
    server: Server,
    pub http_port: u16,
    pub grpc_port: u16,
    /// The folder of the log, if the agent has one of its own.
    _scratch: Option<Scratch>,
}

impl Agent {
    /// Starts an agent in dev mode.
    pub async fn dev(scratch: &Scratch) -> Self {
        Self::start(scratch, Storage::Memory, "allow").await
    }

    /// Starts an agent in dev mode with more arguments.
    pub async fn dev_with(scratch: &Scratch, more: &[&str]) -> Self {
        Self::launch(scratch, Storage::Memory, &[&[POLICY, "allow"], more].concat()).await
    }

    /// Starts an agent in dev mode, with more arguments and without a default intention policy, for a test that needs
    /// no [`Scratch`].
    pub async fn standalone(more: &[&str]) -> Self {
        let scratch = Scratch::new();
        let agent = Self::launch(&scratch, Storage::Memory, more).await;
        Self { _scratch: Some(scratch), ..agent }
    }

    /// Starts an agent and waits until it is the leader.
    pub async fn start(scratch: &Scratch, storage: Storage, default_policy: &str) -> Self {
        Self::launch(scratch, storage, &[POLICY, default_policy]).await
    }

    /// Starts an agent of this weft binary that allows calls by default.
    pub async fn of_binary(weft: &Path, scratch: &Scratch, storage: Storage) -> Self {
        Self::launch_by(Some(weft), scratch, storage, &[POLICY, "allow"]).await
    }

    async fn launch(scratch: &Scratch, storage: Storage, more: &[&str]) -> Self {
        Self::launch_by(None, scratch, storage, more).await
    }

    async fn launch_by(weft: Option<&Path>, scratch: &Scratch, storage: Storage, more: &[&str]) -> Self {
        let [http_port, grpc_port, dns_port, server_port] = std::array::from_fn(|_| free_port());
        let ports = format!("--grpc-port {grpc_port} --dns-port {dns_port} --server-port {server_port}");
        let setup = Setup {
            http_port,
            binary: weft.map(Path::to_owned),
            is_dev: matches!(storage, Storage::Memory),
            more: ports.split(' ').chain(more.iter().copied()).map(str::to_owned).collect(),
            ..Setup::new("n1", "127.0.0.1", scratch.path().join("data"))
        };
        let mut agent = Self { server: Server::start(setup, scratch.path()), http_port, grpc_port, _scratch: None };
        agent.wait_ready().await;
        agent
    }

    async fn wait_ready(&mut self) {
        until_ok("the agent has a leader", 20 * SECOND, async || {
            if let Some(status) = self.server.process.ended() {
                panic!("the agent has exited: {status}");
            }
            let leader = self.server.ask("/v1/status/leader").await?;
            if leader == "" { Err("no leader".to_owned()) } else { Ok(()) }
        })
        .await;
    }

    /// The process ID.
    pub fn id(&self) -> u32 {
        self.server.process.id()
    }

    /// The whole log.
    pub fn log(&self) -> String {
        self.server.log()
    }

    /// The port that the agent has printed after `--https-port 0`.
    pub async fn https_port(&self) -> u16 {
        let printed = |log: &str| log.split_once(" HTTPS: ")?.1.split_once(',')?.0.parse().ok();
        let port = async || printed(&self.server.log()).ok_or_else(|| self.server.log());
        until_ok("the agent prints its ports", SECOND, port).await.0
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.server.kill();
    }

    /// Sends SIGTERM and waits until the agent has exited.
    pub async fn terminate(&mut self) -> ExitStatus {
        self.server.signal("TERM");
        self.server.process.exit().await
    }

    /// Starts the agent again on the same ports and data.
    pub async fn restart(&mut self) {
        self.server.restart();
        self.wait_ready().await;
    }

    /// The HTTP address of this agent, for `--http-addr`.
    pub fn address(&self) -> String {
        self.server.setup.http_address()
    }

    /// Sends a request to the agent. The result is an error only if no response arrives.
    pub async fn try_send(&self, method: &str, path: &str, body: impl Into<bytes::Bytes>) -> Result<Reply, String> {
        self.server.api().send(method, path, body).await
    }

    /// Sends a request to the agent that must get a response, with any status.
    pub async fn send(&self, method: &str, path: &str, body: impl Into<bytes::Bytes>) -> Reply {
        self.server.api().send(method, path, body).await.unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// Sends a GET request to the agent that must return 200.
    pub async fn get(&self, path: &str) -> Value {
        let reply = self.send("GET", path, "").await;
        assert_eq!(reply.status, 200, "GET {path}: {}", reply.text());
        reply.json()
    }

    /// Sends a PUT request to the agent that must return 200.
    pub async fn put(&self, path: &str, body: &Value) {
        let text = if body.is_null() { String::new() } else { body.to_string() };
        let reply = self.send("PUT", path, text).await;
        assert_eq!(reply.status, 200, "PUT {path} {body}: {}", reply.text());
    }

    /// Sends a DELETE request to the agent that must return 200.
    pub async fn delete(&self, path: &str) {
        let reply = self.send("DELETE", path, "").await;
        assert_eq!(reply.status, 200, "DELETE {path}: {}", reply.text());
    }

    pub async fn register(&self, service: &Value) {
        self.put("/v1/agent/service/register", service).await;
    }

    pub async fn deregister(&self, id: &str) {
        self.put(&format!("/v1/agent/service/deregister/{id}"), &Value::Null).await;
    }

    /// Writes an intention with the action `allow` or `deny`.
    pub async fn intend(&self, source: &str, destination: &str, action: &str) {
        self.put(&exact(source, destination), &json!({ "Action": action })).await;
    }

    /// Writes an intention with HTTP permissions.
    pub async fn permit(&self, source: &str, destination: &str, permissions: &Value) {
        self.put(&exact(source, destination), &json!({ "Permissions": permissions })).await;
    }

    pub async fn forget_intention(&self, source: &str, destination: &str) {
        self.delete(&exact(source, destination)).await;
    }

    pub async fn write_config(&self, entry: &Value) {
        self.put("/v1/config", entry).await;
    }

    /// Whether `intentions/check` allows connections from `source` to `destination`.
    pub async fn check(&self, source: &str, destination: &str) -> bool {
        let path = format!("/v1/connect/intentions/check?source={source}&destination={destination}");
        self.get(&path).await["Allowed"].as_bool().unwrap()
    }

    pub async fn trust_domain(&self) -> String {
        self.get("/v1/connect/ca/roots").await["TrustDomain"].as_str().unwrap().to_owned()
    }
}

fn exact(source: &str, destination: &str) -> String {
    format!("/v1/connect/intentions/exact?source={source}&destination={destination}")
}
