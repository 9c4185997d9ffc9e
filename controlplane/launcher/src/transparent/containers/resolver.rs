//! Lets the proxy of a container reach a resolver on the host's loopback, such as that of systemd. The proxy reads the host's
//! `resolv.conf`, but sends its queries in the container's namespace.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::nftables::DNS_PORT;

const PENDING_MAX: usize = 64;
const DATAGRAM_MAX: usize = 4096;
const TIMEOUT: Duration = Duration::from_secs(5);

/// Passes on the queries that the rules redirect to this socket. Errors are ignored, because the proxy asks again.
pub(in crate::transparent) async fn relay(socket: UdpSocket) {
    let socket = Arc::new(socket);
    let mut pending = JoinSet::new();
    let mut buffer = vec![0; DATAGRAM_MAX];
    while let Ok((length, proxy)) = socket.recv_from(&mut buffer).await {
        while pending.try_join_next().is_some() {}
        if pending.len() < PENDING_MAX {
            let exchange = exchange(Arc::clone(&socket), proxy, buffer[..length].to_vec());
            weft_tasks::spawn_in(&mut pending, async { drop(timeout(TIMEOUT, exchange).await) });
        }
    }
}

async fn exchange(inside: Arc<UdpSocket>, proxy: SocketAddr, query: Vec<u8>) -> io::Result<()> {
    let settings = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let mut servers = settings.lines().filter_map(|line| line.strip_prefix("nameserver")?.trim().parse().ok());
    let server = servers.find(Ipv4Addr::is_loopback).unwrap_or(Ipv4Addr::LOCALHOST);

    let outside = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    outside.connect((server, DNS_PORT)).await?;
    outside.send(&query).await?;

    let mut answer = vec![0; DATAGRAM_MAX];
    let length = outside.recv(&mut answer).await?;
    inside.send_to(&answer[..length], proxy).await?;
    Ok(())
}
