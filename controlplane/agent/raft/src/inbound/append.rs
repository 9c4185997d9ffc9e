//! Receives log entries and heartbeats from a leader.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::OwnedRwLockReadGuard;
use tokio::time::Instant;

use crate::core::Core;
use crate::leader_failover::LeaderWatch;
use crate::transport::FrameStream;
use crate::wire;

/// A frame with log entries or a heartbeat that openraft has received but not answered.
struct UnansweredFrame {
    received_at: Instant,
    /// No raft snapshot is installed while this guard is held.
    _append_lock: OwnedRwLockReadGuard<()>,
}

/// The unanswered frames on the stream from a leader. Dropping this value releases their guards when the stream ends.
struct UnansweredFrames(Arc<Mutex<VecDeque<UnansweredFrame>>>);

impl Drop for UnansweredFrames {
    fn drop(&mut self) {
        self.0.lock().clear();
    }
}

/// Answers the leader's frames of log entries and heartbeats in order. The stream ends after the first rejection.
pub(super) fn serve(core: Arc<Core>, from: u64, frames: FrameStream) -> BoxStream<'static, Bytes> {
    // Only the leader's frames that openraft accepts count as contact with the leader.
    let open = Arc::new(Mutex::new(VecDeque::new()));
    let opening = Arc::clone(&open);
    let append_lock = Arc::clone(&core.append_lock);
    let leader_watch = LeaderWatch::new(Arc::clone(&core), from);
    let space = Arc::clone(&core.progress.space);
    let frames = frames.take_while(move |_| std::future::ready(!space.is_full()));
    let requests = frames.scan(leader_watch, move |_, frame| {
        let opening = Arc::clone(&opening);
        let append_lock = Arc::clone(&append_lock);
        let received_at = Instant::now();
        async move {
            let request = wire::decode_append(frame.ok()?);
            let request = request.inspect_err(|error| tracing::error!(%error, "cannot decode log entries")).ok()?;
            let open = UnansweredFrame { received_at, _append_lock: append_lock.read_owned().await };
            opening.lock().push_back(open);
            Some(request)
        }
    });
    let answers = core.raft.stream_append(requests);
    let noted = answers.scan(UnansweredFrames(open), move |unanswered, answer| {
        let open = unanswered.0.lock().pop_front();
        let answer = answer.ok();
        if let (Some(Ok(_)), Some(open)) = (&answer, open) {
            core.last_contact.record(open.received_at);
        }
        std::future::ready(answer.map(|answer| wire::encode_append_response(&answer)))
    });
    noted.boxed()
}
