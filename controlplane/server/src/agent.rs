//! The process of `weft agent`: logging, the async runtime, signals and the exit.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::task::AbortOnDropHandle;
use weft_host::Reload;
use weft_membership::formation;
use weft_settings::machine::MachineConfig;
use weft_settings::{ClusterConfig, Config};

use crate::app::Agent;
use crate::log::{self, Logging};
use crate::pid_file::PidFile;
use crate::{banner, runtime, systemd};

/// How long an idle thread of the blocking pool lives. A burst of long work adds threads, and each keeps about 1 MiB in its
/// own heap. With tokio's default of ten seconds, a busy server would keep all threads of its largest burst.
const IDLE_THREAD_LIFETIME: Duration = Duration::from_millis(100);

/// Runs an agent until a signal stops it. The agent has its own runtime; if this is called within another runtime, it
/// blocks that one's thread.
///
/// # Errors
/// The agent cannot start, or a listener has failed.
pub fn run(config: Config) -> anyhow::Result<()> {
    let log = log::init(&config.log, config.is_consul).with_context(|| {
        let file = config.log.file.as_ref().map(|file| file.path.display().to_string());
        format!("log_file {}", file.unwrap_or_default())
    })?;
    let _pid_file = config.pid_file.as_deref().map(PidFile::write).transpose()?;
    for warning in config.warnings() {
        tracing::warn!("{warning}");
    }
    for variable in config.outbound.proxies().ignored() {
        tracing::warn!(
            "{variable} is ignored: expected the http or https URL of a proxy, with percent-encoded credentials"
        );
    }
    for proxy in config.outbound.proxies().described() {
        tracing::info!("requests to outside services use the proxy {proxy}");
    }

    weft_tasks::align_ticks();
    let thread = std::thread::Builder::new().name("agent".to_owned()).spawn(move || {
        let runtime = runtime::start(Builder::new_multi_thread().thread_keep_alive(IDLE_THREAD_LIFETIME))?;
        runtime.block_on(serve(config, log))
    })?;
    // The panic hook has already reported the panic.
    thread.join().unwrap_or_else(|_| anyhow::bail!("the agent has panicked"))
}

/// Runs the agent, and starts it again whenever a recovery has changed its Raft log.
async fn serve(mut config: Config, log: Logging) -> anyhow::Result<()> {
    let mut signals = Signals::new().context("signals")?;
    loop {
        match serve_once(&config, log.clone(), &mut signals).await {
            Err(error) if is_restart(&error) => {}
            outcome => return outcome,
        }

        // Reloads may have changed the configuration since the start of the process.
        let source = config.source.clone();
        let loaded = weft_tasks::spawn_blocking(move || weft_settings::load(&source)).await?;
        let outbound = config.outbound.clone();
        config = loaded.map_err(|faults| anyhow::anyhow!("configuration: {faults}"))?;
        config.outbound = outbound;
    }
}

fn is_restart(error: &anyhow::Error) -> bool {
    error.downcast_ref() == Some(&formation::Stop::Restart)
}

/// Starts the agent and runs it until a signal stops it or it ends by itself.
async fn serve_once(config: &Config, log: Logging, signals: &mut Signals) -> anyhow::Result<()> {
    let hangup = signal(SignalKind::hangup()).context("signals")?;
    let mut agent = tokio::select! {
        agent = Agent::start_with_log(config, log) => agent?,
        _ = signals.stop() => return Ok(()),
    };

    banner::print(config, agent.node(), agent.addresses());
    let _reloading = AbortOnDropHandle::new(weft_tasks::spawn(reload_on(hangup, agent.reloads().clone())));
    let _alive = AbortOnDropHandle::new(weft_tasks::spawn(systemd::run(agent.joined())));

    let outcome = tokio::select! {
        stop = signals.stop() => {
            tracing::info!("shutting down");
            systemd::stopping();
            let is_ephemeral = config.machine.as_ref().is_some_and(MachineConfig::is_ephemeral);
            if stop.leaves(&config.cluster) || (is_ephemeral && systemd::is_powering_off()) {
                tokio::select! {
                    left = agent.leave() => if let Err(error) = left {
                        tracing::warn!("cannot leave the cluster: {error:#}");
                    },
                    // A second signal stops the agent without waiting until it has left the cluster.
                    _ = signals.stop() => {}
                }
            }
            Ok(())
        }
        ended = agent.ended() => match ended {
            Ok(()) => {
                systemd::stopping();
                Ok(())
            }
            Err(error) if is_restart(&error) => Err(error),
            // After an error, end at once instead of shutting down in order: other components may be broken too.
            Err(error) => return Err(error),
        },
    };

    tokio::select! {
        () = agent.shutdown() => outcome,
        // A second signal stops the agent without waiting for the orderly shutdown.
        _ = signals.stop() => Ok(()),
    }
}

/// Reloads the configuration on every SIGHUP, including signals that arrived while the agent was starting.
async fn reload_on(mut hangup: Signal, reloads: Arc<dyn Reload>) {
    while hangup.recv().await.is_some() {
        tracing::info!("received SIGHUP, reloading the configuration");
        // The reloader logs whether the reload has succeeded.
        drop(reloads.reload().await);
    }
}

/// The signal that stops the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Interrupt,
    Terminate,
}

impl Stop {
    fn leaves(self, config: &ClusterConfig) -> bool {
        match self {
            Self::Interrupt => config.leave_on_interrupt,
            Self::Terminate => config.leave_on_terminate,
        }
    }
}

struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    /// Waits for SIGINT or SIGTERM.
    async fn stop(&mut self) -> Stop {
        tokio::select! {
            _ = self.interrupt.recv() => Stop::Interrupt,
            _ = self.terminate.recv() => Stop::Terminate,
        }
    }
}
