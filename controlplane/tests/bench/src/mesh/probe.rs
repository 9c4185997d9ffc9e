//! Writes a key at short intervals, to each server in turn, and keeps the time of the slowest write.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::faults::{Fault, Faults};
use super::servers;
use crate::http::Connection;

const PAUSE: Duration = Duration::from_millis(40);

/// The writes end when this value is dropped.
pub(super) struct Probe {
    times: Arc<Mutex<Times>>,
    _task: JoinSet<()>,
}

#[derive(Default)]
struct Times {
    slowest: Duration,
    waiting_since: Option<Instant>,
}

impl Probe {
    pub(super) fn start(addresses: Vec<SocketAddr>, faults: Faults) -> Self {
        let times = Arc::default();
        let mut task = JoinSet::new();
        task.spawn(run(addresses, Arc::clone(&times), faults));
        Self { times, _task: task }
    }

    /// A write that has no answer yet counts too.
    pub(super) fn slowest(&self) -> Duration {
        self.times.lock().slowest()
    }
}

impl Times {
    fn slowest(&self) -> Duration {
        self.slowest.max(self.waiting_since.map_or(Duration::ZERO, |start| start.elapsed()))
    }
}

async fn run(addresses: Vec<SocketAddr>, times: Arc<Mutex<Times>>, faults: Faults) {
    let mut connections: Vec<_> = addresses.iter().map(|_| None).collect();
    for (serial, place) in (0..addresses.len()).cycle().enumerate() {
        times.lock().waiting_since = Some(Instant::now());
        let written = write(connections[place].take(), addresses[place], serial).await;
        connections[place] = written.inspect_err(|error| faults.add(Fault::Write, error)).ok();
        let slowest = times.lock().slowest();
        *times.lock() = Times { slowest, waiting_since: None };
        tokio::time::sleep(PAUSE).await;
    }
}

async fn write(open: Option<Connection>, address: SocketAddr, serial: usize) -> anyhow::Result<Connection> {
    let mut connection = match open {
        Some(connection) => connection,
        None => servers::connect(address).await?,
    };
    connection.put("/v1/kv/probe", &serial.into()).await?;
    Ok(connection)
}
