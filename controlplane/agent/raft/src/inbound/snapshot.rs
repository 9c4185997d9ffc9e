//! Receives a raft snapshot from the leader into a file and installs it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt, once};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::blocking::blocking;
use crate::core::Core;
use crate::disk::{FileReader, FileWriter, is_no_space};
use crate::network::Header;
use crate::recovery_term;
use crate::snapshot::{Snapshot, SnapshotFile};
use crate::transport::{CallRefused, FrameStream};
use crate::wire;

/// The timeout for the next piece of a raft snapshot.
const STALL_MAX: Duration = Duration::from_secs(15);

/// Answers once the raft snapshot is installed. On failure the stream ends without an answer, and the leader
/// starts again.
pub(super) fn serve(
    core: Arc<Core>,
    receiving: Arc<Semaphore>,
    frames: FrameStream,
) -> Result<BoxStream<'static, Bytes>, CallRefused> {
    let busy = |_| CallRefused("another raft snapshot is being received".to_owned());
    let permit = receiving.try_acquire_owned().map_err(busy)?;
    let answer = async move {
        let _permit = permit;
        match receive(&core, frames).await {
            Ok(answer) => Some(answer),
            Err(error) => {
                tracing::warn!(%error, "cannot receive a raft snapshot from the leader");
                None
            }
        }
    };
    Ok(once(answer).filter_map(std::future::ready).boxed())
}

async fn receive(core: &Core, mut frames: FrameStream) -> io::Result<Bytes> {
    let header: Header = wire::decode(&next(&mut frames).await?)?;
    recovery_term::check(core, header.vote.leader_id.term).map_err(io::Error::other)?;
    core.last_contact.record(tokio::time::Instant::now());

    let space = &core.progress.space;
    if !space.admit(header.length) {
        return Err(io::Error::other(format!("the disk has no space for its {} bytes", header.length)));
    }
    let received = spool(core, &header, frames).await;
    if received.as_ref().is_err_and(is_no_space) {
        space.mark_full(header.length);
    }

    let snapshot = Snapshot { meta: header.meta, snapshot: SnapshotFile::received(received?) };
    let installed = core.raft.install_full_snapshot(header.vote, snapshot).await;
    wire::encode(&installed.map_err(io::Error::other)?)
}

/// Writes the pieces of a raft snapshot into a temporary file.
async fn spool(core: &Core, header: &Header, mut frames: FrameStream) -> io::Result<Box<dyn FileReader>> {
    let stopped = || io::Error::other("this server is stopping");
    let snapshot_store = core.storage().ok_or_else(stopped)?.snapshots;
    let mut file = blocking(move || snapshot_store.create_temporary()).await?;

    let mut length = 0;
    while length < header.length {
        let piece = next(&mut frames).await?;
        length += piece.len() as u64;
        file = blocking(move || write(file, &piece)).await?;
        core.last_contact.record(tokio::time::Instant::now());
    }

    if length != header.length {
        return Err(io::Error::other(format!("expected {} bytes, received {length}", header.length)));
    }
    blocking(move || file.into_reader()).await
}

async fn next(frames: &mut FrameStream) -> io::Result<Bytes> {
    match timeout(STALL_MAX, frames.next()).await {
        Ok(Some(Ok(frame))) => Ok(frame),
        Ok(Some(Err(error))) => Err(io::Error::other(error)),
        Ok(None) => Err(io::Error::other("the stream ended before the raft snapshot was complete")),
        Err(_) => Err(io::Error::other(format!("no data of the raft snapshot arrived for {STALL_MAX:?}"))),
    }
}

fn write(mut file: Box<dyn FileWriter>, piece: &[u8]) -> io::Result<Box<dyn FileWriter>> {
    file.write_all(piece)?;
    Ok(file)
}
