//! Lets Envoy finish its calls after SIGTERM, at which it would end them all.
//!
//! Envoy keeps the process ID of `weft connect envoy`, and runs with SIGTERM blocked. A child process sees the pending signal,
//! drains Envoy through its admin interface, and ends it with SIGINT. A parent process could not do that for service
//! managers that signal all processes of a service at once.

use std::io;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, getppid, kill_process};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use vmm_sys_util::signal::{Error, block_signal, unblock_signal};
use weft_client::env::Env;
use weft_client::failure::{CommandResult, DONE};
use weft_client::{Client, HttpFlags};

use crate::envoy::bootstrap::{AGENT_CLUSTER, RELAY_CLUSTER};

/// The environment variable that makes `weft connect envoy` the child process. Its value is a [`Drain`] in JSON.
const VARIABLE: &str = "WEFT_ENVOY_DRAIN";

const POLL: Duration = Duration::from_millis(200);

/// How often Envoy gets SIGINT before it is killed. While it starts, it may ignore that signal.
const INTERRUPTS: usize = 25;

/// What the child process knows about its Envoy.
#[derive(Debug, Serialize, Deserialize)]
pub struct Drain {
    pub pid: u32,
    pub admin: SocketAddr,
    pub grace_period: Duration,
    /// The application of a sidecar may need its upstreams to finish a request.
    pub is_sidecar: bool,
}

impl Drain {
    /// `Some` in the child process.
    pub fn of(env: &Env) -> Option<Self> {
        weft_codec::json::from_str(env.plain(VARIABLE)?).ok()
    }

    /// Blocks SIGTERM for the programs that this thread executes, and starts the child process. Returns the path of the
    /// child's standard input, into which an Envoy with the admin port 0 has to write its address.
    pub fn start(&self) -> io::Result<String> {
        self.is_pending().ok_or_else(|| io::Error::other("/proc does not show pending signals"))?;
        let mut child = Command::new(std::env::current_exe()?);
        child
            .args(["connect", "envoy"])
            .env(VARIABLE, weft_codec::json::to_string(self)?)
            .stdin(super::start::memory_file()?);
        let blocked = block_signal(Signal::TERM.as_raw());
        if let Some(error) = blocked.err().filter(|error| !matches!(error, Error::SignalAlreadyBlocked(_))) {
            return Err(io::Error::other(error.to_string()));
        }
        // Signals that a terminal or logrotate sends to Envoy's process group must not end the child.
        let started = child.process_group(0).stdout(Stdio::null()).spawn();
        if started.is_err() {
            // The same call has just worked in the other direction.
            let _ = unblock_signal(Signal::TERM.as_raw());
        }
        started.map(|child| format!("/proc/{}/fd/0", child.id()))
    }

    /// The work of the child process. It ends when Envoy has ended.
    pub async fn run(&self) -> CommandResult {
        while self.envoy().is_some() && self.is_pending() != Some(true) {
            sleep(POLL).await;
        }
        if self.envoy().is_some() && timeout(self.grace_period, self.drain()).await.is_err() {
            eprintln!("==> Calls are still running {:?} after SIGTERM, and end now", self.grace_period);
        }
        for signal in std::iter::repeat_n(Signal::INT, INTERRUPTS).chain([Signal::KILL]) {
            if self.envoy().is_none_or(|envoy| kill_process(envoy, signal).is_err()) {
                break;
            }
            sleep(POLL).await;
        }
        Ok(DONE)
    }

    fn envoy(&self) -> Option<Pid> {
        getppid().filter(|parent| parent.as_raw_nonzero().get().unsigned_abs() == self.pid)
    }

    fn is_pending(&self) -> Option<bool> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid)).ok()?;
        let mask = status.lines().find_map(|line| line.strip_prefix("ShdPnd:"))?;
        Some(u64::from_str_radix(mask.trim(), 16).ok()? & (1 << (Signal::TERM.as_raw() - 1)) != 0)
    }

    /// Returns when no call is running, or when the admin interface does not answer.
    async fn drain(&self) -> Option<()> {
        let mut flags = HttpFlags::default();
        flags.http_addr = Some(match self.admin.port() {
            0 => io::read_to_string(io::stdin()).ok().filter(|address| !address.is_empty())?,
            _ => self.admin.to_string(),
        });
        let admin = flags.client(&Env::default()).ok()?;
        let drain = || admin.post("/drain_listeners").param_if("inboundonly", self.is_sidecar.then_some("1"));
        // The first request asks clients to disconnect, and the second one closes the ports.
        drain().param("graceful", "1").send().await.ok()?;
        drain().send().await.ok()?;
        // After the first count of 0, the end of a response may still be in Envoy's buffers.
        let mut idle = 0;
        while idle < 2 {
            sleep(POLL).await;
            idle = if has_calls(&admin).await? { 0 } else { idle + 1 };
        }
        Some(())
    }
}

/// Envoy also counts each forwarded TCP connection as a request.
async fn has_calls(admin: &Client) -> Option<bool> {
    let gauges = admin.get("/stats").param("filter", "upstream_rq_active$").send().await.ok()?.text();
    let is_to_agent = |line: &str| matches!(line.split('.').nth(1), Some(AGENT_CLUSTER | RELAY_CLUSTER));
    Some(gauges.lines().any(|line| !is_to_agent(line) && !line.ends_with(": 0")))
}
