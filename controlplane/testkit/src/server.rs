//! An agent process: a server or a client agent.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::http::{Api, Reply};
use super::process::Process;
use super::until_ok;

/// The time limit for a server to start or stop.
const START: Duration = Duration::from_secs(40);

/// The binary, flags and environment with which a test starts an agent.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) data_dir: PathBuf,
    /// If false, the agent is a client agent.
    pub(crate) is_server: bool,
    /// The value of `--bootstrap-expect`; 0 omits the flag.
    pub(crate) expect: u32,
    pub(crate) retry_join: Vec<String>,
    pub(crate) more: Vec<String>,
    pub(crate) environment: Vec<(String, String)>,
    /// The agent's binary; `None` is the current build.
    pub(crate) binary: Option<PathBuf>,
    /// A command that runs the agent, such as `setpriv`, with its arguments.
    pub(crate) wrapper: Vec<String>,
}

/// An agent process of a test, running or stopped.
pub(crate) struct Server {
    pub(crate) setup: Setup,
    logs: PathBuf,
    process: Process,
    api: Api,
}

impl Server {
    pub(crate) fn start(setup: Setup, logs: &Path) -> Self {
        let api = Api::at(&format!("{}:8500", setup.address));
        Self { process: spawn(&setup, logs), setup, logs: logs.to_owned(), api }
    }

    /// An HTTP client of this server.
    pub(crate) fn api(&self) -> Api {
        self.api.clone()
    }

    /// Waits until this server reports that the cluster has this many servers, all healthy.
    pub(crate) async fn wait_healthy(&self, servers: usize) {
        until_ok("all servers are healthy", START, async || {
            let health = self.ask("/v1/operator/autopilot/health").await?;
            let count = health["Servers"].as_array().map_or(0, Vec::len);
            if health["Healthy"] == true && count == servers { Ok(()) } else { Err(health.to_string()) }
        })
        .await;
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }

    /// Starts the agent again with its current setup.
    pub(crate) fn restart(&mut self) {
        self.api = Api::at(&format!("{}:8500", self.setup.address));
        self.process = spawn(&self.setup, &self.logs);
    }

    pub(crate) fn signal(&self, signal: &str) {
        self.process.signal(signal);
    }

    /// Waits until the agent has exited, and returns its exit code and log.
    pub(crate) async fn ended(&mut self) -> (Option<i32>, String) {
        let process = &mut self.process;
        let (status, _) =
            until_ok("the agent exits", START, async || process.ended().ok_or_else(|| process.log())).await;
        (status.code(), self.process.log())
    }

    /// The whole log.
    pub(crate) fn log(&self) -> String {
        self.process.log()
    }

    /// Sends SIGTERM and waits until the agent has exited with code 0.
    pub(crate) async fn terminate(&mut self) {
        self.signal("TERM");
        assert_eq!(self.ended().await.0, Some(0));
    }

    pub(crate) async fn try_send(&self, method: &str, path: &str, body: &str) -> Result<Reply, String> {
        self.api.send(method, path, body.to_owned()).await
    }

    /// Sends one GET request to the agent. A status other than 200 is an error.
    pub(crate) async fn ask(&self, path: &str) -> Result<Value, String> {
        let reply = self.try_send("GET", path, "").await?;
        if reply.status == 200 { Ok(reply.json()) } else { Err(reply.text()) }
    }

    /// Repeats a GET request to the agent until it returns 200.
    pub(crate) async fn get(&self, path: &str) -> Value {
        let answer = async || self.ask(path).await;
        until_ok(path, START, answer).await.0
    }

    /// Repeats a PUT request to the agent until it returns 200, and returns the time that this took.
    pub(crate) async fn put(&self, path: &str, body: &str) -> Duration {
        let written = async || {
            let reply = self.try_send("PUT", path, body).await?;
            if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
        };
        until_ok(path, START, written).await.1
    }

    /// Waits until this server knows a leader, and returns the leader's address.
    pub(crate) async fn leader(&self) -> String {
        let known = async || {
            let leader = self.ask("/v1/status/leader").await?.as_str().unwrap_or_default().to_owned();
            if leader.is_empty() { Err("no leader".to_owned()) } else { Ok(leader) }
        };
        until_ok("a leader is elected", START, known).await.0
    }

    /// Waits until the names of the Raft voters satisfy `fits`, and returns them.
    pub(crate) async fn voters(&self, what: &str, fits: impl Fn(&[String]) -> bool) -> Vec<String> {
        let fitting = async || {
            let voters = self.ask("/v1/operator/raft/configuration").await?;
            let voters = voters["Servers"].as_array().map(Vec::as_slice).unwrap_or_default();
            let voters = voters.iter().filter(|server| server["Voter"] == true);
            let mut names: Vec<_> = voters.map(|server| server["Node"].as_str().unwrap().to_owned()).collect();
            names.sort();
            if fits(&names) { Ok(names) } else { Err(format!("{names:?}")) }
        };
        until_ok(what, START, fitting).await.0
    }
}

fn spawn(setup: &Setup, logs: &Path) -> Process {
    let binary = setup.binary.as_deref().unwrap_or(Path::new(env!("CARGO_BIN_EXE_weft")));
    let words = setup.wrapper.iter().map(String::as_str).chain([binary.to_str().unwrap()]);
    let words: Vec<_> = words.collect();
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).envs(setup.environment.iter().map(|(name, value)| (name, value)));
    command.args(["agent", "--node", &setup.name, "--bind", &setup.address, "--client", &setup.address]);
    if setup.is_server {
        command.arg("--server");
    }
    command.arg("--data-dir").arg(&setup.data_dir);
    if setup.expect > 0 {
        command.args(["--bootstrap-expect", &setup.expect.to_string()]);
    }
    for address in &setup.retry_join {
        command.args(["--retry-join", address]);
    }
    command.args(&setup.more);
    Process::start(&setup.name, &mut command, logs)
}
