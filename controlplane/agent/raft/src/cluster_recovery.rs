//! Replaces the members of a cluster in the data directory of a stopped server.
//!
//! A cluster that has lost its quorum, or all of its addresses, cannot commit a membership change. Instead,
//! the new members are written to the log of one stopped server, with which the cluster continues. On its
//! next start that server replicates them to the others. All entries in its log are kept, even those that
//! were not known to be committed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use openraft::{EntryPayload, Membership};
use weft_model::{Command, Envelope, RequestId, Timestamp};

use crate::data_dir::DataDir;
use crate::disk::{Disk, RecordBatch, RecordChange, Records};
use crate::error::StartError;
use crate::log_store::{
    Durability, Recovered, ends, entry_record, log_membership, purged_record, skip_entry, vote_record,
};
use crate::member::Server;
use crate::recovery_term;
use crate::request::Request;
use crate::snapshot::{LogBounds, SnapshotStore};
use crate::storage::RealDisk;
use crate::types::{Entry, LeaderId, LogId, Vote};

/// A stopped server and the cluster as it last knew it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoppedServer {
    /// The server's Raft id.
    pub id: u64,
    /// The cluster's members, including this server.
    pub members: BTreeMap<u64, Server>,
    /// The index of the last entry in this server's log.
    pub last_index: u64,
    /// The index of an entry that this server's log lacks, and that no raft snapshot covers.
    pub missing_entry: Option<u64>,
}

/// Reads the data directory of a stopped server.
///
/// # Errors
/// The directory is in use, is damaged, or has not been used by a server.
pub fn inspect(dir: &Path) -> Result<StoppedServer, StartError> {
    OfflineDataDir::open(dir).map(|data_dir| data_dir.offline)
}

/// Replaces the members of a stopped server's cluster by appending directly to its log, without a quorum. The change is
/// durable when this returns. If the log has lost an entry, the server continues without that entry.
///
/// # Errors
/// As [`inspect`]; also when the server itself is not among the voters, or when an entry is missing and other members
/// remain.
pub fn recover(dir: &Path, members: BTreeMap<u64, Server>) -> Result<StoppedServer, StartError> {
    let data_dir = OfflineDataDir::open(dir)?;

    let voters: BTreeSet<u64> = members.iter().filter(|(_, server)| !server.read_replica).map(|(id, _)| *id).collect();
    if !voters.contains(&data_dir.offline.id) {
        let why = format!("server {} must be among the voters, because it has the data", data_dir.offline.id);
        return Err(StartError::Config(why));
    }
    if let Some(index) = data_dir.offline.missing_entry
        && members.len() > 1
    {
        let why = format!("no other server can stay a member: they have the log entry {index}, and this one lacks it");
        return Err(StartError::Config(why));
    }
    let membership = Membership::new(vec![voters], members.clone());
    let membership = membership.map_err(|error| StartError::Config(error.to_string()))?;

    // Two entries are appended: one bars the removed servers' ids from reuse, and one has the new members.
    let [retire_id, membership_id] = log_ids(data_dir.last, data_dir.term, &members);
    let retired = data_dir.offline.members.keys().filter(|id| !members.contains_key(id)).copied().collect();
    let entries = [
        Entry { log_id: retire_id, payload: EntryPayload::Normal(retire(retired, retire_id.leader_id.term)?) },
        Entry { log_id: membership_id, payload: EntryPayload::Membership(membership) },
    ];

    let last_index = membership_id.index;
    data_dir.append(&entries, membership_id.leader_id.term)?;
    Ok(StoppedServer { id: data_dir.offline.id, members, last_index, missing_entry: None })
}

/// The ids of the two appended entries, in terms that the server has not seen.
///
/// Raft takes two logs to be equal up to any id that they share, so survivors with different logs must choose different ids.
/// Each entry therefore has its own term, which also depends on the members and on the term of the last entry.
fn log_ids(last: Option<LogId>, current_term: u64, members: &BTreeMap<u64, Server>) -> [LogId; 2] {
    // A prime, so that terms which differ only in the checksum of an earlier recovery stay distinct.
    const DISTINCT_TERMS: u64 = 1_000_003;

    let index = last.map_or(0, |last| last.index + 1);
    let last_term = last.map_or(0, |last| last.leader_id.term);
    let unseen = recovery_term::first(current_term, members);
    let term = unseen + 2 * (last_term % DISTINCT_TERMS);
    [0, 1].map(|offset| LogId::new(LeaderId::new(term + offset), index + offset))
}

/// Marks the removed servers' ids as retired, so that they cannot be used again. The log entry has no random id and no
/// time: several survivors with equal logs must write equal entries, because they have the same log id.
fn retire(servers: BTreeSet<u64>, term: u64) -> Result<Request, StartError> {
    let id = RequestId { origin: u64::MAX - term, sequence: 1 };
    let envelope = Envelope::new(id, 1, Timestamp::default(), Command::Retire(servers));
    Request::new(envelope).map_err(|error| StartError::Config(error.to_string()))
}

/// The opened data directory of a stopped server.
struct OfflineDataDir {
    records: Arc<dyn Records>,
    offline: StoppedServer,
    last: Option<LogId>,
    /// The entry up to which the log must be purged, because the newest raft snapshot covers entries that the log lacks.
    purge: Option<LogId>,
    /// The place of a missing entry that no raft snapshot covers.
    missing: Option<LogId>,
    term: u64,
}

impl OfflineDataDir {
    /// Reads the members, the term and the end of the log from a data directory, and works out which repairs the log
    /// needs. [`Self::append`] makes them.
    fn open(dir: &Path) -> Result<Self, StartError> {
        let data = DataDir::existing(dir)?;
        let id = data.node_id();
        let disk = RealDisk::new(Arc::new(data), Durability::Synced);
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
        let last_index = last.map_or(0, |last| last.index);
        let missing_entry = missing.map(|missing| missing.index);
        let offline = StoppedServer { id, members, last_index, missing_entry };
        Ok(Self { records, offline, last, purge, missing, term })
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

            batch.add(vote_record(&Vote::new(term, self.offline.id))?);
            for entry in entries {
                batch.add(entry_record(entry)?);
            }

            self.records.write(batch)?;
            self.records.sync()
        };
        written().map_err(StartError::io(self.records.path()))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::log_store::replayed;
    use crate::testing::{Cluster, Server as Running, kept, member};

    #[tokio::test(flavor = "multi_thread")]
    async fn the_last_of_three_servers_continues_alone_with_all_data() {
        let mut cluster = Cluster::start(3).await;
        let leader = cluster.leader().await;
        cluster.node(leader).write("before").await.unwrap();
        cluster.settle().await;
        let path = cluster.path(2);
        assert!(matches!(recover(&path, BTreeMap::new()), Err(StartError::Locked(_))));
        for id in 1..=3 {
            let node = cluster.node(id);
            cluster.kill(id);
            node.raft.shutdown().await;
        }
        let known = inspect(&path).unwrap();
        assert_eq!((known.id, known.members.len()), (2, 3));
        let error = recover(&path, BTreeMap::from([(1, member(1))])).unwrap_err();
        assert!(error.to_string().contains("must be among the voters"), "{error}");
        recover(&path, BTreeMap::from([(2, member(2))])).unwrap();

        let server = Running::start(crate::Config { node_id: 2, ..kept(&path) }).await.unwrap();
        assert_eq!(server.store.current().retired().collect::<Vec<_>>(), [1, 3]);
        assert!(server.names().contains(&"before".to_owned()));
        server.write("after").await;
        assert_eq!(server.raft.cluster_state().members.len(), 1);
        server.raft.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn survivors_with_equal_logs_recover_to_equal_states() {
        let mut cluster = Cluster::start(3).await;
        let leader = cluster.leader().await;
        cluster.node(leader).write("before").await.unwrap();
        cluster.settle().await;
        let survivors = [1, 2].map(|id| cluster.path(id));
        // All servers are cut off before one shuts down: meanwhile the others would elect a leader and append its entry.
        let nodes = [1, 2, 3].map(|id| cluster.node(id));
        (1..=3).for_each(|id| cluster.kill(id));
        for node in nodes {
            node.raft.shutdown().await;
        }
        let members = BTreeMap::from([(1, member(1)), (2, member(2))]);
        let [one, two] = survivors.map(|path| {
            let last = recover(&path, members.clone()).unwrap().last_index;
            let records = OfflineDataDir::open(&path).unwrap().records;
            (last, replayed(&*records, last).unwrap().hash())
        });
        assert_eq!(one, two);
    }

    #[test]
    fn survivors_with_different_logs_share_no_log_id() {
        let mut used = BTreeMap::new();
        let members = BTreeMap::from([(1, member(1))]);
        let recovered = [1, 2].map(|id| recovery_term::first(120, &BTreeMap::from([(id, member(id))])));
        for term in (120..136).chain(recovered) {
            for index in 10..14 {
                let last = LogId::new(LeaderId::new(term), index);
                for id in (term..term + 4).flat_map(|current_term| log_ids(Some(last), current_term, &members)) {
                    assert!(id > last);
                    assert_eq!(*used.entry(id).or_insert(last), last);
                }
            }
        }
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
            let state = replayed(&*OfflineDataDir::open(dir.path()).unwrap().records, index.parse().unwrap()).unwrap();
            let found: String = state.hash().iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(found, hash, "{}: see core/model/src/feature.rs", release.display());
        }
    }

    #[test]
    fn an_unused_directory_is_refused_and_left_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        let error = recover(dir.path(), BTreeMap::from([(1, member(1))])).unwrap_err();
        assert!(error.to_string().contains("no weft server has used it"), "{error}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
