//! Runs a process for each sidecar, restarts it when it ends, and
//! upgrades it without refusing connections.
//!
//! ```text
//! SIGUSR2 ─> this process executes the installed binary ─> starts new proxies ─> they take over from the former ones
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use serde_json::Value;
use tokio::process::Child;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context, DONE, Failure};
use weft_client::process::stop_signal;
use weft_client::{Client, ClientError, encode_segment};
use weft_model::catalog::ServiceKind;
use weft_proxy_lite::StateDir;
use weft_state::wire::service::AgentService;

use crate::transparent::Machine;

/// The interval between queries of the agent, and the minimum time before a proxy process is restarted.
const EVERY: Duration = Duration::from_secs(1);
/// How long the agent may take to list its sidecars.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The file with the IDs of the sidecars. No ID leads to a directory of this name.
const SAVED: &str = ".sidecars";
/// The timeout of `weft version`, which tests that an installed binary works.
const VERSION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the proxy processes may take to exit after SIGTERM.
const END_TIMEOUT: Duration = Duration::from_secs(15);

/// The environment variable with the proxies from before an upgrade: their process IDs by proxy ID, in JSON.
pub(crate) const FORMER: &str = "WEFT_FORMER_PROXIES";

/// The sidecars for which the supervisor runs proxy processes.
pub enum Sidecars {
    /// The sidecar or gateway that the command line selects, by this ID.
    One(String),
    /// All sidecars that are registered with the agent. Their IDs are saved in the directory, for a start without the agent.
    All(Box<Client>, StateDir),
    /// The sidecars of a transparent machine.
    Machine(Box<Machine>),
}

/// The path and arguments with which the supervisor was started.
struct Program {
    path: PathBuf,
    args: Vec<OsString>,
}

struct Supervisor {
    program: Program,
    wanted: Sidecars,
    /// The running proxy processes, by proxy ID.
    running: BTreeMap<String, Child>,
    /// The process IDs of proxies from before an upgrade, by proxy ID. Each process ends when a new one has taken over
    /// and its last connection is closed.
    former: BTreeMap<String, Vec<i32>>,
    /// When the proxies were started that are younger than [`EVERY`].
    started: BTreeMap<String, Instant>,
    /// The proxies that have ended without an error, as after a process of another supervisor has taken over.
    replaced: BTreeSet<String>,
}

/// Runs a proxy process for each sidecar until SIGTERM or SIGINT.
pub async fn run(mut wanted: Sidecars, env: &Env) -> CommandResult {
    let mut stop = pin!(stop_signal()?);
    let mut upgrade_requested = signal(SignalKind::user_defined2()).context("cannot watch for signals")?;
    // The path of this program is read at the start, before an upgrade can replace the file.
    let path = std::env::current_exe().context("cannot find the path of this program")?;
    let program = Program { path, args: std::env::args_os().skip(1).collect() };
    let former = env.plain(FORMER).and_then(|text| weft_codec::json::from_str(text).ok()).unwrap_or_default();
    if let (Sidecars::Machine(machine), Some(_)) = (&mut wanted, env.plain(FORMER)) {
        machine.take_over(weft_proxy_lite::inherited_sockets());
    }
    let (running, started, replaced) = Default::default();
    let mut supervisor = Supervisor { program, wanted, running, former, started, replaced };
    let mut ticks = interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut fault = String::new();
    loop {
        tokio::select! {
            _ = ticks.tick() => match supervisor.reconcile().await {
                Ok(()) => fault.clear(),
                // If the agent cannot list its sidecars, all proxies keep running. The same error is logged only once.
                Err(error) => if std::mem::replace(&mut fault, error.to_string()) != fault {
                    tracing::warn!("{fault}");
                }
            },
            _ = upgrade_requested.recv() => {
                let error = supervisor.upgrade().await;
                tracing::warn!("cannot upgrade the proxies: {error}");
            }
            _ = &mut stop => break,
        }
        if matches!(&supervisor.wanted, Sidecars::Machine(machine) if machine.is_starting()) {
            ticks.reset_after(EVERY / 10);
        }
    }
    supervisor.end().await;
    Ok(DONE)
}

impl Supervisor {
    /// Starts missing proxy processes, and ends those whose sidecar is no longer registered.
    async fn reconcile(&mut self) -> Result<(), Failure> {
        self.remove_ended();
        self.reap_former();
        let mut outcome = Ok(());
        let wanted = match &mut self.wanted {
            Sidecars::One(id) => BTreeSet::from([id.clone()]),
            Sidecars::All(client, dir) => {
                let known = self.running.keys().chain(self.former.keys()).cloned().collect();
                let listing = async {
                    registered_sidecars(&(**client).clone().with_service_tokens().await?, known)
                        .await
                        .map_err(Failure::new)
                };
                let listed =
                    timeout(LIST_TIMEOUT, listing).await.unwrap_or_else(|_| Err(Failure::new("it does not answer")));
                let saved = dir
                    .read(SAVED, "")
                    .ok()
                    .flatten()
                    .and_then(|file| weft_codec::json::from_slice(&file.content).ok());
                match (listed, saved) {
                    (Ok(ids), saved) => {
                        if saved.as_ref() != Some(&ids) {
                            let written = weft_codec::json::to_vec(&ids)
                                .map_err(Into::into)
                                .and_then(|ids| dir.write(SAVED, "", ids));
                            outcome = written.context("cannot save the list of sidecars");
                        }
                        ids
                    }
                    (Err(error), saved) => {
                        outcome = Err(error).context("cannot list the agent's sidecars");
                        self.running
                            .keys()
                            .chain(self.former.keys())
                            .cloned()
                            .chain(saved.into_iter().flatten())
                            .collect()
                    }
                }
            }
            Sidecars::Machine(machine) => {
                let former = self.former.iter().filter_map(|(id, pids)| Some((id.clone(), *pids.last()?)));
                let running = self.running.iter().filter_map(|(id, child)| Some((id.clone(), pid(child)?)));
                machine.reconcile(&former.chain(running).collect())
            }
        };
        for (id, child) in self.running.extract_if(.., |id, _| !wanted.contains(id)) {
            tracing::info!("the proxy {id} is no longer registered");
            pid(&child).iter().for_each(terminate);
        }
        self.former.iter().filter(|(id, _)| !wanted.contains(*id)).flat_map(|(_, pids)| pids).for_each(terminate);
        let takes_over = !matches!(&self.wanted, Sidecars::Machine(machine) if !machine.has_hot_restarts());
        self.replaced.retain(|id| match &self.wanted {
            Sidecars::One(_) => false,
            Sidecars::All(_, dir) => StateDir::is_locked(&dir.path().join(dir_name(id))),
            Sidecars::Machine(machine) => machine.is_disabled(),
        });
        for id in wanted.difference(&self.replaced).cloned().collect::<Vec<_>>() {
            let is_rested = self.started.get(&id).is_none_or(|started| started.elapsed() >= EVERY * 9 / 10);
            if !self.running.contains_key(&id) && is_rested && (takes_over || !self.former.contains_key(&id)) {
                self.started.insert(id.clone(), Instant::now());
                match self.start(&id) {
                    Ok(child) => drop(self.running.insert(id, child)),
                    Err(error) => tracing::warn!("cannot start the proxy {id}: {error}"),
                }
            }
        }
        self.started.retain(|_, started| started.elapsed() < EVERY);
        outcome
    }

    fn start(&self, id: &str) -> std::io::Result<Child> {
        let child = match &self.wanted {
            Sidecars::Machine(machine) => machine.spawn(&self.program.path, id),
            Sidecars::One(_) | Sidecars::All(..) => self.with_own_flags(id).spawn(),
        }?;
        tracing::info!("the proxy {id} runs as process {}", child.id().unwrap_or_default());
        Ok(child)
    }

    fn with_own_flags(&self, id: &str) -> tokio::process::Command {
        let mut command = tokio::process::Command::new(&self.program.path);
        // These flags override the same flags in `args`, because the last value of a flag counts.
        command.args(&self.program.args).args(["--supervise=false", "--hot-restart"]);
        if let Sidecars::All(..) = self.wanted {
            command.args(["--all=false", &format!("--proxy-id={id}"), "--admin-bind=127.0.0.1:0"]);
        }
        command.env_remove(FORMER);
        command
    }

    /// Removes ended proxy processes from `running`, so that they are restarted.
    fn remove_ended(&mut self) {
        self.running.retain(|id, child| match child.try_wait() {
            Ok(None) => true,
            Ok(Some(status)) if status.success() => {
                tracing::info!("the proxy {id} has ended");
                self.replaced.insert(id.clone());
                false
            }
            Ok(Some(status)) => {
                tracing::warn!("the proxy {id} has ended and is restarted: {status}");
                false
            }
            Err(error) => {
                tracing::warn!("cannot query the process of the proxy {id}, which is restarted: {error}");
                false
            }
        });
    }

    /// Reaps the proxy processes from before an upgrade that have ended.
    fn reap_former(&mut self) {
        for pids in self.former.values_mut() {
            pids.retain(|pid| {
                let pid = Pid::from_raw(*pid);
                pid.is_some_and(|pid| matches!(waitpid(Some(pid), WaitOptions::NOHANG), Ok(None)))
            });
        }
        self.former.retain(|_, pids| !pids.is_empty());
    }

    /// Replaces this process with the installed binary, under the same process ID. Returns only on failure.
    async fn upgrade(&self) -> Failure {
        let path = &self.program.path;
        let version = tokio::process::Command::new(path).arg("version").kill_on_drop(true).output();
        if !matches!(timeout(VERSION_TIMEOUT, version).await, Ok(Ok(output)) if output.status.success()) {
            return Failure::new(format!("\"{} version\" failed", path.display()));
        }
        let mut former = self.former.clone();
        for (id, child) in &self.running {
            former.entry(id.clone()).or_default().extend(pid(child));
        }
        tracing::info!("replacing this process with {}", path.display());
        let former = Value::from_iter(former).to_string();
        let mut command = std::process::Command::new(path);
        let _paused = if let Sidecars::Machine(machine) = &self.wanted {
            let (paused, sockets) = machine.hand_over().await;
            // Without the sockets, the new process opens others.
            let _ = weft_proxy_lite::pack_sockets(&sockets).map(|packed| command.stdin(packed));
            Some(paused)
        } else {
            None
        };
        let error = command.args(&self.program.args).env(FORMER, former).exec();
        Failure::new(format!("{}: {error}", path.display()))
    }

    /// Ends all proxy processes. Each one first finishes its requests.
    async fn end(mut self) {
        self.running.values().filter_map(pid).for_each(|pid| terminate(&pid));
        self.former.values().flatten().for_each(terminate);
        let ended = async {
            for child in self.running.values_mut() {
                // The exit status of a proxy is not needed when the supervisor ends.
                let _ = child.wait().await;
            }
            while !self.former.is_empty() {
                self.reap_former();
                sleep(EVERY / 20).await;
            }
        };
        if timeout(END_TIMEOUT, ended).await.is_err() {
            tracing::warn!("some proxies did not end in time");
        }
    }
}

/// The IDs of the sidecars that are registered with the agent. `known` sidecars that are missing in the agent's list
/// are queried one by one: a sidecar must not be ended only because the token may not read it.
async fn registered_sidecars(client: &Client, known: BTreeSet<String>) -> Result<BTreeSet<String>, ClientError> {
    let proxies = client.get("/v1/agent/services").param("filter", r#"Kind == "connect-proxy""#);
    let answer = proxies.send().await?;
    let mut ids = ids(&answer.read()?);
    if answer.is_filtered() && ids.is_empty() && client.token().is_none() {
        static WARNING: std::sync::Once = std::sync::Once::new();
        WARNING.call_once(|| {
            tracing::warn!(
                "no sidecar starts, because this agent has no tokens for its services: give --token-file a token of \
                 \"weft acl token create --service-identity NAME\", with that flag for each service"
            );
        });
    }
    for id in known {
        if !ids.contains(&id) {
            match client.get(format!("/v1/agent/service/{}", encode_segment(&id))).send_optional().await {
                // A server gets the registrations of its own node back with the snapshot.
                Ok(None) if !client.awaits_restore().await => {}
                Ok(_) | Err(ClientError::Status { .. }) => drop(ids.insert(id)),
                Err(error) => return Err(error),
            }
        }
    }
    Ok(ids)
}

fn ids(services: &BTreeMap<String, AgentService<'_>>) -> BTreeSet<String> {
    services
        .iter()
        .filter(|(_, service)| service.kind.is(ServiceKind::ConnectProxy))
        .map(|(id, _)| id.clone())
        .collect()
}

/// The name of a proxy's state directory. An ID such as `..` must not lead to another directory.
#[must_use]
pub fn dir_name(id: &str) -> String {
    encode_segment(id).replacen('.', "%2E", usize::from(id.starts_with('.')))
}

fn pid(child: &Child) -> Option<i32> {
    child.id().and_then(|id| i32::try_from(id).ok())
}

fn terminate(pid: &i32) {
    // Sending SIGTERM fails only if the process has already ended.
    let _ = Pid::from_raw(*pid).map(|pid| kill_process(pid, Signal::TERM));
}

/// Refuses a fixed port for the admin interface: with `--all`, each proxy has its own.
pub fn refuse_admin_port(admin: Option<&str>) -> Result<(), Failure> {
    match admin {
        Some(one) if !one.ends_with(":0") => Err(Failure::new(format!(
            "--admin-bind {one}: with --all each proxy takes a free port for its admin interface, which its log shows"
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_sidecars_are_listed() {
        let services = json!({"web": {"Kind": ""}, "web-sidecar-proxy": {"Kind": "connect-proxy"}});
        assert_eq!(
            ids(&weft_client::parse_value(&services).unwrap()),
            BTreeSet::from(["web-sidecar-proxy".to_owned()])
        );
    }
}
