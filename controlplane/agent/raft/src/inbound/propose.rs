//! Writes forwarded by a server that considers this one the leader.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered, StreamExt, unfold};

use crate::core::Core;
use crate::forward::{decode_batch, encode_results};
use crate::proposer::append;
use crate::transport::FrameStream;

/// The maximum number of unanswered batches of forwarded writes on one stream; further batches wait in the transport.
const WINDOW: usize = 256;

struct ProposeStream {
    core: Arc<Core>,
    frames: FrameStream,
    open: bool,
    batches: FuturesUnordered<BoxFuture<'static, Option<Bytes>>>,
}

/// Answers each batch of forwarded writes when it has been applied. Appended writes continue when the stream is
/// dropped.
pub(super) fn serve(core: Arc<Core>, frames: FrameStream) -> BoxStream<'static, Bytes> {
    let serving = ProposeStream { core, frames, open: true, batches: FuturesUnordered::new() };
    unfold(serving, |mut serving| async move { Some((serving.next().await?, serving)) }).boxed()
}

impl ProposeStream {
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            if !self.open && self.batches.is_empty() {
                return None;
            }
            tokio::select! {
                biased;
                Some(answer) = self.batches.next() => match answer {
                    Some(answer) => return Some(answer),
                    None => self.open = false,
                },
                frame = self.frames.next(), if self.open && self.batches.len() < WINDOW => match frame {
                    Some(Ok(frame)) => self.begin(frame).await,
                    Some(Err(_)) | None => self.open = false,
                },
            }
        }
    }

    /// Appends a batch of forwarded writes before the next frame is read, which keeps the order, and awaits its results
    /// concurrently.
    async fn begin(&mut self, frame: Bytes) {
        let (number, requests) = match decode_batch(frame) {
            Ok(batch) => batch,
            Err(error) => {
                tracing::error!(%error, "cannot decode forwarded writes");
                self.open = false;
                return;
            }
        };
        let appended = append(&self.core, requests).await;
        let deadline = tokio::time::Instant::now() + self.core.config.propose_timeout;
        let answer = async move {
            let outcomes = appended.outcomes(deadline).await;
            encode_results(number, &outcomes)
                .inspect_err(|error| tracing::error!(%error, "cannot encode the results of forwarded writes"))
                .ok()
        };
        self.batches.push(answer.boxed());
    }
}
