//! `inline-certificate`: a certificate and its private key for the listeners of API gateways.

use serde::{Deserialize, Serialize};

use super::Entry;
use super::shared::validate_name;
use crate::catalog::Meta;
use crate::faults::Faults;
use crate::secret::Secret;

/// The `inline-certificate` config entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct InlineCertificate {
    /// The name by which listeners refer to the certificate.
    pub name: String,
    /// The certificate chain in PEM, starting with the leaf.
    pub certificate: String,
    /// The key in PEM, or its [sealed form](Self::sealed_key).
    pub private_key: Secret,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

impl InlineCertificate {
    /// The ciphertext of a sealed private key, and the digest of the key in clear text. `None` if the key is not sealed.
    #[must_use]
    pub fn sealed_key(&self) -> Option<(&str, &str)> {
        let key = self.private_key.reveal();
        // A key in PEM has several lines, whatever text precedes its block.
        if !key.starts_with("weft-sealed:") || key.contains('\n') {
            return None;
        }
        key.split_once(' ')
    }

    /// The entry with a sealed private key. The digest lets the history compare keys without opening them.
    #[must_use]
    pub fn with_sealed_key(&self, ciphertext: &str, digest: &str) -> Self {
        Self { private_key: format!("{ciphertext} {digest}").as_str().into(), ..self.clone() }
    }
}

impl Entry for InlineCertificate {
    fn validate(&self, faults: &mut Faults) {
        validate_name(&self.name, faults);
        if !has_block(&self.certificate, |label| label == "CERTIFICATE") {
            faults.say_at("Certificate", "failed to parse certificate PEM");
        }
        if !has_block(self.private_key.reveal(), |label| label.ends_with("PRIVATE KEY")) {
            faults.say_at("PrivateKey", "failed to parse private key PEM");
        }
    }
}

/// Checks a field with the certificates of CAs.
pub(super) fn validate_authorities(place: &str, pem: &str, faults: &mut Faults) {
    if !has_block(pem, |label| label == "CERTIFICATE") || has_block(pem, |label| label != "CERTIFICATE") {
        faults.add(place, "must be certificates in PEM, without a private key");
    }
}

/// Whether the text contains a complete PEM block whose label satisfies `fits`.
fn has_block(text: &str, fits: impl Fn(&str) -> bool) -> bool {
    let begins = text.lines().filter_map(|line| line.trim().strip_prefix("-----BEGIN ")?.strip_suffix("-----"));
    let ends: Vec<_> =
        text.lines().filter_map(|line| line.trim().strip_prefix("-----END ")?.strip_suffix("-----")).collect();
    begins.into_iter().any(|label| fits(label) && ends.contains(&label))
}
