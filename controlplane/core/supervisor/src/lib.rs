//! Supervises the processes of a proxy, on machines and on Kubernetes nodes: restarts, hot restarts, draining and stopping.
//!
//! A proxy can have several processes, its generations. The latest one accepts connections, while older ones drain theirs.
//!
//! ```text
//! Processes (which ones run) + Policy ─> Supervisor::next_step ─> Step ─> the caller spawns its own command
//! ```
//!
//! | parameter | machine | Kubernetes node |
//! |---|---|---|
//! | [`Processes`] | [`Children`] of the supervising process | a control group, which outlives the supervising process |
//! | [`Generation::is_outdated`] | the process was started before an upgrade | the process has another revision |
//! | [`Policy::hot_restart`] | unless the proxy is Envoy | always |
//! | [`Policy::max_generations`] | unlimited | limited |
//! | [`Shutdown::on_timeout`] | the service manager kills what remains, except on a transparent machine | the supervisor does |

mod children;
mod orphan;
mod policy;

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep};

pub use children::Children;
pub use orphan::Orphan;
pub use policy::{Generation, OnTimeout, Policy, Shutdown, Step};

/// Keeps track of the processes of one proxy.
pub trait Processes {
    /// The IDs of the processes, oldest first.
    fn pids(&self) -> Vec<i32>;

    /// Removes the processes that have exited from [`Self::pids`], unless the kernel does so by itself.
    fn reap(&mut self) {}
}

/// The supervisor of one proxy. Call [`Self::next_step`] periodically for as long as the proxy should run.
#[derive(Default)]
pub struct Supervisor<P> {
    pub processes: P,
    last_start: Option<Instant>,
}

impl<P: Processes> Supervisor<P> {
    /// Takes charge of these processes, which may already be running.
    pub const fn new(processes: P) -> Self {
        Self { processes, last_start: None }
    }

    /// Tells the caller whether to start a process, and terminates the oldest one if there are too many.
    /// `latest` is the generation that was started last, whether or not it still runs.
    pub fn next_step(&self, policy: &Policy, latest: Option<Generation>) -> Step {
        let running = self.processes.pids();
        if let Some(oldest) = policy.surplus_process(&running) {
            send(oldest, Signal::TERM);
        }
        policy.next_step(&running, latest, self.since_last_start())
    }

    /// Notes that the caller has acted on [`Step::Start`] or [`Step::Replace`], which begins the restart pause.
    pub fn record_start(&mut self) {
        self.last_start = Some(Instant::now());
    }

    /// Whether the supervisor can be dropped without forgetting a process or a restart pause.
    pub fn is_idle(&self, policy: &Policy) -> bool {
        self.processes.pids().is_empty() && !policy.is_pausing(self.since_last_start())
    }

    /// Asks all processes to finish their requests and exit. Does not wait for them.
    pub fn terminate(&self) {
        for pid in self.processes.pids() {
            send(pid, Signal::TERM);
        }
    }

    /// Terminates all processes and waits for them. Returns whether all have exited.
    pub async fn stop(&mut self, shutdown: Shutdown) -> bool {
        stop_all(std::slice::from_mut(self), shutdown).await
    }

    fn since_last_start(&self) -> Option<Duration> {
        self.last_start.map(|start| start.elapsed())
    }
}

/// Terminates the processes of several proxies, which share one grace period, and waits for them. Returns whether all have
/// exited, which is always the case with [`OnTimeout::Kill`].
pub async fn stop_all<P: Processes>(supervisors: &mut [Supervisor<P>], shutdown: Shutdown) -> bool {
    let start = Instant::now();
    for supervisor in supervisors.iter() {
        supervisor.terminate();
    }

    loop {
        let mut remaining = Vec::new();
        for supervisor in supervisors.iter_mut() {
            supervisor.processes.reap();
            remaining.extend(supervisor.processes.pids());
        }
        if remaining.is_empty() {
            return true;
        }

        if start.elapsed() >= shutdown.grace_period {
            match shutdown.on_timeout {
                OnTimeout::LeaveRunning => return false,
                OnTimeout::Kill => {
                    for pid in remaining {
                        send(pid, Signal::KILL);
                    }
                }
            }
        }
        sleep(shutdown.poll_interval).await;
    }
}

fn send(pid: i32, signal: Signal) {
    if let Some(pid) = Pid::from_raw(pid) {
        // This fails only if the process has already exited.
        let _ = kill_process(pid, signal);
    }
}

#[cfg(test)]
mod tests;
