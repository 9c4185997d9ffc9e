//! Runs a supervised proxy for each sidecar of a machine, and upgrades the proxies without refusing connections.
//!
//! ```text
//! SIGUSR2 ─> this process executes the installed binary ─> starts new proxies ─> they take over from the previous ones
//! ```

mod listing;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use serde_json::Value;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context, DONE, Failure};
use weft_client::process::stop_signal;
use weft_endpoints::encode_segment;
use weft_proxy_lite::StateDir;
use weft_supervisor::{Children, OnTimeout, Policy, Processes as _, Shutdown, Step, Supervisor};

use crate::transparent::Unit;
use listing::Listing;

pub use listing::AllSidecars;

/// How often the processes are compared with the registered sidecars.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);
/// The same while a transparent machine waits for its proxies to listen.
const STARTUP_INTERVAL: Duration = Duration::from_millis(100);
/// A little shorter than [`RECONCILE_INTERVAL`], so that a crashed proxy is restarted in the very next round.
const RESTART_PAUSE: Duration = Duration::from_millis(900);
/// The timeout of `weft version`, which tests that an installed binary works.
const VERSION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long proxies get to connect the calls that they have accepted, before they stop for a restart.
const CONNECTING_TIME: Duration = Duration::from_secs(1);

const SHUTDOWN: Shutdown = Shutdown {
    grace_period: Duration::from_secs(15),
    on_timeout: OnTimeout::LeaveRunning,
    poll_interval: Duration::from_millis(10),
};

/// The environment variable with the proxies from before an upgrade: their process IDs by proxy ID, in JSON.
pub(crate) const FORMER: &str = "WEFT_FORMER_PROXIES";

/// The sidecars for which the supervisor runs proxy processes.
pub enum Sidecars {
    /// The sidecar or gateway that the command line selects, by this ID.
    One(String),
    /// All sidecars that are registered with the agent.
    All(Box<AllSidecars>),
    /// The sidecars of a transparent machine.
    Machine(Box<Unit>),
}

/// The path and arguments with which this process was started.
struct Program {
    path: PathBuf,
    args: Vec<OsString>,
}

/// All proxies that this process runs.
struct Proxies {
    program: Program,
    sidecars: Sidecars,
    /// The supervisor of each proxy, by proxy ID.
    supervisors: BTreeMap<String, Supervisor<Children>>,
    /// The proxies that a process of somebody else runs, which has taken over or could not be replaced. Restarting them
    /// would disturb that process.
    taken_over: BTreeSet<String>,
    /// The failure of the last round, so that a lasting one is logged only once.
    last_failure: Option<String>,
}

/// Runs a proxy process for each sidecar until SIGTERM or SIGINT.
///
/// On SIGUSR2, this process executes the installed binary, which finds the running proxies in the variable `FORMER`.
/// SIGUSR1 announces a restart, which the proxies of a transparent machine outlive.
pub async fn run(sidecars: Sidecars, env: &Env) -> CommandResult {
    let mut stop = pin!(stop_signal()?);
    let mut upgrade_requested = signal(SignalKind::user_defined2()).context("cannot watch for signals")?;
    let mut restart_requested = signal(SignalKind::user_defined1()).context("cannot watch for signals")?;

    let mut proxies = Proxies::new(Program::current()?, sidecars);
    if let Some(inherited) = env.plain(FORMER) {
        proxies.resume_after_upgrade(inherited);
    } else if let Sidecars::Machine(machine) = &proxies.sidecars {
        proxies.supervisors = machine.orphans();
    }

    let mut ticks = interval(RECONCILE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => proxies.reconcile().await,
            () = proxies.sidecars.changed() => proxies.reconcile().await,
            _ = upgrade_requested.recv() => {
                let error = proxies.upgrade().await;
                tracing::warn!("cannot upgrade the proxies: {error}");
            }
            _ = restart_requested.recv() => {
                if proxies.prepare_restart() {
                    return Ok(DONE);
                }
                sleep(CONNECTING_TIME).await;
                break;
            }
            _ = &mut stop => break,
        }
        if let Sidecars::Machine(machine) = &proxies.sidecars
            && machine.is_starting()
        {
            ticks.reset_after(STARTUP_INTERVAL);
        }
    }

    proxies.stop().await;
    Ok(DONE)
}

impl Proxies {
    const fn new(program: Program, sidecars: Sidecars) -> Self {
        Self { program, sidecars, supervisors: BTreeMap::new(), taken_over: BTreeSet::new(), last_failure: None }
    }

    /// Starts missing proxy processes, and terminates those whose sidecar is no longer registered.
    async fn reconcile(&mut self) {
        self.reap();

        let wanted = self.sidecars.list(self.latest_pids()).await;
        self.kill_stranded().await;
        self.terminate_unwanted(&wanted.ids);
        self.start_missing(&wanted.ids);

        let failure = wanted.failure.or(self.save_processes().err()).map(|failure| failure.message);
        if failure != self.last_failure
            && let Some(message) = &failure
        {
            tracing::warn!("{message}");
        }
        self.last_failure = failure;
    }

    /// Saves the processes of a transparent machine for its next supervisor.
    fn save_processes(&mut self) -> Result<(), Failure> {
        let Sidecars::Machine(machine) = &mut self.sidecars else { return Ok(()) };
        let pids = self.supervisors.iter().map(|(id, supervisor)| (id.clone(), supervisor.processes.pids()));
        machine.save_processes(pids.collect()).context("cannot save the process IDs of the proxies")
    }

    /// Returns whether the proxies can keep running until the next supervisor replaces them.
    fn prepare_restart(&mut self) -> bool {
        let Sidecars::Machine(machine) = &mut self.sidecars else { return false };
        machine.prepare_restart() && self.save_processes().is_ok()
    }

    /// Reaps the processes that have exited, and logs why they have.
    fn reap(&mut self) {
        for (id, supervisor) in &mut self.supervisors {
            match supervisor.processes.reap_with_status() {
                None => {}
                Some(Ok(status)) if status.success() => {
                    tracing::info!("the proxy {id} has ended");
                    self.taken_over.insert(id.clone());
                }
                Some(Ok(_)) if supervisor.processes.latest().is_none() && self.sidecars.runs_elsewhere(id) => {
                    tracing::info!("the proxy {id} is left to the process that runs it already");
                    self.taken_over.insert(id.clone());
                }
                Some(Ok(status)) => tracing::warn!("the proxy {id} has ended and is restarted: {status}"),
                Some(Err(error)) => {
                    tracing::warn!("cannot query the process of the proxy {id}, which is restarted: {error}");
                }
            }
        }
    }

    /// The newest process of each running proxy, by proxy ID.
    fn latest_pids(&self) -> BTreeMap<String, i32> {
        let mut pids = BTreeMap::new();
        for (id, supervisor) in &self.supervisors {
            if let Some(latest) = supervisor.processes.latest() {
                pids.insert(id.clone(), latest.pid);
            }
        }
        pids
    }

    /// Kills the proxies of the containers that have ended. They have no connection left to drain.
    async fn kill_stranded(&mut self) {
        let Sidecars::Machine(machine) = &mut self.sidecars else { return };
        let mut stranded: Vec<_> =
            machine.take_stranded().iter().filter_map(|id| self.supervisors.remove(id)).collect();
        let shutdown = Shutdown { grace_period: Duration::ZERO, on_timeout: OnTimeout::Kill, ..SHUTDOWN };
        weft_supervisor::stop_all(&mut stranded, shutdown).await;
    }

    fn terminate_unwanted(&mut self, wanted: &BTreeSet<String>) {
        for (id, supervisor) in &mut self.supervisors {
            if wanted.contains(id) {
                continue;
            }
            supervisor.terminate();
            // If the sidecar is registered again, it gets a new process without waiting for this one to drain.
            if supervisor.processes.release_current() {
                tracing::info!("the proxy {id} is no longer registered");
            }
        }
    }

    /// Starts a process for each wanted proxy that has none, or only one from before an upgrade.
    fn start_missing(&mut self, wanted: &BTreeSet<String>) {
        let policy = self.sidecars.policy();
        self.taken_over.retain(|id| self.sidecars.runs_elsewhere(id));

        for id in wanted.difference(&self.taken_over) {
            let supervisor = self.supervisors.entry(id.clone()).or_default();
            match supervisor.next_step(&policy, supervisor.processes.latest()) {
                Step::Keep | Step::Wait => continue,
                Step::Start | Step::Replace => supervisor.record_start(),
            }

            match self.sidecars.spawn(&self.program, id) {
                Ok(child) => {
                    tracing::info!("the proxy {id} runs as process {}", child.id().unwrap_or_default());
                    supervisor.processes.set_current(child);
                }
                Err(error) => tracing::warn!("cannot start the proxy {id}: {error}"),
            }
        }

        self.supervisors.retain(|_, supervisor| !supervisor.is_idle(&policy));
    }

    /// Replaces this process with the installed binary. It keeps its process ID, and with that its children.
    /// Returns only on failure.
    async fn upgrade(&mut self) -> Failure {
        let path = &self.program.path;
        if !self.program.is_runnable().await {
            return Failure::new(format!("\"{} version\" failed", path.display()));
        }

        tracing::info!("replacing this process with {}", path.display());
        let mut command = std::process::Command::new(path);
        command.args(&self.program.args).env(FORMER, self.pids_as_json());

        // In transparent mode, the DNS sockets are passed on through standard input. No query is read in the meantime,
        // so that none is lost.
        let _dns_paused = if let Sidecars::Machine(machine) = &mut self.sidecars {
            let (paused, sockets) = machine.hand_over().await;
            // If this fails, the new program opens new sockets.
            if let Ok(packed) = weft_proxy_lite::pack_sockets(&sockets) {
                command.stdin(packed);
            }
            Some(paused)
        } else {
            None
        };

        let error = command.exec();
        Failure::new(format!("{}: {error}", path.display()))
    }

    /// The value of [`FORMER`].
    fn pids_as_json(&self) -> String {
        let pids_by_id = self.supervisors.iter().map(|(id, supervisor)| (id.clone(), supervisor.processes.pids()));
        let running = pids_by_id.filter(|(_, pids)| !pids.is_empty());
        Value::from_iter(running).to_string()
    }

    /// Takes over the processes and sockets that [`Self::upgrade`] has passed on.
    fn resume_after_upgrade(&mut self, pids_as_json: &str) {
        let pids_by_id: BTreeMap<String, Vec<i32>> = weft_codec::json::from_str(pids_as_json).unwrap_or_default();
        for (id, pids) in pids_by_id {
            self.supervisors.insert(id, Supervisor::new(Children::inherit(pids)));
        }

        if let Sidecars::Machine(machine) = &mut self.sidecars {
            machine.take_over(weft_proxy_lite::inherited_sockets());
        }
    }

    /// Stops all proxy processes. Each one first finishes its requests.
    async fn stop(self) {
        let shutdown = match self.sidecars {
            Sidecars::One(_) | Sidecars::All(_) => SHUTDOWN,
            // systemd kills only the main process of this unit.
            Sidecars::Machine(_) => Shutdown { on_timeout: OnTimeout::Kill, ..SHUTDOWN },
        };

        let mut supervisors: Vec<_> = self.supervisors.into_values().collect();
        if !weft_supervisor::stop_all(&mut supervisors, shutdown).await {
            tracing::warn!("some proxies did not end in time");
        }
    }
}

impl Sidecars {
    /// Lists the proxies that should run. `running` has the newest process of each one that does.
    async fn list(&mut self, running: BTreeMap<String, i32>) -> Listing {
        match self {
            Self::One(id) => Listing { ids: BTreeSet::from([id.clone()]), failure: None },
            Self::All(all) => all.list(running.into_keys().collect()).await,
            Self::Machine(machine) => Listing { ids: machine.reconcile(running), failure: None },
        }
    }

    /// Returns when something has changed that should not wait for the next round.
    async fn changed(&mut self) {
        match self {
            Self::One(_) | Self::All(_) => std::future::pending().await,
            Self::Machine(machine) => machine.changed().await,
        }
    }

    fn policy(&self) -> Policy {
        let hot_restart = match self {
            Self::One(_) | Self::All(_) => true,
            Self::Machine(machine) => machine.has_hot_restarts(),
        };
        Policy { restart_pause: RESTART_PAUSE, hot_restart, max_generations: None }
    }

    /// Whether another service unit is in charge of a proxy whose process has exited.
    fn runs_elsewhere(&self, id: &str) -> bool {
        match self {
            Self::One(_) => false,
            Self::All(all) => StateDir::is_locked(&all.dir.path().join(dir_name(id))),
            Self::Machine(machine) => machine.is_disabled(),
        }
    }

    fn spawn(&self, program: &Program, id: &str) -> io::Result<Child> {
        match self {
            Self::One(_) => program.proxy_command().spawn(),
            Self::All(_) => {
                let flags = ["--all=false", &format!("--proxy-id={id}"), "--admin-bind=127.0.0.1:0"];
                program.proxy_command().args(flags).spawn()
            }
            Self::Machine(machine) => machine.spawn(&program.path, id),
        }
    }
}

impl Program {
    /// Must be called at the start: once an upgrade has replaced the file, the kernel reports its path as deleted.
    fn current() -> Result<Self, Failure> {
        let path = std::env::current_exe().context("cannot find the path of this program")?;
        Ok(Self { path, args: std::env::args_os().skip(1).collect() })
    }

    /// The command line of this process, changed to run a proxy instead of supervising one.
    fn proxy_command(&self) -> Command {
        let mut command = Command::new(&self.path);
        // Appended flags override those in `args`, because the last value of a flag counts.
        command.args(&self.args).args(["--supervise=false", "--hot-restart"]).env_remove(FORMER);
        command
    }

    /// Whether the binary that is now installed at the path works.
    async fn is_runnable(&self) -> bool {
        let version = Command::new(&self.path).arg("version").kill_on_drop(true).output();
        matches!(timeout(VERSION_TIMEOUT, version).await, Ok(Ok(output)) if output.status.success())
    }
}

/// The name of a proxy's state directory. An ID such as `..` must not lead to another directory.
#[must_use]
pub fn dir_name(id: &str) -> String {
    let encoded = encode_segment(id);
    if id.starts_with('.') { encoded.replacen('.', "%2E", 1) } else { encoded }
}

/// Refuses a fixed port for the admin interface: with `--all`, each proxy has its own.
pub fn refuse_admin_port(admin: Option<&str>) -> Result<(), Failure> {
    if let Some(address) = admin
        && !address.ends_with(":0")
    {
        return Err(Failure::new(format!(
            "--admin-bind {address}: with --all each proxy takes a free port for its admin interface, which its log shows"
        )));
    }
    Ok(())
}
