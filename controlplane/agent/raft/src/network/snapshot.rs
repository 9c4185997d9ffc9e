//! Sends a raft snapshot to one follower.
//!
//! ```text
//! header: vote, metadata, length | pieces of 256 KiB ... | one answer
//! ```
//!
//! The transport takes a piece when it has room for it, so a slow follower slows only the reading of the
//! file. A transfer fails when it makes no progress for a while, not after a fixed time.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{Stream, StreamExt, unfold};
use openraft::errors::{NetworkError, RPCError, StreamingError};
use openraft::raft::SnapshotResponse;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{NetworkClient, codec_error, rpc_error};
use crate::blocking::blocking;
use crate::snapshot::{Snapshot, SnapshotFile};
use crate::transport::{FrameStream, Method};
use crate::types::{SnapshotMeta, Types, Vote};
use crate::wire;

pub(crate) const PIECE: usize = 256 << 10;

/// How long opening the stream for a raft snapshot may take.
const OPEN_MAX: Duration = Duration::from_secs(5);

/// How long the transfer of a raft snapshot may make no progress before it fails.
const STALL_MAX: Duration = Duration::from_secs(15);

/// How long a follower may take to check and install a raft snapshot that it has received.
const INSTALL_MAX: Duration = Duration::from_secs(120);

/// The first frame of the transfer of a raft snapshot.
#[derive(Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) length: u64,
}

pub(super) async fn send(
    peer: &NetworkClient,
    vote: Vote,
    snapshot: Snapshot,
) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
    let length = snapshot.snapshot.length().map_err(unreadable)?;
    let header = wire::encode(&Header { vote, meta: snapshot.meta, length }).map_err(unreadable)?;
    let taken = Arc::new(AtomicU64::new(0));
    let frames = futures::stream::iter([header]).chain(pieces(snapshot.snapshot, length, Arc::clone(&taken)));
    let opening = peer.peers.transport.stream(peer.address(), Method::Snapshot, frames.boxed());
    let answers = match timeout(OPEN_MAX, opening).await {
        Ok(opened) => opened.map_err(|error| StreamingError::from(rpc_error(error)))?,
        Err(_) => return Err(stalled(&format!("no connection within {OPEN_MAX:?}"))),
    };
    answer(answers, &taken, length).await
}

/// The file of a raft snapshot in pieces. When the file cannot be read, the stream ends early and the follower refuses
/// the raft snapshot.
fn pieces(file: SnapshotFile, length: u64, taken: Arc<AtomicU64>) -> impl Stream<Item = Bytes> + Send {
    let file = Arc::new(file);
    unfold((file, 0), move |(file, offset)| {
        let taken = Arc::clone(&taken);
        async move {
            if offset >= length {
                return None;
            }
            let reading = Arc::clone(&file);
            match blocking(move || reading.piece(offset, PIECE)).await {
                Ok(piece) if !piece.is_empty() => {
                    let offset = offset + piece.len() as u64;
                    taken.store(offset, Ordering::Relaxed);
                    Some((piece, (file, offset)))
                }
                Ok(_) => None,
                Err(error) => {
                    tracing::error!(%error, "cannot read the raft snapshot that is being sent");
                    None
                }
            }
        }
    })
}

/// Waits for the follower's answer to a raft snapshot: first while the transport takes pieces, then during the
/// installation.
async fn answer(
    mut answers: FrameStream,
    taken: &AtomicU64,
    length: u64,
) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
    let stall = async {
        loop {
            let before = taken.load(Ordering::Relaxed);
            sleep(if before >= length { INSTALL_MAX } else { STALL_MAX }).await;
            if taken.load(Ordering::Relaxed) == before {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        answer = answers.next() => match answer {
            Some(Ok(frame)) => wire::decode(&frame).map_err(|error| codec_error(error).into()),
            Some(Err(error)) => Err(rpc_error(error).into()),
            None => Err(stalled("the follower closed the stream without an answer")),
        },
        () = stall => Err(stalled("the transfer makes no progress")),
    }
}

fn stalled(why: &str) -> StreamingError<Types> {
    RPCError::Network(NetworkError::from_string(why)).into()
}

fn unreadable(error: io::Error) -> StreamingError<Types> {
    stalled(&format!("the raft snapshot cannot be read: {error}"))
}
