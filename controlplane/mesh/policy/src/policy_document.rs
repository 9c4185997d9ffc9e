//! What a document in a folder of policy defines: a config entry, or the default intention policy.

use serde::Deserialize;
use serde_json::Value;
use weft_model::Faults;
use weft_model::config_entry::{ConfigEntry, InlineCertificate};
use weft_model::decode::{self, Flavor};
use weft_model::intention::DefaultPolicy;

/// The `Kind` of the document with the default intention policy.
pub const DEFAULT_POLICY: &str = "default-policy";

/// Takes the place of a hidden key while the rest of its entry is validated.
const EMPTY_KEY: &str = "-----BEGIN PRIVATE KEY-----\n-----END PRIVATE KEY-----\n";

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct DefaultPolicyFields {
    default_policy: String,
}

/// The policy in a document of the kind [`DEFAULT_POLICY`]; `None` for other kinds.
#[must_use]
pub fn default_policy(document: &Value) -> Option<Result<DefaultPolicy, Faults>> {
    let fields = document.as_object()?;
    let (key, _) = fields.iter().find(|(key, kind)| key.eq_ignore_ascii_case("kind") && *kind == DEFAULT_POLICY)?;
    let mut fields = fields.clone();
    fields.shift_remove(key);
    Some(decode_default_policy(fields.into()))
}

fn decode_default_policy(fields: Value) -> Result<DefaultPolicy, Faults> {
    let fields =
        decode::from_value::<DefaultPolicyFields>(fields, Flavor::ConfigEntry).map_err(|error| error.faults())?;
    let text = fields.default_policy;

    let policy = [DefaultPolicy::Allow, DefaultPolicy::Deny].into_iter().find(|policy| policy.as_str() == text);
    policy.ok_or_else(|| {
        let mut faults = Faults::default();
        faults.add("DefaultPolicy", format!("expected \"allow\" or \"deny\", found {text:?}"));
        faults
    })
}

/// Decodes and validates a config entry as far as that needs no stored data. Its private key may be hidden.
///
/// # Errors
/// All faults, each with the path of its field.
pub fn entry(document: &Value) -> Result<ConfigEntry, Faults> {
    let entry = ConfigEntry::decode(document.clone()).map_err(|error| error.faults())?;
    match with_hidden_key(&entry) {
        Some(hidden) => {
            ConfigEntry::from(InlineCertificate { private_key: EMPTY_KEY.into(), ..hidden.clone() }).validate()?
        }
        None => entry.validate()?,
    }
    Ok(entry)
}

/// The entry, if it is a certificate that keeps its stored key.
#[must_use]
pub fn with_hidden_key(entry: &ConfigEntry) -> Option<&InlineCertificate> {
    entry.document::<InlineCertificate>().filter(|certificate| certificate.private_key.reveal() == HIDDEN_KEY)
}

/// The text that replaces the private key of an `inline-certificate`.
pub const HIDDEN_KEY: &str = "hidden";
