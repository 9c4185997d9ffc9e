//! Turns proposals into log entries and returns the results to their callers.
//!
//! ```text
//! Store ─> queue ─> batch ─> the leader's log (local or remote) ─> apply ─> each caller's answer
//! ```
//!
//! All queued proposals go to the leader as one batch. A few batches are in flight at once, and new proposals
//! gather while these are being synced. When the queue is full, callers wait.

mod append;
mod batch;
mod request_ids;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use weft_state::{Proposal, ProposeError};

pub(crate) use append::append;
use batch::ProposalBatch;
use request_ids::RequestIdAllocator;

use crate::core::Core;

/// The maximum number of unanswered batches of proposals. With more of them, each batch would be smaller, and each
/// batch has a fixed cost.
const BATCHES: usize = 8;
const BATCH_MAX: usize = 512;

/// A further batch waits until it has as many proposals as the unanswered ones together, for at most this time.
const GATHER_MAX: Duration = Duration::from_millis(5);

/// Sends the proposals of the store to the leader in batches, until every store is dropped or Raft is shut down. Batches
/// in flight are still answered.
pub(crate) async fn run(core: Arc<Core>, mut queue: mpsc::Receiver<Proposal>) {
    let allocator = RequestIdAllocator::new();
    // One task for each batch in flight. It returns the number of proposals that it has answered.
    let mut batches = JoinSet::new();
    let mut unanswered = 0;
    // The proposals for the next batch, and when they are sent at the latest.
    let mut gathered = Vec::new();
    let mut send_by = Instant::now();

    loop {
        let can_send = batches.len() < BATCHES && !gathered.is_empty();
        // A batch is ready when it is full or has as many proposals as are in flight. So an idle server sends a single
        // proposal immediately, and the batches grow under load.
        let has_enough = gathered.len() >= BATCH_MAX.min(unanswered);
        if can_send && (has_enough || Instant::now() >= send_by) {
            unanswered += gathered.len();
            send_gathered(&core, &mut gathered, &allocator, &mut batches).await;
            continue;
        }

        let room = BATCH_MAX - gathered.len();
        tokio::select! {
            biased;
            () = core.stop.cancelled() => break,
            Some(answered) = batches.join_next() => unanswered -= answered.unwrap_or(0),
            received = queue.recv_many(&mut gathered, room), if room > 0 => {
                if received == 0 {
                    // Every store has been dropped.
                    break;
                }
                let starts_batch = received == gathered.len();
                if starts_batch {
                    send_by = Instant::now() + GATHER_MAX;
                }
            }
            () = sleep_until(send_by), if can_send => {}
        }
    }

    // Refuse the proposals that were not sent, and let the batches in flight finish.
    queue.close();
    while queue.recv_many(&mut gathered, BATCH_MAX).await > 0 {}
    for proposal in gathered {
        drop(proposal.reply.send(Err(ProposeError::ShuttingDown)));
    }
    while batches.join_next().await.is_some() {}
}

/// Sends all gathered proposals to the leader, in several batches if they are too large for one. For each batch, adds a
/// task to `batches` that answers its callers.
async fn send_gathered(
    core: &Arc<Core>,
    gathered: &mut Vec<Proposal>,
    allocator: &Arc<RequestIdAllocator>,
    batches: &mut JoinSet<usize>,
) {
    let mut proposals = gathered.drain(..);
    while proposals.len() > 0 {
        let remaining = proposals.len();
        let batch = ProposalBatch::new(&mut proposals, allocator);
        let size = remaining - proposals.len();

        // The batch is sent here and not in its task, so that proposals keep their order.
        let sent = batch.send(core).await;
        let core = Arc::clone(core);
        batches.spawn(async move {
            sent.finish(&core).await;
            size
        });
    }
}
