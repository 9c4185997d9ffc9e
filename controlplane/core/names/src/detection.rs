//! The names with which the control plane lets the built-in proxy detect protocols, and the proxy reports them.

/// The key in the metadata of a filter chain with a TCP proxy that turns the detection on. Earlier versions ignore it.
pub const METADATA: &str = "weft.detect_protocol";

/// The gauge of a cluster with the bits of the protocols that its connections have carried last.
pub const GAUGE: &str = "detected_protocols";

/// The counter of a cluster for the observed requests whose connection has ended before a response.
pub const UNANSWERED: &str = "upstream_rq_unanswered";

/// The counter of a cluster for the TCP connections that its sidecar has closed at once, without a byte.
pub const CLOSED: &str = "upstream_cx_closed_at_once";

/// Before the name of a cluster: the runtime key for the percentage of its detected requests that are tapped.
pub const TAP_PREFIX: &str = "weft.tap.";

/// Before the name of an application's cluster: the cluster that counts the requests of callers without a proxy. Running
/// Envoys report it, because it begins like the application's.
pub const PLAIN_PREFIX: &str = "local_app_plain~";

/// A protocol as its bit in [`GAUGE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detected {
    /// Any protocol but HTTP.
    Tcp = 1,
    Http = 2,
    Http2 = 4,
    Grpc = 8,
}
