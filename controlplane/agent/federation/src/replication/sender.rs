//! The source of a replication stream. It reads the state only when the stream can take more, so that a slow receiver
//! gets the newest value of a row once, and no changes are queued for it.

use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::Body;
use tokio::time::{Instant, sleep_until};
use weft_model::Topic;
use weft_model::replication::Change;
use weft_raft::Raft;
use weft_state::{State, Store, Subscription};

use super::frame::{BEAT, Frame, batches};

/// The rows that one stream carries.
pub(crate) trait Export: Send + 'static {
    /// The shortest time between two updates.
    const PAUSE: Duration;

    /// The changes since the last call; at the first call, all rows.
    ///
    /// # Errors
    /// The receiver may not have the rows any more. The text is sent to it.
    fn update(&mut self, state: &Arc<State>) -> Result<Update, String>;

    /// Completes when the rows have changed for a reason outside the state.
    fn changed(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}

/// What has changed among the rows of a stream.
pub(crate) struct Update {
    pub(crate) changes: Vec<Change>,
    /// The log index up to which the receiver then has all changes.
    pub(crate) index: u64,
    /// The topics on which the rows depend.
    pub(crate) topics: BTreeSet<Topic>,
}

/// The body of a stream with the rows of `export`. It ends when this server has no leader or shuts down.
pub(crate) fn send(store: Arc<Store>, raft: &Arc<Raft>, export: impl Export) -> Body {
    let subscription = store.subscribe(BTreeSet::new());
    let now = Instant::now();
    let sender = Sender {
        store,
        raft: Arc::downgrade(raft),
        export,
        subscription,
        frames: VecDeque::new(),
        index: None,
        is_outdated: false,
        next_update: now,
        next_beat: now,
    };
    Body::from_stream(futures::stream::unfold(Some(sender), async |sender| {
        let mut sender = sender?;
        let (frame, sender) = match sender.next().await {
            Ok(frame) => (frame, Some(sender)),
            Err(why) => (Frame::End(why), None),
        };
        Some((Ok::<_, Infallible>(frame.encode()), sender))
    }))
}

struct Sender<E> {
    store: Arc<Store>,
    /// The reference is weak, because an open stream must not keep the Raft of a stopped server alive.
    raft: Weak<Raft>,
    export: E,
    subscription: Subscription,
    /// The rest of the current update.
    frames: VecDeque<Frame>,
    /// The index of the last update; `None` before the first one.
    index: Option<u64>,
    /// Whether a topic has changed before the subscription contained it.
    is_outdated: bool,
    next_update: Instant,
    next_beat: Instant,
}

const SHUTTING_DOWN: &str = "the server is shutting down";

impl<E: Export> Sender<E> {
    /// Waits for the next frame to send: changes, or a heartbeat if the stream has been idle.
    async fn next(&mut self) -> Result<Frame, String> {
        loop {
            if let Some(frame) = self.frames.pop_front() {
                self.next_beat = Instant::now() + BEAT;
                return Ok(frame);
            }

            if self.index.is_none() {
                // The receiver may have a newer copy than this server's state, from another server.
                catch_up(&self.raft).await?;
            } else if Instant::now() >= self.next_beat {
                catch_up(&self.raft).await?;
                self.frames.push_back(Frame::Beat);
                continue;
            } else if !self.is_outdated {
                tokio::select! {
                    _ = self.subscription.changed() => {}
                    () = self.export.changed() => {}
                    () = sleep_until(self.next_beat) => continue,
                    () = self.store.waits_ended() => return Err(SHUTTING_DOWN.to_owned()),
                }
            }

            if Instant::now() < self.next_update {
                sleep_until(self.next_update).await;
            }
            self.update()?;
        }
    }

    fn update(&mut self) -> Result<(), String> {
        let state = self.store.current();
        let Update { changes, index, topics } = self.export.update(&state)?;
        self.subscription.watch(topics.clone());
        let current = self.store.current();
        self.is_outdated = topics.iter().any(|topic| current.changed_at(topic) > state.index());
        self.next_update = Instant::now() + E::PAUSE;
        if self.index.replace(index) != Some(index) || !changes.is_empty() {
            let frames = batches(changes, index).into_iter().map(|(changes, index)| Frame::Changes { changes, index });
            self.frames.extend(frames);
        }
        Ok(())
    }
}

async fn catch_up(raft: &Weak<Raft>) -> Result<(), String> {
    let raft = raft.upgrade().ok_or(SHUTTING_DOWN)?;
    raft.read_index().await.map(drop).map_err(|error| error.to_string())
}
