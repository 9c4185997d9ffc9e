//! Alias checks of a client agent for instances on other nodes. The agent's state holds only its own node, so it reads
//! their health from the servers with blocking queries.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::sleep;
use weft_model::health::Check;

use super::Message;
use super::alias::AliasTarget;
use super::check_result::CheckResult;

/// The pause between two queries for the health of another node: after a success, and after a failure.
const PAUSE: Duration = Duration::from_millis(100);
const RETRY: Duration = Duration::from_secs(1);

/// The pause after a query was refused for a missing permission: the alias check's token may get the permission later.
const RETRY_DENIED: Duration = Duration::from_secs(15);

/// What the checks of a client agent need from the servers.
pub trait RemoteHealth: Send + Sync {
    /// Blocks until the health of `target` has changed since `index`. Returns the new index and the result for
    /// `check`.
    fn health(
        &self,
        check: Arc<Check>,
        target: AliasTarget,
        index: u64,
    ) -> BoxFuture<'static, Result<(u64, CheckResult), RemoteHealthError>>;

    /// The `host:port` at which a sidecar takes the requests of a check; `None` if the check is not exposed.
    fn exposed_at(&self, check: Arc<Check>) -> BoxFuture<'static, Result<Option<String>, RemoteHealthError>>;
}

/// Why the health of another node is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RemoteHealthError {
    /// The alias check's token may not read the health of that node.
    Denied(String),
    /// No server is reachable, or the query failed.
    Unavailable(String),
}

/// On a client agent, follows the health of an alias check's target with blocking queries to the servers, and sends
/// each result to the runner until the runner ends. A denied read makes the check critical. `run` identifies this task.
pub(super) async fn watch(
    remote_health: Arc<dyn RemoteHealth>,
    check: Arc<Check>,
    target: AliasTarget,
    run: u64,
    results: mpsc::WeakSender<Message>,
) {
    // The index of the blocking query. With 0, as after an error, the server answers immediately.
    let mut index = 0;
    loop {
        let (result, pause) = match remote_health.health(Arc::clone(&check), target.clone(), index).await {
            Ok((next_index, result)) => {
                index = next_index;
                (Some(result), PAUSE)
            }
            Err(RemoteHealthError::Denied(why)) => {
                index = 0;
                let output = format!("Cannot read the health of the aliased service: {why}");
                (Some(CheckResult::critical(output)), RETRY_DENIED)
            }
            Err(RemoteHealthError::Unavailable(why)) => {
                // The check keeps its last result while no server answers.
                tracing::debug!(check = %check.id, %why, "cannot read the health of the aliased service, retrying");
                index = 0;
                (None, RETRY)
            }
        };

        if let Some(result) = result {
            let Some(results) = results.upgrade() else { return };
            if results.send(Message::RemoteHealth { check: check.id.clone(), run, result }).await.is_err() {
                return;
            }
        }

        sleep(pause.mul_f64(rand::random_range(1.0..1.25))).await;
    }
}
