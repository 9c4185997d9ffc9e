//! The watermark: a file beside the Raft log's database with a lower bound for the end of the log.
//!
//! RocksDB cannot tell a complete write-ahead log from one that was truncated, emptied or replaced by an
//! older copy: it opens with what is left. A server that then votes or leads would undo acknowledged writes.
//! The watermark is written now and then, so a log that ends below it has lost entries.

use std::io;
use std::path::Path;
use std::sync::Arc;

use weft_model::mutant::{Mutant, active};

use super::recover::{Recovered, log_id_text};
use crate::disk::{Files, read_file, write_file};
use crate::error::StartError;
use crate::types::{LeaderId, LogId, Vote};

pub(super) const NAME: &str = "WATERMARK";

/// The content of the log's watermark: the term of the vote and the end of the log at some time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) term: u64,
    pub(super) log: Option<LogId>,
    /// Whether the log was cut at a gap, and has not reached this end again.
    pub(super) is_repairing: bool,
}

impl Mark {
    pub(super) fn new(vote: Option<Vote>, log: Option<LogId>) -> Self {
        Self { term: vote.map_or(0, |vote| vote.leader_id.term), log, is_repairing: false }
    }
}

/// The file with the log's watermark, and its last value.
pub(super) struct Watermark {
    files: Arc<dyn Files>,
    /// The last saved watermark of the log; `None` before the server's first start.
    mark: Option<Mark>,
    /// Whether the last attempt to replace the file has failed, so that the file may have either content.
    has_failed: bool,
}

impl Watermark {
    pub(super) fn open(files: Arc<dyn Files>) -> Result<Self, StartError> {
        let path = files.path().join(NAME);
        let mark = match read_file(&*files, NAME).map_err(StartError::io(&path))? {
            Some(bytes) => {
                let mark = std::str::from_utf8(&bytes).ok().and_then(parse);
                Some(mark.ok_or_else(|| StartError::damaged(&path, "it cannot be parsed"))?)
            }
            None => None,
        };
        Ok(Self { files, mark, has_failed: false })
    }

    /// Refuses a log or a vote that is older than the watermark.
    pub(super) fn check(&self, found: &Recovered, log_path: &Path) -> Result<(), StartError> {
        if active(Mutant::OpenDamagedLog) {
            return Ok(());
        }
        let is = Mark::new(found.vote, found.last);
        let Some(was) = self.mark else {
            // The watermark is written before the first log entry, so if there is a log, the watermark was lost.
            if is != Mark::default() {
                let path = self.files.path().join(NAME);
                return Err(StartError::damaged(&path, "it is missing, although there is a log"));
            }
            return Ok(());
        };
        if is.log < was.log && !was.is_repairing {
            let why = format!("the log ends at {}, but it once reached {}", log_id_text(is.log), log_id_text(was.log));
            return Err(StartError::damaged(log_path, why));
        }
        // Mutant M2 forgets votes. This check would find it before a second vote in the same term does.
        if is.term < was.term && !active(Mutant::AckVoteBeforeSync) {
            let why = format!("the last vote is in term {}, but there was one in term {}", is.term, was.term);
            return Err(StartError::damaged(log_path, why));
        }
        Ok(())
    }

    /// Creates the file with the log's watermark before the first write to the log. If the file exists at a later
    /// start, the database must exist too.
    pub(super) fn begin(&mut self) -> io::Result<()> {
        self.set(self.mark.unwrap_or_default())
    }

    /// The end of the log at the time of the watermark.
    pub(super) fn log(&self) -> Option<LogId> {
        self.mark?.log
    }

    /// The end that the log had before it was cut at a gap, until the log has reached that end again.
    pub(super) fn former_end(&self) -> Option<LogId> {
        self.mark.filter(|mark| mark.is_repairing)?.log
    }

    /// Records the end of a log that is about to be cut at a gap, and returns the end that it must reach again.
    pub(super) fn begin_repair(&mut self, last: Option<LogId>) -> io::Result<Option<LogId>> {
        let mark = self.mark.unwrap_or_default();
        self.set(Mark { log: mark.log.max(last), is_repairing: true, ..mark })?;
        Ok(self.former_end())
    }

    /// Records the current end of the log, unless the log has yet to reach its former end.
    pub(super) fn raise(&mut self, mark: Mark) -> io::Result<()> {
        let former_end = self.former_end();
        self.set(if mark.log < former_end { Mark { log: former_end, is_repairing: true, ..mark } } else { mark })
    }

    /// Replaces the log's watermark, durably.
    fn set(&mut self, mark: Mark) -> io::Result<()> {
        if self.mark != Some(mark) || self.has_failed {
            self.has_failed = true;
            write_file(&*self.files, NAME, print(mark).as_bytes())?;
            self.mark = Some(mark);
            self.has_failed = false;
        }
        Ok(())
    }

    /// Lowers the log's watermark before the log entries after `last` are truncated.
    pub(super) fn lower(&mut self, last: Option<LogId>) -> io::Result<()> {
        let mark = self.mark.unwrap_or_default();
        if mark.is_repairing { Ok(()) } else { self.set(Mark { log: mark.log.min(last), ..mark }) }
    }
}

fn print(mark: Mark) -> String {
    let repair = if mark.is_repairing { "repairing = true\n" } else { "" };
    format!("term = {}\nlog = {}\n{repair}", mark.term, log_id_text(mark.log))
}

fn parse(text: &str) -> Option<Mark> {
    let value = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(" = "));
    let term = value("term")?.parse().ok()?;
    let log = match value("log")? {
        "nothing" => None,
        id => {
            let (term, index) = id.split_once('.')?;
            Some(LogId::new(LeaderId::new(term.parse().ok()?), index.parse().ok()?))
        }
    };
    Some(Mark { term, log, is_repairing: value("repairing") == Some("true") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_reads_back() {
        let log = Some(LogId::new(LeaderId::new(3), 1234));
        for mark in
            [Mark::default(), Mark { term: 4, log, is_repairing: false }, Mark { term: 4, log, is_repairing: true }]
        {
            assert_eq!(parse(&print(mark)), Some(mark));
        }
        assert_eq!(parse("term = 4\nlog = "), None);
    }
}
