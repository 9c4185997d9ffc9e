//! Rows that one cluster copies from another one: what the primary datacenter owns, and the service instances of other
//! datacenters and of cluster peers.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::acl::{Policy, Role, Token};
use crate::ca::CaState;
use crate::catalog::{Indexed, Node, Service};
use crate::config_entry::{ConfigEntry, Kind};
use crate::datacenter::OtherDatacenter;
use crate::health::Check;
use crate::intention::DefaultPolicy;
use crate::peering::PeerCluster;
use crate::revocation::{Holder, RevokedHolder};
use crate::{Datacenter, NodeName, ServiceId, ServiceName, Timestamp};

/// The cluster in which imported instances run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Origin {
    Datacenter(Datacenter),
    /// A cluster peer, by this cluster's name for it.
    Peer(String),
}

/// A list of instances that is copied as a whole.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Listing {
    /// All mesh gateways.
    MeshGateways,
    /// The mesh endpoints of a service.
    Connect(ServiceName),
    /// The instances of a service.
    Service(ServiceName),
}

/// A source of copied rows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Feed {
    /// The rows that this primary datacenter owns.
    Primary(Datacenter),
    Instances(Origin),
}

/// A service instance of another cluster, with its node and the checks of both.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ImportedInstance {
    pub node: Arc<Node>,
    pub service: Arc<Service>,
    pub checks: Vec<Arc<Check>>,
}

/// A copied row. Rows of the primary keep its indexes, so that a client can read a row in a secondary and use its index
/// for a compare-and-set, which the primary decides.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Row {
    Entry(Indexed<ConfigEntry>),
    Policy(Indexed<Policy>),
    Role(Indexed<Role>),
    /// A token that is not local.
    Token(Indexed<Token>),
    DefaultPolicy(DefaultPolicy),
    /// The trust domain and the root certificates, without private keys.
    Roots(Arc<CaState>),
    /// A secondary of the federation.
    Datacenter(Arc<OtherDatacenter>),
    Instance(Listing, ImportedInstance),
    /// How a cluster peer describes itself.
    Peer(Arc<PeerCluster>),
    /// The receiver merges a revocation into its own version, and keeps it until it ends.
    Revocation(Holder, Arc<RevokedHolder>),
    /// The log index up to which a cluster peer has sent its revocations.
    RevokedThrough(u64),
    /// The time of the newest revision that the primary's full history has dropped.
    HistoryFloor(Timestamp),
}

/// Identifies a row within its feed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RowKey {
    Entry(Kind, String),
    Policy(Uuid),
    Role(Uuid),
    Token(Uuid),
    DefaultPolicy,
    Roots,
    Datacenter(Datacenter),
    Instance(Listing, NodeName, ServiceId),
    Peer,
    Revocation(Holder),
    RevokedThrough,
    HistoryFloor,
}

impl Row {
    #[must_use]
    pub fn key(&self) -> RowKey {
        match self {
            Self::Entry(entry) => RowKey::Entry(entry.value.kind(), entry.value.name().to_owned()),
            Self::Policy(policy) => RowKey::Policy(policy.value.id),
            Self::Role(role) => RowKey::Role(role.value.id),
            Self::Token(token) => RowKey::Token(token.value.accessor),
            Self::DefaultPolicy(_) => RowKey::DefaultPolicy,
            Self::Roots(_) => RowKey::Roots,
            Self::Peer(_) => RowKey::Peer,
            Self::Revocation(holder, _) => RowKey::Revocation(*holder),
            Self::RevokedThrough(_) => RowKey::RevokedThrough,
            Self::HistoryFloor(_) => RowKey::HistoryFloor,
            Self::Datacenter(other) => RowKey::Datacenter(other.name.clone()),
            Self::Instance(listing, instance) => {
                RowKey::Instance(listing.clone(), instance.node.name.clone(), instance.service.id.clone())
            }
        }
    }
}

/// A change of one copied row.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Change {
    Set(Row),
    Remove(RowKey),
}

impl Change {
    #[must_use]
    pub fn key(&self) -> RowKey {
        match self {
            Self::Set(row) => row.key(),
            Self::Remove(key) => key.clone(),
        }
    }

    /// The new row; `None` for a removal.
    #[must_use]
    pub fn into_row(self) -> Option<Row> {
        if let Self::Set(row) = self { Some(row) } else { None }
    }
}

/// How far the copy of a feed has come. The cursor is written by the same command as the rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The log index of this cluster at which the copy was written last; 0 if it never was.
    pub written_at: u64,
    /// The log index of the source up to which the copy has all changes; 0 until the first copy is complete.
    pub source_index: u64,
}

/// Changes of the rows of one feed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Replication {
    pub feed: Feed,
    /// [`Cursor::written_at`] of the copy to which the changes apply. With another value, the command is refused: it was
    /// applied already, or comes from a former leader.
    pub after: u64,
    /// The new [`Cursor::source_index`]; `None` if more commands are needed to reach it.
    pub source_index: Option<u64>,
    pub changes: Vec<Change>,
}
