//! Sealing of single secret fields of objects that users write.

use weft_model::secret::Secret;
use zeroize::Zeroizing;

use super::{Keyring, SealContext, SealError, seal_key_id};

/// The field that holds a secret. It is authenticated with the ciphertext, so the secret opens nowhere else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field<'a> {
    /// The private key of the `inline-certificate` entry with this name.
    CertificateKey(&'a str),
    /// The token of the prepared query with this ID.
    QueryToken(&'a str),
    /// The secret of the ACL token with this accessor ID.
    TokenSecret(&'a str),
}

impl<'a> Field<'a> {
    const fn context(self) -> SealContext<'a> {
        match self {
            Self::CertificateKey(place) => SealContext { purpose: b"weft inline certificate v1\0", place },
            Self::TokenSecret(place) => SealContext { purpose: b"weft acl token v1\0", place },
            Self::QueryToken(place) => SealContext { purpose: b"weft query token v1\0", place },
        }
    }
}

impl Keyring {
    /// Seals (encrypts) the secret of a field. Without sealing keys it stays as it is.
    ///
    /// # Errors
    /// The cryptographic library fails.
    pub fn seal_field(&self, field: Field<'_>, secret: &Secret) -> Result<String, SealError> {
        self.seal_text(field.context(), secret.reveal())
    }

    /// Decrypts the secret of a field. A secret in clear text is returned unchanged.
    ///
    /// # Errors
    /// As [`Keyring::open`].
    pub fn open_field(&self, field: Field<'_>, stored: &str) -> Result<Secret, SealError> {
        Ok(Zeroizing::new(self.open_text(field.context(), stored)?).as_str().into())
    }

    /// Whether a stored text is not sealed with the key that seals new secrets. False without sealing keys.
    #[must_use]
    pub fn is_outdated(&self, stored: &str) -> bool {
        !self.is_empty() && !stored.is_empty() && seal_key_id(stored) != self.first_id()
    }
}
