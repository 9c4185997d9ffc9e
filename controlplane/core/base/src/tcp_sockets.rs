//! The TCP sockets of a network namespace, from the kernel's tables `/proc/PID/net/tcp` and `tcp6`.

use std::fmt::Display;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TcpState {
    Established,
    SynSent,
    SynReceived,
    Listen,
    Other,
}

/// One row of a table. IPv4-mapped IPv6 addresses are converted to IPv4.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TcpSocket {
    pub local: SocketAddr,
    pub remote: SocketAddr,
    pub state: TcpState,
    pub user: u32,
    /// `None` if no process holds the socket, as before it is accepted.
    pub inode: Option<u64>,
}

/// Lists the sockets in the network namespace of a process, given by its ID or as `self`. A table that cannot be read counts
/// as empty: the process may have ended, or the kernel may lack IPv6.
pub fn read(process: impl Display) -> Vec<TcpSocket> {
    let mut sockets = Vec::new();
    for name in ["tcp", "tcp6"] {
        let table = std::fs::read_to_string(format!("/proc/{process}/net/{name}")).unwrap_or_default();
        sockets.extend(table.lines().filter_map(TcpSocket::parse));
    }
    sockets
}

impl TcpSocket {
    /// Parses a row. Returns `None` for the heading.
    pub fn parse(row: &str) -> Option<Self> {
        let columns: Vec<_> = row.split_whitespace().collect();
        let [_slot, local, remote, state, _queues, _timer, _retransmits, user, _probes, inode, ..] = columns[..] else {
            return None;
        };

        let state = match state {
            "01" => TcpState::Established,
            "02" => TcpState::SynSent,
            "03" => TcpState::SynReceived,
            "0A" => TcpState::Listen,
            _ => TcpState::Other,
        };
        Some(Self {
            local: parse_address(local)?,
            remote: parse_address(remote)?,
            state,
            user: user.parse().ok()?,
            inode: inode.parse().ok().filter(|inode| *inode != 0),
        })
    }

    /// Whether the peer has neither a loopback address nor this socket's own address.
    pub fn has_remote_peer(&self) -> bool {
        !self.remote.ip().is_loopback() && self.remote.ip() != self.local.ip()
    }
}

/// Parses a hexadecimal `IP:PORT`. The kernel prints the IP address as 32-bit words in the machine's byte order.
fn parse_address(text: &str) -> Option<SocketAddr> {
    const WORD_DIGITS: usize = 8;
    let (ip, port) = text.split_once(':')?;

    let mut octets = Vec::new();
    for start in (0..ip.len()).step_by(WORD_DIGITS) {
        let word = u32::from_str_radix(ip.get(start..start + WORD_DIGITS)?, 16).ok()?;
        octets.extend(word.to_ne_bytes());
    }

    let ip = match <[u8; 4]>::try_from(octets.as_slice()) {
        Ok(ipv4) => IpAddr::from(ipv4),
        Err(_) => Ipv6Addr::from(<[u8; 16]>::try_from(octets).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_of_this_process_is_listed() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let socket =
            read("self").into_iter().find(|socket| socket.local == address && socket.state == TcpState::Listen);
        assert!(socket.unwrap().inode.is_some());
    }
}
