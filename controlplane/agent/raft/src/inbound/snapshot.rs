//! Receives a raft snapshot from the leader into a file and installs it.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt, once};
use openraft::raft::SnapshotResponse;
use tokio::sync::{RwLockWriteGuard, Semaphore};
use tokio::time::{sleep, timeout};

use crate::blocking::blocking;
use crate::core::Core;
use crate::disk::{FileReader, FileWriter, is_no_space};
use crate::network::Header;
use crate::recovery_term;
use crate::snapshot::{Snapshot, SnapshotFile};
use crate::transport::{CallRefused, FrameStream};
use crate::types::{Types, Vote};
use crate::wire;

/// The timeout for the next piece of a raft snapshot, and for earlier log entries to reach the disk.
const STALL_MAX: Duration = Duration::from_secs(15);

/// The interval between checks whether earlier log entries are on the disk.
const WRITTEN_EVERY: Duration = Duration::from_millis(5);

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
    wire::encode(&install(core, header.vote, snapshot).await?)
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

/// Gives a raft snapshot to openraft while no other message from a leader is in progress, and waits until it
/// is installed. openraft purges the log below a raft snapshot as soon as it has one, and panics when an
/// earlier message then makes it apply purged entries (openraft issue 2116).
async fn install(core: &Core, vote: Vote, snapshot: Snapshot) -> io::Result<SnapshotResponse<Types>> {
    let last_log_id = snapshot.meta.last_log_id;
    let timed_out = |_| io::Error::other("earlier log entries did not reach the disk in time");
    let append_guard = timeout(STALL_MAX, block_appends(core)).await.map_err(timed_out)??;

    let mut installing = pin!(core.raft.install_full_snapshot(vote, snapshot));
    // openraft queues raft snapshots and other messages separately, so `append_lock` stays locked until
    // openraft has taken the raft snapshot from its queue.
    let dequeued = async {
        let is_still_queued = || core.raft.with_raft_state(move |state| state.snapshot_meta.last_log_id < last_log_id);
        while matches!(is_still_queued().await, Ok(true)) {}
    };
    tokio::select! {
        biased;
        installed = &mut installing => return installed.map_err(io::Error::other),
        () = dequeued => {}
    }

    // Allows heartbeats during the installation, which takes a while for a large raft snapshot.
    drop(append_guard);
    installing.await.map_err(io::Error::other)
}

/// Holds back further log entries and heartbeats until the guard is dropped, and waits until the earlier entries are on
/// the disk.
async fn block_appends(core: &Core) -> io::Result<RwLockWriteGuard<'_, ()>> {
    let guard = core.append_lock.write().await;
    // The stream of an earlier leader may have ended before its log entries were written to the disk.
    while !is_written(core).await? {
        sleep(WRITTEN_EVERY).await;
    }
    Ok(guard)
}

/// Whether all log entries that openraft has accepted are on the disk.
async fn is_written(core: &Core) -> io::Result<bool> {
    let taken = core.raft.with_raft_state(|state| state.log_ids.last().copied()).await.map_err(io::Error::other)?;
    Ok(core.storage().is_none_or(|storage| taken <= storage.log.last_durable()))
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
