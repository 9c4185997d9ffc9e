//! `api-gateway`: the listeners of an API gateway. Its routes are separate config entries, `http-route` and
//! `tcp-route`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::inline_certificate::validate_authorities;
use super::shared::{
    is_default, is_host_pattern, not_one_of, validate_header_size, validate_name, validate_tls_versions,
};
use super::source_ranges::validate_listener;
use super::{Entry, SourceRanges, TlsBackend};
use crate::catalog::Meta;
use crate::faults::Faults;
use crate::feature::{DATACENTERS, GATEWAY_FIELDS, ROUTE_POLICIES, TRAFFIC_FIELDS};
use crate::intention::JwtRequirement;

/// Envoy's limit for `max_verify_depth`.
const VERIFY_DEPTH_MAX: u32 = 100;

/// The `api-gateway` config entry. Its name is the service name of the gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ApiGateway {
    /// The service name of the gateway.
    pub name: String,
    pub listeners: Vec<ApiGatewayListener>,
    #[serde(rename = "TLSBackends", skip_serializing_if = "Vec::is_empty")]
    pub tls_backends: Vec<TlsBackend>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

/// A listener of an API gateway: a port, a protocol and a host name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ApiGatewayListener {
    /// The name by which routes choose the listener.
    pub name: String,
    /// The host name that the listener serves; by default all.
    pub hostname: String,
    /// The port on which the gateway listens.
    pub port: u16,
    /// The protocol of the listener and of its services.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["http", "tcp"])))]
    pub protocol: String,
    #[serde(rename = "TLS")]
    pub tls: ApiGatewayTls,
    /// The authentication that applies whatever the routes say.
    #[serde(rename = "Override", skip_serializing_if = "Option::is_none")]
    pub overrides: Option<ApiGatewayPolicy>,
    /// The authentication that routes can replace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default: Option<ApiGatewayPolicy>,
    /// The size limit of a request's headers in KiB; by default that of the gateway, else 60.
    #[serde(rename = "MaxRequestHeadersKB", skip_serializing_if = "Option::is_none")]
    pub max_request_headers_kb: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_ranges: Option<SourceRanges>,
    /// Translates gRPC-Web into gRPC for services with the protocol `grpc` or `http2`. Not part of Consul.
    #[serde(rename = "GRPCWeb", skip_serializing_if = "is_default")]
    pub grpc_web: bool,
}

/// The TLS settings of an API gateway's listener for clients outside the mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ApiGatewayTls {
    /// The config entries with the certificates of the listener.
    pub certificates: Vec<ResourceReference>,
    /// The oldest accepted version of TLS.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::schema::TlsVersion"))]
    pub min_version: String,
    /// The newest accepted version of TLS.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::schema::TlsVersion"))]
    pub max_version: String,
    /// The accepted cipher suites of TLS 1.2 and older.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cipher_suites: Vec<String>,
    /// The listener gets only the connections of its port that ask for this name (SNI). `*.` stands for one or more labels,
    /// and `*` for all other connections. Not part of Consul.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub server_name: String,
    /// The certificates in PEM of which one must have signed that of a client. Not part of Consul.
    #[serde(rename = "ClientCACertificates", skip_serializing_if = "String::is_empty")]
    pub client_ca_certificates: String,
    /// The most CA certificates above that of a client, including the trusted one; 0 sets no limit. Not part of Consul.
    #[serde(skip_serializing_if = "is_default")]
    pub client_verify_depth: u32,
}

/// A reference to another config entry, such as a certificate or a gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ResourceReference {
    /// The kind of the entry.
    pub kind: String,
    /// The name of the entry.
    pub name: String,
    /// One listener of a parent gateway; by default all.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub section_name: String,
}

/// The authentication that an API gateway requires from requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ApiGatewayPolicy {
    #[serde(rename = "JWT", skip_serializing_if = "Option::is_none")]
    pub jwt: Option<JwtRequirement>,
}

/// The kind of a listener's certificate that the mesh's CA issues. Not part of Consul.
pub const BUILTIN_CA: &str = "builtin-ca";

const CERTIFICATES: [&str; 3] = ["inline-certificate", "file-system-certificate", BUILTIN_CA];

impl Entry for ApiGateway {
    fn normalize(&mut self) {
        for listener in &mut self.listeners {
            listener.protocol.make_ascii_lowercase();
            listener.tls.server_name.make_ascii_lowercase();
            for certificate in listener.tls.certificates.iter_mut().filter(|found| found.kind.is_empty()) {
                "inline-certificate".clone_into(&mut certificate.kind);
            }
        }
    }

    fn has_consul_forms(&self) -> bool {
        self.listeners.iter().any(|listener| listener.max_request_headers_kb.is_some())
    }

    fn level(&self) -> u32 {
        let limits_depth = self.listeners.iter().any(|listener| listener.tls.client_verify_depth > 0);
        if limits_depth || self.tls_backends.iter().any(|backend| backend.insecure_skip_verify) {
            return ROUTE_POLICIES;
        }
        if self.listeners.iter().any(|listener| listener.source_ranges.is_some() || listener.grpc_web) {
            return TRAFFIC_FIELDS;
        }
        let is_new = |tls: &ApiGatewayTls| !tls.server_name.is_empty() || !tls.client_ca_certificates.is_empty();
        if !self.tls_backends.is_empty() || self.listeners.iter().any(|listener| is_new(&listener.tls)) {
            return GATEWAY_FIELDS;
        }
        let mut certificates = self.listeners.iter().flat_map(|listener| &listener.tls.certificates);
        if certificates.any(|certificate| certificate.kind == BUILTIN_CA) { DATACENTERS } else { 0 }
    }

    fn validate(&self, faults: &mut Faults) {
        validate_name(&self.name, faults);
        if self.listeners.is_empty() {
            faults.say_at("Listeners", "api gateway must have at least one listener");
        }

        let mut backends = BTreeSet::new();
        for (position, backend) in self.tls_backends.iter().enumerate() {
            let place = format!("TLSBackends[{position}]");
            backend.validate(&place, faults);
            if !backends.insert(&backend.name) {
                faults.add(format!("{place}.Name"), format!("{:?} is the name of an earlier backend", backend.name));
            }
        }

        for (position, listener) in self.listeners.iter().enumerate() {
            listener.validate(&format!("Listeners[{position}]"), faults);
            for earlier in &self.listeners[..position] {
                if earlier.name == listener.name {
                    faults.say_at("Listeners", format!("multiple listeners with the name, {:?}", listener.name));
                }

                // Listeners that accept the same connections become one, so their settings must agree.
                let can_merge = earlier.protocol == listener.protocol
                    && earlier.hostname == listener.hostname
                    && earlier.tls.client_ca_certificates == listener.tls.client_ca_certificates;
                if earlier.connections() == listener.connections() && !can_merge {
                    faults.say_at(
                        "Listeners",
                        format!(
                            "listeners {:?} and {:?} cannot be merged: with another Protocol, Hostname or \
                         TLS.ClientCACertificates on the same port, each needs its own TLS.ServerName",
                            earlier.name, listener.name
                        ),
                    );
                }
            }
        }
    }
}

impl ApiGatewayListener {
    /// The port and the server name of the listener's connections. Listeners with the same ones are merged.
    #[must_use]
    pub fn connections(&self) -> (u16, &str) {
        (self.port, if self.tls.server_name.is_empty() { "*" } else { &self.tls.server_name })
    }

    fn validate(&self, place: &str, faults: &mut Faults) {
        let is_name_byte = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if self.name.is_empty() || self.name.len() > 63 || !self.name.bytes().all(is_name_byte) {
            faults.say_at(
                "Listeners",
                format!("listener name {:?} must be only lower case letters, digits and '-'", self.name),
            );
        }

        if !matches!(self.protocol.as_str(), "http" | "tcp") {
            faults.say_at(
                "Listeners",
                format!("unsupported listener protocol {:?}, must be one of 'tcp', or 'http'", self.protocol),
            );
        }
        if self.protocol == "tcp" && !self.hostname.is_empty() {
            faults.say_at("Listeners", "hostname specification is not supported when using TCP");
        }
        if self.port == 0 {
            faults.say_at("Listeners", "listener port 0 not in the range 1-65535");
        }

        let labels = self.hostname.strip_prefix("*.").unwrap_or(&self.hostname);
        if self.hostname != "*" && labels.contains('*') {
            faults.say_at(
                "Listeners",
                format!(
                    "host {:?} is not valid, a wildcard specifier is only allowed as the left-most label",
                    self.hostname
                ),
            );
        }

        self.validate_certificates(place, faults);
        validate_header_size(&format!("{place}.MaxRequestHeadersKB"), self.max_request_headers_kb, faults);
        self.validate_tls(place, faults);
        validate_listener(place, &self.protocol, self.source_ranges.as_ref(), self.grpc_web, faults);
    }

    fn validate_certificates(&self, place: &str, faults: &mut Faults) {
        for (at, certificate) in self.tls.certificates.iter().enumerate() {
            let place = format!("{place}.TLS.Certificates[{at}]");
            if !CERTIFICATES.contains(&certificate.kind.as_str()) {
                faults.add(format!("{place}.Kind"), not_one_of(&certificate.kind, &CERTIFICATES));
            }
            if certificate.name.is_empty() && certificate.kind != BUILTIN_CA {
                faults.say_at("Listeners", "certificate reference must have a name");
            }
        }
    }

    /// Checks the server name, the client CAs and the versions of the listener's TLS settings.
    fn validate_tls(&self, place: &str, faults: &mut Faults) {
        let tls = &self.tls;
        if !tls.server_name.is_empty() && !is_host_pattern(&tls.server_name) {
            let why = format!("must be a host name, a domain after \"*.\", or \"*\", not {:?}", tls.server_name);
            faults.add(format!("{place}.TLS.ServerName"), why);
        }
        if !tls.server_name.is_empty() && self.protocol == "http" && tls.certificates.is_empty() {
            faults
                .add(format!("{place}.TLS.ServerName"), "needs Certificates, or the protocol tcp to pass TLS through");
        }

        if !tls.client_ca_certificates.is_empty() {
            let place = format!("{place}.TLS.ClientCACertificates");
            validate_authorities(&place, &tls.client_ca_certificates, faults);
            if tls.certificates.is_empty() {
                faults.add(place, "needs Certificates");
            }
        } else if tls.client_verify_depth > 0 {
            faults.add(format!("{place}.TLS.ClientVerifyDepth"), "needs ClientCACertificates");
        }
        if tls.client_verify_depth > VERIFY_DEPTH_MAX {
            faults.add(format!("{place}.TLS.ClientVerifyDepth"), format!("must be at most {VERIFY_DEPTH_MAX}"));
        }

        validate_tls_versions(&format!("{place}.TLS"), &tls.min_version, &tls.max_version, &tls.cipher_suites, faults);
    }
}
