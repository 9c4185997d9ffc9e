//! Runs the health checks of the agent's own node that have a definition.
//!
//! ```text
//! Topic::Node ─> pass ─> start, stop ─> probes ─┐
//! heartbeats ───────────────────────────────────┼─> Runner ─> Command::UpdateCheck
//! timers ───────────────────────────────────────┘
//! ```
//!
//! One task, the `runner`, handles every result, so that a heartbeat cannot race with the TTL expiry that it prevents.
//! Probes run in tasks of their own and only report results.

mod alias;
mod check_result;
mod deregistration;
mod exposed;
mod grpc;
mod h2ping;
mod http;
mod method;
mod probe;
mod reconcile;
mod remote_alias;
mod runner;
pub mod script;
mod tcp;
mod threshold;
mod timers;
mod tls;
mod ttl;
mod udp;
mod write;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use weft_host::{HeartbeatError, LocalChecks};
use weft_model::health::CheckStatus;
use weft_model::registration::Registration;
use weft_model::secret::Secret;
use weft_model::{CheckId, NodeName};
use weft_settings::checks::CheckSettings;
use weft_state::Store;

pub use alias::{AliasTarget, alias_health};
pub use check_result::CheckResult;
pub use remote_alias::{RemoteHealth, RemoteHealthError};
pub use runner::Runner;

/// The capacity of the message queue to the runner of health checks; senders wait while it is full.
const QUEUE: usize = 1024;

/// How long, and how often, sidecars are probed after one of them requested its listeners. Without these extra probes,
/// a sidecar that is ready would stay critical until the next interval of its check.
const SIDECAR_PROBE_TIME: Duration = Duration::from_secs(5);
const SIDECAR_PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// A handle on the runner of health checks. Cheap to clone.
#[derive(Clone)]
pub struct Checks {
    messages: mpsc::Sender<Message>,
    /// When the extra probes of sidecars at the short interval end; `None` if there are none.
    soon: Arc<Mutex<Option<Instant>>>,
}

/// A message to the runner of health checks.
enum Message {
    Heartbeat {
        check: CheckId,
        result: CheckResult,
        reply: oneshot::Sender<Result<(), HeartbeatError>>,
    },
    /// The result of a health check's probe. Results of a replaced probe are recognized by their `run` and ignored.
    Probed {
        check: CheckId,
        run: u64,
        result: CheckResult,
    },
    /// The health of another node for an alias check. `run` identifies the watch that read it.
    RemoteHealth {
        check: CheckId,
        run: u64,
        result: CheckResult,
    },
    /// New settings of health checks, after a reload of the configuration.
    Settings(Box<CheckSettings>),
    /// Probe the sidecars that are not passing, without waiting for their interval.
    ProbeSidecars,
}

impl Checks {
    /// Creates the runner of health checks, which the caller must run, and its handle.
    pub fn new(node: NodeName, store: Arc<Store>, settings: CheckSettings) -> (Self, Runner) {
        let (messages, receiver) = mpsc::channel(QUEUE);
        let runner = Runner::new(node, store, settings, receiver, messages.downgrade());
        (Self { messages, soon: Arc::default() }, runner)
    }

    /// Applies new settings to all health checks.
    pub async fn configure(&self, settings: CheckSettings) {
        // Sending fails only if the runner of health checks has ended, and then no check runs anyway.
        drop(self.messages.send(Message::Settings(Box::new(settings))).await);
    }

    /// For the next seconds, probes the node's sidecars that are not passing at a short interval. Further calls extend
    /// this time, but do not add probes.
    pub fn probe_sidecars_soon(&self) {
        let until = Instant::now() + SIDECAR_PROBE_TIME;
        if self.soon.lock().replace(until).is_some() {
            return;
        }
        let Self { messages, soon } = self.clone();
        weft_tasks::spawn(async move {
            loop {
                tokio::time::sleep(SIDECAR_PROBE_INTERVAL).await;
                let has_ended = messages.send(Message::ProbeSidecars).await.is_err();
                let mut until = soon.lock();
                if has_ended || until.is_none_or(|until| until <= Instant::now()) {
                    *until = None;
                    return;
                }
            }
        });
    }
}

impl LocalChecks for Checks {
    fn heartbeat(
        &self,
        check: CheckId,
        status: CheckStatus,
        output: String,
    ) -> BoxFuture<'_, Result<(), HeartbeatError>> {
        Box::pin(async move {
            let gone = || HeartbeatError::Unavailable("the agent is shutting down".to_owned());
            let (reply, answer) = oneshot::channel();
            let result = CheckResult::new(status, output);
            self.messages.send(Message::Heartbeat { check, result, reply }).await.map_err(|_| gone())?;
            answer.await.map_err(|_| gone())?
        })
    }

    fn registering(&self, _: &Registration, _: &Secret) {}
}

#[cfg(test)]
mod tests;
