//! `terminating-gateway`: the services outside the mesh that the mesh can call through a terminating gateway.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Entry;
use super::shared::{is_default, validate_name};
use crate::catalog::Meta;
use crate::faults::Faults;

/// The `terminating-gateway` config entry. Its name is the service name of the gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct TerminatingGateway {
    /// The service name of the gateway.
    pub name: String,
    pub services: Vec<LinkedService>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

/// A service behind a terminating gateway, or `*` for all others. An entry with the service's name takes precedence
/// over `*`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LinkedService {
    /// The name of the service, or `*` for all.
    pub name: String,
    /// The file with the CAs that verify the service. It turns TLS on.
    #[serde(rename = "CAFile", skip_serializing_if = "String::is_empty")]
    pub ca_file: String,
    /// The file with the gateway's client certificate.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_file: String,
    /// The file with the key of that certificate.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub key_file: String,
    /// The server name that the gateway sends.
    #[serde(rename = "SNI", skip_serializing_if = "String::is_empty")]
    pub sni: String,
    /// Keeps the `Host` header of the caller.
    #[serde(skip_serializing_if = "is_default")]
    pub disable_auto_host_rewrite: bool,
}

impl Entry for TerminatingGateway {
    fn validate(&self, faults: &mut Faults) {
        validate_name(&self.name, faults);
        let mut names = BTreeSet::new();
        for service in &self.services {
            if service.name.is_empty() {
                faults.say_at("Services", "Service name cannot be blank.");
            }
            if !names.insert(&service.name) {
                faults.say_at(
                    "Services",
                    format!("Service {:?} was specified more than once within a namespace", service.name),
                );
            }
            // A CA file without a client certificate and key is valid: it means TLS without client authentication.
            let pair = [&service.cert_file, &service.key_file];
            let whole = !service.ca_file.is_empty() && pair.iter().all(|file| !file.is_empty());
            if pair.iter().any(|file| !file.is_empty()) && !whole {
                faults.say_at(
                    "Services",
                    format!(
                        "Service {:?} must have a CertFile, CAFile, and KeyFile specified for TLS origination",
                        service.name
                    ),
                );
            }
        }
    }
}
