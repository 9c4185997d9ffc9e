//! Stores raft snapshots: writes them, chooses the one to start from, and removes old ones.

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use weft_model::failpoint;
use weft_model::mutant::{Mutant, active};
use weft_state::State;

use super::SnapshotFile;
use super::format::{self, ReadError};
use crate::disk::{FileWriter, Files, is_no_space, read_file};
use crate::error::StartError;
use crate::space::Space;
use crate::types::{LogId, SnapshotMeta};

/// The number of raft snapshots that are kept: the newest and one spare.
const KEPT: usize = 2;

/// The buffer size for writing the file of a raft snapshot.
const PIECE: usize = 256 << 10;

/// The range of the log, to check whether the log and a raft snapshot are complete together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogBounds {
    pub(crate) purged: Option<LogId>,
    pub(crate) last: Option<LogId>,
}

/// All raft snapshots of this server.
pub(crate) struct SnapshotStore {
    files: Arc<dyn Files>,
    current: Mutex<Option<(SnapshotMeta, String)>>,
}

impl SnapshotStore {
    /// Opens the store of raft snapshots and reads the newest intact raft snapshot. A damaged one is an error unless an
    /// older one and the log cover its contents. In that case it is renamed, so that the next start ignores it.
    pub(crate) fn open(
        files: Arc<dyn Files>,
        log: LogBounds,
    ) -> Result<(Self, Option<(SnapshotMeta, State)>), StartError> {
        let snapshot_store = Self { files, current: Mutex::new(None) };

        // The names are sorted from the newest to the oldest.
        let mut damaged = Vec::new();
        let mut newest_intact = None;
        for name in snapshot_store.names().map_err(StartError::io(snapshot_store.files.path()))? {
            match snapshot_store.read(&name)? {
                Ok((meta, state)) => {
                    *snapshot_store.current.lock() = Some((meta.clone(), name));
                    newest_intact = Some((meta, state));
                    break;
                }
                Err(why) => damaged.push((name, why)),
            }
        }

        let snapshot_end = newest_intact.as_ref().and_then(|(meta, _)| meta.last_log_id);
        snapshot_store.check_complete(snapshot_end, log, &damaged)?;
        for (name, why) in &damaged {
            snapshot_store.set_aside(name, why)?;
        }
        Ok((snapshot_store, newest_intact))
    }

    /// Renames a damaged raft snapshot, so that the next start ignores it.
    fn set_aside(&self, name: &str, why: &str) -> Result<(), StartError> {
        tracing::warn!(file = name, why, "renamed a damaged raft snapshot; an older one and the log replace it");
        match self.files.rename(name, &format!("{name}.damaged")) {
            // Without space for the new name, the next start finds the damage again.
            Err(error) if is_no_space(&error) => Ok(()),
            renamed => renamed.map_err(StartError::io(&self.path(name))),
        }
    }

    /// Writes `state` as a raft snapshot, unless that takes the space that the log needs. Blocks.
    pub(crate) fn save(&self, meta: &SnapshotMeta, state: &State, space: &Space) -> io::Result<SnapshotFile> {
        failpoint::hit("snapshot.build");
        if active(Mutant::UnsyncedSnapshot) {
            return self.save_half_safe(meta, state);
        }
        let mut writer = self.files.create(&name(meta.last_log_id))?;
        let mut buffered =
            BufWriter::with_capacity(PIECE, SparingWriter { file: &mut *writer, space, has_no_space: false });
        let written = format::write(meta, state, &mut buffered).and_then(|()| buffered.flush());
        // The encoder hides the kind of an error.
        if buffered.into_parts().0.has_no_space {
            return Err(io::ErrorKind::StorageFull.into());
        }
        written?;
        self.commit(meta, writer)
    }

    /// Mutant M8 only: returns a raft snapshot before it has been saved.
    pub(crate) fn unsaved(&self, meta: &SnapshotMeta, state: &State) -> io::Result<SnapshotFile> {
        let mut writer = self.files.create("unsaved")?;
        format::write(meta, state, &mut writer)?;
        writer.into_reader().map(SnapshotFile)
    }

    /// Stores a raft snapshot that was received from the leader. Blocks.
    pub(crate) fn install(&self, meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<()> {
        failpoint::hit("snapshot.install");
        if active(Mutant::UnsyncedSnapshot) {
            return self.commit(meta, self.half_safe(meta, bytes)?).map(drop);
        }
        let mut writer = self.files.create(&name(meta.last_log_id))?;
        writer.write_all(bytes)?;
        self.commit(meta, writer).map(drop)
    }

    /// Mutant M7 only: saves a raft snapshot of which only the metadata is durable.
    fn save_half_safe(&self, meta: &SnapshotMeta, state: &State) -> io::Result<SnapshotFile> {
        let mut bytes = Vec::new();
        format::write(meta, state, &mut bytes)?;
        self.commit(meta, self.half_safe(meta, &bytes)?)
    }

    /// Mutant M7 only: writes a raft snapshot file in which only the metadata is durable.
    fn half_safe(&self, meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<Box<dyn FileWriter>> {
        let mut writer = self.files.create(&name(meta.last_log_id))?;
        let (head, rest) = bytes.split_at(format::head(bytes));
        writer.write_all(head)?;
        writer.sync()?;
        writer.write_all(rest)?;
        Ok(writer)
    }

    /// A temporary file to receive a raft snapshot into. Blocks.
    pub(crate) fn create_temporary(&self) -> io::Result<Box<dyn FileWriter>> {
        self.files.create("received")
    }

    /// The newest raft snapshot of this server. Blocks.
    pub(crate) fn current(&self) -> io::Result<Option<(SnapshotMeta, SnapshotFile)>> {
        let current = self.current.lock();
        current.as_ref().map(|(meta, name)| Ok((meta.clone(), SnapshotFile(self.files.open(name)?)))).transpose()
    }

    /// The size of the newest raft snapshot; 0 if there is none. Blocks.
    pub(crate) fn current_bytes(&self) -> io::Result<u64> {
        self.current()?.map_or(Ok(0), |(_, file)| file.length())
    }

    /// The last log entry that the newest raft snapshot covers.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.current.lock().as_ref().and_then(|(meta, _)| meta.last_log_id)
    }

    /// Syncs a fully written raft snapshot, gives it its final name, and makes it the current one unless a newer one
    /// exists. Deletes all but the newest `KEPT` snapshots, and returns the new file for reading.
    fn commit(&self, meta: &SnapshotMeta, mut writer: Box<dyn FileWriter>) -> io::Result<SnapshotFile> {
        failpoint::hit("snapshot.written");
        if !active(Mutant::UnsyncedSnapshot) {
            writer.sync()?;
        }
        failpoint::hit("snapshot.synced");

        let name = name(meta.last_log_id);
        writer.commit()?;
        failpoint::hit("snapshot.named");

        let file = self.files.open(&name)?;
        {
            // The lock is released before old raft snapshots are removed, because the state machine needs it for
            // `last`.
            let mut current = self.current.lock();
            // A raft snapshot that was built in the background may be done after a newer one was installed.
            if current.as_ref().is_none_or(|(current, _)| current.last_log_id <= meta.last_log_id) {
                *current = Some((meta.clone(), name));
            }
        }

        self.prune()?;
        Ok(SnapshotFile(file))
    }

    fn prune(&self) -> io::Result<()> {
        for name in self.names()?.iter().skip(KEPT) {
            self.files.remove(name)?;
        }
        // A damaged raft snapshot can contain secrets that were sealed or deleted since, so it expires like the others.
        let oldest = self.names()?.last().and_then(|name| index(name));
        let is_expired =
            |name: &String| name.strip_suffix(".damaged").and_then(index).is_some_and(|at| Some(at) < oldest);
        self.files.list()?.iter().filter(|name| is_expired(name)).try_for_each(|name| self.files.remove(name))
    }

    /// The file names of all raft snapshots, the newest first.
    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = self.files.list()?;
        names.retain(|name| index(name).is_some());
        names.sort_unstable_by(|a, b| b.cmp(a));
        Ok(names)
    }

    fn read(&self, name: &str) -> Result<Result<(SnapshotMeta, State), String>, StartError> {
        let bytes = read_file(&*self.files, name).map_err(StartError::io(&self.path(name)))?;
        match format::decode(&bytes.unwrap_or_default()) {
            Ok(snapshot) => Ok(Ok(snapshot)),
            Err(ReadError::Damaged(why)) => Ok(Err(why)),
            Err(ReadError::Format(found)) => {
                Err(StartError::Format { path: self.path(name), found, known: format::VERSION })
            }
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    /// Checks that the log continues where the raft snapshot ends, and that it reaches as far as the damaged
    /// raft snapshots did.
    fn check_complete(
        &self,
        base: Option<LogId>,
        log: LogBounds,
        damaged: &[(String, String)],
    ) -> Result<(), StartError> {
        let lost = damaged.iter().filter_map(|(name, _)| index(name)).max();
        let reaches = log.last.map(|last| last.index);
        if log.purged <= base && reaches >= lost {
            return Ok(());
        }
        let (path, why) = match damaged.first() {
            Some((name, why)) => (self.path(name), format!("{why}, and no older raft snapshot and log replace it")),
            None => {
                let why = "the raft snapshot that replaces the purged log entries is missing";
                (self.files.path().to_owned(), why.to_owned())
            }
        };
        Err(StartError::damaged(&path, why))
    }
}

/// Writes to a file, and fails before the disk is full.
struct SparingWriter<'a> {
    file: &'a mut dyn FileWriter,
    space: &'a Space,
    has_no_space: bool,
}

impl Write for SparingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = if self.space.can_spare(bytes.len() as u64) {
            self.file.write(bytes)
        } else {
            Err(io::ErrorKind::StorageFull.into())
        };
        self.has_no_space |= written.as_ref().is_err_and(is_no_space);
        written
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// The file name of a raft snapshot. The names sort by log index; the term only makes them unique.
fn name(log_id: Option<LogId>) -> String {
    let (index, term) = log_id.map_or((0, 0), |log_id| (log_id.index, log_id.leader_id.term));
    format!("{index:020}-{term:020}.snap")
}

fn index(name: &str) -> Option<u64> {
    name.strip_suffix(".snap")?.split_once('-')?.0.parse().ok()
}
