//! The time from the beginning of a route's write to its first response, while the other routes have load. One gateway
//! runs at a time. A failed call ends the benchmark.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

use super::Bench;
use super::api::{Table, url};
use crate::http::Connection;
use crate::proxy::entry::{Stream, Url};
use crate::proxy::load::{self, Load};
use crate::proxy::pair::{Pair, ProxyKind};
use crate::proxy::{Protocol, http1};
use crate::stats::Times;

/// The pause before each write.
const PAUSE: Duration = Duration::from_millis(150);
/// The pause between two requests for the new route.
const POLL: Duration = Duration::from_micros(200);

/// What the gateway gets besides the route.
#[derive(Clone, Copy, PartialEq, Eq)]
enum New {
    Route,
    /// A host, and a service that the gateway has not called before.
    Service,
}

const CASES: [(&str, New, Load); 3] = [
    ("new-route", New::Route, Load::Paced),
    ("new-route-saturated", New::Route, Load::Requests),
    ("new-route-and-service", New::Service, Load::Paced),
];

/// Adds routes to one gateway.
struct Writer<'a> {
    bench: &'a Bench<'a>,
    table: &'a Table<'a>,
    is_haproxy: bool,
    api: Connection,
    written: usize,
}

pub(super) async fn run(bench: &Bench<'_>, table: &Table<'_>) -> anyhow::Result<()> {
    let length = bench.rounds.length * 2;
    for number in (table.services.len()..).take(writes_max(length)) {
        bench.service(&format!("s{number}"), Protocol::Http2).await?;
    }
    for kind in &bench.kinds {
        let gateway = table.start(bench, kind).await?;
        let is_haproxy = matches!(kind, ProxyKind::HaProxy);
        let mut writer = Writer { bench, table, is_haproxy, api: bench.api().await?, written: 0 };
        // The first route is not measured: the server pauses after it has planned all hosts for a new gateway.
        writer.measure(&gateway, New::Route, PAUSE * 3).await?;
        // HAProxy gets a new backend only by a reload.
        for (case, new, load) in CASES.into_iter().filter(|(_, new, _)| !is_haproxy || *new == New::Route) {
            let callers = load::open(&bench.generator, (Protocol::Http1, load), &gateway).await?;
            let calls = load::measure(&bench.generator, (callers, load), &gateway, length);
            let both = tokio::try_join!(calls, writer.measure(&gateway, new, length));
            let (calls, times) = both.with_context(|| format!("{} {case}", kind.name()))?;
            println!(
                "gateway  {:7} {case}  p50 {:6.1} ms  p90 {:6.1} ms  max {:6.1} ms  {} routes  {:.0} calls/s, none failed  {:4.1} MiB",
                kind.name(),
                times.at(0.5),
                times.at(0.9),
                times.at(1.0),
                times.count(),
                calls.per_second,
                gateway.memory_mib(),
            );
        }
        drop(gateway);
        bench.deregister(table.name, kind).await?;
        for number in 0..writer.written {
            writer.api.send("DELETE", &format!("/v1/config/http-route/new-{number}"), "").await?;
        }
    }
    Ok(())
}

fn writes_max(length: Duration) -> usize {
    length.div_duration_f64(PAUSE) as usize
}

impl Writer<'_> {
    /// Adds routes until `length` has passed, and returns the time that each has taken.
    async fn measure(&mut self, gateway: &Pair, new: New, length: Duration) -> anyhow::Result<Times> {
        let until = Instant::now() + length;
        let mut times = Vec::new();
        let mut stream = gateway.entry.connect(Protocol::Http1).await?;
        for number in 0..writes_max(length) {
            if Instant::now() + PAUSE * 2 >= until {
                break;
            }
            let (host, service) = match new {
                New::Route => (self.written % self.table.hosts, 0),
                New::Service => (self.table.hosts + number, self.table.services.len() + number),
            };
            let url = url(host, self.table.routes_each + self.written);
            sleep(PAUSE).await;
            let start = Instant::now();
            let both = async { tokio::try_join!(self.write(&url, service), first_response(&mut stream, &url)) };
            let ((), answered) =
                timeout(load::TIMEOUT, both).await.context("a new route has not answered in time")??;
            times.push(answered - start);
        }
        Ok(Times::new(times))
    }

    async fn write(&mut self, url: &Url, service: usize) -> anyhow::Result<()> {
        let name = format!("new-{}", self.written);
        self.written += 1;
        if !self.is_haproxy {
            return self.api.put("/v1/config", &self.table.route_entry(&name, url, service)).await;
        }
        let [_, map, socket] = self.table.haproxy_files(self.bench);
        let (host, path) = url;
        let mut socket = UnixStream::connect(socket).await?;
        socket.write_all(format!("add map {} {host}{path} s{service}\n", map.display()).as_bytes()).await?;
        Ok(tokio::io::copy(&mut socket, &mut tokio::io::sink()).await.map(drop)?)
    }
}

/// When the service of a route has first responded. Before that, the gateway must respond with status 404.
#[allow(clippy::disallowed_methods)]
async fn first_response(stream: &mut Stream, url: &Url) -> anyhow::Result<Instant> {
    loop {
        match http1::status(stream, url).await? {
            200 => return Ok(Instant::now()),
            // The timers of tokio have a resolution of a millisecond.
            404 => tokio::task::spawn_blocking(|| std::thread::sleep(POLL)).await?,
            status => bail!("a new route has responded with status {status}"),
        }
    }
}
