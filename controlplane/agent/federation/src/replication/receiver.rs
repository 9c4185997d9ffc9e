//! The receiver of a replication stream: writes what arrives to the own cluster.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use futures::FutureExt as _;
use tokio::time::timeout;
use weft_host::limits::UPDATE_BYTES_MAX;
use weft_model::datacenter::FederationOp;
use weft_model::replication::{Change, Feed, Origin, Replication, Row};
use weft_state::{State, StateView, Store, reconcile};

use super::frame::{BEAT, Frame, FrameReader, batches};

/// A stream without a frame for this long is cut, even if its connection answers pings.
const SILENCE_MAX: Duration = BEAT.saturating_mul(3);

/// Checks the changes of a stream before they are stored, and may amend them.
pub(crate) trait Admission: Send {
    fn admit(&mut self, change: &mut Change) -> impl Future<Output = Result<(), String>> + Send;
}

/// Admits all changes of a source that has validated its own rows.
pub(crate) struct Trusted;

impl Admission for Trusted {
    fn admit(&mut self, _: &mut Change) -> impl Future<Output = Result<(), String>> + Send {
        std::future::ready(Ok(()))
    }
}

/// Copies the rows of a stream until it ends, and returns the reason for the end. `caught_up` is called whenever the copy
/// has all changes that have arrived. A change that `admission` refuses ends the stream.
pub(crate) async fn receive(
    store: &Store,
    feed: Feed,
    body: Body,
    admission: impl Admission,
    caught_up: impl Fn(),
) -> String {
    let Err(why) = copy(store, &feed, FrameReader::new(body), admission, caught_up).await;
    why
}

/// Writes the updates of a replication stream to the Raft log, until the stream fails.
async fn copy(
    store: &Store,
    feed: &Feed,
    mut frames: FrameReader,
    mut admission: impl Admission,
    caught_up: impl Fn(),
) -> Result<Infallible, String> {
    // The value of `Cursor::written_at` after the last command of this stream; `None` until all rows have arrived.
    let mut written_at = None;
    loop {
        if let Some((mut changes, index)) = next_update(&mut frames, written_at.is_some()).await? {
            for change in &mut changes {
                admission.admit(change).await?;
                if let Change::Set(Row::Datacenter(other)) = change {
                    *other = other.at_level(store.current().level()).into();
                }
            }

            let state = store.current();
            let cursor = state.cursor(feed);
            // The first update has all rows. Only its difference from the stored copy is written.
            if written_at.is_none() {
                let rows = changes.into_iter().filter_map(Change::into_row);
                changes = reconcile(state.copies(feed), rows);
            }
            if let Feed::Instances(Origin::Peer(peer)) = feed {
                drop_stored(&mut changes, &state, peer);
            }

            let mut after = written_at.unwrap_or(cursor.written_at);
            // Clients wait for the cursor of the primary's feed only.
            let moves_cursor = matches!(feed, Feed::Primary(_)) && cursor.source_index != index;
            if moves_cursor || !changes.is_empty() {
                for (changes, source_index) in batches(changes, index) {
                    let op = FederationOp::Replicate(Replication { feed: feed.clone(), after, source_index, changes });
                    (after, _) = store.propose(op.into()).await.map_err(|error| error.to_string())?;
                }
            }

            if matches!(feed, Feed::Instances(_)) && state.awaited().any(|awaited| awaited == feed) {
                store.propose(FederationOp::CaughtUp(feed.clone()).into()).await.map_err(|error| error.to_string())?;
            }
            written_at = Some(after);
        }
        caught_up();
    }
}

/// Keeps out of the log what a peer repeats: its revocations on each new stream, and its description with each confirmation.
fn drop_stored(changes: &mut Vec<Change>, state: &State, peer: &str) {
    changes.retain(|change| {
        !matches!(change, Change::Set(Row::Revocation(holder, row)) if state.has_revocation_of_peer(peer, *holder, row))
    });
    if let [Change::Set(Row::Peer(cluster))] = changes.as_slice()
        && StateView::untracked(state).peer(peer).as_ref() == Some(cluster)
    {
        changes.clear();
    }
}

/// The next changes with the source's index; `None` after a beat. With `merges`, updates that have arrived meanwhile
/// become one, so that a receiver with a slower disk than its source keeps up.
async fn next_update(frames: &mut FrameReader, merges: bool) -> Result<Option<(Vec<Change>, u64)>, String> {
    let mut merged = Vec::new();
    let mut size = 0;
    let mut complete_at = None;

    loop {
        let (frame, length) = match complete_at {
            Some(index) if !merges => return Ok(Some((merged, index))),
            Some(index) => match frames.next().now_or_never() {
                Some(next) => next?,
                None => return Ok(Some((merged, index))),
            },
            None => {
                timeout(SILENCE_MAX, frames.next()).await.map_err(|_| format!("no frame within {SILENCE_MAX:?}"))??
            }
        };

        size += length;
        if size > UPDATE_BYTES_MAX {
            return Err(format!("an update has more than {UPDATE_BYTES_MAX} bytes"));
        }

        match frame {
            Frame::Changes { changes, index } => {
                merged.extend(changes);
                complete_at = index;
            }
            Frame::Beat if merges && merged.is_empty() && complete_at.is_none() => return Ok(None),
            Frame::Beat => {}
            Frame::End(why) => return Err(why),
        }
    }
}
