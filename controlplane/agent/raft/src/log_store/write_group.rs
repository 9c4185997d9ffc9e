//! Writes to the Raft log that are made and synced together, and their callbacks.

use std::io;

use openraft::storage::IOFlushed;
use weft_model::failpoint;
use weft_model::mutant::{Mutant, active};

use super::codec;
use super::recover::{COMMITTED, PURGED, VOTE};
use super::writer::{Done, Job};
use crate::disk::{RecordBatch, RecordChange};
use crate::types::{LogId, Types};

#[derive(Default)]
pub(super) struct WriteGroup {
    pub(super) batch: RecordBatch,
    pub(super) acks: Vec<Ack>,
    /// The last log entry that the group appends.
    pub(super) last: Option<LogId>,
    pub(super) stop: bool,
}

pub(super) enum Ack {
    Appended(IOFlushed<Types>),
    Voted(Done),
    Done(Done),
}

/// Mutants M2 and M6: the number of write groups after which a delayed write to the log is made. If it were made with
/// the next group, hardly any crash would fall in between.
const DELAY: u32 = 200;

/// Mutants M2 and M6 only: a vote that was acknowledged before it is written, and a log truncation that is done later
/// and spares entries appended since. Each has the number of groups until it is written.
#[derive(Default)]
pub(super) struct DelayedWrites {
    vote: Option<(Vec<u8>, u32)>,
    truncation: Option<(u64, u32)>,
}

impl DelayedWrites {
    fn appended(&mut self, index: u64) {
        if let Some((from, _)) = &mut self.truncation {
            *from = (*from).max(index + 1);
        }
    }
}

/// The delayed write to the log, if it is due with this write group.
fn take_due<T>(delayed: &mut Option<(T, u32)>) -> Option<T> {
    let (_, groups) = delayed.as_mut()?;
    *groups = groups.saturating_sub(1);
    delayed.take_if(|(_, groups)| *groups == 0).map(|(what, _)| what)
}

impl Ack {
    /// Mutants M1 and M2: whether a write to the log is acknowledged before it is durable.
    pub(super) fn is_early(&self) -> bool {
        match self {
            Self::Appended(_) => active(Mutant::AckAppendBeforeSync),
            Self::Voted(_) => active(Mutant::AckVoteBeforeSync),
            Self::Done(_) => false,
        }
    }
}

impl WriteGroup {
    pub(super) fn begin(delayed: &mut DelayedWrites) -> Self {
        let mut group = Self::default();
        if let Some(from) = take_due(&mut delayed.truncation) {
            group.batch.add(RecordChange::Remove(from..u64::MAX));
        }
        if let Some(vote) = take_due(&mut delayed.vote) {
            group.batch.add(RecordChange::Metadata(VOTE, vote));
        }
        group
    }

    /// Adds a job's changes to the group's batch, and notes whom to notify once the batch is durable. Writes nothing
    /// yet. `delayed` matters only to mutants: bugs that tests switch on deliberately.
    pub(super) fn add(&mut self, job: Job, delayed: &mut DelayedWrites) -> io::Result<()> {
        match job {
            Job::Append { entries, committed, done } => {
                failpoint::hit("log.append");
                if let Some(committed) = committed {
                    self.add(Job::Committed(committed), delayed)?;
                }
                for entry in &entries {
                    self.batch.add(RecordChange::Entry(entry.log_id.index, codec::encode_entry(entry)?));
                    self.last = Some(entry.log_id);
                    delayed.appended(entry.log_id.index);
                }
                self.acks.push(Ack::Appended(done));
            }

            Job::Vote { vote, done } => {
                failpoint::hit("log.vote");
                let vote = codec::encode_record(&vote)?;
                if active(Mutant::AckVoteBeforeSync) {
                    delayed.vote = Some((vote, DELAY));
                } else {
                    self.batch.add(RecordChange::Metadata(VOTE, vote));
                }
                self.acks.push(Ack::Voted(done));
            }

            Job::Committed(committed) => {
                self.batch.add(RecordChange::Metadata(COMMITTED, codec::encode_record(&committed)?));
            }

            Job::Truncate { after, done } => {
                failpoint::hit("log.truncate");
                let first_removed = after.map_or(0, |after| after.index + 1);
                if active(Mutant::LateLogTruncation) {
                    delayed.truncation = Some((first_removed, DELAY));
                } else {
                    self.batch.add(RecordChange::Remove(first_removed..u64::MAX));
                }
                // The truncation may remove entries that an earlier job of this group has appended.
                self.last = self.last.min(after);
                self.acks.push(Ack::Done(done));
            }

            Job::Purge { upto, done } => {
                failpoint::hit("log.purge");
                self.batch.add(RecordChange::Metadata(PURGED, codec::encode_record(&upto)?));
                self.batch.add(RecordChange::Remove(0..upto.index + 1));
                self.acks.push(Ack::Done(done));
            }

            Job::Sync(done) => {
                // Without a write, a sync may not reach the disk. Nothing reads this record.
                self.batch.add(RecordChange::Metadata("synced", Vec::new()));
                self.acks.push(Ack::Done(done));
            }
            Job::Stop(done) => {
                self.stop = true;
                self.acks.push(Ack::Done(done));
            }
        }
        Ok(())
    }
}
