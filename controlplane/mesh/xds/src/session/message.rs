//! The xDS requests and responses of a session, and its limits.

use std::collections::HashMap;
use std::sync::Arc;

use crate::set::{Name, Resource, ResourceType, Version};

/// The xDS variant of an ADS stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "XdsProtocol"))]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// Incremental xDS: the ADS method `DeltaAggregatedResources`.
    Delta,
    /// State of the world (SotW): the ADS method `StreamAggregatedResources`.
    Sotw,
}

/// The fields of an xDS discovery request that a session needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The requested type.
    pub of: ResourceType,
    /// The nonce of the xDS response that the request acknowledges or rejects; otherwise empty.
    pub nonce: String,
    /// The error of a NACK; `None` in an ACK or another request.
    pub error_detail: Option<ErrorDetail>,
    /// The change that the request makes to the client's subscription.
    pub change: Change,
}

impl Request {
    /// Whether the client has resources from an earlier ADS stream.
    pub fn resumes(&self) -> bool {
        match &self.change {
            Change::Delta { initial, .. } => !initial.is_empty(),
            Change::Sotw { version, .. } => self.nonce.is_empty() && !version.is_empty(),
        }
    }
}

/// The `error_detail` of a NACK in an xDS request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorDetail {
    /// A `google.rpc.Code`.
    pub code: i32,
    /// The error message with which the client rejects an xDS response.
    pub message: String,
}

/// A change to the client's subscription to one resource type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Incremental xDS: the resource names to subscribe to and to unsubscribe from.
    Delta {
        /// The resource names to subscribe to. A repeated name requests its resource again.
        subscribe: Vec<String>,
        /// The resource names to unsubscribe from.
        unsubscribe: Vec<String>,
        /// The versions of the resources that the client has from an earlier stream, by resource name. Only the first
        /// request of a resource type has them.
        initial: HashMap<String, String>,
    },
    /// SotW: the list of resource names, which replaces the previous list.
    Sotw {
        /// The names of all resources to subscribe to.
        names: Vec<String>,
        /// The version of the last response that the client accepted, possibly on an earlier stream.
        version: String,
    },
}

/// An xDS discovery response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The resource type.
    pub of: ResourceType,
    /// The nonce of the xDS response, unique while the server runs.
    pub nonce: String,
    /// The version of all resources of the response's type in the proxy's resource set.
    pub version: Version,
    /// The Raft index of the resource set from which the response was composed.
    pub index: u64,
    /// The resources in the response, without duplicates.
    pub resources: Vec<Arc<Resource>>,
    /// Incremental xDS only: the names of removed resources, and of requested resources that do not exist.
    pub removed: Vec<Name>,
}

/// The ACK or NACK of an xDS response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Acknowledgement {
    /// The client accepted the xDS response.
    Ack {
        /// The resource type.
        of: ResourceType,
        /// The nonce of the accepted response.
        nonce: String,
    },
    /// The client rejected the xDS response.
    Nack(Nack),
}

/// A rejected response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Nack {
    /// The resource type.
    pub of: ResourceType,
    /// The nonce of the rejected response.
    pub nonce: String,
    /// The client's error.
    pub error_detail: ErrorDetail,
    /// The names of the rejected resources: those that the error message names, or else all resources of the response;
    /// at most `nack::KEPT_NAMES`.
    pub names: Vec<Name>,
}

/// Resources that were not sent to the client because they exceed [`Limits::message_bytes_max`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Oversized {
    /// The resource type.
    pub of: ResourceType,
    /// The names of the resources that are too large.
    pub names: Vec<Name>,
}

impl Oversized {
    pub(super) fn of(of: ResourceType, resources: &[Arc<Resource>]) -> Option<Self> {
        let names: Vec<_> = resources.iter().map(|r| r.name().clone()).collect();
        (!names.is_empty()).then_some(Self { of, names })
    }
}

/// Limits on the server's resources that an ADS stream can use.
#[derive(Debug, Clone)]
pub struct Limits {
    /// The maximum number of resource names in a client's subscription to one type.
    pub names_per_type: usize,
    /// The size in bytes at which an xDS response is split, if the xDS variant allows partial responses of its resource
    /// type.
    pub message_bytes: usize,
    /// The maximum size in bytes of an xDS response that cannot be split. A larger response is not sent.
    pub message_bytes_max: usize,
}

impl Default for Limits {
    /// xDS responses are split at 3 MiB, because gRPC clients accept only 4 MiB by default. Envoy has no limit.
    fn default() -> Self {
        Self { names_per_type: 50_000, message_bytes: 3 << 20, message_bytes_max: 64 << 20 }
    }
}

/// An xDS request with more resource names than [`Limits::names_per_type`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{short}: {names} resource names requested, but the limit per stream is {limit}")]
pub struct TooManyNames {
    pub(super) short: &'static str,
    pub(super) names: usize,
    pub(super) limit: usize,
}
