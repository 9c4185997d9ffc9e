//! One simulated sidecar. Its ADS stream, its certificate requests and its reports share one connection and one task.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8};
use std::task::Poll;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use prost::Message;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};
use weft_base::backoff::Backoff;
use weft_proto::certificate::{IssueRequest, IssueResponse};

use super::grpc::{self, Channel, Responses};
use super::report::{self, Report};
use super::session::Session;
use super::{Event, Shared, node};
use crate::mesh::ProxyKind;
use crate::mesh::catalog::Instance;
use crate::mesh::faults::Fault;

const ADS: &str = "https://weft/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
const ISSUE: &str = "https://weft/weft.certificate.v1.CertificateService/Issue";
const EXPORT: &str = "https://weft/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";

/// The HTTP/2 flow control window in bytes.
const WINDOW: u32 = 2 << 20;

/// The bits of `Sidecar::missing`.
const RESOURCES: u8 = 1;
const CERTIFICATE: u8 = 2;

struct Sidecar {
    shared: Arc<Shared>,
    number: usize,
    instance: Instance,
    /// What the current connection has not delivered yet.
    missing: AtomicU8,
    /// A proxy that has never had a configuration has no calls to report.
    has_served: AtomicBool,
}

/// Connects to the servers in turn, with the pauses of the real proxy. Unlike that, it has no connect timeout, which
/// would measure the queue of the benchmark's own runtime.
pub(super) async fn run(shared: Arc<Shared>, number: usize, instance: Instance) {
    let mut backoff = match shared.kind {
        ProxyKind::Envoy => Backoff::new(Duration::from_millis(500), Duration::from_secs(5)).with_jitter(0.0, 1.0),
        ProxyKind::Own => Backoff::new(Duration::from_millis(100), Duration::from_secs(5)).with_jitter(0.5, 1.0),
    };
    let mut session = Session::new(shared.kind);
    let mut certificate = String::new();
    let sidecar = Sidecar {
        shared: Arc::clone(&shared),
        number,
        instance,
        missing: AtomicU8::new(0),
        has_served: AtomicBool::new(false),
    };
    for server in (0..shared.servers.len()).cycle().skip(number % shared.servers.len()) {
        let (address, kills) = &shared.servers[server];
        shared.progress[number].lock().server = server;
        let turn = shared.starts.acquire().await.ok();
        let kills_before = kills.load(Relaxed);
        let is_fault = || kills_before.is_multiple_of(2) && kills.load(Relaxed) == kills_before;
        match sidecar.dial(*address).await.map(|stream| (stream, turn)) {
            Ok(stream) => {
                let Err(error) = sidecar.serve(stream, &mut session, &mut certificate).await;
                if is_fault() {
                    shared.faults.add(Fault::Stream, &error);
                }
                if sidecar.missing.load(Relaxed) == 0 {
                    backoff.reset();
                }
            }
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused || !is_fault() => {}
            Err(error) => shared.faults.add(Fault::Stream, &error.into()),
        }
        sleep(backoff.pause()).await;
    }
}

impl Sidecar {
    async fn dial(&self, server: SocketAddr) -> std::io::Result<TcpStream> {
        let socket = TcpSocket::new_v4()?;
        socket.set_nodelay(true)?;
        socket.bind(SocketAddr::new(self.shared.sources[self.number % self.shared.sources.len()], 0))?;
        socket.connect(server).await
    }

    async fn serve(
        &self,
        (stream, turn): (TcpStream, Option<SemaphorePermit<'_>>),
        session: &mut Session,
        certificate: &mut String,
    ) -> anyhow::Result<Infallible> {
        let has_own_key = self.shared.kind == ProxyKind::Own;
        self.missing.store(if has_own_key { RESOURCES | CERTIFICATE } else { RESOURCES }, Relaxed);
        let mut handshake = Box::pin(self.shared.tls.connect(stream.peer_addr()?.ip().into(), stream));
        // The first poll sends the first message, and the turn does not wait for the server.
        let early = poll_fn(|context| Poll::Ready(handshake.as_mut().poll(context))).await;
        drop(turn);
        let stream = if let Poll::Ready(ended) = early { ended } else { handshake.await }.context("TLS handshake")?;
        let mut http2 = h2::client::Builder::new();
        http2.initial_window_size(WINDOW).initial_connection_window_size(WINDOW);
        // The buffer joins the frames of several calls into one TLS record and one system call.
        let (sender, connection) = http2.handshake(tokio::io::BufWriter::with_capacity(16 << 10, stream)).await?;
        let channel = Channel { sender, token: self.instance.secret().try_into()? };
        tokio::select! {
            biased;
            ended = self.renew(&channel, certificate), if has_own_key => ended.context("certificate"),
            ended = self.follow(&channel, session) => ended.context("ADS"),
            never = self.report(&channel) => match never {},
            closed = connection => Err(closed.map_or_else(Into::into, |()| anyhow!("the server has closed the connection"))),
        }
    }

    async fn follow(&self, channel: &Channel, session: &mut Session) -> anyhow::Result<Infallible> {
        let (response, mut requests) = channel.open(ADS).await?;
        let mut opening = session.begin(node::of(&self.shared, self.instance));
        grpc::send_with_tail(&mut requests, &opening.remove(0), self.shared.extensions.clone())?;
        requests.send_data(grpc::encode(opening)?, false)?;
        let mut responses = Responses::of(response).await?;
        loop {
            let response = responses.next().await?.context("the server has ended the stream")?;
            let received = session.receive(&response)?;
            // If the stream has ended, the next read tells why.
            let _ = requests.send_data(grpc::encode(received.requests)?, false);
            self.shared.resources.fetch_add(received.resources, Relaxed);
            self.shared.bytes.fetch_add(response.len(), Relaxed);
            if let Some(event) = received.event {
                self.note(event);
            }
            if session.is_complete() {
                self.note_delivered(RESOURCES);
            }
        }
    }

    /// Requests a certificate, and another one whenever the server ends the call.
    async fn renew(&self, channel: &Channel, current: &mut String) -> anyhow::Result<Infallible> {
        loop {
            let request = IssueRequest {
                proxy_id: self.instance.sidecar_id(),
                node_name: self.instance.node(),
                signing_request: self.shared.signing_request.clone(),
                current: current.clone(),
            };
            let mut responses = channel.call(ISSUE, request).await?;
            while let Some(response) = responses.next().await? {
                self.shared.bytes.fetch_add(response.len(), Relaxed);
                let chain = IssueResponse::decode(response)?.certificate_chain;
                if !chain.is_empty() {
                    *current = chain;
                    self.note(Event::Certificate);
                }
                self.note_delivered(CERTIFICATE);
            }
            current.clear();
        }
    }

    /// The reports of all sidecars are spread over the interval, like those of processes that started at different times.
    async fn report(&self, channel: &Channel) -> Infallible {
        let shared = &self.shared;
        let Some(metrics) = shared.metrics.get(self.instance.service) else { pending::<Infallible>().await };
        let identity = report::identity(self.instance);
        let delay = shared.report_interval.mul_f64((self.number as f64 * std::f64::consts::SQRT_2).fract());
        let mut ticks = interval_at(Instant::now() + delay, shared.report_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            if shared.is_reporting.load(Relaxed) {
                let metrics = if self.has_served.load(Relaxed) { metrics } else { &shared.idle_metrics };
                match export(channel, Report::new(&identity, metrics)).await {
                    Ok(()) => _ = shared.reports.fetch_add(1, Relaxed),
                    Err(error) => shared.faults.add(Fault::Report, &error),
                }
            }
        }
    }

    fn note_delivered(&self, part: u8) {
        if self.missing.fetch_and(!part, Relaxed) == part {
            self.has_served.store(true, Relaxed);
            self.note(Event::Ready);
        }
    }

    fn note(&self, event: Event) {
        self.shared.progress[self.number].lock().awaited.take_if(|awaited| *awaited == event);
    }
}

async fn export(channel: &Channel, report: Report) -> anyhow::Result<()> {
    let mut responses = channel.call(EXPORT, report).await?;
    while let Some(response) = responses.next().await? {
        ensure!(response.is_empty(), "the server has rejected metrics: {}", response.escape_ascii());
    }
    Ok(())
}
