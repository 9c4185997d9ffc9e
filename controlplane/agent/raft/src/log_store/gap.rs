//! Repairs a Raft log that lacks the first entry after its purged ones. A purge of weft 0.2.0 or earlier can delete that
//! entry.
//!
//! ```text
//! the raft snapshot covers the entry ─yes─> purge it too; nothing is lost
//!   └─no─> other voters exist ─yes─> get the log from a leader again
//!            └─no─> refuse to start; `weft operator raft recover --skip-missing-entry` continues without it
//! ```
//!
//! A server that gets its log again has acknowledged entries that it no longer has. It therefore neither asks for votes
//! nor grants them with a log that ends before its former end, and it keeps the entries after the gap on its disk until
//! there is a leader.

use std::io;

use super::writer::Job;
use super::{LogStore, log_membership, purged_record, vote_record};
use crate::config::Config;
use crate::disk::{RecordBatch, RecordChange};
use crate::error::StartError;
use crate::types::{LogId, Membership, SnapshotMeta, Vote};

/// The missing first entry of a Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    pub(crate) index: u64,
    /// The entry after the missing one; `None` if the missing entry was the last.
    pub(crate) next: Option<LogId>,
}

impl Gap {
    /// The entry up to which a purge closes the gap, if the raft snapshot that ends at `snapshot` covers the missing
    /// entry. The term of the missing entry is not known, so the purge may take the next entry too.
    pub(crate) fn closed_by_purge(self, snapshot: Option<LogId>) -> Option<LogId> {
        let snapshot = snapshot.filter(|snapshot| snapshot.index >= self.index)?;
        Some(self.next.filter(|next| next.index <= snapshot.index).unwrap_or(snapshot))
    }
}

impl LogStore {
    /// Repairs a gap in the log of this server: a purge by weft 0.2.0 or earlier could delete one entry too many.
    /// If the raft snapshot covers that entry, it counts as purged. Otherwise the server gets the log from a leader
    /// again, or fails if there is no other voter. Must be called before the first write to the log. Blocks.
    pub(crate) fn repair(&self, config: &Config, snapshot: &SnapshotMeta) -> Result<(), StartError> {
        let Some(gap) = self.inner.cache.lock().gap else { return Ok(()) };
        let path = self.inner.records.path();
        let index = gap.index;
        let id = config.node_id;

        if let Some(upto) = gap.closed_by_purge(snapshot.last_log_id) {
            self.purge_gap(upto).map_err(StartError::io(path))?;
            tracing::warn!(index, "a purge has deleted a live entry of the raft log; the raft snapshot replaces it");
            return Ok(());
        }

        // Raft begins with the members of the raft snapshot. As their only voter, this server would elect itself.
        let has_peers = |members: &Membership| members.voter_ids().any(|voter| voter != id);
        let newest = log_membership(&*self.inner.records, index).map_err(StartError::io(path))?;
        let is_alone = !has_peers(snapshot.last_membership.membership()) || !newest.as_ref().is_none_or(has_peers);
        if is_alone && !config.awaits_recovery {
            return Err(StartError::MissingEntry { path: path.to_owned(), index });
        }

        // Cuts the log before the gap in memory only, and stores a vote in a new term, so that a leader resends entries
        // that this server has already acknowledged.
        self.hide_from_gap(id).map_err(StartError::io(path))?;
        if config.awaits_recovery {
            return Ok(());
        }
        tracing::warn!(
            index,
            "a purge has deleted a live entry of the raft log; this server gets the log from the leader again, and \
             cannot lead until then"
        );
        Ok(())
    }

    fn purge_gap(&self, upto: LogId) -> io::Result<()> {
        self.write_now([purged_record(&upto)?, RecordChange::Remove(0..upto.index + 1)])?;
        let mut cache = self.inner.cache.lock();
        cache.purge(upto);
        cache.gap = None;
        Ok(())
    }

    /// Lets the log end before its gap, without removing an entry from the disk.
    fn hide_from_gap(&self, id: u64) -> io::Result<()> {
        let mut cache = self.inner.cache.lock();
        let former_end = self.inner.watermark.try_lock().map_err(io::Error::other)?.begin_repair(cache.last)?;
        self.inner.progress.set_former_log_end(former_end);
        // A leader sends nothing again that a follower has acknowledged in its term, so that term has to end.
        let term = cache.vote.map_or(0, |vote| vote.leader_id.term).max(former_end.map_or(0, |end| end.leader_id.term));
        let vote = Vote::new(term + 1, id);
        self.write_now([vote_record(&vote)?])?;
        let purged = cache.purged;
        cache.truncate_after(purged);
        cache.vote = Some(vote);
        cache.committed = purged;
        Ok(())
    }

    /// Removes the entries after a gap from the disk. Called once there is a leader, which has all committed ones.
    pub(super) async fn remove_hidden_entries(&self) -> io::Result<()> {
        let (gap, purged) = {
            let mut cache = self.inner.cache.lock();
            (cache.gap.take(), cache.purged)
        };
        if gap.is_none() {
            return Ok(());
        }

        let Some(purged) = purged else { return Ok(()) };
        self.inner.queue.submit(Job::Committed(purged)).await?;
        self.inner.queue.complete(|done| Job::Truncate { after: Some(purged), done }).await
    }

    fn write_now(&self, changes: impl IntoIterator<Item = RecordChange>) -> io::Result<()> {
        self.inner.records.write(RecordBatch::of(changes))?;
        self.inner.records.sync()
    }
}
