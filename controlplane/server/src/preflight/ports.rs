//! Checks that an agent's listeners fit this machine and each other.

use std::net::{IpAddr, SocketAddr};

use anyhow::bail;
use weft_settings::{Config, Endpoint, Port};

use super::{Cause, Findings};
use crate::listeners;

/// A TCP socket on which the agent would listen.
struct Socket {
    /// The key in the block `ports`.
    key: &'static str,
    address: SocketAddr,
}

pub(super) fn check(config: &Config, findings: &mut Findings) {
    let listen = &config.listen;
    let server = server_endpoint(config);
    let endpoints = [
        ("HTTP", "http", &listen.http),
        ("HTTPS", "https", &listen.https),
        ("gRPC", "grpc", &listen.grpc),
        ("gRPC TLS", "grpc_tls", &listen.grpc_tls),
        ("DNS", "dns", &listen.dns),
        ("server", "server", &server),
    ];

    let mut sockets = Vec::new();
    for (name, key, endpoint) in endpoints {
        let Port::At(port) = endpoint.port else {
            continue;
        };
        for address in &endpoint.addresses {
            let socket = Socket { key, address: SocketAddr::new(*address, port) };
            findings.record(Cause::Machine, listeners::probe(name, socket.address));
            findings.record(Cause::Invalid, check_unused(&socket, &sockets));
            sockets.push(socket);
        }
    }
}

fn server_endpoint(config: &Config) -> Endpoint {
    let port = if !config.server || !config.has_server_port() {
        Port::Off
    } else if config.dev {
        // A development server takes a free port if it cannot have the configured one.
        Port::At(0)
    } else {
        Port::At(config.listen.server_port)
    };
    Endpoint { addresses: vec![config.bind], port }
}

fn check_unused(socket: &Socket, earlier: &[Socket]) -> anyhow::Result<()> {
    let port = socket.address.port();
    if port == 0 {
        return Ok(());
    }
    for other in earlier {
        if other.address.port() == port && overlap(other.address.ip(), socket.address.ip()) {
            bail!(
                "ports.{} and ports.{} both use port {port}: give one of them another port, or close it with -1",
                other.key,
                socket.key
            );
        }
    }
    Ok(())
}

/// Whether two listeners with these addresses need different ports. `::` covers IPv4 too.
fn overlap(first: IpAddr, second: IpAddr) -> bool {
    let covers = |wide: IpAddr, other: IpAddr| wide.is_unspecified() && (wide.is_ipv6() || other.is_ipv4());
    first == second || covers(first, second) || covers(second, first)
}
