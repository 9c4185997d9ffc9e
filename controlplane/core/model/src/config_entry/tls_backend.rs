//! The applications that an API gateway calls with HTTPS. Consul has none.

use serde::{Deserialize, Serialize};

use super::inline_certificate::validate_authorities;
use super::shared::{is_default, is_host_pattern};
use super::tcp_route::{TcpRouteService, validate_services};
use crate::faults::Faults;

const NAMES_MAX: usize = 16;

/// An application that expects TLS. The gateway's TLS connection runs inside a TCP connection of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct TlsBackend {
    /// The service that routes name. It has an HTTP protocol, and needs no instances.
    pub name: String,
    /// The services that get the connections. They have the protocol `tcp`.
    pub services: Vec<TcpRouteService>,
    /// The server name that the gateway sends.
    #[serde(rename = "SNI")]
    pub sni: String,
    /// The certificates in PEM that verify the application.
    #[serde(rename = "CACertificates")]
    pub ca_certificates: String,
    /// The host names and URIs of which the application's certificate needs one; empty: the SNI.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subject_alt_names: Vec<String>,
    /// Accepts any certificate of the application. The mesh still verifies the sidecar of a service that has one.
    #[serde(skip_serializing_if = "is_default")]
    pub insecure_skip_verify: bool,
}

impl TlsBackend {
    pub(super) fn validate(&self, place: &str, faults: &mut Faults) {
        if self.name.is_empty() || self.services.is_empty() {
            faults.add(place, "needs a Name and Services");
        }
        if self.services.iter().any(|service| service.name == self.name) {
            faults.add(format!("{place}.Name"), "must differ from the Services, which have the protocol tcp");
        }
        validate_services(&format!("{place}.Services"), &self.services, faults);
        if !is_host_pattern(&self.sni) || self.sni.starts_with('*') {
            faults.add(format!("{place}.SNI"), format!("must be a host name, not {:?}", self.sni));
        }
        if !self.insecure_skip_verify {
            validate_authorities(&format!("{place}.CACertificates"), &self.ca_certificates, faults);
        } else if !self.ca_certificates.is_empty() || !self.subject_alt_names.is_empty() {
            faults.add(
                format!("{place}.InsecureSkipVerify"),
                "cannot be combined with CACertificates or SubjectAltNames",
            );
        }
        let is_valid = |name: &String| is_host_pattern(name) || (name.contains(':') && name.len() <= 2048);
        if self.subject_alt_names.len() > NAMES_MAX || !self.subject_alt_names.iter().all(is_valid) {
            faults.add(format!("{place}.SubjectAltNames"), format!("must be at most {NAMES_MAX} host names or URIs"));
        }
    }
}
