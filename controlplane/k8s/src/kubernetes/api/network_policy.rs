//! NetworkPolicies.

use serde::Deserialize;

use super::{PortRef, Selector, Transport, Unread};
use crate::kubernetes::Object;
use crate::lenient::string_enum;

pub(crate) type NetworkPolicy = Object<NetworkPolicySpec, Unread>;

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct NetworkPolicySpec {
    pub(crate) pod_selector: Option<Selector>,
    pub(crate) policy_types: Vec<PolicyType>,
    pub(crate) ingress: Option<Vec<NetworkRule>>,
    pub(crate) egress: Option<Vec<NetworkRule>>,
}

string_enum! {
    /// A direction in which a policy restricts connections.
    enum PolicyType {
        Ingress = "Ingress",
        Egress = "Egress",
    }
}

/// An ingress rule, which has `from`, or an egress rule, which has `to`. An empty list allows everything.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct NetworkRule {
    pub(crate) from: Vec<NetworkPeer>,
    pub(crate) to: Vec<NetworkPeer>,
    pub(crate) ports: Vec<NetworkPort>,
}

impl NetworkRule {
    /// Whether the rule allows the TCP port with this number and name.
    pub(crate) fn allows(&self, number: u16, name: &str) -> bool {
        self.ports.is_empty() || self.ports.iter().any(|port| port.protocol.is_tcp() && port.covers(number, name))
    }
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct NetworkPeer {
    pub(crate) namespace_selector: Option<Selector>,
    pub(crate) pod_selector: Option<Selector>,
    pub(crate) ip_block: Option<IpBlock>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct IpBlock {
    pub(crate) cidr: String,
    pub(crate) except: Vec<String>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct NetworkPort {
    pub(crate) protocol: Transport,
    pub(crate) port: Option<PortRef>,
    pub(crate) end_port: Option<u16>,
}

impl NetworkPort {
    fn covers(&self, number: u16, name: &str) -> bool {
        match &self.port {
            None => true,
            Some(PortRef::Name(allowed)) => allowed == name,
            Some(PortRef::Number(first)) => (*first..=self.end_port.unwrap_or(*first)).contains(&number),
        }
    }
}
