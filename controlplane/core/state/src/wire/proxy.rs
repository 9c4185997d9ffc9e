//! The `Proxy` field of service instances in Consul's JSON. Catalog endpoints include all fields of upstreams, agent
//! endpoints omit empty ones.

use std::borrow::Cow;

use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Map, Value};
use weft_model::catalog::{DestinationType, Expose, MeshGateway, Proxy, ProxyMode, TransparentProxy, Upstream};
use weft_model::{Datacenter, ServiceId, ServiceName};

use super::{OpenEnum, is_zero};

/// The kind of REST endpoint that returns the `Proxy` field.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Viewer {
    Agent,
    #[default]
    Catalog,
}

/// The settings of a registered proxy.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "CatalogProxy"))]
#[serde(rename_all = "PascalCase", default)]
pub struct ProxyRow<'a> {
    /// The service that a sidecar represents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination_service_name: Option<Cow<'a, ServiceName>>,
    /// The ID of that service's instance.
    #[serde(rename = "DestinationServiceID", skip_serializing_if = "Option::is_none")]
    pub destination_service_id: Option<Cow<'a, ServiceId>>,
    /// The address at which the sidecar reaches the application.
    #[serde(skip_serializing_if = "str::is_empty", skip_deserializing)]
    local_service_address: &'a str,
    /// The port of the application.
    #[serde(skip_serializing_if = "is_zero")]
    pub local_service_port: u16,
    /// The Unix socket of the application, instead of an address and a port.
    #[serde(skip_serializing_if = "str::is_empty", skip_deserializing)]
    local_service_socket_path: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<OpenEnum<ProxyMode>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transparent_proxy: Option<Cow<'a, TransparentProxy>>,
    /// Further settings of the proxy, such as `protocol`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<Cow<'a, Map<String, Value>>>,
    /// The services that the application calls through the proxy.
    #[serde(skip_serializing_if = "Upstreams::is_empty", skip_deserializing)]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<Upstream>"))]
    upstreams: Upstreams<'a>,
    #[serde(skip_deserializing)]
    mesh_gateway: Cow<'a, MeshGateway>,
    pub expose: Cow<'a, Expose>,
    /// The settings for access logs.
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    access_logs: Option<&'a Value>,
    /// The extensions that change Envoy's configuration.
    #[serde(skip_serializing_if = "<[_]>::is_empty", skip_deserializing)]
    envoy_extensions: &'a [Value],
}

impl<'a> ProxyRow<'a> {
    /// The field in catalog endpoints, which have it also for a service instance without proxy settings.
    pub fn in_catalog(proxy: Option<&'a Proxy>) -> Self {
        proxy.map(|proxy| Self::new(proxy, Viewer::Catalog)).unwrap_or_default()
    }

    pub fn new(proxy: &'a Proxy, viewer: Viewer) -> Self {
        Self {
            destination_service_name: Some(&proxy.destination_service_name)
                .filter(|name| !name.is_empty())
                .map(Cow::Borrowed),
            destination_service_id: Some(&proxy.destination_service_id).filter(|id| !id.is_empty()).map(Cow::Borrowed),
            local_service_address: &proxy.local_service_address,
            local_service_port: proxy.local_service_port,
            local_service_socket_path: &proxy.local_service_socket_path,
            mode: Some(proxy.mode).filter(|mode| *mode != ProxyMode::Default).map(OpenEnum::from),
            transparent_proxy: proxy.transparent_proxy.as_ref().map(Cow::Borrowed),
            config: Some(&proxy.config).filter(|config| !config.is_empty()).map(Cow::Borrowed),
            upstreams: Upstreams(&proxy.upstreams, viewer),
            mesh_gateway: Cow::Borrowed(&proxy.mesh_gateway),
            expose: Cow::Borrowed(&proxy.expose),
            access_logs: proxy.access_logs.as_ref(),
            envoy_extensions: &proxy.envoy_extensions,
        }
    }
}

#[derive(Default)]
struct Upstreams<'a>(&'a [Upstream], Viewer);

impl Upstreams<'_> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Serialize for Upstreams<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.1 {
            Viewer::Agent => serializer.collect_seq(self.0.iter().map(|upstream| {
                if upstream.untyped {
                    Cow::Owned(Upstream { untyped: false, ..upstream.clone() })
                } else {
                    Cow::Borrowed(upstream)
                }
            })),
            Viewer::Catalog => serializer.collect_seq(self.0.iter().map(CatalogUpstream::from)),
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct CatalogUpstream<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    destination_type: Option<DestinationType>,
    #[serde(skip_serializing_if = "str::is_empty")]
    destination_namespace: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    destination_partition: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    destination_peer: &'a str,
    destination_name: &'a ServiceName,
    #[serde(skip_serializing_if = "str::is_empty")]
    destination_port: &'a str,
    datacenter: &'a Datacenter,
    #[serde(skip_serializing_if = "str::is_empty")]
    local_bind_address: &'a str,
    #[serde(skip_serializing_if = "is_zero")]
    local_bind_port: u16,
    #[serde(skip_serializing_if = "str::is_empty")]
    local_bind_socket_path: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    local_bind_socket_mode: &'a str,
    config: Option<&'a Map<String, Value>>,
    mesh_gateway: &'a MeshGateway,
}

impl<'a> From<&'a Upstream> for CatalogUpstream<'a> {
    fn from(upstream: &'a Upstream) -> Self {
        Self {
            destination_type: Some(upstream.destination_type)
                .filter(|kind| !upstream.untyped || *kind != DestinationType::Service),
            destination_namespace: &upstream.destination_namespace,
            destination_partition: &upstream.destination_partition,
            destination_peer: &upstream.destination_peer,
            destination_name: &upstream.destination_name,
            destination_port: &upstream.destination_port,
            datacenter: &upstream.datacenter,
            local_bind_address: &upstream.local_bind_address,
            local_bind_port: upstream.local_bind_port,
            local_bind_socket_path: &upstream.local_bind_socket_path,
            local_bind_socket_mode: &upstream.local_bind_socket_mode,
            config: Some(&upstream.config).filter(|config| !config.is_empty()),
            mesh_gateway: &upstream.mesh_gateway,
        }
    }
}
