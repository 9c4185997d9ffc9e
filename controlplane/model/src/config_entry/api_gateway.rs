//! `api-gateway`: the listeners of an API gateway. Its routes are separate config entries, `http-route` and
//! `tcp-route`.

use serde::{Deserialize, Serialize};

use super::Entry;
use super::shared::{not_one_of, validate_header_size, validate_name, validate_tls_versions};
use crate::catalog::Meta;
use crate::faults::Faults;
use crate::feature::DATACENTERS;
use crate::intention::JwtRequirement;

/// The `api-gateway` config entry. Its name is the service name of the gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ApiGateway {
    pub name: String,
    pub listeners: Vec<ApiGatewayListener>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

/// A listener of an API gateway: a port, a protocol and a host name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ApiGatewayListener {
    pub name: String,
    pub hostname: String,
    pub port: u16,
    pub protocol: String,
    #[serde(rename = "TLS")]
    pub tls: ApiGatewayTls,
    #[serde(rename = "Override", skip_serializing_if = "Option::is_none")]
    pub overrides: Option<ApiGatewayPolicy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default: Option<ApiGatewayPolicy>,
    /// The size limit of a request's headers in KiB.
    #[serde(rename = "MaxRequestHeadersKB", skip_serializing_if = "Option::is_none")]
    pub max_request_headers_kb: Option<u32>,
}

/// The TLS settings of an API gateway's listener for clients outside the mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ApiGatewayTls {
    pub certificates: Vec<ResourceReference>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub min_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub max_version: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cipher_suites: Vec<String>,
}

/// A reference to another config entry, such as a certificate or a gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ResourceReference {
    pub kind: String,
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub section_name: String,
}

/// The authentication that an API gateway requires from requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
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
            for certificate in listener.tls.certificates.iter_mut().filter(|found| found.kind.is_empty()) {
                "inline-certificate".clone_into(&mut certificate.kind);
            }
        }
    }

    fn has_consul_forms(&self) -> bool {
        self.listeners.iter().any(|listener| listener.max_request_headers_kb.is_some())
    }

    fn level(&self) -> u32 {
        let mut certificates = self.listeners.iter().flat_map(|listener| &listener.tls.certificates);
        if certificates.any(|certificate| certificate.kind == BUILTIN_CA) { DATACENTERS } else { 0 }
    }

    fn validate(&self, faults: &mut Faults) {
        validate_name(&self.name, faults);
        if self.listeners.is_empty() {
            faults.say("api gateway must have at least one listener");
        }
        for (position, listener) in self.listeners.iter().enumerate() {
            listener.validate(&format!("Listeners[{position}]"), faults);
            for earlier in &self.listeners[..position] {
                if earlier.name == listener.name {
                    faults.say(format!("multiple listeners with the name, {:?}", listener.name));
                }
                let alike = earlier.protocol == listener.protocol && earlier.hostname == listener.hostname;
                if earlier.port == listener.port && !alike {
                    faults.say(format!("listeners {:?} and {:?} cannot be merged", earlier.name, listener.name));
                }
            }
        }
    }
}

impl ApiGatewayListener {
    fn validate(&self, place: &str, faults: &mut Faults) {
        let fits = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if self.name.is_empty() || self.name.len() > 63 || !self.name.bytes().all(fits) {
            faults.say(format!("listener name {:?} must be only lower case letters, digits and '-'", self.name));
        }
        if !matches!(self.protocol.as_str(), "http" | "tcp") {
            faults.say(format!("unsupported listener protocol {:?}, must be one of 'tcp', or 'http'", self.protocol));
        }
        if self.protocol == "tcp" && !self.hostname.is_empty() {
            faults.say("hostname specification is not supported when using TCP");
        }
        if self.port == 0 {
            faults.say("listener port 0 not in the range 1-65535");
        }
        let labels = self.hostname.strip_prefix("*.").unwrap_or(&self.hostname);
        if self.hostname != "*" && labels.contains('*') {
            faults.say(format!(
                "host {:?} is not valid, a wildcard specifier is only allowed as the left-most label",
                self.hostname
            ));
        }
        for (at, certificate) in self.tls.certificates.iter().enumerate() {
            let place = format!("{place}.TLS.Certificates[{at}]");
            if !CERTIFICATES.contains(&certificate.kind.as_str()) {
                faults.add(format!("{place}.Kind"), not_one_of(&certificate.kind, &CERTIFICATES));
            }
            if certificate.name.is_empty() && certificate.kind != BUILTIN_CA {
                faults.say("certificate reference must have a name");
            }
        }
        validate_header_size(&format!("{place}.MaxRequestHeadersKB"), self.max_request_headers_kb, faults);
        let tls = &self.tls;
        validate_tls_versions(&format!("{place}.TLS"), &tls.min_version, &tls.max_version, &tls.cipher_suites, faults);
    }
}
