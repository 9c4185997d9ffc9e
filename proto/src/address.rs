//! Reads Envoy's addresses.

use std::net::SocketAddr;

use crate::envoy::core::socket_address::PortSpecifier;
use crate::envoy::core::{Address, address};

/// The IP address and port; `None` for a host name, a Unix socket or an internal listener.
#[must_use]
pub fn socket(address: Option<&Address>) -> Option<SocketAddr> {
    let address::Address::SocketAddress(socket) = address?.address.as_ref()? else { return None };
    let PortSpecifier::PortValue(port) = socket.port_specifier.as_ref()? else { return None };
    Some(SocketAddr::new(socket.address.parse().ok()?, (*port).try_into().ok()?))
}
