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
use weft_xds::session::{Holding, Offer};
use weft_xds::set::{ResourceSet, ResourceType};
use weft_xds::source::{Freshness, Notices, Opening, ResourceSource, StreamRefused, Subscription};

use super::connection::UnusedConnections;
use super::java;

/// gRPC's longest pause between two attempts to connect, with its jitter.
const RECONNECT_MAX: Duration = Duration::from_secs(150);
/// Practically no timeout: the stream of a hanging program stays open, to show that the program still has its previous rules.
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

/// A sign that a program runs without an xDS stream, and so may not enforce the current rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum MissingStream {
    #[error("not all programs have connected again since the restart of this command")]
    NotReconnected,
    #[error("a program has connected to the xDS socket, but has sent no valid request")]
    NoRequest,
    #[error("the program that listens on {0} has not asked for its rules over xDS")]
    UnsubscribedServer(SocketAddr),
}

/// The xDS server for the programs, and what it knows about them. Cheap to clone.
#[derive(Clone)]
pub(super) struct Programs {
    /// The resources for the programs. Its index counts the offers, and is 0 before the first one.
    offer: watch::Sender<Offer>,
    ledger: Ledger,
    unused: UnusedConnections,
    faults: watch::Sender<Faults>,
    /// The number of streams of the previous process, until as many have connected or `expected_until` has passed.
    expected: Arc<AtomicUsize>,
    expected_until: Instant,
}

impl Programs {
    pub(super) fn new(previous_streams: usize) -> Self {
        Self {
            offer: watch::Sender::default(),
            ledger: Ledger::default(),
            unused: UnusedConnections::default(),
            faults: watch::Sender::default(),
            expected: Arc::new(previous_streams.into()),
            expected_until: Instant::now() + RECONNECT_MAX,
        }
    }

    /// Serves ADS on the socket forever.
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
    /// chosen the previous route would fail without it.
    pub(super) async fn offer(&self, mut set: ResourceSet) {
        for (_stream, holdings) in self.ledger.all_holdings().await {
            for holding in holdings {
                let is_cluster = matches!(holding.of, ResourceType::Cluster | ResourceType::ClusterLoadAssignment);
                if is_cluster && set.get(holding.of, &holding.name).is_none() {
                    set.extend(holding.offered);
                }
            }
        }

        self.offer.send_modify(|offer| *offer = Offer { index: offer.index + 1, set });
    }

    /// Waits until each connected program has accepted or rejected all resources so far. gRPC acknowledges routes immediately,
    /// but keeps the previous ones until it has asked for their clusters and endpoints, and has received them (gRFC A74).
    pub(super) async fn wait_for_answers(&self) {
        let index = self.offer.borrow().index;
        let whole_offer = PolicyChange { index, services: None, touches: &|_| true, builds_on: &|_| false };
        self.ledger.wait_policy_decided(whole_offer).await;

        let deadline = Instant::now() + FOLLOW_MAX;
        while self.any_stream_awaits_reference().await && Instant::now() < deadline {
            sleep(FOLLOW_PAUSE).await;
        }
    }

    async fn any_stream_awaits_reference(&self) -> bool {
        let streams = self.ledger.all_holdings().await;
        let offer = self.offer.borrow();
        streams.iter().any(|(_, holdings)| awaits_reference(holdings, &offer.set))
    }

    /// What the programs currently reject. A server that does not present the certificate counts as rejecting the secrets.
    pub(super) fn rejections(&self) -> Rejections {
        let by_stream: Vec<Rejections> = self.ledger.records(|record| {
            // Skip the streams that no longer refuse anything. Of the others, the last NACK of every type counts.
            record.refusal()?;

            let mut rejections = Rejections::new();
            for resource_type in ResourceType::all() {
                if let Some(status) = record.types.get(resource_type.kind().short)
                    && let Some(nack) = &status.last_nack
                {
                    rejections.insert((resource_type, format!("{}: {}", record.identity.agent, nack.message)));
                }
            }
            Some(rejections)
        });
        let mut rejections: Rejections = by_stream.into_iter().flatten().collect();

        if let Some(address) = self.faults().without_certificate {
            let fix = "give it xDS credentials and access to the state directory";
            let message = format!("the gRPC server at {address} does not present the current certificate: {fix}");
            rejections.insert((ResourceType::Secret, message));
        }
        rejections
    }

    /// The number of streams, including those of the previous process that may still connect.
    pub(super) fn streams(&self) -> usize {
        let have_all_reconnected = self.connected() >= self.expected.load(Ordering::Relaxed);
        if have_all_reconnected || Instant::now() >= self.expected_until {
            self.expected.store(0, Ordering::Relaxed);
        }
        self.connected().max(self.expected.load(Ordering::Relaxed))
    }

    fn connected(&self) -> usize {
        usize::try_from(self.ledger.totals().connected).unwrap_or(usize::MAX)
    }

    /// Whether one of these streams is still open.
    pub(super) fn is_any_open(&self, streams: &BTreeSet<u64>) -> bool {
        let open: Vec<u64> = self.ledger.records(|record| Some(record.stream));
        open.iter().any(|stream| streams.contains(stream))
    }

    /// The streams that have the rules of a server at one of these addresses.
    pub(super) async fn server_streams(&self, addresses: impl IntoIterator<Item = &SocketAddr>) -> BTreeSet<u64> {
        let names: BTreeSet<_> = addresses.into_iter().map(server_name).collect();
        let is_server_route =
            |holding: &Holding| holding.of == ResourceType::RouteConfiguration && names.contains(&*holding.name);

        let mut streams = BTreeSet::new();
        for (stream, holdings) in self.ledger.all_holdings().await {
            if holdings.iter().any(is_server_route) {
                streams.insert(stream);
            }
        }
        streams
    }

    /// Waits until no program is known to run without a stream.
    pub(super) async fn wait_for_all_streams(&self, summary: &Summary) {
        let mut logged = None;
        while let Some(reason) = self.missing_stream(summary).await {
            if logged != Some(reason) {
                tracing::warn!("changes do not count as enforced: {reason}");
                logged = Some(reason);
            }
            sleep(PROBE_PAUSE).await;
        }
    }

    /// Looks for a sign that a program runs without a stream.
    pub(super) async fn missing_stream(&self, summary: &Summary) -> Option<MissingStream> {
        if self.streams() > self.connected() {
            return Some(MissingStream::NotReconnected);
        }
        if self.unused.exist() {
            return Some(MissingStream::NoRequest);
        }

        for address in summary.servers.keys() {
            if self.server_streams([address]).await.is_empty() && self.may_listen(*address).await {
                return Some(MissingStream::UnsubscribedServer(*address));
            }
        }
        None
    }

    /// Whether a program may be listening in the place of the sidecar's listener at `address`.
    async fn may_listen(&self, address: SocketAddr) -> bool {
        match self.connect(address).await {
            Ok(_) => true,
            Err(error) => error.kind() == ErrorKind::TimedOut,
        }
    }

    /// Connects to the program that listens in the place of the sidecar's listener at `address`.
    pub(super) async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let refusal = match timeout(PROBE_MAX, TcpStream::connect(address)).await? {
            Ok(connection) => return Ok(connection),
            Err(refusal) => refusal,
        };

        // A connection to the unspecified address misses a server that listens only on the instance's address, so try that
        // too. It may be behind NAT, so a timeout there means nothing.
        if address.ip().is_unspecified()
            && let Some(instance) = self.instance_address(address.port())
            && let Ok(connected) = timeout(PROBE_MAX, TcpStream::connect(instance)).await
        {
            return connected;
        }
        Err(refusal)
    }

    /// The instance's own address with this port, which is part of the name of a listener.
    fn instance_address(&self, port: u16) -> Option<SocketAddr> {
        let offer = self.offer.borrow();
        let prefix = server_name("");
        let listeners = offer.set.iter(ResourceType::Listener);
        let mut addresses =
            listeners.filter_map(|listener| listener.name().strip_prefix(&prefix)?.parse::<SocketAddr>().ok());
        addresses.find(|address| address.port() == port && !address.ip().is_unspecified())
    }
}

/// Whether a stream has accepted a resource, but has not yet answered an offered resource that the accepted one refers to.
fn awaits_reference(holdings: &[Holding], offered: &ResourceSet) -> bool {
    let answered: BTreeSet<_> = holdings
        .iter()
        .filter(|holding| holding.held.is_some() || holding.is_rejected)
        .map(|holding| (holding.of, &*holding.name))
        .collect();

    let accepted = holdings.iter().filter_map(|holding| holding.acked.as_ref());
    accepted.flat_map(|resource| resource.refs()).any(|reference| {
        let is_offered = offered.get(reference.of, &reference.name).is_some();
        is_offered && !answered.contains(&(reference.of, &*reference.name))
    })
}

/// Streams need no authorization: only the owner of the directory can connect, who can read the private key anyway.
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

/// The subscription of one stream to the programs' resources.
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
