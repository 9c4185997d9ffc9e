//! One batch of proposals, from its request ids to its answers.
//!
//! A command keeps its request id through all attempts, and a request id is applied only once. So a write
//! with an unknown outcome is sent again until its outcome is known.

use std::sync::Arc;
use std::time::Duration;
use std::vec::Drain;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use weft_model::Envelope;
use weft_state::{Committed, Proposal, ProposeError};

use super::append::{PendingResults, append};
use super::request_ids::{RequestIdAllocator, RequestIds};
use crate::core::{Core, Leader};
use crate::forward::Forwarded;
use crate::forward_result::ForwardResult;
use crate::full_disk;
use crate::request::Request;
use crate::transport::TransportError;

/// How long to wait before sending writes to the same leader again.
const RETRY: Duration = Duration::from_millis(10);

/// How long a leader may take to answer a batch of writes before the stream to it is dropped.
const TRY_MAX: Duration = Duration::from_secs(3);

/// The size in bytes at which a batch of proposals is full, well below the limit of one message.
const BYTES_MAX: usize = 8 << 20;

/// An encoded command with its request id, and its caller.
struct PendingWrite {
    request: Request,
    reply: oneshot::Sender<Result<Committed, ProposeError>>,
    /// Whether an earlier attempt may have appended the command to a log.
    maybe_appended: bool,
}

/// Commands that are to be appended to the log.
pub(super) struct ProposalBatch {
    writes: Vec<PendingWrite>,
    since: Instant,
    /// The request ids of the commands, held until all commands are answered.
    request_ids: RequestIds,
}

/// A batch of proposals that has been sent to the leader.
pub(super) struct SentBatch {
    batch: ProposalBatch,
    to: Recipient,
}

enum Recipient {
    Local(PendingResults),
    Remote(Leader, oneshot::Receiver<Forwarded>),
    NoLeader,
}

impl ProposalBatch {
    /// Encodes proposals into a new batch until it is full. A command that cannot be encoded is refused at once.
    pub(super) fn new(proposals: &mut Drain<'_, Proposal>, allocator: &Arc<RequestIdAllocator>) -> Self {
        let request_ids = allocator.take(proposals.len());
        let at = std::time::SystemTime::now().into();

        let mut writes = Vec::with_capacity(proposals.len());
        let mut bytes = 0;
        for (position, Proposal { command, author, note, proven_on, reply }) in proposals.enumerate() {
            let id = request_ids.id(position);
            let settled = request_ids.settled;
            match Request::new(Envelope { id, settled, at, command, author, note, proven_on }) {
                Ok(request) => {
                    bytes += request.encoded().len();
                    writes.push(PendingWrite { request, reply, maybe_appended: false });
                }
                Err(error) => drop(reply.send(Err(ProposeError::Unavailable(error.to_string())))),
            }
            if bytes >= BYTES_MAX {
                break;
            }
        }

        Self { writes, since: Instant::now(), request_ids }
    }

    /// Appends the batch to this server's log if it leads, and otherwise forwards it. Does not wait for the results.
    pub(super) async fn send(self, core: &Core) -> SentBatch {
        let requests = || self.writes.iter().map(|write| write.request.clone()).collect();
        let to = match core.leader() {
            _ if full_disk::is_blocked(core) => Recipient::NoLeader,
            Leader::Local => Recipient::Local(append(core, requests()).await),
            Leader::Remote(address) => {
                let outcomes = core.forward.send(&core.peers, &address, requests());
                Recipient::Remote(Leader::Remote(address), outcomes)
            }
            Leader::Unknown => Recipient::NoLeader,
        };
        SentBatch { batch: self, to }
    }
}

impl SentBatch {
    /// Answers the caller of every proposal in the batch. Writes that were not appended or have an unknown outcome are
    /// sent again until they have waited too long.
    pub(super) async fn finish(mut self, core: &Core) {
        let since = self.batch.since;
        loop {
            let (mut to_retry, request_ids) = self.answer(core).await;
            if to_retry.is_empty() {
                return;
            }
            if core.stop.is_cancelled() {
                refuse(to_retry, &ProposeError::ShuttingDown);
                return;
            }

            let leader = core.leader();
            to_retry = refuse_expired(to_retry, &leader, since.elapsed(), core);
            if to_retry.is_empty() {
                return;
            }

            core.wait_for_leader_change(&leader, RETRY).await;
            self = ProposalBatch { writes: to_retry, since, request_ids }.send(core).await;
        }
    }

    /// Answers the writes whose outcome is known, and returns those that must be sent again.
    async fn answer(self, core: &Core) -> (Vec<PendingWrite>, RequestIds) {
        let deadline = self.batch.since + core.config.propose_timeout;
        let ProposalBatch { writes, request_ids, .. } = self.batch;

        let mut to_retry = Vec::new();
        match self.to {
            Recipient::NoLeader => to_retry = writes,
            Recipient::Local(mut appended) => {
                for write in writes {
                    let outcome = appended.next(deadline).await;
                    to_retry.extend(write.complete(outcome));
                }
            }
            Recipient::Remote(leader, outcomes) => {
                let mut outcomes =
                    wait_for_forwarded(core, &leader, outcomes, deadline, writes.len()).await.into_iter();
                for write in writes {
                    let outcome = outcomes.next().unwrap_or_else(|| ForwardResult::Unknown("no result".to_owned()));
                    to_retry.extend(write.complete(outcome));
                }
            }
        }
        (to_retry, request_ids)
    }
}

impl PendingWrite {
    /// Answers the caller of a write, or returns the write if it must be sent again. The caller may be gone; the
    /// command is applied all the same.
    fn complete(mut self, outcome: ForwardResult) -> Option<Self> {
        match outcome {
            ForwardResult::Applied(index, reply) => {
                drop(self.reply.send(Ok(Committed { index, reply })));
                None
            }
            ForwardResult::NotAppended => Some(self),
            ForwardResult::Unknown(why) => {
                tracing::debug!(why, "the outcome of a write is unknown; trying again with the same request id");
                self.maybe_appended = true;
                Some(self)
            }
        }
    }
}

/// Waits for the leader's results of `count` forwarded writes, and then until this server has applied them too, so that
/// a caller finds its own write in this server's state. The second wait ends at `deadline`. `NotAppended` means that a
/// write is certainly not in the log, and `Unknown` that it may still be committed.
async fn wait_for_forwarded(
    core: &Core,
    leader: &Leader,
    answer: oneshot::Receiver<Forwarded>,
    deadline: Instant,
    count: usize,
) -> Vec<ForwardResult> {
    let max_wait = deadline.saturating_duration_since(Instant::now()).min(TRY_MAX);
    let results = tokio::select! {
        biased;
        answer = answer => match answer {
            Ok(Ok(results)) => results,
            Ok(Err(TransportError::Unreachable(_) | TransportError::Refused(_))) => {
                (0..count).map(|_| ForwardResult::NotAppended).collect()
            }
            Ok(Err(TransportError::Unknown(why))) => all_unknown(count, &why),
            Err(_) => all_unknown(count, "the stream to the leader has ended"),
        },
        () = core.wait_for_leader_change(leader, max_wait) => {
            // With the same leader, the wait has timed out: the next attempt needs a new stream.
            if core.leader() == *leader {
                core.forward.reset();
            }
            all_unknown(count, "the leader did not answer in time")
        }
    };

    let applied_indexes = results.iter().filter_map(|result| match result {
        ForwardResult::Applied(index, _) => Some(*index),
        ForwardResult::NotAppended | ForwardResult::Unknown(_) => None,
    });
    if let Some(last_index) = applied_indexes.max() {
        // The writes are committed, so they succeed even if this server does not catch up in time.
        drop(timeout_at(deadline, core.progress.wait_applied(last_index)).await);
    }
    results
}

fn all_unknown(count: usize, why: &str) -> Vec<ForwardResult> {
    (0..count).map(|_| ForwardResult::Unknown(why.to_owned())).collect()
}

/// Refuses the writes that have waited too long, or all if no quorum has space for them, and returns the others. The
/// error tells whether the write may have been applied.
fn refuse_expired(writes: Vec<PendingWrite>, leader: &Leader, waited: Duration, core: &Core) -> Vec<PendingWrite> {
    let (in_doubt, not_appended): (Vec<_>, Vec<_>) = writes.into_iter().partition(|write| write.maybe_appended);

    let mut to_retry = Vec::new();
    for (writes, maybe_appended) in [(in_doubt, true), (not_appended, false)] {
        let waits_for_leader = *leader == Leader::Unknown || !maybe_appended;
        let has_expired =
            waited >= core.config.propose_timeout || (waits_for_leader && waited >= core.config.leader_timeout);
        if has_expired || full_disk::is_blocked(core) {
            refuse(writes, &failure(full_disk::full_voters(core), maybe_appended));
        } else {
            to_retry.extend(writes);
        }
    }
    to_retry
}

fn failure(full_voters: Option<String>, maybe_appended: bool) -> ProposeError {
    match (full_voters, maybe_appended) {
        (Some(why), true) => ProposeError::Unavailable(format!("{why}: the write may still be applied later")),
        (Some(why), false) => ProposeError::Unavailable(format!("{why}: the write was refused")),
        (None, true) => ProposeError::TimedOut,
        (None, false) => ProposeError::NoLeader,
    }
}

fn refuse(writes: Vec<PendingWrite>, error: &ProposeError) {
    for write in writes {
        drop(write.reply.send(Err(error.clone())));
    }
}
