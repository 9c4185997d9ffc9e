//! Forwards writes to the leader and returns their results.
//!
//! ```text
//! frame:  batch number 8 | count 4 | (length 4, encoded envelope)*
//! answer: batch number 8 | outcomes
//! ```
//!
//! One stream to the leader carries all batches. The envelopes are copied into the frames in their first
//! encoding. When the stream breaks, the outcome of its unanswered batches is unknown.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::stream::StreamExt;
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use weft_codec::msgpack;

use crate::forward_result::ForwardResult;
use crate::peers::Peers;
use crate::request::Request;
use crate::transport::{FrameStream, Method, PeerAddress, TransportError};
use crate::wire;

/// The maximum number of batches of forwarded writes that the leader has not answered.
const WINDOW: usize = 256;

/// How long opening the stream to the leader may take.
const OPEN_MAX: Duration = Duration::from_secs(1);

/// The leader's results for one batch of forwarded writes.
pub(crate) type Forwarded = Result<Vec<ForwardResult>, TransportError>;

/// The stream on which this server forwards writes to the last known leader.
#[derive(Default)]
pub(crate) struct Forward {
    link: Mutex<Option<LeaderLink>>,
}

/// The queue of the task that runs the stream to one leader.
struct LeaderLink {
    address: PeerAddress,
    queue: mpsc::Sender<ForwardRequest>,
}

struct ForwardRequest {
    requests: Vec<Request>,
    outcomes: oneshot::Sender<Forwarded>,
}

impl Forward {
    /// Queues a batch of writes for the leader without waiting, and returns the receiver of its results. If the queue
    /// is full, the batch fails as `Unreachable`. Batches arrive in the order of the calls as long as the stream lives.
    pub(crate) fn send(
        &self,
        peers: &Arc<Peers>,
        to: &PeerAddress,
        requests: Vec<Request>,
    ) -> oneshot::Receiver<Forwarded> {
        let (outcomes, receiver) = oneshot::channel();
        let mut outgoing = ForwardRequest { requests, outcomes };

        let mut link = self.link.lock();
        if let Some(current) = &*link
            && current.address == *to
        {
            match current.queue.try_send(outgoing) {
                Ok(()) => return receiver,
                Err(TrySendError::Full(unsent)) => {
                    let full = TransportError::Unreachable("the queue of writes to the leader is full".to_owned());
                    drop(unsent.outcomes.send(Err(full)));
                    return receiver;
                }
                Err(TrySendError::Closed(unsent)) => outgoing = unsent,
            }
        }

        // There is no live stream to this leader, so start one. Replacing the link ends any previous stream.
        let (sender, queue) = mpsc::channel(WINDOW);
        // Sending cannot fail: the channel is new, and its receiver is still alive.
        drop(sender.try_send(outgoing));
        weft_tasks::spawn(run(Arc::clone(peers), to.clone(), queue));
        *link = Some(LeaderLink { address: to.clone(), queue: sender });
        receiver
    }

    /// Drops the stream to the leader, because answers no longer arrive on it.
    pub(crate) fn reset(&self) {
        *self.link.lock() = None;
    }
}

/// Forwards writes to the leader on one stream, until the stream breaks or the sender of `queue` is dropped.
async fn run(peers: Arc<Peers>, to: PeerAddress, mut queue: mpsc::Receiver<ForwardRequest>) {
    let mut pending = HashMap::new();
    let end = match open(&peers, to).await {
        Ok((frames, answers)) => exchange(&frames, answers, &mut queue, &mut pending).await,
        Err(error) => error,
    };

    // Queued batches were never sent, whereas the leader may have appended the pending ones.
    queue.close();
    while let Ok(outgoing) = queue.try_recv() {
        drop(outgoing.outcomes.send(Err(TransportError::Unreachable(end.to_string()))));
    }
    for (_, outcomes) in pending {
        drop(outcomes.send(Err(TransportError::Unknown(end.to_string()))));
    }
}

async fn open(peers: &Peers, to: PeerAddress) -> Result<(mpsc::Sender<Bytes>, FrameStream), TransportError> {
    // The channel is never full, because at most `WINDOW` batches are unanswered.
    let (frames, outgoing) = mpsc::channel(WINDOW + 1);
    let opening = peers.transport.stream(to, Method::Propose, Box::pin(ReceiverStream::new(outgoing)));
    let opened = timeout(OPEN_MAX, opening).await;
    let timed_out = |_| TransportError::Unreachable(format!("no connection to the leader within {OPEN_MAX:?}"));
    let answers = opened.map_err(timed_out)??;
    Ok((frames, answers))
}

/// Sends the batches of `queue` to the leader, and passes each answer to the caller that waits for it in `pending`.
/// Runs until the stream ends, and returns the reason.
async fn exchange(
    frames: &mpsc::Sender<Bytes>,
    mut answers: FrameStream,
    queue: &mut mpsc::Receiver<ForwardRequest>,
    pending: &mut HashMap<u64, oneshot::Sender<Forwarded>>,
) -> TransportError {
    let ended = || TransportError::Unknown("the stream to the leader has ended".to_owned());
    let mut last_number = 0;

    loop {
        tokio::select! {
            biased;
            answer = answers.next() => {
                let frame = match answer {
                    Some(Ok(frame)) => frame,
                    Some(Err(error)) => return error,
                    None => return ended(),
                };
                let (number, results) = match decode_results(frame) {
                    Ok(decoded) => decoded,
                    Err(error) => return TransportError::Unknown(format!("cannot decode the leader's answer: {error}")),
                };

                if let Some(caller) = pending.remove(&number) {
                    drop(caller.send(Ok(results)));
                }
            }
            outgoing = queue.recv(), if pending.len() < WINDOW => {
                let Some(outgoing) = outgoing else { return ended() };

                // Answers can arrive in any order, so each batch has a number.
                last_number += 1;
                pending.insert(last_number, outgoing.outcomes);
                if frames.try_send(encode_batch(last_number, &outgoing.requests)).is_err() {
                    return ended();
                }
            }
        }
    }
}

fn encode_batch(number: u64, requests: &[Request]) -> Bytes {
    let bytes: usize = requests.iter().map(|request| request.encoded().len() + 4).sum();
    let mut frame = BytesMut::with_capacity(12 + bytes);
    frame.put_u64(number);
    frame.put_u32(requests.len() as u32);
    for request in requests {
        wire::put_bytes(&mut frame, request.encoded());
    }
    frame.freeze()
}

pub(crate) fn decode_batch(mut frame: Bytes) -> io::Result<(u64, Vec<Request>)> {
    let number = frame.try_get_u64().map_err(wire::short)?;
    let count = frame.try_get_u32().map_err(wire::short)? as usize;
    let mut requests = Vec::with_capacity(count.min(frame.len()));
    for _ in 0..count {
        requests.push(Request::from_encoded(wire::get_bytes(&mut frame)?));
    }
    Ok((number, requests))
}

pub(crate) fn encode_results(number: u64, outcomes: &[ForwardResult]) -> io::Result<Bytes> {
    Ok(msgpack::append(number.to_be_bytes().to_vec(), &outcomes)?.into())
}

fn decode_results(mut frame: Bytes) -> io::Result<(u64, Vec<ForwardResult>)> {
    let number = frame.try_get_u64().map_err(wire::short)?;
    let outcomes = msgpack::from_slice(&frame).map_err(|error| wire::invalid(error.to_string()))?;
    Ok((number, outcomes))
}
