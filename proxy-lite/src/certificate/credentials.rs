//! A private key of this proxy, its certificate signing request, and its certificate.

use std::fmt;
use std::sync::Arc;

use rcgen::{CertificateParams, DistinguishedName, KeyPair, PKCS_ECDSA_P256_SHA256};

use crate::decode::Fault;
use crate::tls::Leaf;

/// The last line of a private key in PEM.
const KEY_END: &str = "-----END PRIVATE KEY-----\n";

/// The certificate chain that the control plane has issued for this proxy's own private key, and the key.
#[derive(Clone)]
pub(crate) struct Credentials {
    /// In PEM.
    pub(crate) chain: String,
    key: String,
    pub(crate) leaf: Arc<Leaf>,
}

/// A private key of this proxy that has no certificate yet.
pub(crate) struct NewKey {
    key: String,
    /// A certificate signing request in PEM. It has no subject: the control plane knows the identity of this proxy.
    pub(crate) signing_request: String,
}

impl NewKey {
    /// # Errors
    /// The system provides no random numbers.
    pub(crate) fn generate() -> Result<Self, rcgen::Error> {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        Ok(Self { signing_request: params.serialize_request(&pair)?.pem()?, key: pair.serialize_pem() })
    }

    /// Combines the private key with the certificate chain that was issued for it.
    ///
    /// # Errors
    /// The certificate cannot be read.
    pub(crate) fn certified(self, chain: String) -> Result<Credentials, Fault> {
        Credentials::new(chain, self.key)
    }
}

impl Credentials {
    fn new(chain: String, key: String) -> Result<Self, Fault> {
        let leaf = Arc::new(Leaf::from_pem(chain.as_bytes(), key.as_bytes())?);
        Ok(Self { chain, key, leaf })
    }

    /// The private key and the certificate chain in PEM, in this order.
    pub(crate) fn to_pem(&self) -> Vec<u8> {
        [self.key.as_bytes(), self.chain.as_bytes()].concat()
    }

    /// # Errors
    /// The text was not written by [`Credentials::to_pem`].
    pub(crate) fn from_pem(pem: &[u8]) -> Result<Self, Fault> {
        let damaged = || "the private key cannot be read".to_owned();
        let text = std::str::from_utf8(pem).map_err(|_| damaged())?;
        let end = text.find(KEY_END).ok_or_else(damaged)? + KEY_END.len();
        let (key, chain) = text.split_at(end);
        Self::new(chain.to_owned(), key.to_owned())
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({:?})", self.leaf)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use rcgen::{CertificateSigningRequestParams, Issuer};

    use super::*;

    #[test]
    fn credentials_survive_a_round_trip_through_pem() {
        let key = NewKey::generate().unwrap();
        let authority_key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let authority = Issuer::new(CertificateParams::new([]).unwrap(), authority_key);
        let request = CertificateSigningRequestParams::from_pem(&key.signing_request).unwrap();
        assert!(request.params.subject_alt_names.is_empty(), "the request has no subject");
        let chain = request.signed_by(&authority).unwrap().pem();
        let credentials = key.certified(chain).unwrap();
        let again = Credentials::from_pem(&credentials.to_pem()).unwrap();
        assert_eq!(
            (again.chain, again.leaf.key.secret_der()),
            (credentials.chain.clone(), credentials.leaf.key.secret_der())
        );
        assert!(!format!("{credentials:?}").contains("PRIVATE"));
        assert!(Credentials::from_pem(credentials.chain.as_bytes()).is_err());
    }
}
