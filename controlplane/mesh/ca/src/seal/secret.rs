//! Sealing of secrets other than CA keys: the confidential fields of an auth method's
//! configuration.
//!
//! ```text
//! Config.ServiceAccountJWT ─seal_method─> sealed text in its place ─> Command
//! Config ─open_method─> clear text in memory, for a login
//! ```

use serde_json::Value;
use weft_model::acl::AuthMethod;
use zeroize::Zeroize as _;

use super::{Keyring, PREFIX, SealContext, SealError, seal_key_id};

/// The purpose that is authenticated with the ciphertext of an auth method's secret, so that no CA key can be
/// opened as one.
const METHOD: &[u8] = b"weft auth method v1\0";

/// An auth method with its secrets in clear text, which are wiped from memory on drop.
pub struct OpenMethod(AuthMethod);

impl std::ops::Deref for OpenMethod {
    type Target = AuthMethod;

    fn deref(&self) -> &AuthMethod {
        &self.0
    }
}

impl Drop for OpenMethod {
    fn drop(&mut self) {
        for text in self.0.config.values_mut() {
            if let Value::String(text) = text {
                text.zeroize();
            }
        }
    }
}

impl Keyring {
    /// Decrypts the secrets in the configuration of an auth method.
    ///
    /// # Errors
    /// As [`Keyring::open`], for the first secret that cannot be opened.
    pub fn open_method(&self, method: &AuthMethod) -> Result<OpenMethod, SealError> {
        let mut open = OpenMethod(method.clone());
        for (key, text) in open.0.secrets_mut() {
            *text = self.open_text(context(&place(&method.name, &key)), text)?;
        }
        Ok(open)
    }

    /// Seals (encrypts) every clear-text secret of an auth method. Without sealing keys the secrets stay as they are.
    ///
    /// # Errors
    /// The cryptographic library fails.
    pub fn seal_method(&self, method: &AuthMethod) -> Result<AuthMethod, SealError> {
        let mut sealed = method.clone();
        for (key, text) in sealed.secrets_mut().into_iter().filter(|(_, text)| !is_sealed_text(text)) {
            let next = self.seal_text(context(&place(&method.name, &key)), text)?;
            text.zeroize();
            *text = next;
        }
        Ok(sealed)
    }

    /// Encrypts every secret of an auth method with the first sealing key; `None` when nothing changes. A secret that
    /// cannot be decrypted stays as it is.
    ///
    /// # Errors
    /// As [`Keyring::seal_method`].
    pub fn reseal_method(&self, method: &AuthMethod) -> Result<Option<AuthMethod>, SealError> {
        let Some(first) = self.first_id() else { return Ok(None) };
        let mut next = method.clone();
        let mut changed = false;
        for (key, text) in next.secrets_mut() {
            let place = place(&method.name, &key);
            if text.is_empty() || seal_key_id(text) == Some(first) {
                continue;
            }
            if let Ok(mut open) = self.open_text(context(&place), text) {
                *text = self.seal_text(context(&place), &open)?;
                open.zeroize();
                changed = true;
            }
        }
        Ok(changed.then_some(next))
    }
}

/// Whether a text is sealed (encrypted), in any version of the format.
#[must_use]
pub fn is_sealed_text(text: &str) -> bool {
    text.starts_with(PREFIX)
}

/// The place of an auth method's secret, authenticated with its ciphertext: `METHOD/KEY`. It is unambiguous, because
/// neither method names nor configuration keys contain a slash.
fn place(method: &str, key: &str) -> String {
    format!("{method}/{}", key.to_ascii_lowercase())
}

const fn context(place: &str) -> SealContext<'_> {
    SealContext { purpose: METHOD, place }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use serde_json::json;

    use super::*;

    fn ring(bytes: &[u8]) -> Keyring {
        Keyring::read(&bytes.iter().map(|byte| STANDARD.encode([*byte; 32])).collect::<Vec<_>>().join("\n")).unwrap()
    }

    fn method(name: &str) -> AuthMethod {
        let config = json!({ "Host": "https://k", "serviceaccountJWT": "a.b.c", "OIDCClientSecret": "" });
        let Value::Object(config) = config else { unreachable!() };
        AuthMethod { name: name.to_owned(), config, ..AuthMethod::default() }
    }

    fn secret(method: &AuthMethod) -> &str {
        method.config["serviceaccountJWT"].as_str().unwrap()
    }

    #[test]
    fn only_secrets_are_sealed_and_they_open_again() {
        let sealed = ring(&[1]).seal_method(&method("k")).unwrap();
        assert!(is_sealed_text(secret(&sealed)) && !secret(&sealed).contains("a.b.c"));
        assert_eq!((&sealed.config["Host"], &sealed.config["OIDCClientSecret"]), (&json!("https://k"), &json!("")));
        assert_eq!(*ring(&[1]).open_method(&sealed).unwrap(), method("k"));
        assert_eq!(ring(&[1]).seal_method(&sealed).unwrap(), sealed, "a sealed secret is not sealed again");
        assert_eq!(Keyring::default().seal_method(&method("k")).unwrap(), method("k"));
        assert!(!format!("{:?}", method("k")).contains("a.b.c"));
    }

    #[test]
    fn a_secret_opens_only_for_its_method_and_with_its_key() {
        let sealed = ring(&[1]).seal_method(&method("k")).unwrap();
        let moved = AuthMethod { name: "l".to_owned(), ..sealed.clone() };
        assert!(matches!(ring(&[1]).open_method(&moved).err(), Some(SealError::Damaged { .. })));
        assert!(matches!(ring(&[2]).open_method(&sealed).err(), Some(SealError::UnknownKey { .. })));
        assert!(matches!(Keyring::default().open_method(&sealed).err(), Some(SealError::NoKeys { .. })));
        let as_ca_key = weft_model::ca::PrivateKeyPem(secret(&sealed).to_owned());
        assert!(ring(&[1]).open("k/serviceaccountjwt", &as_ca_key).is_err());
    }

    #[test]
    fn clear_secrets_and_secrets_under_an_older_key_are_resealed() {
        let next = ring(&[1]).reseal_method(&method("k")).unwrap().unwrap();
        assert_eq!(ring(&[1]).reseal_method(&next).unwrap(), None);
        let newer = ring(&[2, 1]).reseal_method(&next).unwrap().unwrap();
        assert_eq!(*ring(&[2]).open_method(&newer).unwrap(), method("k"));
        assert_eq!(ring(&[3]).reseal_method(&newer).unwrap(), None, "a secret that cannot be opened stays");
        assert_eq!(Keyring::default().reseal_method(&method("k")).unwrap(), None);
    }
}
