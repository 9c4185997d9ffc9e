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
    let mut batches = JoinSet::new();
    let mut gathered = Vec::new();
    let allocator = RequestIdAllocator::new();
    let mut unanswered = 0;
    let mut due = Instant::now();
    loop {
        let has_room = batches.len() < BATCHES;
        let missing = BATCH_MAX - gathered.len();
        let is_waiting = has_room && !gathered.is_empty();
        if is_waiting && (gathered.len() >= BATCH_MAX.min(unanswered) || Instant::now() >= due) {
            let mut proposals = gathered.drain(..);
            while proposals.len() > 0 {
                let before = proposals.len();
                let batch = ProposalBatch::new(&mut proposals, &allocator);
                let size = before - proposals.len();
                unanswered += size;
                // The batch of proposals is sent here and not in the task that waits for its results, so that
                // proposals keep their order.
                let sent = batch.send(&core).await;
                let core = Arc::clone(&core);
                batches.spawn(async move {
                    sent.finish(&core).await;
                    size
                });
            }
            continue;
        }
        tokio::select! {
            biased;
            () = core.stop.cancelled() => break,
            Some(size) = batches.join_next() => unanswered -= size.unwrap_or(0),
            count = queue.recv_many(&mut gathered, missing), if missing > 0 => {
                if count == 0 {
                    break;
                }
                if count == gathered.len() {
                    due = Instant::now() + GATHER_MAX;
                }
            }
            () = sleep_until(due), if is_waiting => {}
        }
    }
    queue.close();
    while queue.recv_many(&mut gathered, BATCH_MAX).await > 0 {}
    for proposal in gathered {
        drop(proposal.reply.send(Err(ProposeError::ShuttingDown)));
    }
    while batches.join_next().await.is_some() {}
}
