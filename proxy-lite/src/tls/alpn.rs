//! The protocols that a TLS handshake between proxies can negotiate (ALPN).

/// The ALPN name for TCP connections in HTTP/2 streams, each opened by a `CONNECT` (RFC 9113, 8.5).
pub(crate) const TUNNELS: &[u8] = b"weft-tunnels/1";
/// Marks the handshake of a probe. No server selects it.
pub(super) const PROBE: &[u8] = b"weft-probe/1";
pub(crate) const HTTP_2: &[u8] = b"h2";
pub(crate) const HTTP_1: &[u8] = b"http/1.1";

/// The ALPN protocols of a listener, in order of preference. A TCP listener accepts the HTTP protocols, too, for
/// clients that do not know yet that the protocol of the service has changed.
pub(super) fn accepted(is_http: bool) -> Vec<Vec<u8>> {
    let protocols: &[&[u8]] = if is_http { &[HTTP_2, HTTP_1] } else { &[TUNNELS, HTTP_1, HTTP_2] };
    protocols.iter().map(|name| name.to_vec()).collect()
}
