//! The shared handle to the replicated state, with which a server reads the current state, proposes commands, and
//! subscribes to changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::ArcSwap;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};
use weft_model::feature::{self, Feature};
use weft_model::{ApplyError, Author, Command, Envelope, Reply, RequestId, Timestamp, Topic};

use crate::state::State;
use crate::waiters::{Changes, Subscription, Waiters};

/// The maximum number of queued proposals to Raft. Further callers wait for room in the queue.
const QUEUE: usize = 4096;

/// Holds the current replicated state, with the means to change it and to wait for changes.
pub struct Store {
    published: ArcSwap<State>,
    waiters: Arc<Waiters>,
    proposals: mpsc::Sender<Proposal>,
    ending: watch::Sender<bool>,
}

/// A command to propose to Raft, and the channel for its result.
pub struct Proposal {
    pub command: Command,
    /// The author of the write. `None` for most writes that servers propose by themselves.
    pub author: Option<Author>,
    /// The author's reason for the write; may be empty.
    pub note: String,
    /// The log index of the state in which the invariants were proven for the command.
    pub proven_on: Option<u64>,
    pub reply: oneshot::Sender<Result<Committed, ProposeError>>,
}

/// The result of a command that was committed and applied.
#[derive(Clone, Debug, PartialEq)]
pub struct Committed {
    /// Log index at which the command was committed.
    pub index: u64,
    /// The reply of [`apply`](fn@crate::apply) to the command.
    pub reply: Result<Reply, ApplyError>,
}

/// The reason why a proposed command failed.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ProposeError {
    /// The cluster has no leader. The command was not applied.
    #[error("{}", weft_model::ErrorCode::NoLeader)]
    NoLeader,
    /// The proposal of the command failed; the text has the reason. The command may or may not have been applied.
    #[error("{0}")]
    Unavailable(String),
    /// The result of the command did not arrive in time. The command may or may not have been applied.
    #[error("{} waiting for the log", weft_model::ErrorCode::TimedOut)]
    TimedOut,
    /// This server shuts down before it has the result of the command. The command may or may not have been applied.
    #[error("the server is shutting down")]
    ShuttingDown,
    /// Not every server supports the feature that the command needs. The command was not applied.
    #[error("{feature}: the cluster has not reached feature level {level} yet; upgrade all servers")]
    TooEarly { feature: &'static str, level: u32 },
    /// The command was committed, and [`apply`](fn@crate::apply) refused it.
    #[error("{0}")]
    Refused(#[from] ApplyError),
}

impl Store {
    /// Creates a store with an initial state, and the receiver from which Raft takes the proposed commands.
    #[must_use]
    pub fn new(state: State) -> (Arc<Self>, mpsc::Receiver<Proposal>) {
        let (proposals, receiver) = mpsc::channel(QUEUE);
        let store = Self {
            published: ArcSwap::from_pointee(state),
            waiters: Arc::default(),
            proposals,
            ending: watch::Sender::new(false),
        };
        (Arc::new(store), receiver)
    }

    /// Creates a store for tests, and the task that applies its commands in place of Raft, at the times that `now` gives.
    pub fn without_raft(state: State, now: fn() -> Timestamp) -> (Arc<Self>, impl Future<Output = ()>) {
        let (store, mut proposals) = Self::new(state);
        let log = Arc::clone(&store);
        let task = async move {
            while let Some(proposal) = proposals.recv().await {
                let state = log.current();
                // Tests build their first state with other origins: a request with a known ID would not be applied.
                let id = RequestId { origin: u64::MAX, sequence: state.index() };
                let envelope = Envelope::new(id, state.index(), now(), proposal.command);

                let applied = crate::apply(&state, state.index() + 1, &envelope);
                let index = applied.state.index();
                log.publish(Arc::new(applied.state), &applied.changed);
                // Sending the result fails if the proposer no longer waits for it.
                drop(proposal.reply.send(Ok(Committed { index, reply: applied.reply })));
            }
        };
        (store, task)
    }

    /// The current replicated state, as an immutable value.
    #[must_use]
    pub fn current(&self) -> Arc<State> {
        self.published.load_full()
    }

    /// The current state, and those topics of `subscription` that have changed until exactly this state and that it has
    /// not returned yet. [`Store::current`] can be newer than the result of [`Subscription::changed`].
    #[must_use]
    pub fn current_with_changes(&self, subscription: &mut Subscription) -> (Arc<State>, BTreeSet<Topic>) {
        subscription.take_with(|| self.current())
    }

    /// Proposes a command and waits until this server has applied it. Dropping the future does not cancel the command.
    ///
    /// # Errors
    /// [`ProposeError::Refused`] if `apply` refused the command; otherwise the command was not committed, or its result
    /// is unknown.
    pub async fn propose(&self, command: Command) -> Result<(u64, Reply), ProposeError> {
        self.propose_proven(None, String::new(), command, None).await
    }

    /// Proposes a command as [`Store::propose`] does, and stores its author and the author's note in the log entry.
    ///
    /// # Errors
    /// As [`Store::propose`].
    pub async fn propose_as(
        &self,
        author: Author,
        note: String,
        command: Command,
    ) -> Result<(u64, Reply), ProposeError> {
        self.propose_proven(Some(author), note, command, None).await
    }

    /// Proposes a command as [`Store::propose_as`] does. `proven_on` is the log index of the state in which the caller has
    /// proven that the command keeps the invariants.
    ///
    /// # Errors
    /// As [`Store::propose`].
    pub async fn propose_proven(
        &self,
        author: Option<Author>,
        note: String,
        command: Command,
        proven_on: Option<u64>,
    ) -> Result<(u64, Reply), ProposeError> {
        if let Some(Feature { name, level, .. }) = feature::missing(&command, self.current().level()) {
            return Err(ProposeError::TooEarly { feature: name, level: *level });
        }

        let (reply, answer) = oneshot::channel();
        let proposal = Proposal { command, author, note, proven_on, reply };
        self.proposals.send(proposal).await.map_err(|_| ProposeError::ShuttingDown)?;

        let committed = answer.await.map_err(|_| ProposeError::ShuttingDown)??;
        Ok((committed.index, committed.reply?))
    }

    /// Publishes a newer state and wakes the readers of changed topics. Only the raft state machine calls this, after
    /// the entries are committed.
    pub fn publish(&self, state: Arc<State>, changes: &Changes) {
        // The former state is freed outside the lock of the waiters.
        drop(self.waiters.wake_after(|| self.published.swap(state), changes));
    }

    /// The number of topics of the state that have subscribers.
    #[must_use]
    pub fn watched_topics(&self) -> usize {
        self.waiters.watched_topics()
    }

    /// Ends all blocking reads, because this server shuts down. Clients can repeat them on other servers.
    pub fn end_waits(&self) {
        self.ending.send_replace(true);
    }

    /// Completes when blocking reads have to end because this server shuts down.
    pub async fn waits_ended(&self) {
        // Waiting on the channel cannot fail, because `self` owns the sender.
        drop(self.ending.subscribe().wait_for(|ending| *ending).await);
    }

    /// Subscribes to changes of `topics` in the state. Earlier commits do not wake the subscriber, so read
    /// [`Store::current`] after subscribing.
    #[must_use]
    pub fn subscribe(&self, topics: BTreeSet<Topic>) -> Subscription {
        self.waiters.subscribe(topics)
    }
}
