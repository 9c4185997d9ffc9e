//! Receives log entries and heartbeats from a leader.

use std::collections::VecDeque;
use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{BoxStream, Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::core::Core;
use crate::leader_failover::LeaderWatch;
use crate::recovery_term;
use crate::transport::FrameStream;
use crate::types::Types;
use crate::wire;

/// The times at which the frames arrived that openraft has not answered yet.
type FrameQueue = Arc<Mutex<VecDeque<Instant>>>;

/// Answers the leader's frames of log entries and heartbeats in order. The stream ends after the first rejection.
pub(super) fn serve(core: Arc<Core>, frames: FrameStream) -> BoxStream<'static, Bytes> {
    let unanswered = FrameQueue::default();
    let requests = decode_requests(&core, frames, Arc::clone(&unanswered));
    let answers = core.raft.stream_append(requests);

    let encoded = answers.scan(unanswered, move |unanswered, answer| {
        // openraft answers in order, so this is the answer to the oldest frame.
        let received_at = unanswered.lock().pop_front();
        let answer = answer.ok();

        // Only frames that openraft accepts count as contact with the leader.
        if let Some(received_at) = received_at
            && matches!(answer, Some(Ok(_)))
        {
            core.last_contact.record(received_at);
        }
        ready(answer.map(|answer| wire::encode_append_response(&answer)))
    });
    encoded.boxed()
}

/// Decodes the frames of a leader into requests for openraft, and adds each frame to `unanswered`. The stream
/// ends at the first broken or refused frame, or when this server's disk is full.
fn decode_requests(
    core: &Arc<Core>,
    frames: FrameStream,
    unanswered: FrameQueue,
) -> impl Stream<Item = AppendEntriesRequest<Types>> + Send + use<> {
    // The stream owns the watch. When dropped, the watch checks whether the leader's process has ended, so that an
    // election can start early.
    let leader_watch = LeaderWatch(Arc::clone(core));
    let core = Arc::clone(core);

    frames.scan(leader_watch, move |_leader_watch, frame| {
        unanswered.lock().push_back(Instant::now());
        ready(frame.ok().and_then(|frame| accept(&core, frame)))
    })
}

fn accept(core: &Core, frame: Bytes) -> Option<AppendEntriesRequest<Types>> {
    if core.progress.space.is_full() {
        return None;
    }

    let request = wire::decode_append(frame);
    let request = request.inspect_err(|error| tracing::error!(%error, "cannot decode log entries")).ok()?;
    recovery_term::check(core, request.vote.leader_id.term).ok()?;
    Some(request)
}
