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

/// With so many unanswered batches, further proposals gather until one is answered, for at most this time.
const EAGER_BATCHES: usize = 2;
const GATHER_MAX: Duration = Duration::from_millis(5);

/// Sends the proposals of the store to the leader in batches, until every store is dropped or Raft is shut down. Batches
/// in flight are still answered.
pub(crate) async fn run(core: Arc<Core>, mut queue: mpsc::Receiver<Proposal>) {
    let mut batches = JoinSet::new();
    let mut gathered = Vec::new();
    let allocator = RequestIdAllocator::new();
    let mut gathered_at = Instant::now();
    loop {
        let is_gathering = batches.len() >= EAGER_BATCHES && queue.len() < BATCH_MAX && Instant::now() < gathered_at;
        tokio::select! {
            biased;
            () = core.stop.cancelled() => break,
            // Removes the tasks of answered batches.
            Some(_) = batches.join_next() => {}
            () = sleep_until(gathered_at), if is_gathering => {}
            count = queue.recv_many(&mut gathered, BATCH_MAX), if !is_gathering && batches.len() < BATCHES => {
                if count == 0 {
                    break;
                }
                gathered_at = Instant::now() + GATHER_MAX;
                let mut proposals = gathered.drain(..);
                while proposals.len() > 0 {
                    let batch = ProposalBatch::new(&mut proposals, &allocator);
                    // The batch of proposals is sent here and not in the task that waits for its results, so that
                    // proposals keep their order.
                    let sent = batch.send(&core).await;
                    let core = Arc::clone(&core);
                    weft_tasks::spawn_in(&mut batches, async move { sent.finish(&core).await });
                }
            }
        }
    }
    queue.close();
    while let Some(proposal) = queue.recv().await {
        drop(proposal.reply.send(Err(ProposeError::ShuttingDown)));
    }
    while batches.join_next().await.is_some() {}
}
