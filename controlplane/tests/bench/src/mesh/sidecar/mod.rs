//! Simulated sidecars. They run on a runtime of their own, so that their work does not delay the timed requests.

mod grpc;
mod node;
mod report;
mod session;
mod task;
mod wire;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use tokio::runtime::{self, Runtime};
use tokio::sync::Semaphore;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::Resumption;

use super::catalog::Catalog;
use super::faults::Faults;
use super::servers::Servers;
use super::{Options, ProxyKind, Reports};

/// The sidecars that begin a connection in one round of the runtime. With all of them in its queue, the first ones would
/// answer the server after the time limit of its handshakes, which separate processes do not.
const STARTS_MAX: usize = 64;

/// What a step waits for at each sidecar.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    /// A new connection has delivered all resources and the certificate.
    Ready,
    Cluster,
    Certificate,
}

/// All simulated sidecars. They end when this value is dropped.
pub(super) struct Sidecars {
    shared: Arc<Shared>,
    runtime: Option<Runtime>,
    is_connected: bool,
}

/// What the tasks of all sidecars read and count.
struct Shared {
    catalog: Catalog,
    kind: ProxyKind,
    /// The xDS address of each server, and how often a kill of it has begun or ended: odd while the process ends.
    servers: Vec<(SocketAddr, AtomicUsize)>,
    /// Several source addresses, because the search for a free port slows down when half of an address's are in use.
    sources: Vec<IpAddr>,
    starts: Semaphore,
    tls: TlsConnector,
    extensions: Bytes,
    /// All own proxies share one key. That saves the servers no work.
    signing_request: String,
    /// The encoded metrics that the sidecars of each service report; empty if reports are off.
    metrics: Vec<Vec<u8>>,
    idle_metrics: Vec<u8>,
    /// The virtual address of each service, if the sidecars ask for their destinations.
    destinations: Option<Vec<String>>,
    report_interval: Duration,
    is_reporting: AtomicBool,
    progress: Vec<Mutex<Progress>>,
    resources: AtomicUsize,
    bytes: AtomicUsize,
    reports: AtomicUsize,
    faults: Faults,
}

#[derive(Default)]
struct Progress {
    server: usize,
    awaited: Option<Event>,
}

impl Sidecars {
    pub(super) async fn prepare(
        servers: &Servers,
        options: &Options,
        catalog: Catalog,
        count: usize,
        faults: Faults,
    ) -> anyhow::Result<Self> {
        let mut tls = match options.proxy {
            ProxyKind::Envoy => weft_testkit::envoy_client(),
            ProxyKind::Own => weft_testkit::any_server(None),
        };
        tls.alpn_protocols = vec![b"h2".into()];
        // Separate processes cannot resume each other's sessions.
        tls.resumption = Resumption::disabled();
        let mut request = CertificateParams::default();
        request.distinguished_name = DistinguishedName::new();
        let trust_domain = servers.trust_domain().await?;
        let services = 0..count.div_ceil(catalog.instances);
        let report_interval = match options.report_interval {
            Some(seconds) => Duration::from_secs(seconds),
            None => servers.report_interval().await?,
        };
        let metrics = services.filter_map(|service| match options.reports {
            Reports::Busy => {
                Some(report::metrics(options.proxy, &catalog.upstreams(service), &trust_domain, report_interval))
            }
            Reports::Idle => Some(report::metrics(options.proxy, &[], &trust_domain, report_interval)),
            Reports::Off => None,
        });
        let asks = catalog.is_transparent && count > 0;
        let shared = Shared {
            destinations: if asks { Some(servers.virtual_addresses(catalog.services).await?) } else { None },
            catalog,
            kind: options.proxy,
            extensions: node::extensions(options.proxy),
            servers: servers.xds_addresses().into_iter().map(|address| (address, AtomicUsize::new(0))).collect(),
            sources: (10..250).map(|host| servers.cluster.subnet.address(host).parse()).collect::<Result<_, _>>()?,
            starts: Semaphore::new(STARTS_MAX),
            tls: Arc::new(tls).into(),
            signing_request: request
                .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)?
                .pem()?,
            metrics: metrics.collect(),
            idle_metrics: report::metrics(options.proxy, &[], &trust_domain, report_interval),
            report_interval,
            is_reporting: AtomicBool::new(false),
            progress: (0..count).map(|_| Mutex::default()).collect(),
            resources: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            reports: AtomicUsize::new(0),
            faults,
        };
        let threads = std::thread::available_parallelism()?.get().div_ceil(2);
        let runtime = runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build()?;
        Ok(Self { shared: Arc::new(shared), runtime: Some(runtime), is_connected: false })
    }

    /// Starts all sidecars, and expects each to become ready.
    pub(super) fn connect(&mut self) {
        self.is_connected = true;
        self.expect(Event::Ready);
        let Some(runtime) = &self.runtime else { return };
        for (number, instance) in self.shared.catalog.all().take(self.count()).enumerate() {
            runtime.spawn(task::run(Arc::clone(&self.shared), number, instance));
        }
    }

    pub(super) fn count(&self) -> usize {
        self.running().len()
    }

    pub(super) fn expect(&self, event: Event) {
        for progress in self.running() {
            progress.lock().awaited = Some(event);
        }
    }

    /// Runs `kill`, and expects the sidecars of that server to become ready again. Their current streams do not count as
    /// lost. Neither do the connections that the kernel still accepts while it closes the sockets of the process.
    pub(super) fn expect_kill<T>(&self, server: usize, kill: impl FnOnce() -> T) -> T {
        let kills = &self.shared.servers[server].1;
        kills.fetch_add(1, Relaxed);
        for mut progress in self.running().iter().map(Mutex::lock) {
            progress.awaited = (progress.server == server).then_some(Event::Ready);
        }
        let killed = kill();
        kills.fetch_add(1, Relaxed);
        killed
    }

    /// Waits until each sidecar has seen what is expected.
    pub(super) async fn wait(&self) {
        for progress in self.running() {
            while progress.lock().awaited.is_some() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }

    pub(super) fn waiting(&self) -> usize {
        self.running().iter().filter(|progress| progress.lock().awaited.is_some()).count()
    }

    pub(super) fn report_interval(&self) -> Duration {
        self.shared.report_interval
    }

    pub(super) fn set_reporting(&self, is_reporting: bool) {
        self.shared.is_reporting.store(is_reporting, Relaxed);
    }

    /// The numbers of xDS resources and of bytes received so far.
    pub(super) fn received(&self) -> (usize, usize) {
        (self.shared.resources.load(Relaxed), self.shared.bytes.load(Relaxed))
    }

    /// The number of accepted reports since this function last ran.
    pub(super) fn take_reports(&self) -> usize {
        self.shared.reports.swap(0, Relaxed)
    }

    fn running(&self) -> &[Mutex<Progress>] {
        if self.is_connected { &self.shared.progress } else { &[] }
    }
}

impl Drop for Sidecars {
    fn drop(&mut self) {
        // Dropping a runtime blocks, which is not allowed inside another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
