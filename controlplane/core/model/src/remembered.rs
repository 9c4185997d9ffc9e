//! Remembered edges: who has called whom, with the first and the last call, for months after the metrics have gone.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_names::Network;

use crate::{Datacenter, GoDuration, ServiceName, Timestamp};

pub const DAY: Duration = Duration::from_secs(24 * 3600);

/// How much older than the real one the stored last call of an edge can be.
pub const LAG_MAX: Duration = Duration::from_secs(3600);

/// The number of services whose edges are remembered.
pub const SERVICES_MAX: usize = 50_000;

/// The number of edges of each kind for which a service has room whatever other services report.
pub const GUARANTEED_EDGES: usize = 5;

/// The length limit of the names in a [`Counterpart`], which proxies choose.
const NAME_BYTES_MAX: usize = 512;

/// An allowed network is remembered in 16 blocks, so that its callers cannot fill the table.
const BLOCK_BITS: u32 = 4;

/// Each kind of edge has its own limits, so that strangers who connect take no room from the calls between services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum EdgeKind {
    #[default]
    Service,
    Host,
    Plain,
}

/// The other end of an edge, seen from the service whose proxies report it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum Counterpart {
    /// A called service. `datacenter` and `peer` are empty for one in the caller's datacenter.
    Service {
        /// The name of the service.
        name: ServiceName,
        /// Its datacenter, if it is another one.
        datacenter: Datacenter,
        /// Its cluster peer.
        peer: String,
    },
    /// A called host outside the mesh, by its name or address.
    Host {
        /// The name or address.
        host: String,
        /// The called port.
        port: u16,
    },
    /// A caller without TLS, and the port of the application. Proxies before version 0.4 may report none.
    Plain {
        /// The address of the caller.
        address: IpAddr,
        /// The port of the application.
        port: Option<u16>,
    },
    /// All edges of a kind for which the service has no room.
    Further(EdgeKind),
    /// The callers without TLS in one block of a network that an intention allows.
    Block {
        /// The first address of the block.
        address: IpAddr,
        /// The length of its prefix.
        bits: u32,
        /// The port of the application.
        port: Option<u16>,
    },
}

/// The time from a first event to a last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Span {
    /// The time of the first event, in nanoseconds since 1970.
    pub first: Timestamp,
    /// The time of the last event, in nanoseconds since 1970.
    pub last: Timestamp,
}

/// What is remembered about an edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Seen {
    pub span: Span,
    /// For hosts and callers without TLS: the address that was called last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub called: Option<IpAddr>,
}

/// What the proxies of a service have reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighting {
    pub service: ServiceName,
    /// `None` stands for the reports themselves. Only with them does a missing edge mean that there was no call.
    pub counterpart: Option<Counterpart>,
    pub seen: Seen,
}

/// A change of the remembered edges.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum EdgesOp {
    Seen(Vec<Sighting>),
    /// Removes the edges whose last call is older.
    Expire {
        before: Timestamp,
    },
    /// Removes a service's edges of one kind, or only those to the service `to`.
    Forget {
        service: ServiceName,
        kind: EdgeKind,
        to: Option<ServiceName>,
    },
    /// Removes the calls without TLS from these addresses to all services, or only to the service `to`.
    ForgetCallers {
        addresses: BTreeSet<IpAddr>,
        to: Option<ServiceName>,
    },
}

/// An edge, with what only the catalog of its datacenter can tell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RememberedEdge {
    /// The name of the service.
    pub service: ServiceName,
    /// The datacenter of `service`, if it is another one.
    pub datacenter: Option<Datacenter>,
    pub counterpart: Counterpart,
    pub seen: Seen,
    /// Whether the host, or the pod that has called without TLS, seems to be in the mesh by now.
    pub has_joined: bool,
    /// Whether the address of a caller without TLS has a sidecar now. Processes without an owner still bypass that.
    #[serde(default)]
    pub has_sidecar: bool,
}

/// The time that remembered edges cover, until now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Period {
    /// `None`: no proxy has reported yet.
    pub since: Option<Timestamp>,
    /// The longer times in which no proxy has reported, such as that between a snapshot and its restore.
    pub gaps: Vec<Span>,
    /// Why edges may be missing.
    pub not_known: Vec<String>,
}

/// What a change would do to the remembered edges of a period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Losses {
    pub period: Period,
    pub lost: Vec<LostEdge>,
    /// The number of further lost edges.
    pub omitted: usize,
    /// Whether lost edges stop a trial or a saved plan. Otherwise they are only listed.
    pub is_binding: bool,
}

/// A remembered edge whose calls a change would refuse.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostEdge {
    pub edge: RememberedEdge,
    pub loss: Loss,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Loss {
    All,
    /// It depends on what is not remembered, such as the paths of the requests.
    Possible,
}

impl EdgeKind {
    pub const ALL: [Self; 3] = [Self::Service, Self::Host, Self::Plain];

    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Host => "host",
            Self::Plain => "plain",
        }
    }

    /// The number of such edges of one service.
    #[must_use]
    pub const fn of_service_max(self) -> usize {
        match self {
            Self::Service => 1000,
            Self::Host | Self::Plain => 200,
        }
    }

    /// The number of such edges of all services, from which each gets only [`GUARANTEED_EDGES`].
    #[must_use]
    pub const fn total_max(self) -> usize {
        match self {
            Self::Service => 100_000,
            Self::Host => 50_000,
            Self::Plain => 20_000,
        }
    }
}

impl Counterpart {
    /// A service in the caller's datacenter.
    #[must_use]
    pub fn local(name: ServiceName) -> Self {
        Self::Service { name, datacenter: Datacenter::default(), peer: String::new() }
    }

    /// The block of an allowed network from which an address has called a port.
    #[must_use]
    pub fn block_of(allowed: Network, caller: IpAddr, port: Option<u16>) -> Self {
        let block = Network::around(caller, allowed.bits() + BLOCK_BITS);
        Self::Block { address: block.address(), bits: block.bits(), port }
    }

    #[must_use]
    pub const fn kind(&self) -> EdgeKind {
        match self {
            Self::Service { .. } => EdgeKind::Service,
            Self::Host { .. } => EdgeKind::Host,
            Self::Plain { .. } | Self::Block { .. } => EdgeKind::Plain,
            Self::Further(kind) => *kind,
        }
    }

    /// The called service, unless it belongs to a peer, where neither the intentions nor the ACLs of this mesh apply.
    #[must_use]
    pub fn callee(&self) -> Option<&ServiceName> {
        match self {
            Self::Service { name, peer, .. } if peer.is_empty() => Some(name),
            Self::Service { .. } | Self::Host { .. } | Self::Plain { .. } | Self::Block { .. } | Self::Further(_) => {
                None
            }
        }
    }

    /// The address of a single caller without TLS.
    #[must_use]
    pub const fn caller(&self) -> Option<IpAddr> {
        if let Self::Plain { address, .. } = self { Some(*address) } else { None }
    }

    #[must_use]
    pub fn is_too_long(&self) -> bool {
        match self {
            Self::Service { name, datacenter, peer } => {
                name.as_str().len() + datacenter.as_str().len() + peer.len() > NAME_BYTES_MAX
            }
            Self::Host { host, .. } => host.len() > NAME_BYTES_MAX,
            Self::Plain { .. } | Self::Block { .. } | Self::Further(_) => false,
        }
    }
}

/// Writes `api in dc2`, `pay.example:443` or `10.0.0.9`.
impl fmt::Display for Counterpart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service { name, peer, .. } if !peer.is_empty() => write!(f, "{name} at peer {peer}"),
            Self::Service { name, datacenter, .. } if !datacenter.is_empty() => write!(f, "{name} in {datacenter}"),
            Self::Service { name, .. } => write!(f, "{name}"),
            Self::Host { host, port } if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Host { host, port } => write!(f, "{host}:{port}"),
            Self::Plain { address, .. } => write!(f, "{address}"),
            Self::Block { address, bits, .. } => write!(f, "{address}/{bits}"),
            Self::Further(EdgeKind::Service) => f.write_str("(further services)"),
            Self::Further(EdgeKind::Host) => f.write_str("(further hosts)"),
            Self::Further(EdgeKind::Plain) => f.write_str("(further addresses)"),
        }
    }
}

/// Writes `cron -> api`, or `10.0.0.9 -> db without TLS`.
impl fmt::Display for RememberedEdge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, datacenter, counterpart, .. } = self;
        let place = datacenter.as_ref().map(|name| format!(" in {name}")).unwrap_or_default();

        match counterpart {
            Counterpart::Plain { port: Some(port), .. } | Counterpart::Block { port: Some(port), .. } => {
                write!(f, "{counterpart} -> {service}:{port}{place} without TLS")
            }
            Counterpart::Plain { .. } | Counterpart::Block { .. } | Counterpart::Further(EdgeKind::Plain) => {
                write!(f, "{counterpart} -> {service}{place} without TLS")
            }
            Counterpart::Service { .. } | Counterpart::Host { .. } | Counterpart::Further(_) => {
                write!(f, "{service}{place} -> {counterpart}")
            }
        }
    }
}

impl Span {
    /// The shortest span that contains both.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self { first: self.first.min(other.first), last: self.last.max(other.last) }
    }
}

impl Seen {
    pub fn add(&mut self, other: Self) {
        if other.span.last > self.span.last {
            self.called = other.called;
        }
        self.span = self.span.with(other.span);
    }
}

impl Sighting {
    #[must_use]
    pub const fn at(service: ServiceName, counterpart: Option<Counterpart>, time: Timestamp) -> Self {
        Self { service, counterpart, seen: Seen { span: Span { first: time, last: time }, called: None } }
    }
}

/// Parses a window of remembered calls: a duration, or whole days such as `30d`.
#[must_use]
pub fn parse_window(text: &str) -> Option<Duration> {
    match text.strip_suffix('d') {
        Some(days) => Some(DAY * u32::from(days.parse::<u16>().ok()?)),
        None => GoDuration::parse(text).ok().map(|window| window.0),
    }
}
