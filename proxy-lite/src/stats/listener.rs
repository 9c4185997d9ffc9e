//! The statistics of a listener: connections and requests of clients, and RBAC decisions.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use super::count::{Active, Responses, add, read};
use super::metrics::{Metrics, Value};
use crate::address::NetAddr;

/// How a listener is named in statistics.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ListenerName {
    pub(crate) address: NetAddr,
    /// The `stat_prefix` of the listener's HTTP connection manager or TCP proxy.
    pub(crate) stat_prefix: String,
    pub(crate) is_http: bool,
}

/// The counters of one listener.
#[derive(Debug, Default)]
pub(crate) struct ListenerStats {
    connections: AtomicU64,
    active_connections: AtomicU64,
    /// The open connections that count for the limit of a filter chain. Each tunnel is one.
    admitted: AtomicU64,
    received: AtomicU64,
    sent: AtomicU64,
    requests: AtomicU64,
    active_requests: AtomicU64,
    responses: Responses,
    allowed: AtomicU64,
    denied: AtomicU64,
    within_limits: AtomicU64,
    limited: AtomicU64,
    audit_allowed: AtomicU64,
    audit_denied: AtomicU64,
    events: [AtomicU64; EVENTS.len()],
}

/// Less frequent events of the client connections to a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DownstreamEvent {
    TlsHandshake,
    /// The TLS version that the TLS handshake with a client has negotiated: 1.2 or 1.3.
    Tls12,
    Tls13,
    /// The TLS handshake with a client failed for another reason than the client's certificate.
    TlsError,
    /// The client's certificate has no identity that may connect.
    WrongIdentity,
    /// The client's certificate is not signed by the mesh, or has expired.
    WrongCertificate,
    /// The client presented no certificate.
    NoCertificate,
    /// A connection was refused by the limit of its address or filter chain, by that of the whole gateway, or for memory.
    Overflow,
    GlobalOverflow,
    Overload,
    /// A connection was closed to make room for those of other addresses.
    Evicted,
    HandshakeRate,
    /// The PROXY header or the first message of TLS has not arrived in time.
    InspectionTimeout,
    InvalidProxyHeader,
    /// A mesh gateway has no cluster for the server name, or a listener no filter chain.
    NoFilterChain,
}

/// All events of a listener, with the names of their counters.
const EVENTS: [(DownstreamEvent, &str); 15] = [
    (DownstreamEvent::TlsHandshake, "ssl.handshake"),
    (DownstreamEvent::Tls12, "ssl.versions.TLSv1.2"),
    (DownstreamEvent::Tls13, "ssl.versions.TLSv1.3"),
    (DownstreamEvent::TlsError, "ssl.connection_error"),
    (DownstreamEvent::WrongIdentity, "ssl.fail_verify_san"),
    (DownstreamEvent::WrongCertificate, "ssl.fail_verify_error"),
    (DownstreamEvent::NoCertificate, "ssl.fail_verify_no_cert"),
    (DownstreamEvent::Overflow, "downstream_cx_overflow"),
    (DownstreamEvent::GlobalOverflow, "downstream_global_cx_overflow"),
    (DownstreamEvent::Overload, "downstream_cx_overload_reject"),
    (DownstreamEvent::Evicted, "downstream_cx_evicted"),
    (DownstreamEvent::HandshakeRate, "ssl.rate_limited"),
    (DownstreamEvent::InspectionTimeout, "downstream_pre_cx_timeout"),
    (DownstreamEvent::InvalidProxyHeader, "downstream_cx_proxy_proto_error"),
    (DownstreamEvent::NoFilterChain, "no_filter_chain_match"),
];

impl ListenerStats {
    /// Counts a client connection, which is open until the returned value is dropped.
    pub(crate) fn connection(self: &Arc<Self>) -> Active<Self> {
        add(&self.connections, 1);
        Active::new(self, |clients| &clients.active_connections)
    }

    /// Counts a connection for the limit of its filter chain until the result is dropped; `None`: the limit is reached.
    pub(crate) fn admit(self: &Arc<Self>, most: Option<u64>) -> Option<Active<Self>> {
        let counted = Active::new(self, |clients| &clients.admitted);
        if most.is_some_and(|most| read(&self.admitted) > most) {
            self.happened(DownstreamEvent::Overflow);
            return None;
        }
        Some(counted)
    }

    /// The number of open client connections to the listener.
    pub(super) fn connected(&self) -> u64 {
        read(&self.active_connections)
    }

    /// Counts a client's request, which is active until the returned value is dropped.
    pub(crate) fn request(self: &Arc<Self>) -> Active<Self> {
        add(&self.requests, 1);
        Active::new(self, |clients| &clients.active_requests)
    }

    /// Counts a response, with the time since the first byte of the request.
    pub(crate) fn answered(&self, status: u16, duration: Duration) {
        self.responses.count(status);
        self.responses.time(status, duration);
    }

    /// Counts bytes that clients have sent.
    pub(crate) fn received(&self, bytes: u64) {
        add(&self.received, bytes);
    }

    /// Counts bytes that were sent to clients.
    pub(crate) fn sent(&self, bytes: u64) {
        add(&self.sent, bytes);
    }

    /// Counts an RBAC decision about a request, or about a TCP connection.
    pub(crate) fn judged(&self, is_allowed: bool) {
        add(if is_allowed { &self.allowed } else { &self.denied }, 1);
    }

    /// Counts what the RBAC rules in audit mode would have decided about a request.
    pub(crate) fn audited(&self, is_allowed: bool) {
        add(if is_allowed { &self.audit_allowed } else { &self.audit_denied }, 1);
    }

    /// Counts a decision of the rate limits about a request or a TCP connection.
    pub(crate) fn limited(&self, is_refused: bool) {
        add(if is_refused { &self.limited } else { &self.within_limits }, 1);
    }

    pub(crate) fn happened(&self, event: DownstreamEvent) {
        if let Some(counter) = self.events.get(event as usize) {
            add(counter, 1);
        }
    }

    /// Adds the statistics of the listener and its filters to `metrics`, under Envoy's names.
    pub(super) fn export(&self, name: &ListenerName, metrics: &mut Metrics) {
        // In the names of statistics, Envoy replaces the colons of an address by underscores.
        let mut listener = metrics.scope("listener", &name.address.to_string().replace(':', "_"));
        listener.add("downstream_cx_total", Value::Counter(read(&self.connections)));
        listener.add("downstream_cx_active", Value::Gauge(read(&self.active_connections)));
        for ((_, name), counter) in EVENTS.iter().zip(&self.events) {
            listener.add(name, Value::Counter(read(counter)));
        }

        let mut filter = metrics.scope(if name.is_http { "http" } else { "tcp" }, &name.stat_prefix);
        filter.add("downstream_cx_total", Value::Counter(read(&self.connections)));
        filter.add("downstream_cx_active", Value::Gauge(read(&self.active_connections)));
        filter.add("downstream_cx_rx_bytes_total", Value::Counter(read(&self.received)));
        filter.add("downstream_cx_tx_bytes_total", Value::Counter(read(&self.sent)));
        if name.is_http {
            filter.add("downstream_rq_total", Value::Counter(read(&self.requests)));
            filter.add("downstream_rq_active", Value::Gauge(read(&self.active_requests)));
            self.responses.export(&mut filter, "downstream_rq");
        }

        // In Envoy, the RBAC filter of a TCP listener has statistics of its own.
        let mut rules = if name.is_http { filter } else { metrics.scope("connect_authz", "") };
        rules.add("rbac.allowed", Value::Counter(read(&self.allowed)));
        rules.add("rbac.denied", Value::Counter(read(&self.denied)));
        let allowed = read(&self.audit_allowed);
        let denied = read(&self.audit_denied);
        if allowed + denied > 0 {
            rules.add("rbac.shadow_allowed", Value::Counter(allowed));
            rules.add("rbac.shadow_denied", Value::Counter(denied));
        }

        let within = read(&self.within_limits);
        let limited = read(&self.limited);
        if !name.is_http && limited > 0 {
            metrics.scope("local_rate_limit", "").add("connections.rate_limited", Value::Counter(limited));
        } else if within + limited > 0 {
            let mut limits = metrics.scope("rate_limit", "");
            limits.add("http_local_rate_limit.ok", Value::Counter(within));
            limits.add("http_local_rate_limit.rate_limited", Value::Counter(limited));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_listed_in_the_order_of_the_enum() {
        for (index, (event, _)) in EVENTS.iter().enumerate() {
            assert_eq!(*event as usize, index);
        }
    }
}
