//! Lets Envoy finish its calls after SIGTERM, on which it would otherwise exit immediately.
//!
//! Envoy keeps the process ID of `weft connect envoy`, and runs with SIGTERM blocked. A child process sees the pending signal,
//! drains Envoy through its admin interface, and ends it with SIGINT. A parent process could not do that for service
//! managers that signal all processes of a service at once. The same child runs the [probes](super::probes) and the advisor.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, getppid, kill_process};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use vmm_sys_util::signal::{Error, block_signal, unblock_signal};
use weft_client::Client;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, DONE};
use weft_endpoints::Verb;
use weft_resilience::wire::ADVISOR_CLUSTER;

use crate::envoy::advisor;
use crate::envoy::bootstrap::{AGENT_CLUSTER, RELAY_CLUSTER};
use crate::envoy::probes::{Probes, admin_client, is_ready};
use crate::envoy::socket::Socket;

/// The environment variable that makes `weft connect envoy` the child process. Its value is a [`Drain`] in JSON.
const VARIABLE: &str = "WEFT_ENVOY_DRAIN";

const POLL: Duration = Duration::from_millis(200);

/// The number of polls after the first SIGINT until Envoy is killed.
const EXIT_POLLS: usize = 25;

/// What the child process knows about its Envoy.
#[derive(Debug, Serialize, Deserialize)]
pub struct Drain {
    pub pid: u32,
    pub admin: SocketAddr,
    pub grace_period: Duration,
    /// A sidecar drains only inbound listeners, because its application may need upstreams to finish a request.
    pub is_sidecar: bool,
    pub probes: Option<Probes>,
    /// Whether the standard output of the child is the advisor's listening socket.
    pub has_advisor: bool,
}

impl Drain {
    /// Reads the settings from the environment. Only the child process has them.
    pub fn of(env: &Env) -> Option<Self> {
        weft_codec::json::from_str(env.plain(VARIABLE)?).ok()
    }

    /// Blocks SIGTERM for the programs that this thread executes, and starts the child process. Returns the path of the
    /// child's standard input, into which an Envoy with the admin port 0 has to write its address.
    ///
    /// The child watches for a pending SIGTERM, drains Envoy through its admin interface, and then stops it with
    /// SIGINT.
    pub fn start(&self, advisor: Option<&Socket>) -> io::Result<String> {
        if self.is_sigterm_pending().is_none() {
            return Err(io::Error::other("/proc does not show pending signals"));
        }

        match block_signal(Signal::TERM.as_raw()) {
            Ok(()) | Err(Error::SignalAlreadyBlocked(_)) => {}
            Err(error) => return Err(io::Error::other(error.to_string())),
        }

        self.spawn(advisor).inspect_err(|_| {
            // Without the child, Envoy has to handle SIGTERM itself. Unblocking cannot fail where blocking has worked.
            let _ = unblock_signal(Signal::TERM.as_raw());
        })
    }

    /// Like [`Self::start`], but leaves SIGTERM to Envoy, so that the child only runs probes and the advisor.
    pub(super) fn start_for_probes(&self, advisor: Option<&Socket>) -> io::Result<String> {
        Self { grace_period: Duration::ZERO, probes: self.probes.clone(), ..*self }.spawn(advisor)
    }

    fn spawn(&self, advisor: Option<&Socket>) -> io::Result<String> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["connect", "envoy"]).env(VARIABLE, weft_codec::json::to_string(self)?);
        command.stdin(super::start::memory_file()?).stdout(Stdio::null());
        if let Some(socket) = advisor {
            command.stdout(socket.listener()?);
        }
        // Signals that a terminal or logrotate sends to Envoy's process group must not end the child.
        command.process_group(0);
        Ok(format!("/proc/{}/fd/0", command.spawn()?.id()))
    }

    /// The main function of the child process.
    pub async fn run(&self) -> CommandResult {
        let advising = async {
            match io::stdout().as_fd().try_clone_to_owned() {
                Ok(socket) if self.has_advisor => {
                    advisor::serve(socket.into(), &|| self.admin_client(), self.probes.as_ref()).await
                }
                Ok(_) | Err(_) => std::future::pending().await,
            }
        };
        tokio::select! {
            ended = self.supervise() => ended,
            never = advising => match never {},
        }
    }

    /// Waits until Envoy gets SIGTERM, drains it, and stops it.
    async fn supervise(&self) -> CommandResult {
        let probing = async {
            let Some(probes) = &self.probes else { return std::future::pending().await };
            probes.serve(|| is_ready(self.admin_client())).await
        };
        tokio::select! {
            () = self.until_terminated() => {}
            never = probing => match never {},
        }

        if self.running_envoy().is_some() && timeout(self.grace_period, self.drain()).await.is_err() {
            eprintln!("==> Calls are still running {:?} after SIGTERM, and end now", self.grace_period);
        }

        self.stop().await;
        Ok(DONE)
    }

    /// Interrupts Envoy, and kills it if it does not exit.
    ///
    /// While Envoy starts, it may ignore SIGINT, so the signal is repeated until Envoy has a handler for it. After that it
    /// must not be repeated: Envoy removes the handler while it shuts down, and would die of the signal.
    async fn stop(&self) {
        let mut is_handled = false;
        for _ in 0..EXIT_POLLS {
            let Some(envoy) = self.running_envoy() else { return };
            if !is_handled {
                is_handled = self.has_signal("SigCgt:", Signal::INT) == Some(true);
                if kill_process(envoy, Signal::INT).is_err() {
                    return;
                }
            }
            sleep(POLL).await;
        }

        if let Some(envoy) = self.running_envoy() {
            // An error means that Envoy has just exited.
            let _ = kill_process(envoy, Signal::KILL);
        }
    }

    async fn until_terminated(&self) {
        let has_to_drain = || !self.grace_period.is_zero() && self.is_sigterm_pending() == Some(true);
        while self.running_envoy().is_some() && !has_to_drain() {
            sleep(POLL).await;
        }
    }

    /// Envoy's process ID. `None` once Envoy has exited, which gives this process another parent.
    fn running_envoy(&self) -> Option<Pid> {
        getppid().filter(|parent| parent.as_raw_nonzero().get().unsigned_abs() == self.pid)
    }

    /// Whether Envoy has been sent the SIGTERM that it blocks. `None` if `/proc` does not say.
    fn is_sigterm_pending(&self) -> Option<bool> {
        self.has_signal("ShdPnd:", Signal::TERM)
    }

    /// Whether a signal is in the set that Envoy's status in `/proc` shows under this label.
    fn has_signal(&self, label: &str, signal: Signal) -> Option<bool> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid)).ok()?;
        let mask = status.lines().find_map(|line| line.strip_prefix(label))?;
        let signals = u64::from_str_radix(mask.trim(), 16).ok()?;

        let bit = 1 << (signal.as_raw() - 1);
        Some(signals & bit != 0)
    }

    /// Closes Envoy's listeners and waits until no call is running. Gives up with `None` if the admin interface does not answer.
    async fn drain(&self) -> Option<()> {
        let admin = self.admin_client()?;

        // The first request asks clients to disconnect, and the second one closes the ports.
        let targets = if self.is_sidecar {
            ["/drain_listeners?inboundonly=1&graceful=1", "/drain_listeners?inboundonly=1"]
        } else {
            ["/drain_listeners?graceful=1", "/drain_listeners"]
        };
        for target in targets {
            admin.call_foreign(Verb::Post, target).send().await.ok()?;
        }

        // After the first poll without calls, the end of a response may still be in Envoy's buffers.
        let mut idle_polls = 0;
        while idle_polls < 2 {
            sleep(POLL).await;
            idle_polls = if has_calls(&admin).await? { 0 } else { idle_polls + 1 };
        }
        Some(())
    }

    fn admin_client(&self) -> Option<Client> {
        let address = if self.admin.port() == 0 {
            // Envoy has chosen a port, and has written its address to the file that is this process's standard input.
            std::fs::read_to_string("/proc/self/fd/0").ok().filter(|address| !address.is_empty())?
        } else {
            self.admin.to_string()
        };
        admin_client(address)
    }
}

/// Whether Envoy has active requests, other than its streams to the agent. It counts a forwarded TCP connection as a request.
async fn has_calls(admin: &Client) -> Option<bool> {
    let gauges = admin.call_foreign(Verb::Get, "/stats?filter=upstream_rq_active%24").send().await.ok()?.text();

    // A line reads `cluster.NAME.upstream_rq_active: COUNT`.
    let is_to_agent =
        |line: &str| matches!(line.split('.').nth(1), Some(AGENT_CLUSTER | RELAY_CLUSTER | ADVISOR_CLUSTER));
    Some(gauges.lines().any(|line| !is_to_agent(line) && !line.ends_with(": 0")))
}
