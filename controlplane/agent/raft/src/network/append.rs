//! Sends log entries and heartbeats to one follower.
//!
//! The stream to the follower stays open between uses. A use that does not end normally (after an error or one of
//! openraft's deadlines) closes the stream, because later answers would no longer match their frames.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use futures::stream::{BoxStream, StreamExt, iter, unfold};
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendError};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use weft_model::mutant::{Mutant, active};

use super::{NetworkClient, codec_error, rpc_error};
use crate::transport::{FrameStream, Method};
use crate::types::{LogId, Types, Vote};
use crate::wire;

/// The maximum number of frames with log entries that a follower has not answered.
const WINDOW: usize = 64;

/// While frames of this many bytes are unanswered, no further frame is sent to the follower.
const WINDOW_BYTES: usize = 16 << 20;

/// How long opening a stream to a follower may take.
const OPEN_MAX: Duration = Duration::from_secs(2);

/// How long a follower may take to answer log entries: it has to sync first, and its disk may be slow.
const ANSWER_MAX: Duration = Duration::from_secs(5);

type AppendResult = Result<wire::AppendResponse, RPCError<Types>>;

/// An open stream to a follower, on which every frame has been answered.
pub(super) struct AppendStream {
    frames: mpsc::Sender<Bytes>,
    answers: FrameStream,
}

/// A frame of log entries that waits for the follower's answer.
struct SentFrame {
    vote: Vote,
    last: Option<LogId>,
    has_entries: bool,
    bytes: usize,
}

struct AppendSession<'s, S> {
    peer: &'s mut NetworkClient,
    append_stream: AppendStream,
    input: Option<S>,
    sent: VecDeque<SentFrame>,
    bytes: usize,
}

enum Event {
    Request(Option<AppendEntriesRequest<Types>>),
    AppendResult(AppendResult),
}

/// Sends openraft's requests in `input` to a follower, and returns the follower's answers in the same order. Reuses the
/// stream of the previous call if it is still open.
pub(super) async fn stream<S>(
    peer: &mut NetworkClient,
    input: S,
) -> Result<BoxStream<'_, AppendResult>, RPCError<Types>>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    // Fused, because the chain below polls the input again even if the first request was its end.
    let mut input = input.fuse();
    let mut first_request = None;

    let reusable = peer.append_stream.get_mut().take().filter(|stream| !stream.frames.is_closed());
    let append_stream = match reusable {
        Some(append_stream) => append_stream,
        None => {
            // openraft delays its requests after failures. Waiting for the first request before connecting
            // keeps this server from asking a stopped one again and again without a pause.
            first_request = input.next().await;
            match open(peer).await {
                // A deliberate bug that only tests switch on.
                Err(_) if active(Mutant::QuorumMinusOne) => {
                    return Ok(acknowledged_anyway(iter(first_request).chain(input)));
                }
                opened => opened?,
            }
        }
    };

    let input = Some(iter(first_request).chain(input));
    let session = AppendSession { peer, append_stream, input, sent: VecDeque::new(), bytes: 0 };
    // Fused: `unfold` alone panics when it is polled after its end.
    let answers = unfold(Some(session), |session| async move {
        let (answer, session) = session?.next().await?;
        Some((answer, session))
    });
    Ok(Box::pin(answers.fuse()))
}

async fn open(peer: &NetworkClient) -> Result<AppendStream, RPCError<Types>> {
    // The channel is never full, because at most `WINDOW` frames are unanswered.
    let (frames, outgoing) = mpsc::channel(WINDOW + 1);
    let opening = peer.peers.transport.stream(peer.address(), Method::Append, Box::pin(ReceiverStream::new(outgoing)));
    match timeout(OPEN_MAX, opening).await {
        Ok(Ok(answers)) => Ok(AppendStream { frames, answers }),
        Ok(Err(error)) => Err(rpc_error(error)),
        Err(_) => Err(RPCError::Unreachable(Unreachable::from_string(format!("no connection within {OPEN_MAX:?}")))),
    }
}

impl<'s, S> AppendSession<'s, S>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    /// Waits for the follower's next answer, and returns it with the session if the session continues. Meanwhile sends
    /// log entries as long as the window has room.
    async fn next(mut self) -> Option<(AppendResult, Option<Self>)> {
        loop {
            if self.sent.is_empty() && self.input.is_none() {
                // Every request is answered, so the next session can reuse the stream.
                *self.peer.append_stream.get_mut() = Some(self.append_stream);
                return None;
            }

            let event = tokio::select! {
                biased;
                answer = answer(&mut self.append_stream.answers, self.sent.len()) => Event::AppendResult(answer),
                request = request(&mut self.input), if self.has_room() => Event::Request(request),
            };
            match event {
                Event::Request(None) => self.input = None,
                Event::Request(Some(request)) => {
                    if let Err(error) = self.send(request) {
                        return Some((Err(error), None));
                    }
                }
                Event::AppendResult(answer) => {
                    let answer = self.match_to_frame(answer);
                    // A rejection or an error ends the session, which closes the stream.
                    let is_accepted = matches!(answer, Ok(Ok(_)));
                    let session = if is_accepted { Some(self) } else { None };
                    return Some((answer, session));
                }
            }
        }
    }

    fn has_room(&self) -> bool {
        self.input.is_some() && self.sent.len() < WINDOW && (self.bytes < WINDOW_BYTES || self.sent.is_empty())
    }

    fn send(&mut self, request: AppendEntriesRequest<Types>) -> Result<(), RPCError<Types>> {
        if self.peer.progress.is_silent(request.vote.leader_id.term) {
            return Err(RPCError::Unreachable(Unreachable::from_string("this leader reaches no quorum")));
        }

        let frame = wire::encode_append(&request).map_err(codec_error)?;
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let has_entries = !request.entries.is_empty();
        self.bytes += frame.len();
        self.sent.push_back(SentFrame { vote: request.vote, last, has_entries, bytes: frame.len() });
        let sent = self.append_stream.frames.try_send(frame);
        sent.map_err(|_| ended())
    }

    /// Matches a follower's answer to the oldest unanswered frame. If a follower lacks entries that it has
    /// acknowledged, openraft is told that the follower is unreachable, because openraft assumes that this cannot
    /// happen. The follower gets no new entries until it is replaced.
    fn match_to_frame(&mut self, answer: AppendResult) -> AppendResult {
        let Some(sent) = self.sent.pop_front() else { return answer };
        self.bytes -= sent.bytes;

        match answer {
            // openraft purges nothing while a stream still has to send it. After an error, it sends a raft snapshot.
            Ok(Ok(Some(matched))) if sent.has_entries && self.peer.progress.delays_urgent_purge(matched) => {
                let why = "a follower lags by more than the Raft log can keep, so it needs a raft snapshot";
                tracing::warn!(server = self.peer.id, index = matched.index, "{why}");
                Err(RPCError::Network(NetworkError::from_string(why)))
            }
            Ok(Ok(matched)) => {
                if let Some(matched) = matched {
                    self.peer.peers.record_matched(self.peer.id, sent.vote, matched);
                }
                Ok(Ok(matched))
            }
            Ok(Err(AppendError::Conflict { log_id: at, .. }))
                if self.peer.peers.has_lost(self.peer.id, sent.vote, at) =>
            {
                let id = self.peer.id;
                tracing::error!(server = id, index = at.index, "a server has lost acknowledged log entries");
                let why = format!("server {id} has lost log entries; remove it and add it again under a new id");
                Err(RPCError::Unreachable(Unreachable::from_string(why)))
            }
            Err(_) if active(Mutant::QuorumMinusOne) => Ok(Ok(sent.last)),
            other => other,
        }
    }
}

async fn request<S>(input: &mut Option<S>) -> Option<AppendEntriesRequest<Types>>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Unpin,
{
    input.as_mut()?.next().await
}

/// Waits for the follower's next answer. When no frame is unanswered, only the end of the stream can arrive.
async fn answer(answers: &mut FrameStream, asked: usize) -> AppendResult {
    let max_wait = if asked > 0 { ANSWER_MAX } else { Duration::MAX };
    match timeout(max_wait, answers.next()).await {
        Ok(_) if asked == 0 => Err(ended()),
        Ok(Some(Ok(frame))) => wire::decode_append_response(frame).map_err(codec_error),
        Ok(Some(Err(error))) => Err(rpc_error(error)),
        Ok(None) => Err(ended()),
        Err(_) => Err(RPCError::Network(NetworkError::from_string(format!("no answer within {ANSWER_MAX:?}")))),
    }
}

fn ended() -> RPCError<Types> {
    RPCError::Network(NetworkError::from_string("the append stream has ended"))
}

/// Mutant M17: entries that cannot be sent count as acknowledged.
fn acknowledged_anyway<S>(input: S) -> BoxStream<'static, AppendResult>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    Box::pin(input.map(|request| Ok(Ok(request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)))))
}
