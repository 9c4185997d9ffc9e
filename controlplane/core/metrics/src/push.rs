//! Sends metrics to statsd and DogStatsD over UDP, and to statsite over TCP.
//!
//! ```text
//! Timer, Counter ─> Event ─> queue ─┐
//! gauges, every ten seconds ──────────┴─> lines ─> datagrams of each sink
//! ```
//!
//! Requests never wait for metrics: events that do not fit into the queue, and lines that a sink does not accept, are
//! lost.

mod line;

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpStream, UdpSocket, UnixDatagram};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::rolling_sum::INTERVAL;
use crate::{Gauge, Labels, Metrics, Telemetry};
use line::{Kind, Line};

/// The maximum number of metric events that wait to be sent.
const QUEUE: usize = 4096;
/// The interval at which the collected metrics are sent to statsd and similar systems.
const GATHER: Duration = Duration::from_millis(100);
/// The largest datagram that most networks transport without fragmentation.
const DATAGRAM_MAX: usize = 1432;
const PATIENCE: Duration = Duration::from_secs(2);

/// A system that receives metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sink {
    /// `statsd_address`: HOST:PORT.
    Statsd(String),
    /// `statsite_address`.
    Statsite(String),
    /// `dogstatsd_addr`: HOST:PORT or `unix://PATH`; and `dogstatsd_tags`, which all lines carry.
    Dog(String, Vec<String>),
}

/// One recorded event of a metric series.
pub(crate) struct Event {
    pub(crate) name: &'static str,
    pub(crate) labels: Labels,
    /// The duration of the event; `None` if the event is only counted.
    pub(crate) took: Option<Duration>,
}

pub(crate) type Events = mpsc::Sender<Event>;

/// Sends metrics to the sinks of `telemetry` until the returned future is dropped; `gauges` reads the current gauges.
/// Without sinks, it returns immediately.
pub async fn push<'a>(metrics: &Metrics, telemetry: &Telemetry, gauges: impl Fn() -> BoxFuture<'a, Vec<Gauge>>) {
    if telemetry.sinks.is_empty() {
        return;
    }

    let (sender, mut events) = mpsc::channel(QUEUE);
    metrics.send_to(sender);
    let mut outlets = Vec::new();
    for sink in &telemetry.sinks {
        outlets.push(Outlet { sink: sink.clone(), socket: None, warned: false });
    }

    let mut flush_timer = interval(GATHER);
    flush_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut gauge_timer = interval(INTERVAL);
    gauge_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut lines = Vec::new();
    loop {
        tokio::select! {
            event = events.recv(), if lines.len() < QUEUE => match event {
                Some(event) => lines.extend(of_event(telemetry, event)),
                None => return,
            },
            _ = gauge_timer.tick() => lines.extend(gauges().await.into_iter().filter_map(|gauge| {
                Line::new(telemetry, gauge.name, gauge.labels, Kind::Gauge(gauge.value))
            })),
            _ = flush_timer.tick() => {
                // Send to all sinks concurrently, so that a silent sink does not delay the others.
                join_all(outlets.iter_mut().map(|outlet| outlet.send(&lines))).await;
                lines.clear();
            }
        }
    }
}

fn of_event(telemetry: &Telemetry, event: Event) -> Option<Line> {
    let kind = event.took.map_or(Kind::Count, Kind::Time);
    Line::new(telemetry, event.name, event.labels, kind)
}

/// A system that receives metrics, such as statsd, with the socket to it if it is connected.
struct Outlet {
    sink: Sink,
    socket: Option<Socket>,
    /// Whether the current failure to send metrics to this system has been logged.
    warned: bool,
}

enum Socket {
    Datagrams(UdpSocket),
    Local(UnixDatagram),
    Stream(TcpStream),
}

impl Outlet {
    async fn send(&mut self, lines: &[Line]) {
        if lines.is_empty() {
            return;
        }
        let sent = timeout(PATIENCE, self.try_send(lines)).await;
        let fault = match sent {
            Ok(Ok(())) => {
                self.warned = false;
                return;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it does not answer".to_owned(),
        };
        self.socket = None;
        if !std::mem::replace(&mut self.warned, true) {
            tracing::warn!(sink = ?self.sink, "metrics cannot be sent: {fault}");
        }
    }

    async fn try_send(&mut self, lines: &[Line]) -> std::io::Result<()> {
        let socket = match self.socket.take() {
            Some(socket) => socket,
            None => self.sink.connect().await?,
        };
        let socket = self.socket.insert(socket);
        let texts = lines.iter().map(|line| self.sink.text(line));
        match socket {
            // UDP reports the failure of a datagram only when the next one is sent.
            Socket::Datagrams(socket) => {
                for datagram in datagrams(texts) {
                    socket.send(datagram.as_bytes()).await?;
                }
                Ok(())
            }
            Socket::Local(socket) => {
                for datagram in datagrams(texts) {
                    socket.send(datagram.as_bytes()).await?;
                }
                Ok(())
            }
            Socket::Stream(stream) => stream.write_all(texts.collect::<String>().as_bytes()).await,
        }
    }
}

impl Sink {
    async fn connect(&self) -> std::io::Result<Socket> {
        match self {
            Self::Statsite(address) => TcpStream::connect(address).await.map(Socket::Stream),
            Self::Statsd(address) | Self::Dog(address, _) => {
                if let Some(path) = address.strip_prefix("unix://") {
                    let socket = UnixDatagram::unbound()?;
                    socket.connect(path)?;
                    return Ok(Socket::Local(socket));
                }
                let to = tokio::net::lookup_host(address).await?.next();
                let to = to.ok_or_else(|| std::io::Error::other(format!("{address} has no address")))?;
                let any = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
                let socket = UdpSocket::bind(any).await?;
                socket.connect(to).await?;
                Ok(Socket::Datagrams(socket))
            }
        }
    }

    fn text(&self, line: &Line) -> String {
        match self {
            Self::Statsd(_) | Self::Statsite(_) => line.flat(),
            Self::Dog(_, tags) => line.tagged(tags),
        }
    }
}

/// Joins lines of statsd's protocol into datagrams of at most [`DATAGRAM_MAX`] bytes.
fn datagrams(lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut datagrams: Vec<String> = Vec::new();
    for line in lines {
        match datagrams.last_mut() {
            Some(last) if last.len() + line.len() <= DATAGRAM_MAX => last.push_str(&line),
            Some(_) | None => datagrams.push(line),
        }
    }
    datagrams
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn datadogs_agent_may_listen_at_a_socket_in_the_file_system() -> std::io::Result<()> {
        let path = std::env::temp_dir().join(format!("weft-dsd-{}.sock", std::process::id()));
        let agent = UnixDatagram::bind(&path)?;
        let sink = Sink::Dog(format!("unix://{}", path.display()), vec!["env:test".to_owned()]);
        let mut outlet = Outlet { sink, socket: None, warned: false };
        outlet
            .send(&Line::new(&Telemetry::default(), "raft.apply", vec![], Kind::Count).into_iter().collect::<Vec<_>>())
            .await;
        let mut heard = [0; 64];
        let length = agent.recv(&mut heard).await?;
        std::fs::remove_file(&path)?;
        assert_eq!(&heard[..length], b"consul.raft.apply:1|c|#env:test\n");
        Ok(())
    }

    #[test]
    fn lines_are_kept_whole_and_together() {
        let line = "a".repeat(700);
        let lengths: Vec<_> = datagrams((0..5).map(|_| line.clone())).iter().map(String::len).collect();
        assert_eq!(lengths, [1400, 1400, 700]);
        assert_eq!(datagrams(std::iter::empty()), Vec::<String>::new());
    }
}
