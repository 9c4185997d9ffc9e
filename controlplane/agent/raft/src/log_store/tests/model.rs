//! Runs the log on RocksDB beside a model, with random operations. The table files are tiny, so that most entries lie at
//! the border of one.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;

use super::disk;
use crate::data_dir::DataDir;
use crate::disk::{Disk, Files, Records, Volume};
use crate::error::StartError;
use crate::log_store::db::{Access, Db};
use crate::log_store::{Durability, LogStore, codec};
use crate::request::Request;
use crate::storage::RealDisk;
use crate::testing::log_id;
use crate::types::{Entry, LogId, Payload, Vote};

const STEPS: usize = 150;

/// The size of the largest write: a transaction at the highest value of `limits.txn_max_req_len`.
const LARGEST: usize = 32 << 20;

/// What the log must contain.
#[derive(Default)]
struct Model {
    entries: BTreeMap<u64, (LogId, Bytes)>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    term: u64,
}

impl Model {
    fn last(&self) -> Option<LogId> {
        self.entries.values().next_back().map(|(log_id, _)| *log_id).or(self.purged)
    }

    fn next_index(&self) -> u64 {
        self.last().map_or(0, |last| last.index + 1)
    }

    /// One of the entries, more likely one of the first `near`, or with a negative `near` one of the last.
    fn pick(&self, rng: &mut StdRng, near: isize) -> Option<LogId> {
        let count = self.entries.len();
        let reach = if rng.random_bool(0.85) { near.unsigned_abs().min(count) } else { count };
        let at = rng.random_range(0..reach.max(1));
        let mut ids = self.entries.values().map(|(log_id, _)| *log_id);
        if near < 0 { ids.nth_back(at) } else { ids.nth(at) }
    }
}

/// A data directory whose database has tiny table files.
struct TinyTables(RealDisk, Arc<Db>);

impl Disk for TinyTables {
    fn records(&self) -> Result<Arc<dyn Records>, StartError> {
        Ok(self.1.clone())
    }

    fn metadata(&self) -> Arc<dyn Files> {
        self.0.metadata()
    }

    fn snapshots(&self) -> Arc<dyn Files> {
        self.0.snapshots()
    }

    fn volume(&self) -> Arc<dyn Volume> {
        self.0.volume()
    }

    fn is_durable(&self) -> bool {
        true
    }

    fn released(&self) -> CancellationToken {
        self.0.released()
    }
}

fn open(dir: &Path) -> (LogStore, Arc<Db>) {
    let dir = Arc::new(DataDir::open(dir, 1).unwrap());
    let db = Arc::new(Db::open(Arc::clone(&dir), Durability::Synced, Access::Write).unwrap());
    db.use_tiny_tables();
    let disk = TinyTables(RealDisk::new(dir, Durability::Synced), Arc::clone(&db));
    (LogStore::open(&disk, Arc::default()).unwrap(), db)
}

fn content(entry: &Entry) -> (LogId, Bytes) {
    let Payload::Normal(request) = &entry.payload else { panic!("expected a command") };
    (entry.log_id, Bytes::copy_from_slice(request.encoded()))
}

/// Compares the model with the records themselves, because the cache of the log would hide their loss.
fn compare(db: &Db, model: &Model, what: &str) {
    let mut stored = BTreeMap::new();
    db.entries(0, u64::MAX, &mut |index, value| {
        stored.insert(index, content(&codec::decode_entry(index, value)?));
        Ok(())
    })
    .unwrap();
    assert_eq!(Vec::from_iter(stored.keys()), Vec::from_iter(model.entries.keys()), "{what}");
    assert!(stored == model.entries, "{what}: an entry has changed");
}

async fn compare_reads(log: &mut LogStore, model: &Model, rng: &mut StdRng, what: &str) {
    assert_eq!(log.ends(), (model.last(), model.purged), "{what}");
    assert_eq!(log.read_vote().await.unwrap(), model.vote, "{what}");
    let end = rng.random_range(0..model.next_index() + 3);
    let range = rng.random_range(0..=end)..end;
    let expected = Vec::from_iter(model.entries.range(range.clone()).map(|(_, entry)| entry.clone()));
    let read = log.try_get_log_entries(range.clone()).await.unwrap();
    assert!(read.iter().map(content).eq(expected.iter().cloned()), "{what}: {range:?}");
    let limited = Vec::from_iter(log.limited_get_log_entries(range.start, end).await.unwrap().iter().map(content));
    assert!(expected.starts_with(&limited) && limited.is_empty() == expected.is_empty(), "{what}: {range:?}");
}

/// Runs random operations. The size of a value is from one byte to `size_max`, with each power of two equally likely.
async fn run(seed: u64, steps: usize, size_max: usize) {
    let dir = tempfile::tempdir().unwrap();
    let mut rng = StdRng::seed_from_u64(seed);
    let mut model = Model::default();
    // Random bytes, which RocksDB cannot compress. Beyond the window of LZ4 they may repeat.
    let mut noise = vec![0; 128 << 10];
    rng.fill_bytes(&mut noise);
    let noise = Bytes::from(noise.repeat(size_max / noise.len() + 2));
    let (mut log, mut db) = open(dir.path());
    for step in 0..steps {
        let operation = if step == 0 { 0 } else { rng.random_range(0..100) };
        match operation {
            0..35 => {
                let entries = Vec::from_iter((model.next_index()..).take(rng.random_range(1..8)).map(|index| {
                    let most = size_max >> rng.random_range(0..=size_max.ilog2());
                    let size = if index == 0 { size_max } else { rng.random_range(most.div_ceil(2)..=most) };
                    let start = rng.random_range(0..128 << 10);
                    let request = Request::from_encoded(noise.slice(start..start + size));
                    Entry { log_id: log_id(model.term, index), payload: Payload::Normal(request) }
                }));
                model.entries.extend(entries.iter().map(|entry| (entry.log_id.index, content(entry))));
                log.blocking_append(entries).await.unwrap();
            }
            35..43 => {
                let after = if rng.random_bool(0.1) { model.purged } else { model.pick(&mut rng, -4).or(model.purged) };
                model.entries.retain(|index, _| Some(*index) <= after.map(|after| after.index));
                model.term += 1;
                model.vote = Some(Vote::new_committed(model.term, 2));
                log.save_vote(&Vote::new_committed(model.term, 2)).await.unwrap();
                log.truncate_after(after).await.unwrap();
            }
            43..68 => {
                // A raft snapshot from a leader purges beyond the end of the log.
                let beyond = log_id(model.term, model.next_index() + rng.random_range(0..3));
                let upto = model.pick(&mut rng, 2).filter(|_| operation > 43).unwrap_or(beyond);
                model.entries.retain(|index, _| *index > upto.index);
                model.purged = Some(upto);
                log.purge(upto).await.unwrap();
            }
            68..82 => db.flush_tables(),
            82..88 => log.compact().await.unwrap(),
            88..92 => log.save_watermark().await.unwrap(),
            _ => {
                drop(db);
                // Without `close`, the log ends as in a crash of the process.
                if operation < 96 {
                    log.close().await.unwrap()
                } else {
                    drop(log)
                }
                (log, db) = open(dir.path());
            }
        }
        let what = format!("WEFT_SEED={seed}, step {step}, operation {operation}");
        compare(&db, &model, &what);
        compare_reads(&mut log, &model, &mut rng, &what).await;
    }
}

fn seeds(count: u64) -> Vec<u64> {
    std::env::var("WEFT_SEED").map_or_else(|_| Vec::from_iter(0..count), |seed| vec![seed.parse().unwrap()])
}

#[tokio::test]
async fn the_log_equals_its_model() {
    for seed in seeds(6) {
        run(seed, STEPS, 512 << 10).await;
    }
}

#[tokio::test]
async fn the_log_equals_its_model_with_the_largest_values() {
    for seed in seeds(1) {
        run(seed, 20, LARGEST).await;
    }
}

#[tokio::test]
#[ignore = "takes minutes: make soak"]
async fn the_log_equals_its_model_with_many_seeds() {
    for seed in seeds(100) {
        run(seed, STEPS, if seed % 20 == 0 { LARGEST } else { 512 << 10 }).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_beside_a_purge_has_no_gap_and_no_error() {
    const COUNT: u64 = 150;
    let dir = tempfile::tempdir().unwrap();
    super::written(dir.path(), 0..COUNT).await;
    let mut log = LogStore::open(&disk(dir.path()).unwrap(), Arc::default()).unwrap();
    let mut reader = log.clone();
    let reading = tokio::spawn(async move {
        loop {
            let read = super::indexes(&mut reader, ..).await;
            assert_eq!(read, Vec::from_iter(COUNT - read.len() as u64..COUNT));
            if read.is_empty() {
                return;
            }
        }
    });
    for index in 0..COUNT {
        log.purge(log_id(1, index)).await.unwrap();
    }
    reading.await.unwrap();
}
