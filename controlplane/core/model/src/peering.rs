//! Cluster peering: two independent clusters exchange chosen services and their root certificates.
//!
//! ```text
//! acceptor: Invite ─token─> dialer ─establishment secret, hash of a stream secret─> acceptor: Accept ─> dialer: Dial
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::acl::SecretHash;
use crate::catalog::Meta;
use crate::datacenter::FederationOp;
use crate::discovery_chain::Target;
use crate::secret::Secret;
use crate::{Command, Datacenter, ServiceName, Timestamp};

/// The largest number of peerings of a datacenter.
pub const PEERINGS_MAX: usize = 256;

/// The ID of the critical check that an imported mesh gateway gets if this cluster refuses its address. The output is the
/// reason.
pub const ADDRESS_CHECK: &str = "weft:refused-address";

/// The relation of this cluster to one peer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Peering {
    pub id: Uuid,
    /// This cluster's name for the peer.
    pub name: String,
    pub meta: Meta,
    pub side: Side,
    pub phase: Phase,
    /// How the peer describes itself; `None` before it has presented a token, and after it has terminated the peering.
    pub cluster: Option<Arc<PeerCluster>>,
    /// The routes of the exported services that have any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub routes: BTreeMap<ServiceName, PublishedRoutes>,
}

/// The routes of an exported service that a peer gets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedRoutes {
    /// The value in [`PeerCluster::routes`]; empty: there is none.
    pub routes: String,
    /// Their targets, and those of former routes that the peer's proxies may still have.
    pub targets: BTreeSet<RoutedTarget>,
}

/// Instances of the exporter to which the routes of an exported service lead.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RoutedTarget {
    pub service: ServiceName,
    /// Empty: the default subset.
    pub subset: String,
}

/// Which of the two clusters opens the connection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Side {
    /// This cluster has generated the token.
    Acceptor {
        /// The secret of the token that is not used yet.
        establishment: Option<SecretHash>,
        stream: Option<SecretHash>,
    },
    Dialer(Dialer),
}

/// What the cluster that has received a token needs to call the other one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Dialer {
    /// The ID of the peering at the acceptor.
    pub peer_id: Uuid,
    /// The stream secret, sealed if the servers have a sealing key.
    pub secret: Secret,
    /// The addresses in the token, `HOST:PORT`. They are tried after those that the peer has sent since.
    pub addresses: BTreeSet<String>,
    /// Whether an operator has chosen the addresses. Then no others are tried.
    pub is_manual: bool,
}

/// The stored part of a peering's state. Whether its stream works is known only to the servers that carry it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// No cluster has presented the token yet.
    Pending,
    Established(Timestamp),
    /// The dialer has deleted the peering, and is telling the acceptor.
    Deleting(Timestamp),
    /// The peer has deleted the peering.
    Terminated,
}

/// A cluster, as it describes itself to one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerCluster {
    pub datacenter: Datacenter,
    pub trust_domain: String,
    /// The root certificates of its mesh, each in PEM.
    pub roots: BTreeSet<String>,
    /// Its name for the cluster that gets this description.
    pub name_for_us: String,
    /// The services that it exports to that cluster.
    pub services: BTreeMap<ServiceName, ServiceProtocols>,
    /// The routes of those services, as JSON. Servers store the text, so that it stays the same in all versions of weft.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub routes: BTreeMap<ServiceName, String>,
    /// Of an acceptor: the addresses of its servers, or of the mesh gateways in front of them, `HOST:PORT`.
    pub addresses: BTreeSet<String>,
    /// Of an acceptor: the CAs of its servers.
    pub server_roots: BTreeSet<String>,
    /// Only on a stream, and never stored: the IDs of those roots of the receiver that all its proxies trust.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trusted_roots: Option<BTreeSet<String>>,
    /// The holders and roots whose leaves it has revoked.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub revoked: BTreeSet<String>,
}

/// The protocols of an exported service, as its config entries name them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceProtocols {
    pub default: String,
    /// The named ports that have a protocol of their own, in lower case.
    pub ports: BTreeMap<String, String>,
}

/// A write to the peerings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum PeeringOp {
    /// Stores the secret of a new token, which replaces an unused one. `id` is for a peering that does not exist yet.
    Invite { id: Uuid, name: String, meta: Meta, secret: SecretHash },
    /// Uses up a token, and stores the cluster that has presented it.
    Accept { id: Uuid, secret: SecretHash, stream: SecretHash, cluster: Arc<PeerCluster> },
    /// Stores a peering whose token the acceptor has taken. `id` is for a peering that does not exist yet.
    Dial { id: Uuid, name: String, meta: Meta, dialer: Dialer, cluster: Arc<PeerCluster> },
    /// Ends a peering, and removes what was imported. A dialer keeps the peering until it has told the acceptor.
    Delete(String),
    /// Removes a peering that is being deleted.
    Purge(Uuid),
    /// Ends a peering that the peer has deleted, if its side is still as `expected`.
    Terminate { id: Uuid, expected: Side },
    /// Replaces a stream secret by the same one under another sealing key.
    Reseal { id: Uuid, expected: Secret, sealed: Secret },
    /// Replaces the routes of an exported service. Without targets, it removes them.
    Publish { id: Uuid, service: ServiceName, routes: PublishedRoutes },
}

impl From<PeeringOp> for Command {
    fn from(op: PeeringOp) -> Self {
        FederationOp::Peering(op).into()
    }
}

impl Peering {
    /// The peer, unless the peering has not begun or has ended.
    #[must_use]
    pub fn peer(&self) -> Option<&Arc<PeerCluster>> {
        if matches!(self.phase, Phase::Established(_)) { self.cluster.as_ref() } else { None }
    }

    #[must_use]
    pub const fn dialer(&self) -> Option<&Dialer> {
        if let Side::Dialer(dialer) = &self.side { Some(dialer) } else { None }
    }
}

impl RoutedTarget {
    #[must_use]
    pub fn of(target: &Target) -> Self {
        Self { service: target.service.clone(), subset: target.subset.clone() }
    }
}

impl ServiceProtocols {
    /// The protocol of the port with this name; empty: of the default port.
    #[must_use]
    pub fn of_port(&self, port: &str) -> &str {
        self.ports.get(&port.to_ascii_lowercase()).unwrap_or(&self.default)
    }
}

/// Checks the name of a peer, which becomes a label of DNS names and TLS server names.
///
/// # Errors
/// The name is not a DNS label in lower case.
pub fn check_name(name: &str) -> Result<(), InvalidPeerName> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if (1..=63).contains(&name.len()) && name.bytes().all(is_plain) && !name.starts_with('-') && !name.ends_with('-') {
        return Ok(());
    }
    Err(InvalidPeerName { name: name.to_owned() })
}

/// A peer name that is not a DNS label in lower case.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{name:?} is not a valid peer name: use 1 to 63 lower-case letters, digits and '-', and begin and end \
     with a letter or digit"
)]
pub struct InvalidPeerName {
    pub name: String,
}

crate::into_message!(InvalidPeerName);
