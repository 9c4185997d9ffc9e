//! The access logs that go to the agent, as entries of Envoy's access log service: refused calls, and all requests while
//! the proxy is tapped. Worker threads queue the entries, and the thread of the xDS client sends them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use parking_lot::RwLock;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use weft_names::outside;
use weft_proto::envoy::access_log_entry::tls_properties::CertificateProperties;
use weft_proto::envoy::access_log_entry::tls_properties::certificate_properties::{SubjectAltName, subject_alt_name};
use weft_proto::envoy::access_log_entry::{
    AccessLogCommon, AccessLogType, HttpAccessLogEntry, HttpRequestProperties, HttpResponseProperties,
    TcpAccessLogEntry, TlsProperties,
};
use weft_proto::envoy::access_log_service::StreamAccessLogsMessage;
use weft_proto::envoy::access_log_service::access_log_service_client::AccessLogServiceClient;
use weft_proto::envoy::access_log_service::stream_access_logs_message::{
    HttpAccessLogEntries, Identifier, LogEntries, TcpAccessLogEntries,
};
use weft_proto::envoy::core::socket_address::PortSpecifier;
use weft_proto::envoy::core::{Address, Metadata, Node, RequestMethod, SocketAddress, address};
use weft_proto::google::protobuf::value::Kind;
use weft_proto::google::protobuf::{self, Timestamp, UInt32Value};
use weft_proto::message;

use super::Entry;
use crate::address::NetAddr;
use crate::control_plane::describe;
use crate::filter::RBAC;
use crate::matcher::RequestAttributes;
use crate::tls::HandshakeError;

/// The names of the logs.
pub(crate) const REFUSALS: &str = "refusals";
pub(crate) const TAP: &str = "tap";
pub(crate) const PLAIN_CALLERS: &str = "plain";
const UNKNOWN_KEYS: &str = "unknown-keys";

/// The header of this proxy's own reply that names the rule which denies the request.
pub(crate) const RULE_HEADER: &str = "x-weft-rule";

/// The name of the default policy as a rule.
pub(crate) const DEFAULT_RULE: &str = "default";

/// The number of entries of one log that may wait. Further entries are dropped.
const WAITING_MAX: usize = 4096;

/// The maximum number of entries in one message, and how long the proxy collects entries for a smaller message.
const BATCH_MAX: usize = 512;
const BATCH_PAUSE: Duration = Duration::from_millis(50);

/// The interval at which an open connection is reported.
pub(crate) const REPORT_AGAIN: Duration = Duration::from_secs(60);

const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The length in bytes to which a path is shortened.
const PATH_MAX: usize = 256;

/// The percentage of requests that are tapped.
static TAP_PERCENT: AtomicU8 = AtomicU8::new(0);
static HAS_TAPPED_CLUSTERS: AtomicBool = AtomicBool::new(false);
static TAPPED_CLUSTERS: RwLock<BTreeMap<String, u8>> = RwLock::new(BTreeMap::new());

/// The queues for the only control plane of this process.
static QUEUES: OnceLock<Queues> = OnceLock::new();

/// The entries are boxed, because a queue allocates room for several of them before it has any.
struct Queues {
    refused_requests: mpsc::Sender<Box<HttpAccessLogEntry>>,
    refused_connections: mpsc::Sender<Box<TcpAccessLogEntry>>,
    tapped: mpsc::Sender<Box<HttpAccessLogEntry>>,
    plain_callers: mpsc::Sender<Box<TcpAccessLogEntry>>,
    outside: mpsc::Sender<Box<TcpAccessLogEntry>>,
    unknown_keys: mpsc::Sender<Box<HttpAccessLogEntry>>,
}

/// The method of a request, and its path without the query.
pub(crate) struct RequestLine {
    method: RequestMethod,
    path: String,
}

impl RequestLine {
    pub(crate) fn of(request: &dyn RequestAttributes) -> Self {
        Self::new(&request.header(":method").unwrap_or_default(), request.path())
    }

    pub(crate) fn new(method: &[u8], target: &[u8]) -> Self {
        let method = str::from_utf8(method).ok().and_then(RequestMethod::from_str_name);
        let path = target.split(|byte| *byte == b'?').next().unwrap_or_default();
        let path = String::from_utf8_lossy(path.get(..PATH_MAX).unwrap_or(path)).into_owned();
        Self { method: method.unwrap_or_default(), path }
    }
}

/// The decision of the shadow rules about a request, with the prefix of their keys.
pub(crate) struct ShadowResult {
    pub(crate) prefix: Arc<str>,
    pub(crate) is_allowed: bool,
}

impl ShadowResult {
    /// The dynamic metadata that Envoy's RBAC filter sets.
    fn metadata(&self) -> Metadata {
        let result = Kind::StringValue(if self.is_allowed { "allowed" } else { "denied" }.to_owned());
        let fields =
            [(format!("{}shadow_engine_result", self.prefix), message!(protobuf::Value { kind: Some(result) }))].into();
        message!(Metadata { filter_metadata: [(RBAC.to_owned(), message!(protobuf::Struct { fields }))].into() })
    }
}

/// The percentage of the requests that are tapped: of all, and of the detected ones to some clusters.
#[derive(Default)]
pub(crate) struct Taps {
    pub(crate) percent: u8,
    pub(crate) of_clusters: BTreeMap<String, u8>,
}

pub(crate) fn set_tap(Taps { percent, of_clusters }: Taps) {
    TAP_PERCENT.store(percent, Ordering::Relaxed);
    HAS_TAPPED_CLUSTERS.store(!of_clusters.is_empty(), Ordering::Relaxed);
    *TAPPED_CLUSTERS.write() = of_clusters;
}

/// Whether the next request is tapped. `cluster` is that of a request whose protocol was detected.
pub(crate) fn is_sampled(cluster: Option<&str>) -> bool {
    let of_cluster = match cluster {
        Some(cluster) if HAS_TAPPED_CLUSTERS.load(Ordering::Relaxed) => TAPPED_CLUSTERS.read().get(cluster).copied(),
        _ => None,
    };
    let percent = TAP_PERCENT.load(Ordering::Relaxed).max(of_cluster.unwrap_or(0));
    percent > 0 && rand::random_range(0..100) < percent
}

pub(crate) fn tapped(entry: &Entry<'_>, request: &RequestLine, rule: Option<&str>, shadow: Option<&ShadowResult>) {
    let tapped = || {
        let mut tapped = of_request(entry, request, rule);
        tapped.common_properties.get_or_insert_default().metadata = shadow.map(ShadowResult::metadata);
        tapped
    };
    queue(|queues| &queues.tapped, tapped);
}

pub(crate) fn refused_request(entry: &Entry<'_>, request: &RequestLine, rule: &str) {
    queue(|queues| &queues.refused_requests, || of_request(entry, request, Some(rule)));
}

/// Reports a JWT that none of the keys verifies, so that the leader looks for new keys. It needs no details.
pub(crate) fn unknown_key() {
    queue(|queues| &queues.unknown_keys, HttpAccessLogEntry::default);
}

/// Reports a connection that intentions deny.
pub(crate) fn refused_connection(entry: &Entry<'_>) {
    queue(|queues| &queues.refused_connections, || of_connection(common(entry)));
}

/// Reports a connection without TLS now, and every minute for as long as it is polled.
pub(crate) async fn plain_caller(remote: SocketAddr, called: SocketAddr) {
    let mut kind = AccessLogType::TcpUpstreamConnected;
    loop {
        let common = || common(&Entry { remote: Some(&NetAddr::Ip(remote)), ..Entry::begun(SystemTime::now()) });
        queue(
            |queues| &queues.plain_callers,
            || {
                of_connection(message!(AccessLogCommon {
                    access_log_type: kind.into(),
                    downstream_local_address: Some(socket(&called)),
                    ..common()
                }))
            },
        );
        kind = AccessLogType::TcpPeriodic;
        sleep(REPORT_AGAIN).await;
    }
}

/// What has happened to a connection to a host outside the mesh.
#[derive(Clone, Copy)]
pub(crate) enum EgressEvent {
    Opened,
    StillOpen,
    Refused,
}

/// Reports such a connection, with the types of entries that Envoy has for the same events.
pub(crate) fn outside(called: SocketAddr, name: Option<&str>, event: EgressEvent) {
    let kind = match event {
        EgressEvent::Opened => AccessLogType::TcpUpstreamConnected,
        EgressEvent::StillOpen => AccessLogType::TcpPeriodic,
        EgressEvent::Refused => AccessLogType::TcpConnectionEnd,
    };
    let common = || {
        message!(AccessLogCommon {
            access_log_type: kind.into(),
            downstream_local_address: Some(socket(&called)),
            custom_tags: name.map(|name| (outside::HOST_TAG.to_owned(), name.to_owned())).into_iter().collect(),
        })
    };
    queue(|queues| &queues.outside, || of_connection(common()));
}

/// Reports a TLS handshake if it has failed because the client has no accepted certificate. The reasons begin as those of Envoy.
pub(crate) fn refused_handshake(remote: SocketAddr, server_name: Option<&str>, why: &HandshakeError) {
    let (reason, peer) = match why {
        HandshakeError::Unwanted(id) => ("verify cert failed: SAN matcher", Some(id.as_str())),
        HandshakeError::Revoked(id) => ("verify cert failed: revoked holder", Some(id.as_str())),
        HandshakeError::NoTls
        | HandshakeError::NoCertificate
        | HandshakeError::Certificate(_)
        | HandshakeError::Identity(_) => ("verify cert failed: no trusted certificate", None),
        HandshakeError::Probe | HandshakeError::Other(_) => return,
    };
    let tls_properties = tls(peer, server_name);
    let common = common(&Entry { remote: Some(&NetAddr::Ip(remote)), ..Entry::begun(SystemTime::now()) });
    let common =
        message!(AccessLogCommon { downstream_transport_failure_reason: reason.to_owned(), tls_properties, ..common });
    queue(|queues| &queues.refused_connections, || of_connection(common));
}

fn queue<T>(of: fn(&Queues) -> &mpsc::Sender<Box<T>>, entry: impl FnOnce() -> T) {
    if let Some(room) = QUEUES.get().and_then(|queues| of(queues).try_reserve().ok()) {
        room.send(Box::new(entry()));
    }
}

fn of_connection(common: AccessLogCommon) -> TcpAccessLogEntry {
    message!(TcpAccessLogEntry { common_properties: Some(common) })
}

fn of_request(entry: &Entry<'_>, request: &RequestLine, rule: Option<&str>) -> HttpAccessLogEntry {
    let request_method = request.method.into();
    let path = request.path.clone();
    message!(HttpAccessLogEntry {
        common_properties: Some(common(entry)),
        request: Some(message!(HttpRequestProperties { request_method, path })),
        response: Some(message!(HttpResponseProperties {
            response_code: entry.status.map(|status| message!(UInt32Value { value: status.into() })),
            response_code_details: entry.details.unwrap_or_default().to_owned(),
            response_headers: rule.map(|rule| (RULE_HEADER.to_owned(), rule.to_owned())).into_iter().collect(),
        })),
    })
}

fn common(entry: &Entry<'_>) -> AccessLogCommon {
    let started = duration(entry.started.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default());
    let address = |end: &NetAddr| if let NetAddr::Ip(ip) = end { Some(socket(ip)) } else { None };
    message!(AccessLogCommon {
        start_time: Some(message!(Timestamp { seconds: started.seconds, nanos: started.nanos })),
        duration: Some(duration(entry.duration)),
        downstream_remote_address: entry.remote.and_then(address),
        downstream_local_address: entry.local.and_then(address),
        tls_properties: tls(entry.peer.map(|peer| peer.id.as_str()), entry.server_name),
        upstream_cluster: entry.cluster.unwrap_or_default().to_owned(),
    })
}

fn duration(time: Duration) -> protobuf::Duration {
    message!(protobuf::Duration { seconds: time.as_secs().cast_signed(), nanos: time.subsec_nanos().cast_signed() })
}

fn socket(ip: &SocketAddr) -> Address {
    let port_specifier = Some(PortSpecifier::PortValue(ip.port().into()));
    let socket = message!(SocketAddress { address: ip.ip().to_string(), port_specifier });
    message!(Address { address: Some(address::Address::SocketAddress(socket)) })
}

/// The server name tells the agent which service of a terminating gateway was called.
fn tls(peer: Option<&str>, server_name: Option<&str>) -> Option<TlsProperties> {
    let tls_sni_hostname = server_name.unwrap_or_default().to_owned();
    peer.or(server_name)
        .map(|_| message!(TlsProperties { tls_sni_hostname, ..peer.map(with_peer).unwrap_or_default() }))
}

fn with_peer(id: &str) -> TlsProperties {
    let subject_alt_name = vec![message!(SubjectAltName { san: Some(subject_alt_name::San::Uri(id.to_owned())) })];
    let certificate = message!(CertificateProperties { subject_alt_name });
    message!(TlsProperties { peer_certificate_properties: Some(certificate) })
}

/// Sends the entries of this process through the current connection to the control plane.
pub(crate) struct Sender {
    pub(crate) node: Node,
    pub(crate) token: Option<AsciiMetadataValue>,
    pub(crate) connection: watch::Receiver<Option<Channel>>,
}

impl Sender {
    /// Creates the queue of each log and sends its entries. Returns immediately if the queues already exist.
    pub(crate) async fn run(self) {
        let (refused_requests, request_entries) = mpsc::channel(WAITING_MAX);
        let (refused_connections, connection_entries) = mpsc::channel(WAITING_MAX);
        let (tapped, tap_entries) = mpsc::channel(WAITING_MAX);
        let (plain_callers, plaintext_entries) = mpsc::channel(WAITING_MAX);
        let (egress, egress_entries) = mpsc::channel(WAITING_MAX);
        // One waiting report says as much as many.
        let (unknown_keys, key_entries) = mpsc::channel(1);
        let queues =
            Queues { refused_requests, refused_connections, tapped, plain_callers, outside: egress, unknown_keys };
        if QUEUES.set(queues).is_err() {
            return;
        }

        let http = |log_entry| LogEntries::HttpLogs(message!(HttpAccessLogEntries { log_entry }));
        let tcp = |log_entry| LogEntries::TcpLogs(message!(TcpAccessLogEntries { log_entry }));
        tokio::join!(
            self.send(REFUSALS, request_entries, http),
            self.send(REFUSALS, connection_entries, tcp),
            self.send(TAP, tap_entries, http),
            self.send(PLAIN_CALLERS, plaintext_entries, tcp),
            self.send(outside::LOG, egress_entries, tcp),
            self.send(UNKNOWN_KEYS, key_entries, http)
        );
    }

    /// Sends the queued entries of one log in batches, whenever the control plane is connected. A batch that fails is
    /// not retried, because the agent might count its entries twice.
    async fn send<T>(&self, log: &str, mut queue: mpsc::Receiver<Box<T>>, entries: fn(Vec<T>) -> LogEntries) {
        let mut batch = Vec::new();
        let mut connection = self.connection.clone();
        while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
            let Some(channel) = connection.wait_for(Option::is_some).await.ok().and_then(|channel| channel.clone())
            else {
                return;
            };

            let message = message!(StreamAccessLogsMessage {
                identifier: Some(message!(Identifier { node: Some(self.node.clone()), log_name: log.to_owned() })),
                log_entries: Some(entries(batch.drain(..).map(|entry| *entry).collect())),
            });
            let mut request = Request::new(tokio_stream::once(message));
            if let Some(token) = self.token.clone() {
                request.metadata_mut().insert("x-consul-token", token);
            }

            let mut client = AccessLogServiceClient::new(channel);
            if let Ok(Err(status)) = timeout(ANSWER_MAX, client.stream_access_logs(request)).await {
                tracing::debug!("the control plane has refused entries of the log {log}: {}", describe(&status));
            }

            // Let entries accumulate, unless a full batch is already waiting.
            if queue.len() < BATCH_MAX {
                sleep(BATCH_PAUSE).await;
            }
        }
    }
}
