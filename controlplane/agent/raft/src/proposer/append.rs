//! Appends commands to the log of this server while it leads.

use futures::StreamExt;
use openraft::errors::Fatal;
use openraft::raft::{WriteOption, WriteResult};
use tokio::time::{Instant, timeout_at};
use weft_model::mutant::{Mutant, active};
use weft_state::apply;

use crate::core::Core;
use crate::forward_result::ForwardResult;
use crate::full_disk;
use crate::request::Request;
use crate::types::Types;

type Results = futures::stream::BoxStream<'static, Result<WriteResult<Types>, Fatal<Types>>>;

/// The results of commands that were given to openraft, which accepts or refuses each of them. Accepted
/// commands continue when this value is dropped.
pub(crate) struct PendingResults {
    count: usize,
    results: Submission,
    /// Mutant M3 only.
    early: Vec<ForwardResult>,
}

/// What happened when the commands were offered to openraft.
enum Submission {
    Pending(Results),
    /// openraft has ended, for this reason.
    Stopped(String),
    /// This server, or a quorum, has no space for the commands.
    NoSpace,
}

/// Gives commands to openraft for the log, in the order of the calls.
pub(crate) async fn append(core: &Core, requests: Vec<Request>) -> PendingResults {
    let bytes = requests.iter().map(|request| request.encoded().len() as u64).sum();
    if !core.progress.space.admit(bytes) || full_disk::is_blocked(core) {
        return PendingResults { count: requests.len(), results: Submission::NoSpace, early: Vec::new() };
    }

    let early = if active(Mutant::AckWriteBeforeCommit) { guessed(core, &requests) } else { Vec::new() };
    let count = requests.len();

    // Fused: when Raft ends, the stream ends before it has returned all results, and would panic if it were
    // polled again.
    let results = match core.raft.client_write_many(requests, WriteOption::default()).await {
        Ok(results) => Submission::Pending(results.fuse().boxed()),
        Err(fatal) => Submission::Stopped(fatal.to_string()),
    };
    PendingResults { count, results, early }
}

impl PendingResults {
    /// The result of the next command that was given to openraft; unknown if there is none at `deadline`.
    pub(crate) async fn next(&mut self, deadline: Instant) -> ForwardResult {
        if let Some(early) = self.early.pop() {
            return early;
        }
        match &mut self.results {
            Submission::Pending(results) => match timeout_at(deadline, results.next()).await {
                Ok(result) => ForwardResult::new(result),
                Err(_) => ForwardResult::Unknown(weft_state::ProposeError::TimedOut.to_string()),
            },
            Submission::Stopped(why) => ForwardResult::Unknown(why.clone()),
            Submission::NoSpace => ForwardResult::NotAppended,
        }
    }

    /// The results of all commands that were given to openraft, in order.
    pub(crate) async fn outcomes(mut self, deadline: Instant) -> Vec<ForwardResult> {
        let mut outcomes = Vec::with_capacity(self.count);
        for _ in 0..self.count {
            outcomes.push(self.next(deadline).await);
        }
        outcomes
    }
}

/// Mutant M3: writes are answered before they are committed, with the result that they would have.
fn guessed(core: &Core, requests: &[Request]) -> Vec<ForwardResult> {
    let mut state = core.store.current();
    let mut outcomes = Vec::new();
    for request in requests {
        let Ok(envelope) = request.envelope() else { continue };
        let index = state.index() + 1;
        let applied = apply(&state, index, &envelope);
        state = applied.state.into();
        outcomes.push(ForwardResult::Applied(index, applied.reply));
    }
    outcomes.reverse();
    outcomes
}
