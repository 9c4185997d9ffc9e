//! Continuous calls in the background of a test, with the result of each call.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;

use super::call::{self, Http1};
use super::until::{SECOND, until};

/// The interval between the calls that one worker task makes.
const PACE: Duration = Duration::from_millis(5);
const WORKERS: usize = 4;

/// Running callers.
pub struct BackgroundCalls {
    stop: Arc<AtomicBool>,
    /// The number of calls that have ended.
    ended: Arc<AtomicUsize>,
    workers: Vec<JoinHandle<CallResults>>,
}

/// The results of a test's background calls.
#[derive(Debug, Default)]
pub struct CallResults {
    /// The number of successful calls by service instance, which is the first word of the response.
    pub answered: BTreeMap<String, usize>,
    pub failed: Vec<String>,
}

impl CallResults {
    pub fn total(&self) -> usize {
        self.answered.values().sum::<usize>() + self.failed.len()
    }

    pub fn assert_none_failed(&self) {
        assert!(self.failed.is_empty(), "{} of {} calls failed: {:?}", self.failed.len(), self.total(), self.failed);
    }

    fn record(&mut self, result: Result<String, String>) {
        match result {
            Ok(text) => {
                let instance = text.split(' ').next().unwrap_or_default().to_owned();
                *self.answered.entry(instance).or_default() += 1;
            }
            Err(reason) => self.failed.push(reason),
        }
    }
}

impl BackgroundCalls {
    /// Starts continuous TCP calls to a sidecar's local port, each on a new connection.
    pub fn tcp(port: u16) -> Self {
        Self::start(PACE, |_| Caller::Tcp(port))
    }

    /// Starts continuous HTTP calls to a sidecar's local port. Half of the worker tasks reuse their connection, the
    /// others open one for each call.
    pub fn http(port: u16) -> Self {
        Self::http_every(PACE, port)
    }

    /// Like [`Self::http`], with this interval between the calls of each worker task.
    pub fn http_every(pace: Duration, port: u16) -> Self {
        Self::start(pace, |worker| Caller::Http { client: Http1::to(port), reuses_connection: worker % 2 == 0 })
    }

    /// Starts continuous unary gRPC calls to a sidecar's local port, each on a new connection.
    pub fn grpc(port: u16) -> Self {
        Self::start(PACE, |_| Caller::Grpc(port))
    }

    fn start(pace: Duration, caller: impl Fn(usize) -> Caller) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let ended = Arc::new(AtomicUsize::new(0));
        let work = |worker| tokio::spawn(work(caller(worker), pace, Arc::clone(&stop), Arc::clone(&ended)));
        let workers = (0..WORKERS).map(work).collect();
        Self { stop, ended, workers }
    }

    /// Like [`Self::end`], but first waits for this number of calls, of which a busy machine makes fewer in a second.
    pub async fn end_after(self, calls: usize) -> CallResults {
        until(&format!("{calls} calls have ended"), SECOND, async || self.ended.load(Ordering::SeqCst) >= calls).await;
        self.end().await
    }

    /// Stops the background calls, waits for the calls in flight, and returns all results.
    pub async fn end(self) -> CallResults {
        self.stop.store(true, Ordering::SeqCst);
        let mut sum = CallResults::default();
        for worker in self.workers {
            let results = worker.await.unwrap();
            sum.failed.extend(results.failed);
            for (instance, count) in results.answered {
                *sum.answered.entry(instance).or_default() += count;
            }
        }
        sum
    }
}

enum Caller {
    Tcp(u16),
    Grpc(u16),
    Http { client: Http1, reuses_connection: bool },
}

impl Caller {
    async fn call(&mut self) -> Result<String, String> {
        match self {
            Self::Tcp(port) => call::tcp(*port).await,
            Self::Grpc(port) => {
                let reply = call::grpc(*port, "/test.Echo/Say").await?;
                let status = reply.trailers.get("grpc-status").is_some_and(|status| status == "0");
                if status { Ok("grpc".to_owned()) } else { Err(format!("{reply:?}")) }
            }
            Self::Http { client, reuses_connection } => {
                if !*reuses_connection {
                    client.close();
                }
                let reply = client.get("/").await?;
                if reply.status == 200 { Ok(reply.text()) } else { Err(format!("{} {}", reply.status, reply.text())) }
            }
        }
    }
}

async fn work(mut caller: Caller, pace: Duration, stop: Arc<AtomicBool>, ended: Arc<AtomicUsize>) -> CallResults {
    let mut results = CallResults::default();
    let mut pace = tokio::time::interval(pace);
    while !stop.load(Ordering::SeqCst) {
        pace.tick().await;
        results.record(caller.call().await);
        ended.fetch_add(1, Ordering::SeqCst);
    }
    results
}
