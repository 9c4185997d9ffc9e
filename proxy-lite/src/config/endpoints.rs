//! The endpoints of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use weft_names::gateway_path::{HASH_KEY, HASH_METADATA, PathName};
use weft_proto::envoy::core::HealthStatus;
use weft_proto::envoy::endpoint::lb_endpoint::HostIdentifier;
use weft_proto::envoy::endpoint::{ClusterLoadAssignment, LbEndpoint};
use weft_proto::google::protobuf::value::Kind;

use crate::address::NetAddr;
use crate::decode::Fault;
use crate::decode::refuse::refuse;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Endpoints {
    pub(crate) list: Vec<Endpoint>,
    /// The overprovisioning factor in percent. With 140, requests only go to the next priority once less than 1/1.4 of
    /// the endpoints are healthy.
    pub(crate) overprovisioning: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) address: NetAddr,
    /// The host name, also once `address` is one of its addresses.
    pub(crate) host: Option<Arc<str>>,
    pub(crate) weight: u32,
    /// Endpoints with a larger number get requests once too few others are healthy.
    pub(crate) priority: u32,
    /// Whether the control plane regards the endpoint as healthy.
    pub(crate) is_healthy: bool,
    /// Replaces the address in hash tables.
    pub(crate) hash_key: Option<Arc<str>>,
    /// If the endpoint is behind mesh gateways, its address only identifies it.
    pub(crate) path: Option<Arc<GatewayPath>>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct GatewayPath {
    pub(crate) gateway: NetAddr,
    pub(crate) server_name: String,
}

impl Endpoints {
    pub(crate) fn read(wire: &ClusterLoadAssignment) -> Result<Self, Fault> {
        let policy = wire.policy.clone().unwrap_or_default();
        refuse!(policy, drop_overloads, endpoint_stale_after, weighted_priority_health);
        let hosts = wire.endpoints.iter().flat_map(|locality| {
            locality.lb_endpoints.iter().map(|endpoint| Endpoint::read(endpoint, locality.priority))
        });
        Ok(Self {
            list: hosts.collect::<Result<_, _>>()?,
            overprovisioning: policy.overprovisioning_factor.map_or(140, |factor| factor.value),
        })
    }

    /// The same with an endpoint for each known address of a host name.
    pub(crate) fn resolved(&self, addresses: &BTreeMap<String, BTreeSet<IpAddr>>) -> Self {
        let mut list = Vec::new();
        for endpoint in &self.list {
            if let NetAddr::Name(host, port) = &endpoint.address
                && let Some(found) = addresses.get(host)
            {
                list.extend(
                    found.iter().map(|ip| Endpoint { address: NetAddr::Ip((*ip, *port).into()), ..endpoint.clone() }),
                );
            } else {
                list.push(endpoint.clone());
            }
        }
        Self { list, ..*self }
    }
}

impl Endpoint {
    /// A healthy endpoint with nothing but an address.
    pub(crate) const fn at(address: NetAddr) -> Self {
        Self { address, host: None, weight: 1, priority: 0, is_healthy: true, hash_key: None, path: None }
    }

    fn read(wire: &LbEndpoint, priority: u32) -> Result<Self, Fault> {
        let Some(HostIdentifier::Endpoint(endpoint)) = &wire.host_identifier else {
            return Err("an endpoint has no address".to_owned());
        };
        let address = NetAddr::read(endpoint.address.as_ref())?;

        // The additional addresses in a user's own cluster are no gateways.
        let gateway = PathName::parse(&endpoint.hostname).and(endpoint.additional_addresses.first());
        let gateway = gateway.map(|gateway| NetAddr::read(gateway.address.as_ref()));
        let path = gateway.transpose()?.map(|gateway| GatewayPath { gateway, server_name: endpoint.hostname.clone() });

        Ok(Self {
            hash_key: hash_key(wire),
            path: path.map(Arc::new),
            host: if let NetAddr::Name(host, _) = &address { Some(host.as_str().into()) } else { None },
            address,
            weight: wire.load_balancing_weight.map_or(1, |weight| weight.value).max(1),
            priority,
            is_healthy: match HealthStatus::try_from(wire.health_status) {
                Ok(HealthStatus::Unknown | HealthStatus::Healthy) => true,
                Ok(HealthStatus::Unhealthy | HealthStatus::Draining | HealthStatus::Timeout) => false,
                Ok(_) | Err(_) => {
                    return Err(format!("health_status {} is not supported", wire.health_status));
                }
            },
        })
    }
}

fn hash_key(wire: &LbEndpoint) -> Option<Arc<str>> {
    let value = wire.metadata.as_ref()?.filter_metadata.get(HASH_METADATA)?.fields.get(HASH_KEY)?;
    if let Some(Kind::StringValue(key)) = &value.kind { Some(key.as_str().into()) } else { None }
}
