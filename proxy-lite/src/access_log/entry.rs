//! The data of a finished request or TCP connection, from which access log lines are written.

use std::time::{Duration, SystemTime};

use super::{Flags, HeaderValues};
use crate::address::NetAddr;
use crate::tls::Peer;

/// A finished request or TCP connection for the access log. Fields that are not known, or do not apply, keep their
/// defaults.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    pub(crate) started: SystemTime,
    /// The time from the start of the request or TCP connection to the last byte sent to the client.
    pub(crate) duration: Duration,
    /// The time from the start of the request until its last byte was received from the client.
    pub(crate) request_duration: Option<Duration>,
    /// The time from the start of the request until its last byte was sent upstream.
    pub(crate) request_tx_duration: Option<Duration>,
    /// The time from the start of the request until the first byte of the response was received from upstream.
    pub(crate) response_duration: Option<Duration>,
    /// The length of the request's body, or the number of bytes received from the client of a TCP connection.
    pub(crate) bytes_received: u64,
    /// The length of the response's body, or the number of bytes sent to the client of a TCP connection.
    pub(crate) bytes_sent: u64,
    /// The protocol of the client's request, `HTTP/1.1` or `HTTP/2`; `None`: the entry is for a TCP connection.
    pub(crate) protocol: Option<&'a str>,
    pub(crate) upstream_protocol: Option<&'a str>,
    /// The HTTP status of the response; `None`: no response was begun, or the entry is for a TCP connection.
    pub(crate) status: Option<u16>,
    /// Why the response has its HTTP status, such as `via_upstream` or `route_not_found`.
    pub(crate) details: Option<&'a str>,
    pub(crate) flags: Flags,
    /// Why this proxy ended the client's connection, such as `rbac_access_denied_matched_policy[none]`.
    pub(crate) termination: Option<&'a str>,
    /// The request headers that the log formats refer to, from [`Logs::request_headers`](super::Logs::request_headers).
    pub(crate) request: Option<&'a dyn HeaderValues>,
    /// The response headers that the log formats refer to, from
    /// [`Logs::response_headers`](super::Logs::response_headers).
    pub(crate) response: Option<&'a dyn HeaderValues>,
    /// The response trailers that the log formats refer to, from [`Logs::trailers`](super::Logs::trailers).
    pub(crate) trailers: Option<&'a dyn HeaderValues>,
    pub(crate) route: Option<&'a str>,
    pub(crate) cluster: Option<&'a str>,
    /// The endpoint that the request or connection was forwarded to, or the last one that was tried.
    pub(crate) upstream: Option<&'a NetAddr>,
    /// The address of this proxy on its connection to the endpoint.
    pub(crate) upstream_local: Option<&'a NetAddr>,
    /// The number of attempts to forward the request or connection to an endpoint.
    pub(crate) attempts: u32,
    /// Why the TLS handshake with the endpoint failed.
    pub(crate) upstream_failure: Option<&'a str>,
    /// The client's address.
    pub(crate) remote: Option<&'a NetAddr>,
    /// The address that the client connected to.
    pub(crate) local: Option<&'a NetAddr>,
    /// The identity in the client's certificate.
    pub(crate) peer: Option<&'a Peer>,
    /// The certificate of a gateway's client outside the mesh.
    pub(crate) client: Option<&'a crate::tls::ClientCertificate>,
    /// The identity in this proxy's own certificate, if the client's connection uses TLS.
    pub(crate) own: Option<&'a Peer>,
    /// The server name that the client asked for in its TLS handshake.
    pub(crate) server_name: Option<&'a str>,
    /// The TLS version of the client's connection: `TLSv1.2` or `TLSv1.3`.
    pub(crate) tls_version: Option<&'a str>,
    /// Why the TLS handshake with the client failed.
    pub(crate) downstream_failure: Option<&'a str>,
}

impl Entry<'_> {
    /// An access log entry that only has its start time.
    pub(crate) const fn begun(started: SystemTime) -> Self {
        Self {
            started,
            duration: Duration::ZERO,
            request_duration: None,
            request_tx_duration: None,
            response_duration: None,
            bytes_received: 0,
            bytes_sent: 0,
            protocol: None,
            upstream_protocol: None,
            status: None,
            details: None,
            flags: Flags::NONE,
            termination: None,
            request: None,
            response: None,
            trailers: None,
            route: None,
            cluster: None,
            upstream: None,
            upstream_local: None,
            attempts: 0,
            upstream_failure: None,
            remote: None,
            local: None,
            peer: None,
            client: None,
            own: None,
            server_name: None,
            tls_version: None,
            downstream_failure: None,
        }
    }
}
