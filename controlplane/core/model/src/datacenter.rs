//! The other datacenters that the servers of this one know, and the federation to which this one belongs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::acl::{SecretHash, Token};
use crate::ca::CaState;
use crate::peering::PeeringOp;
use crate::replication::{Feed, Replication};
use crate::{Datacenter, NodeName, Timestamp};

/// The largest number of other datacenters.
pub const OTHERS_MAX: usize = 64;

/// The largest number of join tokens that are neither used nor expired.
pub const JOIN_TOKENS_MAX: usize = 100;

/// The other datacenters by name.
pub type OtherDatacenters = BTreeMap<Datacenter, OtherDatacenter>;

impl Datacenter {
    /// Parses the name of a datacenter, which becomes a DNS label and a segment of SPIFFE IDs. Upper case becomes lower
    /// case.
    ///
    /// # Errors
    /// The name is empty, or has other characters than letters, digits, `-` and `_`.
    pub fn parse(text: &str) -> Result<Self, InvalidDatacenter> {
        let name = text.to_ascii_lowercase();
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_') {
            return Err(InvalidDatacenter { name });
        }
        Ok(name.into())
    }
}

/// Another datacenter, as its own servers describe it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OtherDatacenter {
    pub name: Datacenter,
    /// The ID of its cluster. Another cluster under a known name is refused, unless it was rebuilt later.
    pub cluster: String,
    pub servers: BTreeSet<WanServer>,
    /// The addresses of the mesh gateways behind which its servers are, `HOST:PORT`. Empty: they are called directly.
    pub gateways: BTreeSet<String>,
    /// The CAs of its servers, each as its subject and public key in base64.
    pub roots: BTreeSet<String>,
    /// The primary of its federation; empty if it belongs to none.
    pub primary: Datacenter,
    /// Its log index at the time of the description. An older description never replaces a newer one.
    pub index: u64,
    /// When its cluster took the place of a lost one, by restoring its snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebuilt: Option<Timestamp>,
}

/// A server, as other datacenters see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct WanServer {
    pub name: NodeName,
    /// The server's node ID.
    pub id: String,
    /// The server's address for other datacenters, `HOST:PORT`.
    pub address: String,
}

impl OtherDatacenter {
    /// The addresses at which servers of other datacenters call this datacenter.
    #[must_use]
    pub fn addresses(&self) -> BTreeSet<String> {
        if self.gateways.is_empty() {
            self.servers.iter().map(|server| server.address.clone()).collect()
        } else {
            self.gateways.clone()
        }
    }

    /// Whether the datacenter belongs to a federation. If this one does too, it is the same.
    #[must_use]
    pub fn is_member(&self) -> bool {
        !self.primary.is_empty()
    }

    /// Whether this description of a datacenter differs from the `former` one, and is not older.
    #[must_use]
    pub fn replaces(&self, former: &Self) -> bool {
        self.succeeds(former) || (self.index >= former.index && *former != Self { index: former.index, ..self.clone() })
    }

    /// The description without what a cluster of this feature level cannot store.
    #[must_use]
    pub fn at_level(&self, level: u32) -> Self {
        let rebuilt = if level >= crate::feature::RECOVERY { self.rebuilt } else { None };
        Self { rebuilt, ..self.clone() }
    }

    /// Whether this is another cluster than the `former` one, and was rebuilt later.
    #[must_use]
    pub fn succeeds(&self, former: &Self) -> bool {
        self.cluster != former.cluster && self.rebuilt > former.rebuilt
    }
}

/// The place of this datacenter in a federation: a primary and the secondaries that copy its config entries, ACLs and
/// root certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Federation {
    /// The name of this datacenter.
    pub own: Datacenter,
    pub primary: Datacenter,
    /// The number of promotions so far. If two datacenters name different primaries, the higher epoch holds.
    pub epoch: u64,
    /// The secondary that is being promoted. Meanwhile the primary accepts no write that secondaries copy.
    pub successor: Option<Datacenter>,
}

impl Federation {
    /// Whether another datacenter is the primary.
    #[must_use]
    pub fn is_secondary(&self) -> bool {
        self.own != self.primary
    }
}

/// The permission of one datacenter to join as a secondary. It is stored under the hash of the join token's secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JoinGrant {
    pub datacenter: Datacenter,
    pub expires: Timestamp,
    /// The cluster that has used the token. The grant then stays until its datacenter is forgotten.
    pub used_by: Option<String>,
}

/// A write to what this datacenter knows of other datacenters and cluster peers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum FederationOp {
    /// Stores how a datacenter describes itself.
    Add(OtherDatacenter),
    /// Stores how a datacenter describes itself, unless it was forgotten.
    Update(OtherDatacenter),
    /// Removes a datacenter with the copies of its instances.
    Forget(Datacenter),
    /// Replaces the place of this datacenter in its federation, if that is still `expected`.
    Set {
        federation: Federation,
        expected: Option<Federation>,
    },
    /// Stores a join token.
    Invite {
        secret: SecretHash,
        grant: JoinGrant,
    },
    /// Uses up a join token, and stores the datacenter that has presented it.
    Redeem {
        secret: SecretHash,
        datacenter: OtherDatacenter,
    },
    /// Removes the rows that the first copy from a primary has replaced.
    DropSetAside,
    /// Writes copies of rows, together with the cursor of their feed.
    Replicate(Replication),
    Peering(PeeringOp),
    /// Records that a feed works again after this cluster was rebuilt.
    CaughtUp(Feed),
    /// Gives up the place of the cluster whose snapshot this one has restored, because that cluster still runs.
    CancelRebuild,
    /// Empties the list of the objects that have come back after their deletion. The objects stay.
    KeepRevived,
    Detach(Box<DetachOp>),
}

/// The writes by which a secondary leaves its federation, in their order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum DetachOp {
    /// In the primary: ends the secondary's membership, deletes the global tokens that it takes along, and begins to
    /// retire the roots under which it can sign.
    Release { secondary: Datacenter, tokens: BTreeSet<Uuid>, drain: Duration },
    /// In the secondary: makes it independent.
    Leave(Box<Leave>),
    /// In another secondary: stores the tokens that detached datacenters have taken, in case it becomes the primary.
    Remember { tokens: BTreeSet<Uuid> },
    /// In the secondary: stores that both sides have retired their roots.
    Finish,
    /// In the primary: forgets the released datacenter. A primary that is now alone becomes independent too.
    Part { secondary: Datacenter, used_token: Option<SecretHash> },
}

/// See [`DetachOp::Leave`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Leave {
    /// The CA with the first root of the new trust domain, and the modify index of the CA that it replaces.
    pub ca: CaState,
    pub ca_index: u64,
    /// The global tokens that stay. All others are deleted.
    pub tokens: BTreeSet<Uuid>,
    /// The new management token of a datacenter with ACLs.
    pub management: Option<Token>,
    pub detachment: Detachment,
}

/// What a datacenter remembers of a federation that has ended. Its configuration may still name a primary, which it no
/// longer follows by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Detachment {
    /// The trust domain that the datacenter has given up, by which it recognizes its older snapshots.
    pub former_domain: Option<String>,
    /// The former primary, for as long as the two stay connected to follow each other's progress.
    pub former_primary: Option<Datacenter>,
    /// The join token in the configuration, which cannot be used again.
    pub used_token: Option<SecretHash>,
    /// Whether both sides have retired their roots. From then on, the former primary may have forgotten this datacenter.
    pub is_finished: bool,
}

/// A text that is not the name of a datacenter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name:?} is invalid: use only letters, digits, - and _")]
pub struct InvalidDatacenter {
    pub name: String,
}

crate::into_message!(InvalidDatacenter);
