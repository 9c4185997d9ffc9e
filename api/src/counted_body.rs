//! Response bodies that count against the budget of their client for as long as they are in memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use weft_host::admission::{AnswerBudget, Unread};

/// About how much the source of a stream buffers while the client does not read.
const STREAM_BUFFER_BYTES: usize = 1 << 20;

struct CountedBytes {
    bytes: Bytes,
    _unread: Arc<Unread>,
}

impl AsRef<[u8]> for CountedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Keeps `unread` until the connection has sent or dropped the bytes.
pub(crate) fn bytes(bytes: Bytes, unread: Arc<Unread>) -> Bytes {
    Bytes::from_owner(CountedBytes { bytes, _unread: unread })
}

/// The same for a body that arrives in parts.
pub(crate) fn parts(body: Body, unread: Unread) -> Body {
    let unread = Arc::new(unread);
    Body::from_stream(body.into_data_stream().map_ok(move |part| bytes(part, Arc::clone(&unread))))
}

/// Slows a body of unknown length down to its client's rate.
pub(crate) fn paced(body: Body, budget: Arc<AnswerBudget>) -> Body {
    let unread = Some(budget.hold(STREAM_BUFFER_BYTES));
    let paced = Paced { source: body.into_data_stream(), budget, sent: 0, pause: Duration::ZERO, unread };
    Body::from_stream(stream::unfold(paced, Paced::next_part).fuse())
}

struct Paced {
    source: BodyDataStream,
    budget: Arc<AnswerBudget>,
    sent: usize,
    pause: Duration,
    /// `None` while the stream waits for its source, so that an idle stream costs nothing.
    unread: Option<Unread>,
}

impl Paced {
    async fn next_part(mut self) -> Option<(Result<Bytes, axum::Error>, Self)> {
        if !self.pause.is_zero() {
            tokio::time::sleep(self.pause).await;
        }

        drop(self.unread.take());
        let part = self.source.next().await?;
        self.unread = Some(self.budget.hold(STREAM_BUFFER_BYTES));

        let length = part.as_ref().map_or(0, Bytes::len);
        self.pause = self.budget.pace(self.sent, length, Instant::now());
        self.sent = self.sent.wrapping_add(length);
        Some((part, self))
    }
}
