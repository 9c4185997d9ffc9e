//! Follows a call to each of its ends, and finds the decision there. All reports about calls read this result.
//!
//! ```text
//! Call ─ Router ─> Tables ─ routes, splits, redirects, failover ─> Ends: route, target, Guard ─> Ruling
//! ```
//!
//! Without [`UpstreamSettings`], tables depend only on config entries, except for the wildcard of an ingress gateway. With
//! them, prepared queries and the routes of peers count too. The health of instances does not count: each failover target
//! is a possible end, and [`taken`] chooses among them.

mod end;
mod failover;
mod gateways;
mod guard;
mod ports;
mod router;
mod table;
mod view;

use std::fmt;

use weft_model::config_entry::{Kind, Protocol};
use weft_model::names::{ALL, SERVERS, WILDCARD};
use weft_model::{Datacenter, ServiceName};
use weft_state::{Instance, StateView};

pub use end::{Disposition, End};
pub use failover::{Hidden, Taken, TargetStates, taken};
pub use guard::{Decision, Guard, Ruling};
pub use ports::{Basis, Ports};
pub use router::Router;
pub use table::{GatewayRule, Listener, Table};
pub use view::CallView;
pub use weft_model::config_entry::CHAIN_KINDS;

/// The kinds of the gateways that call services for their clients.
pub const GATEWAY_KINDS: [Kind; 2] = [Kind::IngressGateway, Kind::ApiGateway];

/// A calling service or gateway.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Caller {
    /// The cluster peer of the service; empty: this mesh.
    pub peer: String,
    /// `*` stands for any service that no intention names.
    pub service: ServiceName,
}

/// The calls of one caller for one name and port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Call {
    pub from: Caller,
    pub to: ServiceName,
    /// The name of the port; empty for the default one.
    pub port: String,
    /// `None`: the caller may be in any datacenter, and only config entries count.
    pub upstream: Option<UpstreamSettings>,
}

/// The settings of the upstream through which a proxy calls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UpstreamSettings {
    /// `None`: that of the config entries.
    pub protocol: Option<Protocol>,
    pub lookup: Lookup,
}

/// How an upstream finds its targets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lookup {
    /// By the discovery chain of the called service in this datacenter. The empty name is the caller's own.
    Chain(Datacenter),
    /// At this cluster peer.
    Peer(String),
    /// By this prepared query, whose service is the called one.
    Query(ServiceName),
}

impl Caller {
    /// A service of this mesh.
    #[must_use]
    pub fn own(service: &ServiceName) -> Self {
        Self { peer: String::new(), service: service.clone() }
    }

    /// The calls for a port of a service, as config entries route them.
    #[must_use]
    pub fn calling(&self, to: &ServiceName, port: &str) -> Call {
        Call { from: self.clone(), to: to.clone(), port: port.to_owned(), upstream: None }
    }
}

/// Writes `web`, or `any other service of peer east`.
impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.service.as_str() {
            WILDCARD => f.write_str("any other service"),
            ALL => f.write_str("any service of another namespace"),
            _ if self.service.is_wildcard() => write!(f, "any other service of {}", self.service.namespace()),
            name => f.write_str(name),
        }?;
        if self.peer.is_empty() { Ok(()) } else { write!(f, " of peer {}", self.peer) }
    }
}

impl Call {
    /// Whether the routers, splitters and resolvers of the called name apply.
    #[must_use]
    pub fn uses_chain(&self) -> bool {
        self.upstream.as_ref().is_none_or(|upstream| matches!(upstream.lookup, Lookup::Chain(_)))
    }
}

/// Whether a status tells the caller that its request has failed.
#[must_use]
pub const fn is_error(status: u32) -> bool {
    status >= 400
}

/// Whether a datacenter is neither this one nor a known one, so that proxies cannot call it. The empty name is the
/// caller's own.
#[must_use]
pub fn is_unknown(view: &StateView<'_>, datacenter: &Datacenter) -> bool {
    let is_other = |server: &Instance| server.node.value.datacenter != *datacenter;
    !datacenter.is_empty()
        && !view.datacenters().contains_key(datacenter)
        && view.instances(&SERVERS.into()).first().is_some_and(is_other)
}
