//! The statistics of a cluster: connections and requests to its endpoints.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};

use weft_names::detection::{CLOSED, Detected, UNANSWERED};
use weft_resilience::RetryBudget;
use weft_resilience::report::SickInstance;
use weft_resilience::wire::{ABANDONED_STAT, SHED_STAT, UNDELIVERED_STAT};

use super::count::{Active, Responses, add, read};
use super::metrics::{Scope, Value};
use super::otlp::Totals;
use crate::address::NetAddr;
use crate::clock;
use crate::config::{Endpoint, Limits};

/// The counters of one cluster.
#[derive(Debug, Default)]
pub(crate) struct ClusterStats {
    connections: AtomicU64,
    failures: AtomicU64,
    forwarded: AtomicU64,
    /// The bits of the protocols that were detected since the last report, and of those in the last report.
    detected: AtomicU8,
    reported: AtomicU8,
    active_connections: AtomicU64,
    received: AtomicU64,
    sent: AtomicU64,
    requests: AtomicU64,
    active_requests: AtomicU64,
    active_streams: AtomicU64,
    active_retries: AtomicU64,
    waiting: AtomicU64,
    responses: Responses,
    refusals: [AtomicU64; REFUSALS.len()],
    events: [AtomicU64; EVENTS.len()],
    /// The number of endpoints in the cluster, and of those that the control plane regards as healthy.
    members: AtomicU64,
    healthy: AtomicU64,
    /// The number of ejections by outlier detection so far, and the ejected endpoints with the end of their ejection.
    ejections: AtomicU64,
    ejected: Mutex<BTreeMap<NetAddr, Instant>>,
    health: parking_lot::Mutex<Option<Weak<dyn HealthReport>>>,
    retry_budget: parking_lot::Mutex<RetryBudget>,
    /// The requests of callers without a proxy, once the application has had such a caller.
    pub(super) plain: OnceLock<Arc<Self>>,
}

/// What the statistics and the reports say about the health of a cluster's endpoints.
pub(crate) trait HealthReport: Send + Sync {
    fn sick_instances(&self, cluster: &str) -> Vec<SickInstance>;
    /// The endpoints that are ejected now.
    fn ejected(&self) -> Vec<NetAddr>;
    /// The number of ejections so far.
    fn ejections(&self) -> u64;
}

/// Less frequent events of the connections and requests to a cluster's endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpstreamEvent {
    /// The attempt to connect to an endpoint timed out.
    ConnectTimeout,
    /// No endpoint of the cluster was healthy.
    NoneHealthy,
    /// A circuit breaker rejected a request.
    Overflow,
    /// The response of an endpoint timed out.
    Timeout,
    Retry,
    /// A retried request succeeded.
    RetrySuccess,
    /// A circuit breaker allowed no more retries.
    RetryOverflow,
    /// The endpoint closed the connection or reset the stream.
    Reset,
    /// The endpoint has sent an invalid response.
    ProtocolError,
    /// A gRPC call has ended with another status than OK.
    GrpcFailure,
    TlsHandshake,
    /// The TLS handshake with an endpoint failed for another reason than the endpoint's identity.
    TlsError,
    /// The endpoint's certificate has an identity that the cluster does not accept.
    WrongIdentity,
    /// The connection of an observed request has ended before a response.
    Unanswered,
    /// The called sidecar has closed a TCP connection at once: it denies the caller, or its application is down.
    Closed,
    /// A client has left after an unusually long wait for a response.
    Abandoned,
    /// An attempt has not reached the application.
    Undelivered,
    /// The called sidecar has shed a request.
    Shed,
}

/// The statuses with which the filters of a called sidecar refuse requests, with the names of their counters.
const REFUSALS: [(u16, &str); 3] = [(401, "upstream_rq_401"), (403, "upstream_rq_403"), (429, "upstream_rq_429")];

/// All events of a cluster, with the names of their counters.
const EVENTS: [(UpstreamEvent, &str); 18] = [
    (UpstreamEvent::ConnectTimeout, "upstream_cx_connect_timeout"),
    (UpstreamEvent::NoneHealthy, "upstream_cx_none_healthy"),
    (UpstreamEvent::Overflow, "upstream_rq_pending_overflow"),
    (UpstreamEvent::Timeout, "upstream_rq_timeout"),
    (UpstreamEvent::Retry, "upstream_rq_retry"),
    (UpstreamEvent::RetrySuccess, "upstream_rq_retry_success"),
    (UpstreamEvent::RetryOverflow, "upstream_rq_retry_overflow"),
    (UpstreamEvent::Reset, "upstream_rq_rx_reset"),
    (UpstreamEvent::ProtocolError, "upstream_cx_protocol_error"),
    (UpstreamEvent::GrpcFailure, "grpc.failure"),
    (UpstreamEvent::TlsHandshake, "ssl.handshake"),
    (UpstreamEvent::TlsError, "ssl.connection_error"),
    (UpstreamEvent::WrongIdentity, "ssl.fail_verify_san"),
    (UpstreamEvent::Unanswered, UNANSWERED),
    (UpstreamEvent::Closed, CLOSED),
    (UpstreamEvent::Abandoned, ABANDONED_STAT),
    (UpstreamEvent::Undelivered, UNDELIVERED_STAT),
    (UpstreamEvent::Shed, SHED_STAT),
];

impl ClusterStats {
    /// The counters for callers without a proxy.
    pub(crate) fn of_plain_callers(&self) -> &Arc<Self> {
        self.plain.get_or_init(Arc::default)
    }

    /// Counts an attempt to connect to an endpoint; `is_open`: it succeeded.
    pub(crate) fn connected(&self, is_open: bool) {
        add(if is_open { &self.connections } else { &self.failures }, 1);
    }

    /// Counts a forwarded TCP connection of a client. As a tunnel, it needs no new connection to the endpoint.
    pub(crate) fn forwarded(&self) {
        add(&self.forwarded, 1);
    }

    /// Notes the protocol of a forwarded TCP connection.
    pub(crate) fn detected(&self, protocol: Detected) {
        if self.detected.load(Ordering::Relaxed) & protocol as u8 == 0 {
            self.detected.fetch_or(protocol as u8, Ordering::Relaxed);
        }
    }

    /// Whether the last TCP connections have carried HTTP.
    pub(crate) fn carries_http(&self) -> bool {
        (self.detected.load(Ordering::Relaxed) | self.reported.load(Ordering::Relaxed)) > Detected::Tcp as u8
    }

    /// The bits of the protocols for the next report. Without new ones, open connections still have the former ones.
    fn report_detected(&self) -> u8 {
        let new = self.detected.swap(0, Ordering::Relaxed);
        if new != 0 {
            self.reported.store(new, Ordering::Relaxed);
        }
        self.reported.load(Ordering::Relaxed)
    }

    /// Counts a response.
    pub(crate) fn answered(&self, status: u16) {
        add(&self.requests, 1);
        self.responses.count(status);
        if let Some(position) = REFUSALS.iter().position(|(known, _)| *known == status) {
            add(&self.refusals[position], 1);
        }
    }

    /// Counts a response that the client does not get, because the request is retried. As in Envoy, its status is not
    /// counted.
    pub(crate) fn dropped(&self) {
        add(&self.requests, 1);
    }

    /// How long the response took, from the request's last byte sent to the response's last byte received.
    pub(crate) fn took(&self, status: u16, duration: Duration) {
        self.responses.time(status, duration);
    }

    /// Counts an open connection to an endpoint until the returned value is dropped.
    pub(crate) fn connection(self: &Arc<Self>) -> Active<Self> {
        Active::new(self, |calls| &calls.active_connections)
    }

    /// Counts an active request to the cluster until the returned value is dropped.
    pub(crate) fn request(self: &Arc<Self>) -> Active<Self> {
        Active::new(self, |calls| &calls.active_requests)
    }

    /// The same for a request in a TCP connection, which the circuit breakers have counted as a whole.
    pub(crate) fn stream(self: &Arc<Self>) -> Active<Self> {
        Active::new(self, |calls| &calls.active_streams)
    }

    /// Counts a request as waiting for a connection to an endpoint, until the returned value is dropped.
    pub(crate) fn wait(self: &Arc<Self>) -> Active<Self> {
        Active::new(self, |calls| &calls.waiting)
    }

    /// Whether the circuit breaker allows one more request to wait for a connection.
    pub(crate) fn may_wait(&self, limits: &Limits) -> bool {
        read(&self.waiting) < limits.pending.into()
    }

    /// Counts a request as being retried until the returned value is dropped; `None`: the circuit breaker allows no more
    /// retries.
    pub(crate) fn begin_retry(self: &Arc<Self>, limits: &Limits) -> Option<Active<Self>> {
        let retry = Active::new(self, |calls| &calls.active_retries);
        let active = read(&self.active_requests) + read(&self.waiting);
        if read(&self.active_retries) > limits.retries.at(active) {
            self.happened(UpstreamEvent::RetryOverflow);
            return None;
        }
        Some(retry)
    }

    /// Whether the cluster's budget for futile retries allows another retry.
    pub(crate) fn has_retry_budget(&self) -> bool {
        let first_attempts = read(&self.requests).saturating_sub(read(&self.events[UpstreamEvent::Retry as usize]));
        let is_allowed = self.retry_budget.lock().allows(first_attempts, clock::since_start());
        if !is_allowed {
            self.happened(UpstreamEvent::RetryOverflow);
        }
        is_allowed
    }

    /// Charges the retries of a request that has failed nevertheless.
    pub(crate) fn charge_retries(&self, retries: u32) {
        self.retry_budget.lock().charge(retries);
    }

    pub(crate) fn set_health(&self, health: Option<Weak<dyn HealthReport>>) {
        *self.health.lock() = health;
    }

    pub(super) fn health(&self) -> Option<Arc<dyn HealthReport>> {
        self.health.lock().as_ref()?.upgrade()
    }

    /// The number of active requests to the cluster.
    pub(crate) fn active(&self) -> u64 {
        read(&self.active_requests)
    }

    /// Counts bytes that an endpoint has sent.
    pub(crate) fn received(&self, bytes: u64) {
        add(&self.received, bytes);
    }

    /// Counts bytes that were sent to an endpoint.
    pub(crate) fn sent(&self, bytes: u64) {
        add(&self.sent, bytes);
    }

    pub(crate) fn happened(&self, event: UpstreamEvent) {
        if let Some(counter) = self.events.get(event as usize) {
            add(counter, 1);
        }
    }

    /// Records that outlier detection has ejected an endpoint.
    pub(crate) fn record_ejection(&self, address: &NetAddr, until: Instant) {
        add(&self.ejections, 1);
        let mut ejected = self.ejected.lock().unwrap_or_else(PoisonError::into_inner);
        ejected.retain(|_, until| *until > Instant::now());
        ejected.insert(address.clone(), until);
    }

    /// The endpoints whose ejection has not ended yet.
    pub(crate) fn ejected_endpoints(&self) -> Vec<NetAddr> {
        let mut endpoints = self.health().map(|health| health.ejected()).unwrap_or_default();
        let outliers = self.ejected.lock().unwrap_or_else(PoisonError::into_inner);
        for (address, until) in outliers.iter() {
            if *until > Instant::now() && !endpoints.contains(address) {
                endpoints.push(address.clone());
            }
        }
        endpoints
    }

    /// Sets the number of endpoints in the cluster, and forgets the ejections of removed ones.
    pub(crate) fn members(&self, all: &[Endpoint]) {
        self.members.store(all.len() as u64, Ordering::Relaxed);
        self.healthy.store(all.iter().filter(|endpoint| endpoint.is_healthy).count() as u64, Ordering::Relaxed);
        let mut ejected = self.ejected.lock().unwrap_or_else(PoisonError::into_inner);
        ejected.retain(|address, _| all.iter().any(|endpoint| endpoint.address == *address));
    }

    /// What the control plane needs to know about the calls to the cluster.
    pub(super) fn totals(&self) -> Totals {
        use UpstreamEvent::{
            Abandoned, Closed, GrpcFailure, NoneHealthy, Overflow, ProtocolError, Reset, Retry, Shed, Timeout,
            Unanswered, Undelivered,
        };

        let classes = ["upstream_rq_1xx", "upstream_rq_2xx", "upstream_rq_3xx", "upstream_rq_4xx", "upstream_rq_5xx"];
        let events = [GrpcFailure, NoneHealthy, Overflow, ProtocolError, Reset, Retry, Timeout, Unanswered, Closed];
        let outcomes = [Abandoned, Undelivered, Shed];
        let events = events.into_iter().chain(outcomes).map(|event| event as usize);
        let events = events.map(|event| (EVENTS[event].1, read(&self.events[event])));
        let refusals = REFUSALS.iter().zip(&self.refusals).map(|((_, name), counter)| (*name, read(counter)));
        let connections = [
            // Envoy counts failed connections here, too.
            ("upstream_cx_total", read(&self.connections) + read(&self.failures)),
            ("upstream_cx_connect_fail", read(&self.failures)),
            ("upstream_cx_forwarded", read(&self.forwarded)),
            ("upstream_cx_rx_bytes_total", read(&self.received)),
            ("upstream_cx_tx_bytes_total", read(&self.sent)),
            ("upstream_rq_total", read(&self.requests)),
        ];

        let times = self.responses.times();
        let responses = classes.into_iter().zip(self.responses.classes());
        Totals {
            counters: responses.chain(refusals).chain(events).chain(connections).collect(),
            buckets: times.buckets,
            sum_us: times.sum_us,
            open: read(&self.active_connections),
            detected: self.report_detected(),
        }
    }

    /// Adds the cluster's statistics to `scope`, under Envoy's names.
    pub(super) fn export(&self, mut scope: Scope<'_>) {
        for (name, counter) in [
            ("upstream_cx_total", &self.connections),
            ("upstream_cx_connect_fail", &self.failures),
            ("upstream_cx_rx_bytes_total", &self.received),
            ("upstream_cx_tx_bytes_total", &self.sent),
            ("upstream_rq_total", &self.requests),
        ] {
            scope.add(name, Value::Counter(read(counter)));
        }

        for (name, gauge) in [
            ("upstream_cx_active", &self.active_connections),
            ("upstream_rq_active", &self.active_requests),
            ("upstream_rq_pending_active", &self.waiting),
            ("membership_total", &self.members),
        ] {
            scope.add(name, Value::Gauge(read(gauge)));
        }

        let ejections = read(&self.ejections) + self.health().map_or(0, |health| health.ejections());
        scope.add("outlier_detection.ejections_enforced_total", Value::Counter(ejections));
        let ejected = self.ejected_endpoints().len() as u64;
        scope.add("outlier_detection.ejections_active", Value::Gauge(ejected));
        scope.add("membership_healthy", Value::Gauge(read(&self.healthy).saturating_sub(ejected)));

        for ((_, name), counter) in EVENTS.iter().zip(&self.events) {
            scope.add(name, Value::Counter(read(counter)));
        }
        self.responses.export(&mut scope, "upstream_rq");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::RetryLimit;

    #[test]
    fn retries_end_at_their_limit() {
        let stats = Arc::new(ClusterStats::default());
        let retries = RetryLimit::Budget { percent: 50.0, min: 1 };
        let limits = Limits { connections: 0, pending: 0, has_pending: false, requests: 0, retries };
        let first = stats.begin_retry(&limits);
        assert!(first.is_some() && stats.begin_retry(&limits).is_none());
        let _requests = [(); 4].map(|()| stats.request());
        assert!(stats.begin_retry(&limits).is_some(), "half of the active requests may be retries");
        drop(first);
        assert!(stats.begin_retry(&Limits { retries: RetryLimit::Count(0), ..limits }).is_none());
    }

    #[test]
    fn events_are_listed_in_the_order_of_the_enum() {
        for (index, (event, _)) in EVENTS.iter().enumerate() {
            assert_eq!(*event as usize, index);
        }
    }
}
