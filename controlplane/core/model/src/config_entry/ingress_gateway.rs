//! `ingress-gateway`: the services that clients outside the mesh can call through an ingress gateway, and on which
//! ports.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Entry;
use super::HeaderModifiers;
use super::shared::{is_default, validate_name, validate_tls_versions};
use super::source_ranges::{SourceRanges, validate_listener};
use super::upstream_config::PassiveHealthCheck;
use crate::catalog::Meta;
use crate::faults::Faults;
use crate::feature::TRAFFIC_FIELDS;
use crate::names::namespace;

/// The `ingress-gateway` config entry. Its name is the service name of the gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressGateway {
    /// The service name of the gateway.
    pub name: String,
    #[serde(rename = "TLS")]
    pub tls: GatewayTls,
    pub listeners: Vec<IngressListener>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub defaults: Option<IngressLimits>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

/// The TLS settings of an ingress gateway for clients outside the mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct GatewayTls {
    /// Terminates TLS with a certificate of the mesh's CA.
    pub enabled: bool,
    #[serde(rename = "SDS", skip_serializing_if = "Option::is_none")]
    pub sds: Option<GatewaySds>,
    /// The oldest accepted version of TLS.
    #[serde(rename = "TLSMinVersion", skip_serializing_if = "String::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::schema::TlsVersion"))]
    pub tls_min_version: String,
    /// The newest accepted version of TLS.
    #[serde(rename = "TLSMaxVersion", skip_serializing_if = "String::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::schema::TlsVersion"))]
    pub tls_max_version: String,
    /// The accepted cipher suites of TLS 1.2 and older.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cipher_suites: Vec<String>,
}

/// The SDS server from which an ingress gateway's Envoy gets its certificate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct GatewaySds {
    /// The cluster of the SDS server in Envoy's bootstrap.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster_name: String,
    /// The name of the certificate at the SDS server.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_resource: String,
}

/// A listener of an ingress gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressListener {
    /// The port on which the gateway listens.
    pub port: u16,
    /// The protocol of the listener and of its services.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = PROTOCOLS)))]
    pub protocol: String,
    #[serde(rename = "TLS", skip_serializing_if = "Option::is_none")]
    pub tls: Option<GatewayTls>,
    pub services: Vec<IngressService>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_ranges: Option<SourceRanges>,
    /// Translates gRPC-Web into gRPC for services with the protocol `grpc` or `http2`. Not part of Consul.
    #[serde(rename = "GRPCWeb", skip_serializing_if = "is_default")]
    pub grpc_web: bool,
}

/// A service that a listener of an ingress gateway exposes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressService {
    /// The name of the service, or `*` for all.
    pub name: String,
    /// The host names under which the ingress gateway exposes the service. Empty means its name in the gateway's own
    /// domain, in Consul `<service>.ingress.*`.
    pub hosts: Option<Vec<String>>,
    #[serde(rename = "TLS", skip_serializing_if = "Option::is_none")]
    pub tls: Option<IngressServiceTls>,
    /// Changes to the headers of requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_headers: Option<HeaderModifiers>,
    /// Changes to the headers of responses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_headers: Option<HeaderModifiers>,
    /// The largest number of connections from one proxy to the service; by default as in `Defaults`.
    #[serde(skip_serializing_if = "is_default")]
    pub max_connections: u32,
    /// The largest number of requests that wait for a connection; by default as in `Defaults`.
    #[serde(skip_serializing_if = "is_default")]
    pub max_pending_requests: u32,
    /// The largest number of requests in flight; by default as in `Defaults`.
    #[serde(skip_serializing_if = "is_default")]
    pub max_concurrent_requests: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passive_health_check: Option<PassiveHealthCheck>,
}

/// The TLS settings of a service that an ingress gateway exposes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressServiceTls {
    #[serde(rename = "SDS", skip_serializing_if = "Option::is_none")]
    pub sds: Option<GatewaySds>,
}

/// The default limits and passive health checks for the services of an ingress gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressLimits {
    /// The largest number of connections from one proxy to the service; by default unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub max_connections: u32,
    /// The largest number of requests that wait for a connection; by default 1024.
    #[serde(skip_serializing_if = "is_default")]
    pub max_pending_requests: u32,
    /// The largest number of requests in flight; by default unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub max_concurrent_requests: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passive_health_check: Option<PassiveHealthCheck>,
}

const PROTOCOLS: [&str; 4] = ["tcp", "http", "http2", "grpc"];

impl Entry for IngressGateway {
    fn normalize(&mut self) {
        for listener in &mut self.listeners {
            listener.protocol.make_ascii_lowercase();
            if listener.protocol.is_empty() {
                "tcp".clone_into(&mut listener.protocol);
            }
        }
    }

    fn level(&self) -> u32 {
        let has_new_fields =
            self.listeners.iter().any(|listener| listener.source_ranges.is_some() || listener.grpc_web);
        if has_new_fields { TRAFFIC_FIELDS } else { 0 }
    }

    fn validate(&self, faults: &mut Faults) {
        validate_name(&self.name, faults);
        self.tls.validate("TLS", faults);
        let mut ports = BTreeSet::new();
        for (position, listener) in self.listeners.iter().enumerate() {
            if !ports.insert(listener.port) {
                faults.say_at("Listeners", format!("port {} declared on two listeners", listener.port));
            }
            if listener.port == 0 {
                faults.add(format!("Listeners[{position}].Port"), "must be between 1 and 65535");
            }
            if let Some(tls) = &listener.tls {
                tls.validate(&format!("Listeners[{position}].TLS"), faults);
            }
            listener.validate(self.tls.enabled, faults);

            let place = format!("Listeners[{position}]");
            validate_listener(&place, &listener.protocol, listener.source_ranges.as_ref(), listener.grpc_web, faults);
        }
    }
}

impl GatewayTls {
    fn validate(&self, place: &str, faults: &mut Faults) {
        validate_tls_versions(place, &self.tls_min_version, &self.tls_max_version, &self.cipher_suites, faults);
        if let Some(sds) = &self.sds
            && sds.cluster_name.is_empty() != sds.cert_resource.is_empty()
        {
            faults.add(format!("{place}.SDS"), "ClusterName and CertResource must be set together");
        }
    }
}

impl IngressListener {
    /// The item of `Services` that applies to a service: its own, or a wildcard.
    #[must_use]
    pub fn service(&self, name: &str) -> Option<&IngressService> {
        namespace::closest(&self.services, |service| &service.name, name)
    }

    /// Checks the listener's protocol and services. `tls` says whether the listener terminates TLS.
    fn validate(&self, tls: bool, faults: &mut Faults) {
        let port = self.port;
        let protocol = self.protocol.as_str();
        if !PROTOCOLS.contains(&protocol) {
            faults.say_at(
                "Listeners",
                format!("protocol must be 'tcp', 'http', 'http2', or 'grpc'. '{protocol}' is an unsupported protocol"),
            );
        }

        if self.services.is_empty() {
            faults.say_at("Listeners", format!("No service declared for listener with port {port}"));
        }
        if protocol == "tcp" && self.services.len() > 1 {
            faults.say_at("Listeners", format!(
                "Multiple services per listener are only supported for L7 protocols, 'http', 'http2', and 'grpc' (listener on port {port})"
            ));
        }

        let mut names = BTreeSet::new();
        for service in &self.services {
            if !names.insert(&service.name) {
                faults.say_at(
                    "Listeners",
                    format!("Service {:?} cannot be added multiple times (listener on port {port})", service.name),
                );
            }
            service.validate(self, tls, faults);
        }

        let mut hosts: Vec<&String> = self.services.iter().flat_map(|service| service.hosts.iter().flatten()).collect();
        hosts.sort_unstable();
        if hosts.windows(2).any(|pair| pair[0] == pair[1]) {
            faults.say_at(
                "Listeners",
                format!("Hosts must be unique within a specific listener (listener on port {port})"),
            );
        }
    }
}

impl IngressService {
    /// Checks that the service's name and hosts fit its listener. `tls` says whether the listener terminates TLS.
    fn validate(&self, listener: &IngressListener, tls: bool, faults: &mut Faults) {
        let on = format!("(listener on port {})", listener.port);
        let hosts: Vec<&String> = self.hosts.iter().flatten().collect();

        if self.name.is_empty() {
            faults.say_at("Listeners", format!("Service name cannot be blank {on}"));
        }
        if namespace::is_wildcard(&self.name) && listener.protocol != "http" {
            faults.say_at("Listeners", format!("Wildcard service name is only valid for protocol = 'http' {on}"));
        }
        if namespace::is_wildcard(&self.name) && !hosts.is_empty() {
            faults.say_at("Listeners", format!("Associating hosts to a wildcard service is not supported {on}"));
        }

        if listener.protocol == "tcp" && !hosts.is_empty() {
            faults.say_at(
                "Listeners",
                format!("Associating hosts to a service is not supported for the tcp protocol {on}"),
            );
        }
        for host in hosts {
            if host == "*" && tls {
                faults.say_at("Listeners", "Host '*' is not allowed when TLS is enabled, all hosts must be valid DNS records to add as a DNSSAN");
            }
            let labels = host.strip_prefix("*.").unwrap_or(host);
            if host != "*" && (labels.is_empty() || labels.contains('*')) {
                faults.say_at(
                    "Listeners",
                    format!("Host {host:?} is not valid, a wildcard specifier is only allowed as the leftmost label"),
                );
            }
        }
    }
}
