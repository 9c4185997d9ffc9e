//! The proxy settings of a service registration: the service of a sidecar proxy, and its upstreams.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::ConfigKey;
use crate::is_default;
use crate::names::{Datacenter, ServiceId, ServiceName};
use crate::string_enum::string_enum;

/// Whether applications call the proxy's listeners, or the proxy intercepts all of their connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ProxyMode {
    #[default]
    #[serde(rename = "")]
    Default,
    Direct,
    Transparent,
}

/// The proxy settings: `Proxy` of a service registration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Proxy {
    /// The service for which the proxy is the sidecar.
    pub destination_service_name: ServiceName,
    /// The instance for which the proxy is the sidecar.
    #[serde(rename = "DestinationServiceID")]
    pub destination_service_id: ServiceId,
    /// The address of the application; 127.0.0.1 by default.
    pub local_service_address: String,
    /// The port of the application.
    pub local_service_port: u16,
    /// The Unix socket of the application, instead of an address and a port.
    pub local_service_socket_path: String,
    pub mode: ProxyMode,
    pub transparent_proxy: Option<TransparentProxy>,
    /// Free-form proxy settings. The catalog only stores them; the mesh crate reads those that it supports.
    pub config: Map<String, Value>,
    pub upstreams: Vec<Upstream>,
    pub mesh_gateway: MeshGateway,
    pub expose: Expose,
    /// The access log, as in `proxy-defaults`.
    pub access_logs: Option<Value>,
    /// The extensions, each an object with `Name`, `Required` and `Arguments`. They are stored as written.
    pub envoy_extensions: Vec<Value>,
}

impl Proxy {
    /// Whether the proxy intercepts all connections of the application.
    #[must_use]
    pub fn is_transparent(&self) -> bool {
        self.mode == ProxyMode::Transparent
    }
}

/// The settings for transparent proxies: `TransparentProxy` of a service registration, `service-defaults` or
/// `proxy-defaults`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct TransparentProxy {
    /// The port to which outgoing connections are redirected; 15001 by default.
    pub outbound_listener_port: u16,
    /// Lets transparent proxies call single instances at their own addresses.
    pub dialed_directly: bool,
    /// Whether the connections of the application arrive by TPROXY. Not part of Consul.
    #[serde(rename = "TPROXY", skip_serializing_if = "std::ops::Not::not")]
    pub tproxy: bool,
}

impl TransparentProxy {
    /// The default port of the listener to which the connections of the application are redirected, as in Consul.
    pub const PORT: u16 = 15001;

    /// The port of the listener to which the connections of the application are redirected.
    #[must_use]
    pub fn port(&self) -> u16 {
        if self.outbound_listener_port == 0 { Self::PORT } else { self.outbound_listener_port }
    }
}

/// `MeshGateway`: the gateways through which traffic to other datacenters goes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshGateway {
    #[serde(skip_serializing_if = "MeshGatewayMode::is_empty")]
    pub mode: MeshGatewayMode,
}

string_enum! {
    /// The mesh gateway to which a proxy sends its calls to another datacenter.
    pub enum MeshGatewayMode {
        /// The proxy connects to the instances directly.
        None = "none",
        /// A gateway in the proxy's own datacenter.
        Local = "local",
        /// A gateway in the target's datacenter.
        Remote = "remote",
    }
}

/// `Expose`: HTTP paths that can be called through the sidecar without mutual TLS.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Expose {
    /// Also exposes the paths of the service's HTTP and gRPC checks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub checks: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<ExposePath>,
}

/// An HTTP path that can be called through Consul's proxies without mutual TLS.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ExposePath {
    /// The port on which the proxy serves the path without TLS.
    pub listener_port: u16,
    /// The exact path, such as `/metrics`.
    pub path: String,
    /// The application's port that serves the path.
    pub local_path_port: u16,
    /// `http`, the default, or `http2`.
    pub protocol: String,
    /// Whether the path comes from a health check.
    #[cfg_attr(feature = "schema", schemars(extend("readOnly" = true)))]
    pub parsed_from_check: bool,
}

/// Whether an upstream's name is that of a service or of a prepared query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DestinationType {
    #[default]
    #[serde(alias = "")]
    Service,
    PreparedQuery,
}

/// An upstream: a service that the application calls through a local listener of its proxy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Upstream {
    pub destination_type: DestinationType,
    /// Whether the catalog shows no `DestinationType`, because the registration has named none.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub untyped: bool,
    /// The namespace of the called service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub destination_namespace: String,
    /// The only partition is `default`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub destination_partition: String,
    /// The cluster peer that exports the called service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub destination_peer: String,
    /// The called service or prepared query.
    pub destination_name: ServiceName,
    /// The name of the called port. Empty means the default port of the service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub destination_port: String,
    /// The upstream's datacenter. Empty means the proxy's own datacenter.
    #[serde(skip_serializing_if = "Datacenter::is_empty")]
    pub datacenter: Datacenter,
    /// The address on which the proxy listens for this upstream. Empty means 127.0.0.1.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub local_bind_address: String,
    /// The port at which the application calls the upstream.
    #[serde(skip_serializing_if = "is_default")]
    pub local_bind_port: u16,
    /// The Unix socket at which the application calls the upstream, instead of a port.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub local_bind_socket_path: String,
    /// The permissions of that socket, in octal.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub local_bind_socket_mode: String,
    /// Settings of the proxy for this upstream.
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub config: Map<String, Value>,
    pub mesh_gateway: MeshGateway,
}

impl Upstream {
    /// The address on which the proxy listens for this upstream.
    #[must_use]
    pub fn bind_address(&self) -> &str {
        if self.local_bind_address.is_empty() { "127.0.0.1" } else { &self.local_bind_address }
    }

    /// `server_names` in `config`, in lower case: TLS connections for these names get to this upstream. Several such
    /// upstreams can have the same address.
    #[must_use]
    pub fn server_names(&self) -> BTreeSet<String> {
        let names = ConfigKey::ServerNames.get(&self.config).and_then(Value::as_array).into_iter().flatten();
        names.filter_map(Value::as_str).map(str::to_ascii_lowercase).collect()
    }
}
