//! The state machine: applies committed entries and publishes the resulting states.
//!
//! ```text
//! entries ─> apply ─> State, Changes ─> Store::publish ─> answers
//! ```
//!
//! The order is guaranteed: an entry is durable on a quorum before it is applied, and its effect is visible
//! before its proposer is answered. The state is kept in memory; the disk has the log and the raft snapshots.

use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use weft_model::failpoint;
use weft_model::feature::LEVEL;
use weft_model::mutant::{Mutant, active};
use weft_model::{Command, Envelope};
use weft_state::{Applied, Changes, State, Store, apply, apply_in_place, rows};

use crate::blocking::{blocking, in_place};
use crate::disk::is_no_space;
use crate::progress::{Progress, Published};
use crate::snapshot::{Snapshot, SnapshotFile, SnapshotStore, is_snapshot_due};
use crate::space::Space;
use crate::state_hash::Hashes;
use crate::types::{ApplyResult, Entry, LogId, SnapshotMeta, StoredMembership, Types};

/// The maximum number of applied log entries that become visible to readers together, so that the first of them need
/// not wait for all committed entries.
const VISIBLE_TOGETHER: usize = 1024;

/// The applied state and its position in the log.
pub(crate) struct StateMachine {
    store: Arc<Store>,
    snapshots: Arc<SnapshotStore>,
    state: Arc<State>,
    applied: Option<LogId>,
    membership: Arc<StoredMembership>,
    progress: Arc<Progress>,
    hashes: Arc<Hashes>,
}

impl StateMachine {
    /// Starts from a raft snapshot or from an empty state, and publishes that state.
    pub(crate) fn new(
        store: Arc<Store>,
        snapshots: Arc<SnapshotStore>,
        start: Option<(SnapshotMeta, State)>,
        progress: Arc<Progress>,
        hashes: Arc<Hashes>,
    ) -> Self {
        let (meta, state) = start.unwrap_or_default();
        let machine = Self {
            store,
            snapshots,
            state: Arc::new(state),
            applied: meta.last_log_id,
            membership: Arc::new(meta.last_membership),
            progress,
            hashes,
        };
        machine.make_visible(&Changes::default());
        machine
    }

    /// Applies one log entry, and adds the topics that it changes to `changes`. Only a command has a result.
    fn apply_one(&mut self, entry: Entry, changes: &mut Changes) -> io::Result<ApplyResult> {
        let result = match entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Membership(membership) => {
                failpoint::hit("apply.membership");
                self.membership = Arc::new(StoredMembership::new(Some(entry.log_id), membership));
                None
            }
            EntryPayload::Normal(request) => self.apply_envelope(entry.log_id.index, &request.envelope()?, changes)?,
        };

        self.applied = Some(entry.log_id);
        Ok(result)
    }

    /// Applies the command of the log entry at `index`. A command that the state refuses is a result, not an error.
    fn apply_envelope(&mut self, index: u64, envelope: &Envelope, changes: &mut Changes) -> io::Result<ApplyResult> {
        // Only the first entry since the state was published copies it.
        let state = Arc::make_mut(&mut self.state);
        let (reply, changed) = if matches!(envelope.command, Command::RestoreCommit { .. } | Command::Prune) {
            // These commands visit the whole state, which takes too long to block the runtime.
            in_place(|| apply_in_place(state, index, envelope))
        } else {
            apply_in_place(state, index, envelope)
        };

        check_level(state)?;
        self.check_hash(index, &envelope.command);
        if reply.is_ok() {
            log_author(index, envelope);
        }

        changes.extend(changed);
        Ok(Some(reply))
    }

    /// Computes or compares the hash of the state if the command asks for it.
    fn check_hash(&self, index: u64, command: &Command) {
        if matches!(command, Command::Mark) {
            self.hashes.take(index, &self.state);
        } else if let Command::Verify { index, hash } = command {
            self.hashes.compare(*index, *hash);
        }
    }

    /// Whether enough entries have been applied since the last raft snapshot for a state of this size.
    fn is_worth_a_snapshot(&self) -> bool {
        let last = self.snapshots.last().map_or(0, |last| last.index);
        let since = self.applied.map_or(0, |applied| applied.index).saturating_sub(last);
        is_snapshot_due(since, rows(&self.state))
    }

    /// Makes the current state visible to readers, and returns the state that they saw before.
    fn make_visible(&self, changes: &Changes) -> Arc<State> {
        self.progress.set_applied_from_log(self.applied.map_or(0, |applied| applied.index));
        let position = Published { applied: self.applied, membership: Arc::clone(&self.membership) };
        self.progress.publish(&self.store, position, Arc::clone(&self.state), changes)
    }

    /// Makes the new state visible to readers first, and then answers the proposers.
    fn publish(&self, changes: &mut Changes, results: &mut Vec<(ApplyResponder<Types>, ApplyResult)>) {
        self.make_visible(&std::mem::take(changes));
        failpoint::hit("apply.shown");
        for (responder, result) in results.drain(..) {
            responder.send(result);
        }
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, (*self.membership).clone()))
    }

    /// Applies committed entries in order. After every `VISIBLE_TOGETHER` entries and at the end, makes the new state
    /// visible to readers, and only then answers the proposers.
    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut changes = Changes::default();
        let mut results = Vec::new();
        let mut unpublished = 0;

        while let Some((entry, responder)) = entries.try_next().await? {
            failpoint::hit("apply.entry");
            let result = self.apply_one(entry, &mut changes)?;
            if let Some(responder) = responder {
                results.push((responder, result));
            }

            unpublished += 1;
            if unpublished == VISIBLE_TOGETHER {
                self.publish(&mut changes, &mut results);
                unpublished = 0;
                tokio::task::yield_now().await;
            }
        }
        self.publish(&mut changes, &mut results);
        Ok(())
    }

    /// Creates no raft snapshot if nothing has been applied, unless openraft insists. It also creates none
    /// while another one is being sent: the log could then be purged beyond the one being sent, and its
    /// receiver would need the next one at once, and so on forever. Only the log's limit in bytes overrides that.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        let wanted = self.progress.take_snapshot_request() || self.is_worth_a_snapshot();
        let is_urgent = self.progress.take_snapshot_urgency();
        let allowed = self.applied.is_some() && (is_urgent || self.progress.snapshot_transfers() == 0);
        if force || (wanted && allowed) { Some(self.get_snapshot_builder().await) } else { None }
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: (*self.membership).clone() };
        Builder {
            meta,
            state: Arc::clone(&self.state),
            snapshots: Arc::clone(&self.snapshots),
            space: Arc::clone(&self.progress.space),
        }
    }

    /// Replaces the state with a raft snapshot from the leader. The snapshot is durable before readers see it.
    async fn install_snapshot(&mut self, meta: &SnapshotMeta, file: SnapshotFile) -> io::Result<()> {
        let expected_meta = meta.clone();
        let (state, bytes) = blocking(move || file.decode(&expected_meta)).await?;

        // On a full disk, this waits for space.
        let snapshots = Arc::clone(&self.snapshots);
        let stored_meta = meta.clone();
        self.progress.space.retry(bytes.len() as u64, move || snapshots.install(&stored_meta, &bytes)).await?;

        // Find the topics that differ from the visible state, so that only their readers wake.
        let baseline = self.store.current();
        let (changes, state, baseline) =
            blocking(move || Ok((state.changes_since(&baseline), state, baseline))).await?;

        failpoint::hit("snapshot.switch");
        let previous = std::mem::replace(&mut self.state, Arc::new(state));
        self.applied = meta.last_log_id;
        self.membership = Arc::new(meta.last_membership.clone());
        let replaced = self.make_visible(&changes);
        // While the disk was full, `full_disk::mirror` may have applied entries in memory and published another state.
        // Wake the readers of what differs from that state too.
        if !Arc::ptr_eq(&replaced, &baseline) {
            self.make_visible(&self.state.changes_since(&replaced));
        }

        // Dropping the previous state takes a while if it is large, so this happens on a thread that may block.
        blocking(move || {
            drop((previous, baseline, replaced));
            Ok(())
        })
        .await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let snapshots = Arc::clone(&self.snapshots);
        let current = blocking(move || snapshots.current()).await?;
        Ok(current.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Applies a committed command. Fails if the command raises the feature level above that of this version.
pub(crate) fn apply_command(state: &State, index: u64, envelope: &Envelope) -> io::Result<Applied> {
    let applied = apply(state, index, envelope);
    check_level(&applied.state)?;
    Ok(applied)
}

fn check_level(state: &State) -> io::Result<()> {
    let level = state.level();
    if level > LEVEL {
        return Err(io::Error::other(format!(
            "the cluster has feature level {level}, but this version of weft supports only {LEVEL}: upgrade this server"
        )));
    }
    Ok(())
}

/// Logs a line at the level DEBUG if the log entry has an author. After a restart, the entries since the last raft
/// snapshot are applied again and get another line.
fn log_author(index: u64, envelope: &Envelope) {
    let Some(author) = &envelope.author else { return };
    tracing::debug!(
        target: "weft::audit",
        index,
        command = envelope.command.kind(),
        accessor = author.accessor,
        name = author.name,
        note = envelope.note,
        "write applied"
    );
}

/// A state that is being written to a raft snapshot while further log entries are applied.
pub(crate) struct Builder {
    meta: SnapshotMeta,
    state: Arc<State>,
    snapshots: Arc<SnapshotStore>,
    space: Arc<Space>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let meta = self.meta.clone();
        let state = Arc::clone(&self.state);
        let snapshots = Arc::clone(&self.snapshots);
        let space = Arc::clone(&self.space);
        let saved = if active(Mutant::PurgeBeforeSnapshotSync) {
            save_late(meta, state, snapshots).await
        } else {
            blocking(move || snapshots.save(&meta, &state, &space)).await
        };

        match saved {
            Ok(snapshot) => Ok(Snapshot { meta: self.meta.clone(), snapshot }),
            // An error would end openraft. It ignores a raft snapshot that covers no entry, and asks again later.
            Err(error) if is_no_space(&error) => {
                tracing::warn!(%error, "the disk has no space for a raft snapshot, so the log cannot be shortened");
                Ok(Snapshot { meta: SnapshotMeta::default(), snapshot: SnapshotFile::empty() })
            }
            Err(error) => Err(error),
        }
    }
}

/// Mutant M8 only: returns a raft snapshot half a second before it is saved.
async fn save_late(meta: SnapshotMeta, state: Arc<State>, snapshots: Arc<SnapshotStore>) -> io::Result<SnapshotFile> {
    let later = meta.clone();
    let held = Arc::clone(&state);
    let snapshot_store = Arc::clone(&snapshots);
    tokio::spawn(async move {
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        blocking(move || snapshot_store.save(&later, &held, &Space::default())).await.map(drop)
    });
    blocking(move || snapshots.unsaved(&meta, &state)).await
}
