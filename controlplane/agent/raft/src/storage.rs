//! Opens the storage of a server: its disk, its log and its newest raft snapshot.

mod real_disk;

use std::path::Path;
use std::sync::Arc;

use weft_model::mutant::{Mutant, active};
use weft_state::Store;

use crate::blocking::blocking;
use crate::config::Config;
use crate::data_dir::DataDir;
use crate::disk::{Disk, Files, read_file};
use crate::error::StartError;
use crate::log_store::{Durability, LogStore, log_id_text};
use crate::progress::Progress;
use crate::snapshot::{LogBounds, SnapshotStore};
use crate::state_hash::{DIVERGED, Hashes};
use crate::state_machine::StateMachine;

pub(crate) use real_disk::RealDisk;

pub(crate) struct OpenedStorage {
    pub(crate) log: LogStore,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) machine: StateMachine,
    pub(crate) hashes: Arc<Hashes>,
}

/// Opens a data directory, or creates a temporary one. Blocks.
pub(crate) fn disk(data_dir: Option<&Path>, node_id: u64) -> Result<Arc<dyn Disk>, StartError> {
    let (dir, durability) = match data_dir {
        Some(path) => (DataDir::open(path, node_id)?, Durability::Synced),
        None => (DataDir::temporary(node_id)?, Durability::Volatile),
    };
    Ok(Arc::new(RealDisk::new(Arc::new(dir), durability)))
}

/// Recovers the Raft log and the state from a server's disk.
pub(crate) async fn open(
    disk: Arc<dyn Disk>,
    config: Config,
    store: Arc<Store>,
    progress: Arc<Progress>,
) -> Result<OpenedStorage, StartError> {
    // In a simulation the log's writer is a task, which must be spawned on the runtime.
    let opened = blocking(move || Ok(open_blocking(&*disk, &config, store, progress))).await;
    opened.map_err(|error| StartError::Raft(error.to_string()))?
}

/// Opens the log and the newest intact raft snapshot, checks that together they contain every committed entry, and
/// starts the state machine from the snapshot.
fn open_blocking(
    disk: &dyn Disk,
    config: &Config,
    store: Arc<Store>,
    progress: Arc<Progress>,
) -> Result<OpenedStorage, StartError> {
    // Fails if a marker file records that this server's state has once differed from the leader's.
    refuse_diverged(&*disk.metadata())?;

    let log = LogStore::open(disk, Arc::clone(&progress))?;
    let (last, purged) = log.ends();
    let files = disk.snapshots();
    let path = files.path().to_owned();
    let (snapshot_store, newest_snapshot) = SnapshotStore::open(files, LogBounds { purged, last })?;

    let snapshot_end = newest_snapshot.as_ref().and_then(|(meta, _)| meta.last_log_id);
    if log.committed() > last.max(snapshot_end) && !active(Mutant::OpenDamagedLog) {
        let committed = log_id_text(log.committed());
        let ends = log_id_text(last.max(snapshot_end));
        let why = format!("entry {committed} was committed, but the log and the raft snapshots end at {ends}");
        return Err(StartError::damaged(&path, why));
    }
    if let Some((meta, _)) = &newest_snapshot {
        log.repair(config, meta)?;
    }

    let snapshots = Arc::new(snapshot_store);
    let hashes = Hashes::new(disk.metadata());
    let machine = StateMachine::new(store, Arc::clone(&snapshots), newest_snapshot, progress, Arc::clone(&hashes));
    Ok(OpenedStorage { log, snapshots, machine, hashes })
}

/// Refuses to start if this server's state has once differed from the leader's.
fn refuse_diverged(metadata: &dyn Files) -> Result<(), StartError> {
    let path = metadata.path().join(DIVERGED);
    match read_file(metadata, DIVERGED).map_err(StartError::io(&path))? {
        Some(text) => Err(StartError::damaged(&path, String::from_utf8_lossy(&text).trim_end())),
        None => Ok(()),
    }
}
