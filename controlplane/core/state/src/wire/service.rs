//! Service instances in Consul's JSON, for the catalog, health and agent endpoints.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;
use weft_model::catalog::{Indexed, Locality, Meta, Service, ServiceAddress, ServiceKind, ServicePort, Weights};
use weft_model::{ServiceId, ServiceName};

use super::node::or_null;
use super::proxy::{ProxyRow, Viewer};
use super::{OpenEnum, or_default, stable_hash};

/// The `Connect` field of a service instance in Consul's JSON. It is empty unless the instance is Connect-native.
#[derive(Default, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct ConnectRow {
    /// Whether the application is in the mesh without a sidecar.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub native: bool,
}

/// A service instance in Consul's JSON, as in health results and in the services of a node.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceRow<'a> {
    #[serde(skip_serializing_if = "is_typical")]
    pub kind: OpenEnum<ServiceKind>,
    /// The ID of the instance, which is unique on its node.
    #[serde(rename = "ID")]
    pub id: Cow<'a, ServiceId>,
    /// The name of the service.
    pub service: Cow<'a, ServiceName>,
    /// The tags of the service instance.
    pub tags: Option<Cow<'a, [String]>>,
    /// The address of the instance; empty for that of the node.
    #[serde(skip_deserializing)]
    address: &'a str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", skip_deserializing)]
    tagged_addresses: Cow<'a, BTreeMap<String, ServiceAddress>>,
    #[serde(skip_deserializing)]
    meta: Option<&'a Meta>,
    /// The port of the instance.
    pub port: u16,
    /// The named ports of an instance that has several.
    #[serde(skip_serializing_if = "<[_]>::is_empty", deserialize_with = "or_default")]
    pub ports: Cow<'a, [ServicePort]>,
    /// The Unix socket of the instance, instead of an address and a port.
    #[serde(skip_serializing_if = "str::is_empty", skip_deserializing)]
    socket_path: &'a str,
    #[serde(skip_deserializing)]
    weights: Weights,
    /// Whether the agent keeps tags that were changed in the catalog.
    #[serde(skip_deserializing)]
    enable_tag_override: bool,
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    locality: Option<Locality>,
    pub proxy: ProxyRow<'a>,
    #[serde(skip_deserializing)]
    connect: ConnectRow,
    #[serde(skip_deserializing)]
    create_index: u64,
    #[serde(skip_deserializing)]
    modify_index: u64,
}

impl<'a> From<&'a Indexed<Service>> for ServiceRow<'a> {
    fn from(service: &'a Indexed<Service>) -> Self {
        let value = &*service.value;
        Self {
            kind: value.kind.into(),
            id: Cow::Borrowed(&value.id),
            service: Cow::Borrowed(&value.name),
            tags: Some(Cow::Borrowed(&value.tags)),
            address: &value.address,
            tagged_addresses: Cow::Borrowed(&value.tagged_addresses),
            meta: or_null(&value.meta),
            port: value.port,
            ports: Cow::Borrowed(&value.ports),
            socket_path: &value.socket_path,
            weights: value.weights,
            enable_tag_override: value.enable_tag_override,
            locality: Locality::read(&value.meta),
            proxy: ProxyRow::in_catalog(value.proxy.as_deref()),
            connect: ConnectRow { native: value.native },
            create_index: service.create_index,
            modify_index: service.modify_index,
        }
    }
}

impl ServiceRow<'_> {
    /// Serializes an empty list of tags as null, as Consul does where it returns stored values.
    #[must_use]
    pub fn with_nulls(self) -> Self {
        Self { tags: self.tags.filter(|tags| !tags.is_empty()), ..self }
    }
}

/// A service instance as catalog and health endpoints return it, as the input of filter expressions.
pub fn service_value(service: &Indexed<Service>) -> Result<Value, weft_codec::Error> {
    weft_codec::json::to_value(&ServiceRow::from(service))
}

/// A service instance in Consul's JSON, as agent endpoints return it.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentService<'a> {
    #[serde(skip_serializing_if = "is_typical")]
    pub kind: OpenEnum<ServiceKind>,
    /// The ID of the instance, which is unique on its node.
    #[serde(rename = "ID")]
    pub id: Cow<'a, ServiceId>,
    /// The name of the service.
    pub service: Cow<'a, ServiceName>,
    /// The tags of the service instance.
    #[serde(skip_deserializing)]
    tags: &'a [String],
    #[serde(skip_deserializing)]
    meta: Cow<'a, Meta>,
    /// The port of the instance.
    pub port: u16,
    /// The named ports of an instance that has several.
    #[serde(skip_serializing_if = "<[_]>::is_empty", deserialize_with = "or_default")]
    pub ports: Cow<'a, [ServicePort]>,
    /// The address of the instance; empty for that of the node.
    #[serde(skip_deserializing)]
    address: &'a str,
    /// The Unix socket of the instance, instead of an address and a port.
    #[serde(skip_serializing_if = "str::is_empty", skip_deserializing)]
    socket_path: &'a str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", skip_deserializing)]
    tagged_addresses: Cow<'a, BTreeMap<String, ServiceAddress>>,
    #[serde(skip_deserializing)]
    weights: Weights,
    /// Whether the agent keeps tags that were changed in the catalog.
    #[serde(skip_deserializing)]
    enable_tag_override: bool,
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    locality: Option<Locality>,
    /// A hash of the instance, for blocking queries with `hash`.
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    content_hash: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<Box<ProxyRow<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    connect: Option<ConnectRow>,
}

impl<'a> From<&'a Service> for AgentService<'a> {
    fn from(service: &'a Service) -> Self {
        let is_proxy = service.kind != ServiceKind::Typical;
        let proxy = if is_proxy { service.proxy.as_ref() } else { None };
        Self {
            kind: service.kind.into(),
            id: Cow::Borrowed(&service.id),
            service: Cow::Borrowed(&service.name),
            tags: &service.tags,
            meta: Cow::Borrowed(&service.meta),
            port: service.port,
            ports: Cow::Borrowed(&service.ports),
            address: &service.address,
            socket_path: &service.socket_path,
            tagged_addresses: Cow::Borrowed(&service.tagged_addresses),
            weights: service.weights,
            enable_tag_override: service.enable_tag_override,
            locality: Locality::read(&service.meta),
            content_hash: None,
            proxy: proxy.map(|proxy| Box::new(ProxyRow::new(proxy, Viewer::Agent))),
            connect: service.native.then_some(ConnectRow { native: true }),
        }
    }
}

impl<'a> From<ServiceRow<'a>> for AgentService<'a> {
    /// Keeps the fields that clients read.
    fn from(ServiceRow { kind, id, service, port, ports, proxy, .. }: ServiceRow<'a>) -> Self {
        Self { kind, id, service, port, ports, proxy: Some(Box::new(proxy)), ..Self::default() }
    }
}

fn is_typical(kind: &OpenEnum<ServiceKind>) -> bool {
    kind.is(ServiceKind::Typical)
}

/// A service instance as agent endpoints return it, as the input of filter expressions.
pub fn agent_service_value(service: &Service) -> Result<Value, weft_codec::Error> {
    weft_codec::json::to_value(&AgentService::from(service))
}

/// The service instances of an agent, by instance ID.
pub struct AgentServices(pub Vec<Indexed<Service>>);

impl Serialize for AgentServices {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|service| (&service.value.id, AgentService::from(&*service.value))))
    }
}

/// A service instance with the hash of its JSON, for `GET /v1/agent/service/:id`.
#[derive(Clone)]
pub struct HashedService {
    service: std::sync::Arc<Service>,
    pub hash: String,
}

impl HashedService {
    pub fn new(service: std::sync::Arc<Service>) -> Self {
        // Serializing plain data cannot fail.
        let shown = weft_codec::json::to_vec(&AgentService::from(&*service)).unwrap_or_default();
        Self { service, hash: format!("{:016x}", stable_hash(&shown)) }
    }
}

impl Serialize for HashedService {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let shown = AgentService { content_hash: Some(self.hash.clone()), ..AgentService::from(&*self.service) };
        shown.serialize(serializer)
    }
}

/// Where the tokens of an agent's services are, after a join with a token or `weft transparent enable`.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceTokensAnswer {
    /// The directory of the token files.
    pub directory: Option<String>,
}

/// What the rules of a transparent machine need to know of its agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct MachineAddresses {
    /// The addresses by which transparent proxies know the node.
    pub addresses: Vec<std::net::IpAddr>,
    /// The address of the agent's DNS server.
    #[serde(rename = "DNS")]
    pub dns: Option<std::net::SocketAddr>,
    /// The domains for which it answers.
    #[serde(rename = "DNSDomains")]
    pub dns_domains: Vec<String>,
}
