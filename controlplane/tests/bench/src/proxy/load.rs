//! Closed-loop load: each response is followed by the next request.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Context;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::entry::Entry;
use super::pair::Pair;
use super::{Protocol, http1, http2};
use crate::stats::{self, Times};

/// The size of a response body in bytes.
pub(super) const ANSWER: usize = 1024;
pub(super) const BULK_ANSWER: usize = 1 << 20;

/// Requests in flight.
const REQUESTS: usize = 64;
const BULK_REQUESTS: usize = 4;

/// What the clients ask for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Load {
    /// Small responses, on connections that stay open.
    Requests,
    /// A new connection for each small response.
    Connections,
    Bulk,
    /// Like `Requests`, but at most [`PACED_RATE`] per second. Only for HTTP/1.1.
    Paced,
}

const PACED_RATE: u64 = 2000;
const PACED_REQUESTS: usize = 8;
/// The time between two paced requests on one connection.
pub(super) const PACE: Duration = Duration::from_micros(1_000_000 * PACED_REQUESTS as u64 / PACED_RATE);

/// The number of requests in flight per HTTP/2 connection.
pub(super) const STREAMS: usize = 8;

/// The timeout for the response to a call through the sidecars.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// The results of one run, or the medians of several runs.
pub(super) struct ProxyResults {
    pub(super) per_second: f64,
    /// In milliseconds.
    pub(super) p50: f64,
    pub(super) p99: f64,
    /// CPU time of both proxies per request, in microseconds.
    pub(super) cpu_each: f64,
}

impl ProxyResults {
    pub(super) fn medians(runs: &[Self]) -> Self {
        let median = |of: fn(&Self) -> f64| stats::median(runs.iter().map(of));
        Self {
            per_second: median(|run| run.per_second),
            p50: median(|run| run.p50),
            p99: median(|run| run.p99),
            cpu_each: median(|run| run.cpu_each),
        }
    }
}

/// Makes one HTTP/1.1 call on a new connection.
pub(crate) async fn call_once(entry: SocketAddr) -> anyhow::Result<()> {
    Caller::open(Protocol::Http1, Entry::plain(entry)).await.map(drop)
}

/// A client connection.
pub(super) enum Caller {
    Http1(http1::Caller),
    Http2(http2::Caller),
}

impl Caller {
    /// Connects to the caller's sidecar and makes a first call.
    pub(super) async fn open(protocol: Protocol, entry: Entry) -> anyhow::Result<Self> {
        let stream = timeout(TIMEOUT, entry.connect(protocol)).await??;
        let mut caller = match protocol {
            Protocol::Http1 | Protocol::Tcp => Self::Http1(http1::Caller::new(stream, entry)),
            Protocol::Http2 => Self::Http2(http2::Caller::new(stream, &entry)),
        };
        caller.call(Load::Requests, Duration::ZERO).await?;
        Ok(caller)
    }

    /// Makes calls until `length` has passed, at least one, and returns the duration of each.
    async fn call(&mut self, load: Load, length: Duration) -> anyhow::Result<Vec<Duration>> {
        let until = Instant::now() + length;
        let calls = async {
            match self {
                Self::Http1(caller) => caller.call(load, until).await,
                Self::Http2(caller) => caller.call(until).await,
            }
        };
        timeout(length + TIMEOUT, calls).await.context("a call got no response in time")?
    }
}

/// Runs the load on one pair of sidecars until `length` has passed. The time to open the connections is not measured.
pub(super) async fn run(
    generator: &Handle,
    (protocol, load): (Protocol, Load),
    pair: &Pair,
    length: Duration,
) -> anyhow::Result<ProxyResults> {
    measure(generator, (open(generator, (protocol, load), pair).await?, load), pair, length).await
}

/// Opens the connections for a load. Each begins with another one of the entry's URLs.
pub(super) async fn open(
    generator: &Handle,
    (protocol, load): (Protocol, Load),
    pair: &Pair,
) -> anyhow::Result<Vec<Caller>> {
    let connections = match protocol {
        _ if load == Load::Bulk => BULK_REQUESTS,
        _ if load == Load::Paced => PACED_REQUESTS,
        Protocol::Http1 | Protocol::Tcp => REQUESTS,
        Protocol::Http2 => REQUESTS / STREAMS,
    };
    let mut callers = Vec::new();
    for number in 0..connections {
        let (first, rest) = pair.entry.urls.split_at(pair.entry.urls.len() * number / connections);
        let entry = Entry { urls: [rest, first].concat().into(), ..pair.entry.clone() };
        callers.push(generator.spawn(Caller::open(protocol, entry)).await??);
    }
    Ok(callers)
}

pub(super) async fn measure(
    generator: &Handle,
    (callers, load): (Vec<Caller>, Load),
    pair: &Pair,
    length: Duration,
) -> anyhow::Result<ProxyResults> {
    let busy = pair.cpu();
    let start = Instant::now();
    let calls: Vec<_> =
        callers.into_iter().map(|mut caller| generator.spawn(async move { caller.call(load, length).await })).collect();
    let mut times = Vec::new();
    for call in calls {
        times.extend(call.await??);
    }
    let count = times.len().max(1) as f64;
    let took = start.elapsed();
    let busy = pair.cpu() - busy;
    let times = Times::new(times);
    Ok(ProxyResults {
        per_second: count / took.as_secs_f64(),
        p50: times.at(0.5),
        p99: times.at(0.99),
        cpu_each: busy.as_secs_f64() * 1e6 / count,
    })
}
