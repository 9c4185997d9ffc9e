//! Messages between client agents and servers: JSON over HTTP/2, next to the forwarded requests.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use weft_access::Known;
use weft_calls::Call;
use weft_membership::coordinates::Coordinates;
use weft_model::catalog::{Node, Service};
use weft_model::health::{Check, CheckStatus};
use weft_model::{Command, NodeName, ServiceId, ServiceName};

/// The version of the protocol between client agents and servers.
pub(crate) const PROTOCOL: u32 = 1;

/// The header of a forwarded request with the name of the agent's node.
pub(crate) const NODE: &str = "x-weft-node";

/// The header with the ACL token of a request.
pub(crate) const TOKEN: &str = "x-consul-token";

/// The header of a DNS request with its transport: `udp` or `tcp`.
pub(crate) const DNS_TRANSPORT: &str = "x-weft-way";

/// The header of a DNS request with the address of the DNS client.
pub(crate) const DNS_CLIENT: &str = "x-weft-from";

/// The header of a DNS request with the agent's DNS settings, as JSON.
pub(crate) const DNS_SETTINGS: &str = "x-weft-dns";

/// The size limit of all headers of a message together, in bytes. It allows for [`DNS_SETTINGS`] with the TTLs of many
/// services.
pub(crate) const HEADERS_MAX: u32 = 256 << 10;

/// The calls that client agents send to servers.
pub(crate) const HELLO: Call<Hello, Welcome> = Call::new("/weft/client/hello");
pub(crate) const HEARTBEAT: Call<Heartbeat, Welcome> = Call::new("/weft/client/beat");
pub(crate) const NODE_ENTRIES: Call<Ask, Rows> = Call::new("/weft/client/node");
pub(crate) const APPLY: Call<Apply, Written> = Call::new("/weft/client/apply");
/// The path for DNS requests. Request and response bodies are DNS messages in wire format.
pub(crate) const DNS: &str = "/weft/client/dns";
/// Resolves the ACL token in the [`TOKEN`] header; without that header, the anonymous token.
pub(crate) const RESOLVE_TOKEN: Call<(), Option<Known>> = Call::new("/weft/client/who");
pub(crate) const LEAVE: Call<Heartbeat, ()> = Call::new("/weft/client/leave");
pub(crate) const COORDINATES: Call<Heartbeat, Coordinates> = Call::new("/weft/client/places");
/// Asks whether a mesh gateway has this name.
pub(crate) const MESH_GATEWAY: Call<ServiceName, bool> = Call::new("/weft/client/mesh-gateway");
pub(crate) const ALIAS_HEALTH: Call<AskAliased, Aliased> = Call::new("/weft/client/aliased");

/// The first message of a client agent on each connection to a server.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Hello {
    pub(crate) protocol: u32,
    pub(crate) node: Node,
    pub(crate) version: String,
}

/// A heartbeat, which contains only the name of the agent's node. Other messages that need no more use the same body.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Heartbeat {
    pub(crate) node: NodeName,
}

/// A server's answer to [`Hello`] and to heartbeats of a client agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Welcome {
    /// The addresses of all servers, `HOST:PORT`.
    pub(crate) servers: BTreeSet<String>,
    /// Whether this server is in contact with the leader.
    pub(crate) in_touch: bool,
}

/// Reads a node's catalog entries. With an index, the answer waits until they have changed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Ask {
    pub(crate) node: NodeName,
    /// The Raft index of the entries that the agent already has; 0 requests an immediate answer from a consistent read.
    pub(crate) index: u64,
}

/// A node's catalog entries: the node, its services and its checks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Rows {
    pub(crate) index: u64,
    pub(crate) node: Option<Node>,
    pub(crate) services: Vec<Service>,
    pub(crate) checks: Vec<Check>,
}

/// A client agent's catalog writes about its own node, all with the same ACL token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Apply {
    pub(crate) node: NodeName,
    pub(crate) commands: Vec<Command>,
}

/// The outcomes of the catalog writes in an [`Apply`], and the node's catalog entries after it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Written {
    /// For each command its error; `None` if it succeeded.
    pub(crate) outcomes: Vec<Option<String>>,
    /// The node's catalog entries; `None` if the ACL token lacks `node:write`, as the token of a service does.
    pub(crate) rows: Option<Rows>,
}

/// Reads the health of a service instance, or of the node if `service` is empty. With an index, the answer waits until
/// the health may have changed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AskAliased {
    pub(crate) node: NodeName,
    pub(crate) service: ServiceId,
    pub(crate) index: u64,
}

/// The health of an alias check's target, in answer to [`AskAliased`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Aliased {
    pub(crate) index: u64,
    pub(crate) status: CheckStatus,
    pub(crate) output: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_keep_their_wire_format() {
        HELLO.assert_wire_format();
        HEARTBEAT.assert_wire_format();
        NODE_ENTRIES.assert_wire_format();
        APPLY.assert_wire_format();
        RESOLVE_TOKEN.assert_wire_format();
        LEAVE.assert_wire_format();
        COORDINATES.assert_wire_format();
        MESH_GATEWAY.assert_wire_format();
        ALIAS_HEALTH.assert_wire_format();
    }
}
