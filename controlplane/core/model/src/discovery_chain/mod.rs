//! Compiles the `service-router`, `service-splitter` and `service-resolver` entries of a service into its discovery
//! chain, which decides where requests for the service go.
//!
//! ```text
//! entries ─> Compiler: nodes and targets ─> graph: refuse cycles, flatten nested splits, drop unused ─> CompiledChain
//! ```
//!
//! The rules and the JSON format are those of Consul's `/v1/discovery-chain`. Target ids have the format of Consul
//! releases with partitions: `<subset>.<service>.<namespace>.<partition>.<datacenter>`.

mod compiler;
mod error;
mod graph;
mod protocol;
mod resolver;
mod target;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

pub use compiler::digest;
pub use error::ChainError;
pub use protocol::{protocol, set_protocol};
pub use target::{Client, CompiledTarget, Selection, Target, is_ambiguous};

use crate::Datacenter;
use crate::catalog::MeshGatewayMode;
use crate::config_entry::{ConfigEntry, Kind, LoadBalancer, Route, Split, Sticky, percent};
use crate::time::{GoDuration, Timeout};

/// The most splitters or redirects in a row in a discovery chain. Without such limits, a few entries could describe a
/// chain of unlimited size.
const STEPS_MAX: usize = 64;
/// The most splits of one splitter after nested splitters are flattened.
const SHARES_MAX: usize = 4096;

/// Consul's connect timeout for a service without a `service-resolver`.
const CONNECT_TIMEOUT: GoDuration = GoDuration::from_secs(5);

/// Looks up the config entries from which a discovery chain is compiled.
pub trait Entries {
    /// The config entry with this kind and name.
    fn entry(&self, kind: Kind, name: &str) -> Option<Arc<ConfigEntry>>;
}

/// The service whose discovery chain is compiled, and the settings of the service that calls it.
#[derive(Clone, Debug)]
pub struct Request {
    pub service: String,
    /// The datacenter of the calling service, and of targets that set no other.
    pub datacenter: Datacenter,
    pub trust_domain: String,
    pub overrides: Overrides,
}

/// Settings of an upstream that override those of the discovery chain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    pub connect_timeout: Option<Duration>,
    /// The protocol of the upstream. Empty means no override.
    pub protocol: String,
    /// The mesh gateway mode of the upstream. Empty means no override.
    pub mesh_gateway_mode: MeshGatewayMode,
    /// The datacenter of the caller, if the chain is compiled for another one.
    pub caller_datacenter: Option<Datacenter>,
    /// Leaves out even the splitters that divide connections.
    pub skips_splitters: bool,
}

impl Overrides {
    /// The chain of TCP connections: without the router, and without splitters that divide only requests.
    #[must_use]
    pub fn connections() -> Self {
        Self { protocol: "tcp".to_owned(), ..Self::default() }
    }

    /// The chain that starts at the resolver, and so has a single target.
    #[must_use]
    pub fn only_resolver() -> Self {
        Self { skips_splitters: true, ..Self::connections() }
    }
}

/// The discovery chain of a service.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct CompiledChain {
    /// The name of the service.
    pub service_name: String,
    pub namespace: String,
    pub partition: &'static str,
    /// The name of the datacenter.
    pub datacenter: Datacenter,
    /// A hash of the upstream settings that changed the discovery chain. Empty if none did.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub customization_hash: String,
    /// Whether the service has no router, splitter or resolver.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub default: bool,
    /// The protocol of the service.
    pub protocol: String,
    /// The key of the discovery chain's first node.
    pub start_node: String,
    /// The nodes of the discovery chain by key, `<type>:<name>`.
    pub nodes: BTreeMap<String, Node>,
    /// The targets of the discovery chain by id.
    pub targets: BTreeMap<String, CompiledTarget>,
}

/// A node of a discovery chain: a router, a splitter or a resolver.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ChainNode"))]
#[serde(rename_all = "PascalCase")]
pub struct Node {
    #[serde(rename = "Type")]
    pub kind: NodeKind,
    /// The name of the node in the chain.
    pub name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<CompiledRoute>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub splits: Vec<CompiledSplit>,
    /// How callers stay on their split.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sticky: Option<Sticky>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolver: Option<CompiledResolver>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load_balancer: Option<LoadBalancer>,
    /// Whether proxies prefer the nearest instances.
    #[serde(skip)]
    pub is_local_first: bool,
}

/// The type of a node in a discovery chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ChainNodeKind"))]
#[serde(rename_all = "lowercase")]
pub enum NodeKind {
    Router,
    Splitter,
    Resolver,
}

/// A route of a router node in a discovery chain: sends matching requests to the next node.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct CompiledRoute {
    pub definition: Route,
    /// The name of the next node.
    pub next_node: String,
    /// The nodes of the services that get a copy of the requests, in the order of the route's `Mirror`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mirror_nodes: Vec<String>,
}

/// A split of a splitter node in a discovery chain: sends a share of the requests to the next node.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct CompiledSplit {
    pub definition: Split,
    /// The share of the requests in percent.
    #[serde(serialize_with = "percent")]
    pub weight: f64,
    /// The name of the next node.
    pub next_node: String,
}

/// A resolver node of a discovery chain: a target with its failover targets.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct CompiledResolver {
    /// The time limit for opening a connection.
    pub connect_timeout: GoDuration,
    /// Whether the service has no `service-resolver`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub default: bool,
    /// The time limit for a request.
    #[serde(skip_serializing_if = "Timeout::is_zero")]
    pub request_timeout: Timeout,
    /// The ID of the target.
    pub target: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failover: Option<Failover>,
}

/// The failover targets, in the order in which they are tried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ChainFailover"))]
#[serde(rename_all = "PascalCase")]
pub struct Failover {
    /// The IDs of the targets.
    pub targets: Vec<String>,
}

impl CompiledChain {
    /// The target of all requests if the discovery chain's first node is a resolver, else `None`.
    #[must_use]
    pub fn start_target(&self) -> Option<&CompiledTarget> {
        self.targets.get(&self.nodes.get(&self.start_node)?.resolver.as_ref()?.target)
    }
}

impl Node {
    fn new(kind: NodeKind, name: String) -> Self {
        Self {
            kind,
            name,
            routes: Vec::new(),
            splits: Vec::new(),
            sticky: None,
            resolver: None,
            load_balancer: None,
            is_local_first: false,
        }
    }

    /// The key by which other nodes of the discovery chain refer to this one.
    fn key(&self) -> String {
        let kind = match self.kind {
            NodeKind::Router => "router",
            NodeKind::Splitter => "splitter",
            NodeKind::Resolver => "resolver",
        };
        format!("{kind}:{}", self.name)
    }

    /// The keys of the discovery chain's nodes to which this node sends requests.
    fn next(&self) -> impl Iterator<Item = &str> {
        let routes = self.routes.iter().flat_map(|route| std::iter::once(&route.next_node).chain(&route.mirror_nodes));
        let routes = routes.map(String::as_str);
        routes.chain(self.splits.iter().map(|split| split.next_node.as_str()))
    }
}

/// Compiles the discovery chain of a service.
///
/// # Errors
/// Consul's error text if the entries contradict one another.
pub fn compile(entries: &dyn Entries, request: &Request) -> Result<CompiledChain, ChainError> {
    compiler::Compiler::new(entries, request).compile()
}
