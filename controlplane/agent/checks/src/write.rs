//! Pending writes of check results: proposed in the order of the runner's decisions, completed in any order.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::oneshot;
use weft_host::HeartbeatError;
use weft_model::command::Target;
use weft_model::health::CheckStatus;
use weft_model::{ApplyError, CheckId, Command, NodeName, ServiceId};
use weft_state::{ProposeError, Store};

use super::check_result::CheckResult;

pub(super) type Reply = oneshot::Sender<Result<(), HeartbeatError>>;

/// The pending writes.
pub(super) struct Writes {
    node: NodeName,
    store: Arc<Store>,
    // `FuturesUnordered` polls new futures in the order of insertion, so the Raft log has the same order.
    pending: FuturesUnordered<BoxFuture<'static, Written>>,
    checks: HashMap<CheckId, usize>,
    /// The checks whose last result is not critical and may not be in the state.
    recovered: HashSet<CheckId>,
}

struct Written {
    check: Option<CheckId>,
    reply: Option<Reply>,
    result: Result<(), ProposeError>,
}

/// Whether the write of a check result needs a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteStatus {
    Settled,
    /// The write of a check result may have failed: compare the health check with the state again later.
    Unknown,
}

impl Writes {
    pub(super) fn new(node: NodeName, store: Arc<Store>) -> Self {
        Self { node, store, pending: FuturesUnordered::new(), checks: HashMap::new(), recovered: HashSet::new() }
    }

    /// Whether a write of this health check's result is pending.
    pub(super) fn is_under_way(&self, check: &CheckId) -> bool {
        self.checks.contains_key(check)
    }

    /// Whether the check has recovered, although the state may say otherwise because writes fail.
    pub(super) fn has_recovered(&self, check: &CheckId) -> bool {
        self.recovered.contains(check)
    }

    /// Notes that the check's last result is critical, or is in the state.
    pub(super) fn settle(&mut self, check: &CheckId) {
        self.recovered.remove(check);
    }

    pub(super) fn update(&mut self, check: CheckId, result: CheckResult, reply: Option<Reply>) {
        match result.status {
            CheckStatus::Critical => self.settle(&check),
            CheckStatus::Passing | CheckStatus::Warning => self.recovered.extend([check.clone()]),
        }
        *self.checks.entry(check.clone()).or_default() += 1;
        let CheckResult { status, output } = result;
        let command = Command::UpdateCheck { node: self.node.clone(), check: check.clone(), status, output };
        self.propose(command, Some(check), reply);
    }

    pub(super) fn deregister(&mut self, service: ServiceId) {
        let command = Command::Deregister { node: self.node.clone(), target: Target::Service(service) };
        self.propose(command, None, None);
    }

    fn propose(&mut self, command: Command, check: Option<CheckId>, reply: Option<Reply>) {
        let store = Arc::clone(&self.store);
        self.pending.push(Box::pin(async move {
            let result = store.propose(command).await.map(drop);
            Written { check, reply, result }
        }));
    }

    /// Waits for the next write of a check result to complete; forever if none is pending.
    pub(super) async fn next(&mut self) -> WriteStatus {
        let Some(written) = self.pending.next().await else { return std::future::pending().await };
        if let Some(check) = &written.check
            && let Some(count) = self.checks.get_mut(check)
        {
            *count -= 1;
            if *count == 0 {
                self.checks.remove(check);
                if matches!(written.result, Ok(()) | Err(ProposeError::Refused(_))) {
                    self.settle(check);
                }
            }
        }
        written.settle()
    }
}

impl Written {
    fn settle(self) -> WriteStatus {
        let check = self.check.as_ref().map(CheckId::as_str).unwrap_or_default();
        let (answer, status) = match self.result {
            Ok(()) => (Ok(()), WriteStatus::Settled),
            // The check was deregistered in the meantime.
            Err(ProposeError::Refused(ApplyError::NotFound(_))) => {
                (Err(HeartbeatError::Unknown(check.to_owned())), WriteStatus::Settled)
            }
            Err(error) => {
                tracing::warn!(check, %error, "cannot write the result of a check");
                (Err(HeartbeatError::Unavailable(error.to_string())), WriteStatus::Unknown)
            }
        };
        if let Some(reply) = self.reply {
            // Sending the reply fails if the client has disconnected.
            drop(reply.send(answer));
        }
        status
    }
}
