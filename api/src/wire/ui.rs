//! The JSON of the endpoints for Consul's web UI: nodes with their instances and checks, and summaries of services.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};
use weft_model::NodeName;
use weft_model::catalog::{Indexed, Meta, Node, Service};
use weft_model::health::Check;

use super::check::CheckRow;
use super::node::or_null;
use super::service::ServiceRow;

/// A node with its instances and checks. Empty lists of tags are null.
pub(crate) struct NodeDump {
    pub(crate) node: Indexed<Node>,
    pub(crate) services: Vec<Indexed<Service>>,
    pub(crate) checks: Vec<Indexed<Check>>,
}

/// A node with its service instances and health checks.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub(crate) struct DumpRow<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a NodeName,
    address: &'a str,
    tagged_addresses: Option<&'a BTreeMap<String, String>>,
    meta: Option<&'a Meta>,
    services: Vec<ServiceRow<'a>>,
    checks: Vec<CheckRow<'a>>,
}

impl Serialize for NodeDump {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let services = self.services.iter().map(|service| ServiceRow::from(service).with_nulls()).collect();
        let checks = self.checks.iter().map(|check| CheckRow::from(check).with_nulls()).collect();
        let node = &*self.node.value;
        let row = DumpRow {
            id: &node.id,
            node: &node.name,
            address: &node.address,
            tagged_addresses: or_null(&node.tagged_addresses),
            meta: or_null(&node.meta),
            services,
            checks,
        };
        row.serialize(serializer)
    }
}

/// The summary of a service.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ServiceSummary"))]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Summary {
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    pub(crate) datacenter: String,
    pub(crate) tags: Option<Vec<String>>,
    pub(crate) nodes: Option<Vec<String>>,
    pub(crate) external_sources: Option<Vec<String>>,
    pub(crate) instance_count: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) proxy_for: Option<Vec<String>>,
    pub(crate) checks_passing: usize,
    pub(crate) checks_warning: usize,
    pub(crate) checks_critical: usize,
    pub(crate) gateway_config: GatewayConfig,
    pub(crate) transparent_proxy: bool,
    pub(crate) connect_native: bool,
    /// Only in lists: whether the service has a sidecar, and whether a gateway exposes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) connected_with_proxy: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) connected_with_gateway: Option<bool>,
}

/// The addresses of a service on a gateway, or the number of a gateway's services.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub(crate) struct GatewayConfig {
    #[serde(skip_serializing_if = "is_none")]
    pub(crate) associated_service_count: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) addresses: Vec<String>,
}

// serde requires a reference here, even to a small value.
#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_none(count: &usize) -> bool {
    *count == 0
}

/// The response of `/v1/internal/ui/service-topology`.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Topology {
    pub(crate) protocol: String,
    pub(crate) transparent_proxy: bool,
    pub(crate) upstreams: Vec<Neighbour>,
    pub(crate) downstreams: Vec<Neighbour>,
    #[serde(rename = "FilteredByACLs")]
    pub(crate) filtered_by_acls: bool,
}

/// An upstream or downstream of a service.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Neighbour {
    #[serde(flatten)]
    pub(crate) summary: Summary,
    pub(crate) source: Source,
    pub(crate) intention: Decision,
}

/// The reason why a service is listed as an upstream or downstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "NeighbourSource"))]
pub(crate) enum Source {
    #[serde(rename = "proxy-registration")]
    Registration,
    #[serde(rename = "specific-intention")]
    SpecificIntention,
    #[serde(rename = "wildcard-intention")]
    WildcardIntention,
    #[serde(rename = "default-allow")]
    DefaultAllow,
    /// The service has no instances, but its discovery chain routes to others.
    #[serde(rename = "routing-config")]
    Routing,
}

/// Whether calls are allowed, and the intention or default that decides.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "NeighbourDecision"))]
#[serde(rename_all = "PascalCase")]
// The many booleans are fields of Consul's API.
#[allow(clippy::struct_excessive_bools)]
pub(crate) struct Decision {
    pub(crate) default_allow: bool,
    pub(crate) allowed: bool,
    pub(crate) has_permissions: bool,
    pub(crate) external_source: String,
    /// Whether neither the source nor the destination of the deciding intention is a wildcard.
    pub(crate) has_exact: bool,
}

/// Counts by status.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Tally {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) name: String,
    pub(crate) total: usize,
    pub(crate) passing: usize,
    pub(crate) warning: usize,
    pub(crate) critical: usize,
}

/// The response of `/v1/internal/ui/catalog-overview`.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Overview {
    pub(crate) nodes: Vec<Tally>,
    pub(crate) services: Vec<Tally>,
    pub(crate) checks: Vec<Tally>,
}
