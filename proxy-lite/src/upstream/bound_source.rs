//! Keeps the source address to which an application has bound its socket, because allow lists and routes may depend on it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use super::application::has_swap_rules;

/// The address of a redirected client, if it is one of this machine that the kernel would not have chosen for `called`.
pub(crate) fn of(client: SocketAddr, called: SocketAddr) -> Option<IpAddr> {
    let source = client.ip().to_canonical();
    if source.is_loopback() || default_source(called) == Some(source) {
        return None;
    }

    // weft's rules recognize the proxy by its user. Other rules may redirect by the source address, and would send the
    // proxy's own connection back to it without end.
    if !has_swap_rules() {
        return None;
    }

    UdpSocket::bind((source, 0)).is_ok().then_some(source)
}

/// Whether a connection to an endpoint can come from this address.
pub(super) fn reaches(source: IpAddr, endpoint: SocketAddr) -> bool {
    source.is_ipv4() == endpoint.is_ipv4() && !endpoint.ip().is_loopback()
}

/// The source address that the kernel chooses. Connecting a UDP socket looks up the route, and sends nothing.
#[must_use]
pub fn default_source(to: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(to).ok()?;
    Some(socket.local_addr().ok()?.ip().to_canonical())
}
