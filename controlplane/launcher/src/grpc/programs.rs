//! Serves xDS to the gRPC programs of one instance, and finds out what they enforce. A program has a stream for its servers,
//! and one for each target that it dials.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::net::{TcpStream, UnixListener};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::service::Routes;
use weft_http::{Handler, Server, accept_unix};
use weft_mesh::plan::Asked;
use weft_model::ServiceName;
use weft_xds::ads::{Ads, Config};
use weft_xds::ledger::{Ledger, PolicyChange};
use weft_xds::resources::proxyless::{Summary, server_name};
use weft_xds::session::Offer;
use weft_xds::set::{ResourceSet, ResourceType};
use weft_xds::source::{Freshness, Notices, Opening, ResourceSource, StreamRefused, Subscription};

use super::connection::UnusedConnections;
use super::java;

/// gRPC's longest pause between two attempts to connect, with its jitter.
const RECONNECT_MAX: Duration = Duration::from_secs(150);
/// A program that hangs keeps its stream, because it still has its former rules.
const ANSWER_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// How long a program gets to ask for the resources that an accepted one refers to. It does not have to ask for all.
const FOLLOW_MAX: Duration = Duration::from_secs(10);
const FOLLOW_PAUSE: Duration = Duration::from_millis(10);
const PROBE_PAUSE: Duration = Duration::from_millis(250);
const PROBE_MAX: Duration = Duration::from_secs(1);

/// The resources that a program has rejected: their type, and the program's message.
pub(super) type Rejections = BTreeSet<(ResourceType, String)>;

/// The lasting faults that probes have found.
#[derive(Clone, Copy, Default)]
pub(super) struct Faults {
    /// Whether a program may run without a stream.
    pub(super) lacks_stream: bool,
    /// The address of a server that does not present the current certificate.
    pub(super) without_certificate: Option<SocketAddr>,
}

/// Cheap to clone.
#[derive(Clone)]
pub(super) struct Programs {
    /// The index counts the offers; 0: there is none yet.
    offer: watch::Sender<Offer>,
    ledger: Ledger,
    unused: UnusedConnections,
    faults: watch::Sender<Faults>,
    /// The number of streams of the former process, until as many have connected or `expected_until` has passed.
    expected: Arc<AtomicUsize>,
    expected_until: Instant,
}

impl Programs {
    pub(super) fn new(former_streams: usize) -> Self {
        Self {
            offer: watch::Sender::default(),
            ledger: Ledger::default(),
            unused: UnusedConnections::default(),
            faults: watch::Sender::default(),
            expected: Arc::new(former_streams.into()),
            expected_until: Instant::now() + RECONNECT_MAX,
        }
    }

    pub(super) async fn serve(&self, socket: UnixListener) -> Infallible {
        let config = Config {
            serves_grpc_libraries: true,
            ack_timeout: ANSWER_MAX,
            send_timeout: ANSWER_MAX,
            ..Config::default()
        };
        let ads = Routes::new(Ads::new(self.clone(), self.ledger.clone(), config)).prepare();
        let mut server = Server::new(weft_http::grpc_builder(), Duration::MAX);
        loop {
            let (connection, unused) = self.unused.accept(accept_unix(&socket).await);
            let handler = Handler::of_service(ads.clone(), move |_| unused.end());
            server.spawn(Box::new(connection), handler.with_grpc_timeout());
        }
    }

    pub(super) fn summary(&self) -> Summary {
        Summary::of(&self.offer.borrow().set).unwrap_or_default()
    }

    pub(super) fn faults(&self) -> Faults {
        *self.faults.borrow()
    }

    pub(super) fn set_faults(&self, faults: Faults) {
        self.faults.send_replace(faults);
    }

    pub(super) fn has_offer(&self) -> bool {
        self.offer.borrow().index > 0
    }

    /// Replaces the programs' resources. A removed cluster stays while a program subscribes to it, because calls that have
    /// chosen the former route would fail without it.
    pub(super) async fn offer(&self, mut set: ResourceSet) {
        let holdings = self.ledger.all_holdings().await.into_iter().flat_map(|(_, holdings)| holdings);
        for used in holdings.filter(|it| matches!(it.of, ResourceType::Cluster | ResourceType::ClusterLoadAssignment)) {
            if set.get(used.of, &used.name).is_none() {
                set.extend(used.offered);
            }
        }
        self.offer.send_modify(|offer| *offer = Offer { index: offer.index + 1, set });
    }

    /// Waits until each connected program has accepted or rejected all resources so far. gRPC acknowledges routes at once,
    /// but keeps the former ones until it has asked for their clusters and endpoints, and has received them (gRFC A74).
    pub(super) async fn answered(&self) {
        self.decided().await;
        let deadline = Instant::now() + FOLLOW_MAX;
        while self.lack_referenced().await && Instant::now() < deadline {
            sleep(FOLLOW_PAUSE).await;
        }
    }

    /// Whether a stream has accepted a resource, but not yet one that it refers to.
    async fn lack_referenced(&self) -> bool {
        let streams = self.ledger.all_holdings().await;
        let offer = self.offer.borrow();
        streams.iter().any(|(_, all)| {
            let answered = all.iter().filter(|it| it.held.is_some() || it.is_rejected);
            let answered: BTreeSet<_> = answered.map(|it| (it.of, &*it.name)).collect();
            let mut referenced = all.iter().filter_map(|it| it.acked.as_ref()).flat_map(|it| it.refs());
            referenced.any(|to| offer.set.get(to.of, &to.name).is_some() && !answered.contains(&(to.of, &*to.name)))
        })
    }

    async fn decided(&self) {
        let index = self.offer.borrow().index;
        let all = PolicyChange { index, services: None, touches: &|_| true, builds_on: &|_| false };
        self.ledger.wait_policy_decided(all).await;
    }

    pub(super) fn rejections(&self) -> Rejections {
        // All rejections of a stream count while one of them holds.
        let by_stream: Vec<Rejections> = self.ledger.records(|record| {
            let of_type = |of: ResourceType| {
                let nack = record.types.get(of.kind().short)?.last_nack.as_ref()?;
                Some((of, format!("{}: {}", record.identity.agent, nack.message)))
            };
            record.refusal().map(|_| ResourceType::all().filter_map(of_type).collect())
        });
        let of_probe = self.faults().without_certificate.map(|address| {
            let fix = "give it xDS credentials and access to the state directory";
            (
                ResourceType::Secret,
                format!("the gRPC server at {address} does not present the current certificate: {fix}"),
            )
        });
        by_stream.into_iter().flatten().chain(of_probe).collect()
    }

    /// The number of streams, including those of the former process that may still connect.
    pub(super) fn streams(&self) -> usize {
        if self.connected() >= self.expected.load(Ordering::Relaxed) || Instant::now() >= self.expected_until {
            self.expected.store(0, Ordering::Relaxed);
        }
        self.connected().max(self.expected.load(Ordering::Relaxed))
    }

    fn connected(&self) -> usize {
        usize::try_from(self.ledger.totals().connected).unwrap_or(usize::MAX)
    }

    /// Whether one of these streams is still open.
    pub(super) fn has_any(&self, streams: &BTreeSet<u64>) -> bool {
        let open: Vec<u64> = self.ledger.records(|record| Some(record.stream));
        open.iter().any(|stream| streams.contains(stream))
    }

    /// The streams that have the rules of a server at one of these addresses.
    pub(super) async fn servers(&self, addresses: impl IntoIterator<Item = &SocketAddr>) -> BTreeSet<u64> {
        let names: BTreeSet<_> = addresses.into_iter().map(server_name).collect();
        let mut streams = self.ledger.all_holdings().await;
        streams.retain(|(_, all)| {
            all.iter().any(|it| it.of == ResourceType::RouteConfiguration && names.contains(&*it.name))
        });
        streams.into_iter().map(|(stream, _)| stream).collect()
    }

    /// Waits until no program is known to run without a stream.
    pub(super) async fn all_connected(&self, summary: &Summary) {
        let mut logged = String::new();
        while let Some(reason) = self.missing(summary).await {
            if reason != logged {
                tracing::warn!("changes do not count as enforced: {reason}");
                logged = reason;
            }
            sleep(PROBE_PAUSE).await;
        }
    }

    /// Why a program may run without a stream.
    pub(super) async fn missing(&self, summary: &Summary) -> Option<String> {
        if self.streams() > self.connected() {
            return Some("not all programs have connected again since the restart of this command".to_owned());
        }
        if self.unused.exist() {
            return Some("a program has connected to the xDS socket, but has sent no valid request".to_owned());
        }
        for address in summary.servers.keys() {
            if self.servers([address]).await.is_empty() && self.may_listen(*address).await {
                return Some(format!("the program that listens on {address} has not asked for its rules over xDS"));
            }
        }
        None
    }

    /// Whether a program may be listening in the place of the sidecar's listener at `address`.
    async fn may_listen(&self, address: SocketAddr) -> bool {
        self.connect(address).await.err().is_none_or(|error| error.kind() == ErrorKind::TimedOut)
    }

    /// Connects to the program that listens in the place of the sidecar's listener at `address`.
    pub(super) async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let probe = |to: SocketAddr| timeout(PROBE_MAX, TcpStream::connect(to));
        let refusal = match probe(address).await? {
            Ok(connection) => return Ok(connection),
            Err(refusal) => refusal,
        };
        // A connection to the unspecified address misses a server that listens only on the address of the instance. That
        // one may be behind NAT, so a timeout says nothing.
        let own = self.instance_address(address.port()).filter(|_| address.ip().is_unspecified());
        let Some(own) = own else { return Err(refusal) };
        probe(own).await.unwrap_or(Err(refusal))
    }

    fn instance_address(&self, port: u16) -> Option<SocketAddr> {
        let offer = self.offer.borrow();
        let prefix = server_name("");
        let listeners = offer.set.iter(ResourceType::Listener);
        let mut addresses = listeners.filter_map(|it| it.name().strip_prefix(&prefix)?.parse::<SocketAddr>().ok());
        addresses.find(|address| address.port() == port && !address.ip().is_unspecified())
    }
}

/// Only the owner of the directory can connect, who can also read the private key.
impl ResourceSource for Programs {
    type Subscription = Offers;

    async fn open(&self, opening: Opening) -> Result<Offers, StreamRefused> {
        let mut offers = self.offer.subscribe();
        if self.has_offer() {
            offers.mark_changed();
        }
        Ok(Offers { offers, is_for_java: java::is_library_of(&opening.node) })
    }
}

pub(super) struct Offers {
    offers: watch::Receiver<Offer>,
    is_for_java: bool,
}

impl Subscription for Offers {
    async fn changed(&mut self) -> Result<Offer, StreamRefused> {
        self.offers.changed().await.map_err(|_| StreamRefused::Unavailable("the command is ending".to_owned()))?;
        let mut offer = self.offers.borrow_and_update().clone();
        if self.is_for_java {
            java::adapt(&mut offer.set);
        }
        Ok(offer)
    }

    fn ask(&mut self, _: Asked, _: bool) {
        self.offers.mark_changed();
    }

    fn node_name(&self) -> String {
        String::new()
    }

    fn sidecar_of(&self) -> Option<&ServiceName> {
        None
    }

    fn freshness(&self) -> Option<Freshness> {
        None
    }

    fn notices(&self) -> Option<Notices> {
        None
    }
}
