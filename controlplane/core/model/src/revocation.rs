//! Revoked certificates: one row for each holder, and the writes of these rows.
//!
//! Until it ends, a row only grows. Datacenters can therefore write it independently, and merge their versions in any order.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::acl::{AclOp, MachineOp};
use crate::names::ALL;
use crate::{Command, NodeName, ServiceName, Timestamp};

/// How much longer than its certificates a revocation lasts.
pub const CLOCK_ERROR: Duration = Duration::from_secs(3600);

/// A holder with certificates of more services than this counts as a holder of all services.
pub const SERVICES_MAX: usize = 64;

/// The largest number of revocations that a cluster stores for one peer.
pub const PEER_ROWS_MAX: usize = 250_000;

/// The [holder](weft_names::holder) of leaf certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Holder(Uuid);

impl Holder {
    #[must_use]
    pub const fn new(hash: u128) -> Self {
        Self(Uuid::from_u128(hash))
    }

    /// Reads the form that certificates have.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if !weft_names::holder::is_valid(text) {
            return None;
        }
        u128::from_str_radix(text, 16).ok().map(Self::new)
    }

    /// The leading bits, by which proxies recognize the holder.
    #[must_use]
    pub const fn short(self) -> u64 {
        self.0.as_u64_pair().0
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0.as_u128())
    }
}

/// The open connections that Envoy closes for a revocation. It can only close those of all callers of a service together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Closes {
    #[default]
    Nothing,
    /// Those to the TCP services that admit the holder.
    Tcp,
    /// Also those to HTTP services, with their running requests and streams.
    All,
}

/// The revocation of all leaves of one holder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RevokedHolder {
    /// The holder's token, by which each datacenter finds the leaves that it has issued.
    pub accessor: Option<Uuid>,
    /// The services of the leaves, sorted; `*/*` if they are not known. Without any, the row concerns no proxy, and only
    /// tells other datacenters to add their leaves.
    pub services: Vec<ServiceName>,
    /// What was revoked, for people: `machine web-1`. Empty: the token.
    pub subject: String,
    pub at: Timestamp,
    /// When the last of the leaves has expired.
    pub until: Timestamp,
    /// Sorted hashes of the IDs of the roots that may have signed the leaves. Empty: the row outlasts all roots.
    pub roots: Vec<u64>,
    pub closes: Closes,
    /// The token of a group with which the holder's machine had joined.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_token: Option<Uuid>,
}

impl RevokedHolder {
    /// Whether the holder was a token of this machine.
    #[must_use]
    pub fn is_of_machine(&self, node: &NodeName) -> bool {
        self.subject.strip_prefix("machine ").is_some_and(|name| name.eq_ignore_ascii_case(node.as_str()))
    }

    /// The row that revokes all that either row does.
    #[must_use]
    pub fn merged(&self, other: &Self) -> Self {
        let mut roots = BTreeSet::<u64>::new();
        if !self.roots.is_empty() && !other.roots.is_empty() {
            roots.extend(self.roots.iter().chain(&other.roots));
        }

        Self {
            accessor: self.accessor.max(other.accessor),
            services: bounded(self.services.iter().chain(&other.services).cloned().collect()).into_iter().collect(),
            subject: self.subject.as_str().max(other.subject.as_str()).to_owned(),
            at: self.at.max(other.at),
            until: self.until.max(other.until),
            roots: roots.into_iter().collect(),
            closes: self.closes.max(other.closes),
            group_token: self.group_token.max(other.group_token),
        }
    }

    /// Extends the row to more certificates.
    pub fn add(&mut self, issued: &Issued) {
        let services = self.services.iter().chain(&issued.services).cloned().collect();
        self.services = bounded(services).into_iter().collect();
        self.until = self.until.max(issued.until.plus(CLOCK_ERROR));
    }

    /// The row as a cluster peer gets it. A peer learns no names of services, machines or tokens.
    #[must_use]
    pub fn for_peer(&self) -> Self {
        Self { until: self.until, closes: self.closes, ..Self::default() }
    }
}

/// Replaces too many services, and any wildcard, by `*/*`.
#[must_use]
pub fn bounded(services: BTreeSet<ServiceName>) -> BTreeSet<ServiceName> {
    if services.len() > SERVICES_MAX || services.iter().any(ServiceName::is_wildcard) {
        return BTreeSet::from([ALL.into()]);
    }
    services
}

/// The certificates that some tokens have got.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issued {
    pub services: BTreeSet<ServiceName>,
    /// When the last of them expires.
    pub until: Timestamp,
}

impl Issued {
    pub fn add(&mut self, other: Self) {
        self.services.extend(other.services);
        self.services = bounded(std::mem::take(&mut self.services));
        self.until = self.until.max(other.until);
    }
}

/// A write that deletes tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deletion {
    Token(Uuid),
    Machine(NodeName),
    AuthMethod(String),
}

impl Deletion {
    /// The same write without a revocation.
    #[must_use]
    pub fn op(&self) -> AclOp {
        match self {
            Self::Token(accessor) => AclOp::TokenDelete(*accessor),
            Self::Machine(node) => AclOp::Machine(Box::new(MachineOp::Remove(node.clone()))),
            Self::AuthMethod(name) => AclOp::MethodDelete(name.clone()),
        }
    }
}

/// A write to the revocations.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RevocationOp {
    /// Deletes tokens, and revokes their certificates. In a federation, `elsewhere` has what the other datacenters have
    /// issued to the global ones.
    Delete { deletion: Deletion, closes: Closes, elsewhere: Option<Issued> },
    /// Merges rows into the stored ones.
    Merge(Vec<(Holder, Arc<RevokedHolder>)>),
    /// Drops the revocations and the records of holders whose certificates have expired.
    Sweep,
}

impl From<RevocationOp> for Command {
    fn from(op: RevocationOp) -> Self {
        Self::Acl(Box::new(AclOp::Revocation(Box::new(op))))
    }
}

/// A part of the revocations that readers can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RevokedTopic {
    /// All revocations of this mesh.
    Own,
    /// Those of the services whose names have this hash. Unlike topics by name, their number has a bound.
    Services(u8),
    /// Those of all cluster peers.
    Peers,
}
