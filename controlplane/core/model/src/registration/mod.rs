//! Service definitions, which users write, and the registrations that agents and the catalog API make of them. A
//! definition contains a service with its checks and, optionally, its sidecar proxy. Defaults and rules are those of
//! Consul's agent.

mod check;
mod definition;
pub mod listeners;
mod namespace;
mod sidecar;
pub mod transparent;
mod validate;

use serde::{Deserialize, Serialize};

use crate::catalog::{Node, Service};
use crate::health::Check;

pub use check::{CheckBody, CheckError};
pub use definition::{ConnectBody, ServiceDefinition};
pub use sidecar::{LISTENING_CHECK, OUTBOUND_ONLY, SIDECAR_SUFFIX, sidecar_id};

/// A registration of a node, service instances on it, and checks, which is applied atomically.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Registration {
    pub node: Node,
    /// Do not change the node in the catalog. It must exist.
    pub skip_node_update: bool,
    pub services: Vec<ServiceRegistration>,
    /// The health checks of the node or its service instances.
    pub checks: Vec<Check>,
    /// Keep the status of existing health checks, as the agent does, instead of replacing it, as the catalog endpoint
    /// does.
    pub keep_status: bool,
}

/// A service instance in a [`Registration`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ServiceRegistration {
    pub service: Service,
    /// Remove health checks of the service instance that this registration does not contain.
    pub replace_checks: bool,
    /// If the service instance has no port, assign the first free one of this inclusive range. An existing instance
    /// keeps its port.
    pub port_range: Option<(u16, u16)>,
    /// The modify index of the stored instance from which this one was derived. If that has changed or is gone, the whole
    /// registration is refused as stale.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cas: Option<u64>,
}
