//! Writes to the Raft log that wait together share one sync.

use openraft::storage::IOFlushed;
use openraft::type_config::TypeConfigExt;

use super::super::recover::Recovered;
use super::super::*;
use crate::testing::entry;
use tokio::sync::mpsc;

#[tokio::test]
async fn queued_appends_share_one_sync() {
    let dir = tempfile::tempdir().unwrap();
    let records = super::disk(dir.path()).unwrap().records().unwrap();
    let (jobs, queue) = mpsc::channel(200);
    let mut waits = Vec::new();
    for index in 0..200 {
        let (done, wait) = Types::oneshot();
        waits.push(wait);
        jobs.send(Job::Append { committed: None, entries: vec![entry(1, index)], done: IOFlushed::signal(done) })
            .await
            .unwrap();
    }
    let cache = Arc::new(Mutex::new(LogCache::new(Recovered::default())));
    let progress = Arc::new(Progress::default());
    let writer = Writer {
        records,
        jobs: queue,
        cache: Arc::clone(&cache),
        progress: Arc::clone(&progress),
        durable: true,
        delayed: DelayedWrites::default(),
    };
    let thread = std::thread::spawn(move || futures::executor::block_on(writer.run()));
    for wait in waits {
        wait.await.unwrap().unwrap();
    }
    assert_eq!(progress.syncs(), 1);
    assert_eq!(cache.lock().last_durable().unwrap().index, 199);
    drop(jobs);
    thread.join().unwrap();
}
