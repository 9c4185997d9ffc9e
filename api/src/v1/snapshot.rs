//! `/v1/snapshot`: saves the cluster's state to an archive, and restores it.
//!
//! ```text
//! GET  state -> archive, on a blocking thread -> chunks -> client
//! PUT  client -> temporary file -> archive verified -> [decrypted] -> RestoreChunk … -> RestoreCommit
//! ```
//!
//! An upload reaches the Raft log only after all of it is verified, and takes effect only with the commit. If the
//! archive is invalid or a server crashes before that, the state stays unchanged.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read as _, Seek as _};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::body::Body;
use bytes::Bytes;
use futures::StreamExt as _;
use http::StatusCode;
use sha2::{Digest as _, Sha256};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tracing::warn;
use uuid::Uuid;
use weft_mesh::Notice;
use weft_model::Command;
use weft_model::feature::LEVEL;
use weft_state::{DecodeError, State};

use crate::answer::{Answer, INDEX, Outcome};
use crate::archive::{self, Content, Damage, Meta, STATE_MAX_BYTES, SealKey};
use crate::call::Call;
use crate::consistency::Freshness;
use crate::error::ApiError;
use crate::host::RaftConfiguration;
use crate::options;

/// The largest part of a restored state in one Raft log entry, in bytes.
const CHUNK_BYTES: usize = 1024 * 1024;
/// The timeout for the next part of an uploaded snapshot.
const UPLOAD_PATIENCE: Duration = Duration::from_secs(30);
/// The number of buffered parts of a snapshot that a client downloads.
const QUEUE: usize = 8;
const PIECE_BYTES: usize = 64 * 1024;

/// Streams a snapshot archive. With `stale`, it contains the state of this server, which works without a leader.
pub(crate) async fn save(call: Call) -> Outcome {
    let options = options::without_blocking(&call.query)?;
    let fresh = Freshness::reach(&*call.host.cluster, &options).await?;
    let contact = fresh.contact(&*call.host.cluster, false);
    let state = call.host.store.current();
    let configuration = call.host.server()?.cluster.raft_configuration(options.consistency.read_from()).await;
    let meta = meta(&call, &state, configuration.unwrap_or_default());
    let (index, keys) = (state.index(), call.host.server()?.cluster.seal_keys());
    let (pieces, receiver) = mpsc::channel(QUEUE);
    // Encoding and compression are slow, so they run on a blocking thread, which ends when the client disconnects.
    tokio::task::spawn_blocking(move || {
        let mut out = BufWriter::with_capacity(PIECE_BYTES, Pieces(pieces.clone()));
        if let Err(error) = archive::pack(&mut out, meta, &Whole(state), keys.first()) {
            // Break the response off after an error, so that the client notices that the snapshot archive is
            // incomplete.
            drop(pieces.blocking_send(Err(error)));
        }
    });
    Ok(Answer::stream("application/x-gzip", Body::from_stream(ReceiverStream::new(receiver)))
        .number(INDEX, index.max(1))
        .contact(contact))
}

fn meta(call: &Call, state: &State, configuration: RaftConfiguration) -> Meta {
    let stats = call.host.cluster.stats();
    let term = stats.get("raft").and_then(|raft| raft.get("term")?.parse().ok()).unwrap_or(0);
    let milliseconds = UNIX_EPOCH.elapsed().map_or(0, |age| age.as_millis());
    let peers = configuration.servers.into_iter().map(|server| archive::Peer {
        id: server.id,
        address: server.address,
        suffrage: u8::from(!server.voter),
    });
    Meta {
        version: Meta::VERSION,
        id: format!("{term}-{}-{milliseconds}", state.index()),
        index: state.index(),
        term,
        configuration: archive::Configuration { servers: peers.collect() },
        configuration_index: configuration.index,
        level: state.level(),
        ..Meta::default()
    }
}

struct Whole(Arc<State>);

impl Content for Whole {
    fn write_to(&self, out: &mut dyn io::Write) -> io::Result<()> {
        self.0.encode_to(out)
    }
}

/// A writer that streams a snapshot archive to the client in chunks.
struct Pieces(mpsc::Sender<io::Result<Bytes>>);

impl io::Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let gone = |_| io::Error::from(io::ErrorKind::BrokenPipe);
        self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes))).map_err(gone)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Replaces the cluster's state with that of a snapshot archive.
pub(crate) async fn restore(call: Call, upload: Body) -> Outcome {
    let spool = spool(upload).await?;
    let keys = call.host.server()?.cluster.seal_keys();
    let checked = tokio::task::spawn_blocking(move || check(spool, &keys)).await;
    let checked =
        checked.map_err(|failure| ApiError::failed(format!("checking the snapshot was interrupted: {failure}")))?;
    let (meta, state) = checked.map_err(|damage| ApiError::failed(damage.to_string()))?;
    if meta.level > LEVEL {
        let why = DecodeError::Level(meta.level);
        return Err(ApiError::bad_request(format!("failed to restore the snapshot: {why}")));
    }
    if meta.level > call.host.store.current().level() {
        return Err(call.too_early("a snapshot from a newer cluster", meta.level));
    }
    put_in_place(&call, state).await?;
    warn!(id = meta.id, index = meta.index, "restored a snapshot");
    // Add a notice if secrets in the snapshot are encrypted with a key that this cluster lacks.
    for fault in call.host.server()?.authority.faults() {
        call.notices.note(Notice::new("the snapshot", format!("it was restored, but {fault}")));
    }
    Ok(Answer::empty())
}

/// Writes an uploaded snapshot archive to an unnamed temporary file.
async fn spool(upload: Body) -> Result<File, ApiError> {
    let keep = |error: io::Error| ApiError::failed(Damage::Spool(error).to_string());
    let file = tokio::task::spawn_blocking(tempfile::tempfile).await.map_err(|error| keep(io::Error::other(error)))?;
    let mut file = tokio::fs::File::from_std(file.map_err(keep)?);
    let mut pieces = upload.into_data_stream();
    let mut size = 0;
    loop {
        let piece = match tokio::time::timeout(UPLOAD_PATIENCE, pieces.next()).await {
            Err(_) => {
                let text = format!("Request body stalled: no data for {UPLOAD_PATIENCE:?}");
                return Err(ApiError::new(StatusCode::REQUEST_TIMEOUT, text));
            }
            Ok(None) => break,
            Ok(Some(piece)) => {
                piece.map_err(|error| ApiError::bad_request(format!("Request body could not be read: {error}")))?
            }
        };
        size += piece.len() as u64;
        if size > STATE_MAX_BYTES {
            let text = format!("Request body too large, max size: {STATE_MAX_BYTES} bytes.");
            return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, text));
        }
        file.write_all(&piece).await.map_err(keep)?;
    }
    file.flush().await.map_err(keep)?;
    Ok(file.into_std().await)
}

/// Verifies an uploaded snapshot archive. Returns its metadata and a file with the decrypted state.
fn check(mut spool: File, keys: &[SealKey]) -> Result<(Meta, File), Damage> {
    spool.rewind().map_err(Damage::Spool)?;
    let mut stored = tempfile::tempfile().map_err(Damage::Spool)?;
    let archive = archive::unpack(BufReader::new(spool), BufWriter::new(&stored), STATE_MAX_BYTES)?;
    stored.rewind().map_err(Damage::Spool)?;
    if !archive.meta.sealed {
        return Ok((archive.meta, stored));
    }
    let mut opened = tempfile::tempfile().map_err(Damage::Spool)?;
    archive::open(BufReader::new(stored), BufWriter::new(&opened), keys, &archive.meta_bytes)?;
    opened.rewind().map_err(Damage::Spool)?;
    Ok((archive.meta, opened))
}

/// Proposes the restored state chunk by chunk, then the commit that makes it effective.
async fn put_in_place(call: &Call, state: File) -> Result<(), ApiError> {
    let id = Uuid::new_v4();
    let (mut reader, mut sum, mut chunks) = (BufReader::new(state), Sha256::new(), 0);
    loop {
        let (next, outcome) = tokio::task::spawn_blocking(move || {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let outcome = reader.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
            (reader, outcome.map(|_| chunk))
        })
        .await
        .map_err(|failure| ApiError::failed(format!("reading the snapshot was interrupted: {failure}")))?;
        reader = next;
        let chunk = outcome.map_err(|error| ApiError::failed(Damage::Spool(error).to_string()))?;
        if chunk.is_empty() && chunks > 0 {
            break;
        }
        sum.update(&chunk);
        call.propose(Command::RestoreChunk { id, seq: chunks, bytes: chunk.into() }).await?;
        chunks += 1;
    }
    call.propose(Command::RestoreCommit { id, chunks, sha256: sum.finalize().into() }).await?;
    Ok(())
}
