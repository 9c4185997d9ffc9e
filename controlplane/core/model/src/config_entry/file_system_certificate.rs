//! `file-system-certificate`: the paths of a certificate and its private key on the host of an API gateway.

use serde::{Deserialize, Serialize};

use super::Entry;
use super::shared::validate_name;
use crate::catalog::Meta;
use crate::faults::Faults;

/// The `file-system-certificate` config entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct FileSystemCertificate {
    /// The name by which listeners refer to the certificate.
    pub name: String,
    /// The path of the certificate chain.
    pub certificate: String,
    /// The path of the private key.
    pub private_key: String,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

impl Entry for FileSystemCertificate {
    fn validate(&self, faults: &mut Faults) {
        validate_name(&self.name, faults);
        for (field, path) in [("Certificate", &self.certificate), ("PrivateKey", &self.private_key)] {
            if path.is_empty() {
                faults.add(field, "is required");
            }
        }
    }
}
