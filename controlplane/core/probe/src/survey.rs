//! What a network namespace shows from inside: its addresses, its listeners, and the probes that have arrived.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};
use weft_base::tcp_sockets::{self, TcpState};

use crate::Probe;

/// The metadata service of AWS, which in IPv6 is not link-local.
const METADATA_SERVICE: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    /// The addresses that others can call, sorted.
    pub addresses: Vec<IpAddr>,
    pub listeners: Vec<SocketAddr>,
    pub arrivals: Vec<Arrival>,
}

/// A probe as the accepting socket sees it, after all translations of addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    pub from: SocketAddr,
    pub at: SocketAddr,
}

impl Survey {
    /// Surveys the network namespace of this thread, and looks for the traces of `probes`. Blocks.
    ///
    /// # Errors
    /// The addresses or the socket table cannot be read.
    pub fn take(probes: &[Probe]) -> io::Result<Self> {
        // A hidden table must not look like one without listeners.
        std::fs::File::open("/proc/thread-self/net/tcp")?;

        let mut survey = Self { addresses: addresses()?, ..Self::default() };
        for socket in tcp_sockets::read("thread-self") {
            let has_port = |trace: SocketAddr| trace.port() == socket.remote.port();
            if socket.state == TcpState::Listen {
                survey.listeners.push(socket.local);
            } else if socket.state == TcpState::SynReceived
                && probes.iter().filter_map(|probe| probe.trace).any(has_port)
            {
                survey.arrivals.push(Arrival { from: socket.remote, at: socket.local });
            }
        }
        survey.listeners.sort_unstable();
        survey.listeners.dedup();
        Ok(survey)
    }

    /// Where a probe has arrived. A router may have replaced its source address.
    #[must_use]
    pub fn arrival(&self, probe: &Probe) -> Option<Arrival> {
        let trace = probe.trace?;
        let exact = self.arrivals.iter().find(|arrival| arrival.from == trace);
        // Between the containers of two machines, both addresses change.
        let is_published = !self.has_address(probe.to.ip());
        let is_translated = |arrival: &&Arrival| {
            arrival.from.port() == trace.port() && (is_published || arrival.at.ip() == probe.to.ip())
        };
        exact.or_else(|| self.arrivals.iter().find(is_translated)).copied()
    }

    /// The addresses at which something listens on a port.
    pub fn listening_on(&self, port: u16) -> impl Iterator<Item = IpAddr> {
        self.listeners.iter().filter(move |listener| listener.port() == port).map(SocketAddr::ip)
    }

    /// Whether a listener may take the connections to an address. One on `::` usually takes those of IPv4 too.
    #[must_use]
    pub fn listens_at(&self, to: SocketAddr) -> bool {
        self.listening_on(to.port()).any(|ip| ip == to.ip() || (ip.is_unspecified() && (ip.is_ipv6() || to.is_ipv4())))
    }

    #[must_use]
    pub fn has_address(&self, ip: IpAddr) -> bool {
        ip.is_loopback() || self.addresses.contains(&ip)
    }
}

pub(crate) fn addresses() -> io::Result<Vec<IpAddr>> {
    let interfaces = if_addrs::get_if_addrs()?;
    let mut addresses: Vec<_> = interfaces.iter().map(if_addrs::Interface::ip).filter(|ip| is_routable(*ip)).collect();
    addresses.sort_unstable();
    addresses.dedup();
    Ok(addresses)
}

/// Whether other machines can call an instance at this address.
#[must_use]
pub fn is_routable(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    let is_special = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local() || ip == METADATA_SERVICE,
    };
    !(is_special || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast())
}
