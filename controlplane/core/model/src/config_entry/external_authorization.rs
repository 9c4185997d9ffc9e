//! `ExtAuthz` of `service-defaults`: another service decides which requests are allowed. Not part of Consul.

use serde::{Deserialize, Serialize};

use super::header_fault;
use super::shared::is_default;
use crate::faults::Faults;
use crate::names::WILDCARD;
use crate::time::GoDuration;

/// The authorization service of a service. It gets the head of each request that the intentions allow.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ExternalAuthorization {
    /// A service of the mesh. It is called with gRPC if that is its protocol, otherwise with HTTP.
    pub service: String,
    /// 0 means 200 ms.
    #[serde(skip_serializing_if = "is_default")]
    pub timeout: GoDuration,
    /// Allow requests while the authorization service does not respond.
    #[serde(skip_serializing_if = "is_default")]
    pub fail_open: bool,
    /// The headers of an HTTP response with which the authorization service replaces those of the request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
}

impl ExternalAuthorization {
    /// Checks the settings of the service `own`, and adds their errors to `faults`, with paths that begin with `ExtAuthz`.
    pub(super) fn validate(&self, own: &str, faults: &mut Faults) {
        if self.service.is_empty() || self.service.contains(WILDCARD) {
            faults.add("ExtAuthz.Service", "must be the name of a service");
        }
        if self.service == own {
            faults.add("ExtAuthz.Service", "cannot be the service itself");
        }
        for (position, name) in self.headers.iter().enumerate() {
            if header_fault(name, "").is_some() {
                faults.add(format!("ExtAuthz.Headers[{position}]"), format!("{name:?} is not a valid header name"));
            }
        }
    }
}
