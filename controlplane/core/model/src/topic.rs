//! Topics connect writes with the blocking queries, xDS streams and other readers that they wake. A read notes the
//! topics of the data that it uses, and a write names the topics that it changes. Missing objects and lists have topics
//! as well.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::acl::AclTable;
use crate::config_entry::Kind;
use crate::kv::Key;
use crate::names::{NodeName, ServiceId, ServiceName};
use crate::replication::{Listing, Origin};
use crate::revocation::RevokedTopic;
use crate::session::SessionId;

/// A part of the replicated state that readers can wait for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Topic {
    /// The list of nodes, with the fields of each node.
    Nodes,
    /// A node with its fields, service instances and checks.
    Node(NodeName),
    /// The fields of a service instance, without its node and checks.
    Instance(NodeName, ServiceId),
    /// The list of service names and tags, which changes with every service instance.
    Services,
    /// All instances of a service, with their nodes and checks.
    Service(ServiceName),
    /// The sidecar proxies and Connect-native instances of a service, with their nodes and checks.
    Connect(ServiceName),
    /// All health checks.
    Checks,
    /// One config entry. Readers can also wait until it is created.
    ConfigEntry(Kind, String),
    /// All config entries of a kind.
    ConfigKind(Kind),
    /// The intentions with this destination, without those for `*`.
    Intentions(ServiceName),
    /// The intentions for all destinations.
    AllIntentions,
    /// The CA's configuration and roots.
    Ca,
    /// The trust domain, and whether the CA has a root.
    TrustDomain,
    /// The access logs and extensions of `proxy-defaults`.
    ListenerDefaults,
    /// One key of the key/value store. Readers can also wait until it is created.
    Kv(Key),
    /// All keys with this prefix. Writes name only [`Topic::Kv`]; the waiter index finds the readers whose prefix
    /// matches the key.
    KvPrefix(Key),
    /// One session. Readers can also wait until it is created.
    Session(SessionId),
    /// The sessions of a node.
    NodeSessions(NodeName),
    /// All sessions.
    Sessions,
    /// The keys that cannot be locked yet because of a lock delay.
    LockDelays,
    /// The server that expires sessions. It changes with the leader.
    Timekeeper,
    /// The autopilot configuration.
    Autopilot,
    /// All prepared queries. They share one topic because they rarely change, and because a template can match any
    /// name.
    Queries,
    /// The network coordinates of all nodes.
    Coordinates,
    /// The user events.
    Events,
    /// An ACL table.
    Acl(AclTable),
    /// The ACL token, policy or role with this ID.
    AclObject(uuid::Uuid),
    /// The default intention policy of the cluster.
    DefaultPolicy,
    /// The keys that were fetched for `jwt-provider` entries.
    JwtKeys,
    /// The other datacenters, and the place of this one in its federation.
    Datacenters,
    /// The progress of the copy from the primary datacenter.
    Replication,
    /// The copies of one list of instances of another datacenter or of a cluster peer.
    Imported(Origin, Listing),
    /// The copies of all instances of another datacenter or of a cluster peer.
    Imports(Origin),
    /// All cluster peerings.
    Peerings,
    /// The trial of intentions.
    Trial,
    /// The last cut of the connections to this service, without those for `*`.
    Cut(ServiceName),
    /// The services that have virtual IPs, with these addresses and the names of their ports.
    MeshDestinations,
    /// A fact on which the plans of transparent proxies depend.
    Transparent(TransparentTopic),
    /// Revoked certificates.
    Revoked(RevokedTopic),
    /// The whole state, which changes when a snapshot is restored.
    Everything,
}

/// The small parts of large tables that transparent proxies read, so that a change wakes only those that it concerns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TransparentTopic {
    /// The service that has this virtual IP, with the names of its ports, and the sidecars that have this address.
    Address(IpAddr),
    /// The wide networks of the addresses in the mesh.
    Networks,
    /// The narrow networks of these addresses.
    NarrowNetworks,
    /// The addresses of the sidecars that were copied from other datacenters, whatever their health.
    RemoteAddresses,
    /// The sidecars that report ports on which their applications do not listen.
    ClosedPorts,
    /// The field `Destination` of all `service-defaults`.
    Outside,
    /// Whether there is an intention with exactly this source and destination, and its action. `None`
    /// stands for each destination.
    Callable(ServiceName, Option<ServiceName>),
}

impl Topic {
    /// Whether the topic is about other datacenters or cluster peers.
    #[must_use]
    pub fn is_about_other_clusters(&self) -> bool {
        matches!(self, Self::Datacenters | Self::Replication | Self::Imported(..) | Self::Imports(_) | Self::Peerings)
    }
}
