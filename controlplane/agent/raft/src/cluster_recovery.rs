//! Reads the log of a stopped server, and makes that server the only member of its cluster.
//!
//! A cluster that has lost its quorum cannot commit a membership change, so the change is appended to one log directly.
//! All entries of that log are kept, even those that were not known to be committed, because the lost leader may have
//! acknowledged them. Cluster formation decides which server does this, and keeps all other logs out.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use openraft::{EntryPayload, Membership};
use weft_model::{Command, Envelope, RequestId, Timestamp};

use crate::data_dir::DataDir;
use crate::disk::{Disk, RecordBatch, RecordChange, Records};
use crate::error::StartError;
use crate::log_end::LogEnd;
use crate::log_store::{
    Durability, Recovered, ends, entry_record, log_membership, purged_record, skip_entry, vote_record,
};
use crate::member::Server;
use crate::request::Request;
use crate::snapshot::{LogBounds, SnapshotStore};
use crate::storage::RealDisk;
use crate::types::{Entry, LeaderId, LogId, Vote};

/// A recovery continues at the next multiple of this term, so that a log from after a recovery counts as more recent than
/// all logs from before it.
const TERM_STEP: u64 = 1_000_000;

/// A stopped server and the cluster as it last knew it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoppedServer {
    /// The server's Raft id.
    pub id: u64,
    /// The cluster's members, including this server.
    pub members: BTreeMap<u64, Server>,
    pub log_end: LogEnd,
    /// The index of an entry that this server's log lacks, and that no raft snapshot covers.
    pub missing_entry: Option<u64>,
}

/// Reads the data directory of a stopped server. Its database is opened for reading only, and so gets no new files.
///
/// # Errors
/// The directory is in use, is damaged, or has not been used by a server.
pub fn inspect(dir: &Path) -> Result<StoppedServer, StartError> {
    let data = DataDir::existing(dir)?;
    let id = data.node_id();
    OfflineLog::open(&RealDisk::read_only(Arc::new(data)), id).map(|log| log.server)
}

/// Runs [`OfflineLog::continue_alone`] in a data directory.
///
/// # Errors
/// As [`inspect`] and [`OfflineLog::continue_alone`].
pub fn recover(dir: &Path) -> Result<(), StartError> {
    OfflineLog::in_directory(dir)?.continue_alone()
}

/// The log of a stopped server.
pub struct OfflineLog {
    records: Arc<dyn Records>,
    pub server: StoppedServer,
    last: Option<LogId>,
    /// The entry up to which the log must be purged, because the newest raft snapshot covers entries that the log lacks.
    purge: Option<LogId>,
    /// The place of a missing entry that no raft snapshot covers.
    missing: Option<LogId>,
    term: u64,
}

impl OfflineLog {
    fn in_directory(dir: &Path) -> Result<Self, StartError> {
        let data = DataDir::existing(dir)?;
        let id = data.node_id();
        Self::open(&RealDisk::new(Arc::new(data), Durability::Synced), id)
    }

    /// Reads the members, the term and the end of the log of the server `id`, and works out which repairs the log needs.
    ///
    /// # Errors
    /// The disk fails, or its data is damaged.
    pub fn open(disk: &dyn Disk, id: u64) -> Result<Self, StartError> {
        let records = disk.records()?;

        let Recovered { vote, purged, last, gap, .. } = ends(&*records, disk.metadata())?;
        let (_, snapshot) = SnapshotStore::open(disk.snapshots(), LogBounds { purged, last })?;
        let (snapshot_end, snapshot_members) = match snapshot {
            Some((meta, _)) => (meta.last_log_id, meta.last_membership.membership().clone()),
            None => Default::default(),
        };

        // A membership entry in the log overrides the members in the raft snapshot.
        let first_index = purged.map_or(0, |purged| purged.index + 1);
        let membership = log_membership(&*records, first_index).map_err(StartError::io(records.path()))?;
        let members = membership.unwrap_or(snapshot_members);
        let members: BTreeMap<_, _> = members.nodes().map(|(id, server)| (*id, server.clone())).collect();

        // If the raft snapshot covers what the log lacks, a purge repairs the log. Any other gap is a lost entry.
        let purge =
            if snapshot_end > last { snapshot_end } else { gap.and_then(|gap| gap.closed_by_purge(snapshot_end)) };
        let missing = if purge.is_none()
            && let Some(gap) = gap
        {
            // The term of a missing entry is known only if the entry was the last one.
            match gap.next {
                Some(next) => Some(LogId::new(next.leader_id, gap.index)),
                None => last,
            }
        } else {
            None
        };

        let last = last.max(snapshot_end);
        let term = vote.map_or(0, |vote| vote.leader_id.term).max(last.map_or(0, |last| last.leader_id.term));
        let missing_entry = missing.map(|missing| missing.index);
        let server = StoppedServer { id, members, log_end: LogEnd::of(last), missing_entry };
        Ok(Self { records, server, last, purge, missing, term })
    }

    /// Makes this server the only member, durably and without a quorum. If the log has lost an entry, the server continues
    /// without that entry. After a crash, this can be repeated.
    ///
    /// # Errors
    /// The disk fails, or the server is not a member.
    pub fn continue_alone(self) -> Result<(), StartError> {
        let id = self.server.id;
        let mut others = self.server.members.clone();
        let own = others.remove(&id).ok_or_else(|| invalid(format!("server {id} is not a member of its cluster")))?;
        let members = BTreeMap::from([(id, Server { read_replica: false, ..own })]);
        let membership = Membership::new(vec![BTreeSet::from([id])], members).map_err(invalid)?;

        let term = (self.term + 1).next_multiple_of(TERM_STEP);
        let index = self.last.map_or(0, |last| last.index + 1);
        let request_id = RequestId { origin: u64::MAX - term, sequence: 1 };
        let retire = Envelope::new(request_id, 1, Timestamp::default(), Command::Retire(others.into_keys().collect()));
        let retire = Request::new(retire).map_err(invalid)?;

        let entries = [
            Entry { log_id: LogId::new(LeaderId::new(term), index), payload: EntryPayload::Normal(retire) },
            Entry { log_id: LogId::new(LeaderId::new(term), index + 1), payload: EntryPayload::Membership(membership) },
        ];
        self.append(&entries, term)
    }

    fn append(&self, entries: &[Entry], term: u64) -> Result<(), StartError> {
        let written = || {
            let mut batch = RecordBatch::default();
            if let Some(upto) = self.purge {
                batch.add(purged_record(&upto)?);
                batch.add(RecordChange::Remove(0..upto.index + 1));
            }
            if let Some(missing) = self.missing {
                for change in skip_entry(&*self.records, missing)? {
                    batch.add(change);
                }
            }

            batch.add(vote_record(&Vote::new(term, self.server.id))?);
            for entry in entries {
                batch.add(entry_record(entry)?);
            }

            self.records.write(batch)?;
            self.records.sync()
        };
        written().map_err(StartError::io(self.records.path()))
    }
}

fn invalid(why: impl std::fmt::Display) -> StartError {
    StartError::Config(why.to_string())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::log_store::replayed;
    use crate::testing::{Cluster, Server as Running, kept};

    #[tokio::test(flavor = "multi_thread")]
    async fn the_last_of_three_servers_continues_alone_with_all_data() {
        let mut cluster = Cluster::start(3).await;
        let leader = cluster.leader().await;
        cluster.node(leader).write("before").await.unwrap();
        cluster.settle().await;
        let path = cluster.path(2);
        assert!(matches!(recover(&path), Err(StartError::Locked(_))));
        for id in 1..=3 {
            let node = cluster.node(id);
            cluster.kill(id);
            node.raft.shutdown().await;
        }
        let known = inspect(&path).unwrap();
        assert_eq!((known.id, known.members.len()), (2, 3));
        // A crash may make the server repeat the step.
        for term in [1_000_000, 2_000_000] {
            recover(&path).unwrap();
            assert_eq!(inspect(&path).unwrap().log_end.term, term);
        }

        let server = Running::start(crate::Config { node_id: 2, ..kept(&path) }).await.unwrap();
        assert_eq!(server.store.current().retired().collect::<Vec<_>>(), [1, 3]);
        assert!(server.names().contains(&"before".to_owned()));
        server.write("after").await;
        assert_eq!(server.raft.cluster_state().members.len(), 1);
        server.raft.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_inspection_creates_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let server = Running::start(kept(dir.path())).await.unwrap();
        let index = server.write("last").await;
        server.raft.shutdown().await;

        let files = || {
            let entries = std::fs::read_dir(dir.path().join("raft/log")).unwrap();
            BTreeSet::from_iter(entries.map(|entry| entry.unwrap().file_name()))
        };
        let before = files();
        assert_eq!(inspect(dir.path()).unwrap().log_end, LogEnd { term: 1, index });
        assert_eq!(files(), before);
    }

    /// Servers of two versions apply the same log during an upgrade and compare their states. The test data holds the
    /// data directory of each released version, and the hash of its state.
    #[test]
    fn a_released_log_gives_the_state_that_the_released_version_had() {
        let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/released");
        let releases = std::fs::read_dir(released).unwrap().map(|entry| entry.unwrap().path());
        for release in releases.filter(|path| path.is_dir()) {
            let dir = tempfile::tempdir().unwrap();
            let archive = std::fs::File::open(release.join("data.tar.gz")).unwrap();
            tar::Archive::new(flate2::read::GzDecoder::new(archive)).unpack(dir.path()).unwrap();
            let known = std::fs::read_to_string(release.join("state.txt")).unwrap();
            let (index, hash) = known.trim().split_once(' ').unwrap();
            let state =
                replayed(&*OfflineLog::in_directory(dir.path()).unwrap().records, index.parse().unwrap()).unwrap();
            let found: String = state.hash().iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(found, hash, "{}: see core/model/src/feature.rs", release.display());
        }
    }

    #[test]
    fn an_unused_directory_is_refused_and_left_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        let error = recover(dir.path()).unwrap_err();
        assert!(error.to_string().contains("no weft server has used it"), "{error}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
