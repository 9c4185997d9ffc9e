//! Calls without end, each of which is compared with the results that the rules permit while it runs.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinHandle;
use weft_testkit::{Http1, SECOND, until};

pub(super) const REFUSED: &str = "refused";

/// The names of the backends that may answer, and [`REFUSED`] if the call may fail.
pub(super) type Results = BTreeSet<&'static str>;

#[derive(Default)]
struct Record {
    permitted: Results,
    /// All that has been permitted since the running call began.
    since_start: Results,
    calls: usize,
    wrong: Vec<String>,
}

pub(super) struct Judge {
    name: String,
    record: Arc<Mutex<Record>>,
    task: JoinHandle<()>,
}

impl Judge {
    /// Calls the upstream at `port`, every second time on a new connection.
    pub(super) fn start(name: String, port: u16, permitted: Results) -> Self {
        let record = Arc::new(Mutex::new(Record { since_start: permitted.clone(), permitted, ..Record::default() }));
        let shared = Arc::clone(&record);
        let task = tokio::spawn(async move {
            let mut kept = Http1::to(port);
            let mut pace = tokio::time::interval(Duration::from_millis(25));
            pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            for is_new in [false, true].into_iter().cycle() {
                pace.tick().await;
                shared.lock().map(|mut record| record.since_start = record.permitted.clone()).unwrap();
                let reply = if is_new { Http1::to(port).get("/").await } else { kept.get("/").await };
                let text = reply.map_or_else(|error| error, |reply| format!("{} {}", reply.status, reply.text()));
                let result = text.strip_prefix("200 ").and_then(|body| body.split(' ').next()).unwrap_or(REFUSED);
                let mut record = shared.lock().unwrap();
                record.calls += 1;
                if !record.since_start.contains(result) {
                    let wrong = format!("{text:?} instead of {:?}", record.since_start);
                    record.wrong.push(wrong);
                }
            }
        });
        Self { name, record, task }
    }

    /// Adds results, before a change.
    pub(super) fn permit(&self, results: &Results) {
        let mut record = self.record.lock().unwrap();
        record.permitted.extend(results);
        record.since_start.extend(results);
    }

    /// Permits only these results to the calls that begin from now on.
    pub(super) fn expect(&self, results: Results) {
        self.permit(&results);
        self.record.lock().unwrap().permitted = results;
    }

    /// Waits for some more calls, and requires that no call so far had a wrong result.
    pub(super) async fn check(&self) {
        let calls = || self.record.lock().unwrap().calls;
        let enough = calls() + 5;
        until("more calls have ended", 5 * SECOND, async || calls() >= enough).await;
        let wrong = self.record.lock().unwrap().wrong.clone();
        assert!(wrong.is_empty(), "{}: {} wrong results, the first {}", self.name, wrong.len(), wrong[0]);
    }
}

impl Drop for Judge {
    fn drop(&mut self) {
        self.task.abort();
    }
}
