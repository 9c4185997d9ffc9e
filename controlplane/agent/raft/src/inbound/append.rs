//! Receives log entries and heartbeats from a leader.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{BoxStream, Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::sync::OwnedRwLockReadGuard;
use tokio::time::Instant;

use crate::core::Core;
use crate::leader_failover::LeaderWatch;
use crate::recovery_term;
use crate::transport::FrameStream;
use crate::types::Types;
use crate::wire;

/// A frame with log entries or a heartbeat that openraft has received but not answered.
struct UnansweredFrame {
    received_at: Instant,
    /// No raft snapshot is installed while this guard is held.
    _append_lock: OwnedRwLockReadGuard<()>,
}

type FrameQueue = Arc<Mutex<VecDeque<UnansweredFrame>>>;

/// The unanswered frames on the stream from a leader. Dropping this value releases their guards when the stream ends.
struct UnansweredFrames(FrameQueue);

impl Drop for UnansweredFrames {
    fn drop(&mut self) {
        self.0.lock().clear();
    }
}

/// Answers the leader's frames of log entries and heartbeats in order. The stream ends after the first rejection.
pub(super) fn serve(core: Arc<Core>, from: u64, frames: FrameStream) -> BoxStream<'static, Bytes> {
    let unanswered = FrameQueue::default();
    let requests = decode_requests(&core, from, frames, Arc::clone(&unanswered));
    let answers = core.raft.stream_append(requests);

    let encoded = answers.scan(UnansweredFrames(unanswered), move |unanswered, answer| {
        // openraft answers in order, so this is the answer to the oldest frame.
        let frame = unanswered.0.lock().pop_front();
        let answer = answer.ok();

        // Only frames that openraft accepts count as contact with the leader.
        if let Some(frame) = frame
            && matches!(answer, Some(Ok(_)))
        {
            core.last_contact.record(frame.received_at);
        }
        std::future::ready(answer.map(|answer| wire::encode_append_response(&answer)))
    });
    encoded.boxed()
}

/// Decodes the frames of the leader `from` into requests for openraft, and adds each frame to `unanswered`. The stream
/// ends at the first broken or refused frame, or when this server's disk is full.
fn decode_requests(
    core: &Arc<Core>,
    from: u64,
    frames: FrameStream,
    unanswered: FrameQueue,
) -> impl Stream<Item = AppendEntriesRequest<Types>> + Send + use<> {
    // The stream owns the watch. When dropped, the watch checks whether the leader's process has ended, so that an
    // election can start early.
    let leader_watch = LeaderWatch::new(Arc::clone(core), from);
    let core = Arc::clone(core);

    frames.scan(leader_watch, move |_leader_watch, frame| {
        let is_disk_full = core.progress.space.is_full();
        let unanswered = Arc::clone(&unanswered);
        let core = Arc::clone(&core);
        let received_at = Instant::now();

        async move {
            if is_disk_full {
                return None;
            }
            let request = wire::decode_append(frame.ok()?);
            let request = request.inspect_err(|error| tracing::error!(%error, "cannot decode log entries")).ok()?;
            recovery_term::check(&core, request.vote.leader_id.term).ok()?;

            // The lock keeps a raft snapshot from being given to openraft until this frame is answered.
            let append_lock = Arc::clone(&core.append_lock);
            let frame = UnansweredFrame { received_at, _append_lock: append_lock.read_owned().await };
            unanswered.lock().push_back(frame);
            Some(request)
        }
    })
}
