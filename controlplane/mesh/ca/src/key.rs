//! The CA's key pairs: generation, parsing, and PEM output in Consul's format.

mod spec;
mod traditional;

use std::fmt;

use rcgen::{KeyPair, PublicKeyData, RsaKeySize};
use rustls_pki_types::pem::SectionKind;
use weft_model::ca::PrivateKeyPem;
use zeroize::Zeroize;

use crate::der::{self, INTEGER, OCTET_STRING, SEQUENCE};
use crate::error::CaError;
use crate::pem::{self, PemError};
use crate::seal;

pub use spec::{KeySpec, KeySpecError};

/// Why a private key cannot be used. The message never contains key material.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error(
        "the private key is encrypted with seal key {id}, which this server does not have: check \
         connect.ca_seal_key_file"
    )]
    Sealed { id: String },
    #[error(transparent)]
    Pem(#[from] PemError),
    #[error("no PEM-encoded private key found")]
    Missing,
    #[error("more than one private key found")]
    Several,
    #[error("not a usable private key")]
    Malformed,
    #[error(
        "the key type is not supported: PrivateKeyType must be ec (PrivateKeyBits 256, 384, 521) \
         or rsa (PrivateKeyBits 2048, 3072, 4096)"
    )]
    UnsupportedType,
}

/// A key pair of a supported type. Debug output shows only the type.
pub struct CaKey {
    pair: KeyPair,
    spec: KeySpec,
    pem: PrivateKeyPem,
}

impl fmt::Debug for CaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CaKey").field("spec", &self.spec).finish_non_exhaustive()
    }
}

impl Drop for CaKey {
    fn drop(&mut self) {
        self.pem.0.zeroize();
        self.pair.zeroize();
    }
}

impl CaKey {
    /// Generates a key pair. An RSA key takes long: do not call this on a hot path.
    ///
    /// # Errors
    /// When the cryptographic library fails.
    pub fn generate(spec: KeySpec) -> Result<Self, CaError> {
        let pair = match spec {
            KeySpec::EcP256 | KeySpec::EcP384 | KeySpec::EcP521 => KeyPair::generate_for(spec.algorithm()),
            KeySpec::Rsa2048 => KeyPair::generate_rsa_for(spec.algorithm(), RsaKeySize::_2048),
            KeySpec::Rsa3072 => KeyPair::generate_rsa_for(spec.algorithm(), RsaKeySize::_3072),
            KeySpec::Rsa4096 => KeyPair::generate_rsa_for(spec.algorithm(), RsaKeySize::_4096),
        }?;
        Self::from_der(&pair.serialize_der()).map_err(CaError::internal)
    }

    /// Reads a key in PKCS#8, SEC1 or PKCS#1.
    ///
    /// # Errors
    /// The message never contains the key's text.
    pub fn from_pem(key: &PrivateKeyPem) -> Result<Self, KeyError> {
        if seal::is_sealed(key) {
            let id = seal::sealed_with(key).unwrap_or("(unknown)");
            return Err(KeyError::Sealed { id: id.to_owned() });
        }

        let keys: Vec<_> = pem::decode_all(&key.0)?
            .into_iter()
            .filter(|(kind, _)| {
                matches!(kind, SectionKind::PrivateKey | SectionKind::EcPrivateKey | SectionKind::RsaPrivateKey)
            })
            .collect();
        match keys.as_slice() {
            [(_, der)] => Self::from_der(der),
            [] => Err(KeyError::Missing),
            _ => Err(KeyError::Several),
        }
    }

    fn from_der(key: &[u8]) -> Result<Self, KeyError> {
        let pair = KeyPair::try_from(key).map_err(|_| KeyError::Malformed)?;
        let spec = KeySpec::of_public_key(&pair.subject_public_key_info()).ok_or(KeyError::UnsupportedType)?;
        let pem = PrivateKeyPem(traditional::pem(key, &pair, spec).ok_or(KeyError::Malformed)?);
        Ok(Self { pair, spec, pem })
    }

    #[must_use]
    pub fn spec(&self) -> KeySpec {
        self.spec
    }

    /// The private key in PEM, as `EC PRIVATE KEY` or `RSA PRIVATE KEY`.
    #[must_use]
    pub fn private_pem(&self) -> &PrivateKeyPem {
        &self.pem
    }

    /// The private key in PEM, as `PRIVATE KEY`.
    ///
    /// # Errors
    /// When the cryptographic library fails.
    pub fn pkcs8_pem(&self) -> Result<PrivateKeyPem, KeyError> {
        let keys = pem::decode_all(&self.pem.0)?;
        let spki = self.public_key();
        let (_, inner) = keys.first().ok_or(KeyError::Malformed)?;
        let (algorithm, _) = der::read_public_key(&spki).ok_or(KeyError::Malformed)?;

        let version = der::element(INTEGER, &[0]);
        let key = der::element(OCTET_STRING, inner);
        Ok(PrivateKeyPem(pem::encode(
            "PRIVATE KEY",
            &der::sequence(&[&version, &der::element(SEQUENCE, algorithm), &key]),
        )))
    }

    /// The public key as SubjectPublicKeyInfo.
    #[must_use]
    pub fn public_key(&self) -> Vec<u8> {
        self.pair.subject_public_key_info()
    }

    pub(crate) fn pair(&self) -> &KeyPair {
        &self.pair
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn every_ec_kind_round_trips_through_its_pem() {
        for spec in [KeySpec::EcP256, KeySpec::EcP384, KeySpec::EcP521] {
            let key = CaKey::generate(spec).unwrap();
            assert!(key.private_pem().0.starts_with("-----BEGIN EC PRIVATE KEY-----\n"));
            let again = CaKey::from_pem(key.private_pem()).unwrap();
            assert_eq!((again.spec(), again.public_key()), (spec, key.public_key()));
            assert_eq!(again.private_pem(), key.private_pem());
            assert_pkcs8(&key);
        }
    }

    #[test]
    fn rsa_round_trips_through_its_pem() {
        let key = CaKey::generate(KeySpec::Rsa2048).unwrap();
        assert!(key.private_pem().0.starts_with("-----BEGIN RSA PRIVATE KEY-----\n"));
        let again = CaKey::from_pem(key.private_pem()).unwrap();
        assert_eq!((again.spec(), again.public_key()), (KeySpec::Rsa2048, key.public_key()));
        assert_pkcs8(&key);
    }

    fn assert_pkcs8(key: &CaKey) {
        let pkcs8 = key.pkcs8_pem().unwrap();
        assert!(pkcs8.0.starts_with("-----BEGIN PRIVATE KEY-----\n"));
        assert_eq!(CaKey::from_pem(&pkcs8).unwrap().private_pem(), key.private_pem());
    }

    #[test]
    fn debug_output_holds_no_key() {
        let key = CaKey::generate(KeySpec::EcP256).unwrap();
        let secret = key.private_pem().0.lines().nth(1).unwrap().to_owned();
        for shown in [format!("{key:?}"), format!("{key:#?}"), format!("{:?}", key.private_pem())] {
            assert!(!shown.contains(&secret) && !shown.contains("BEGIN"), "{shown}");
        }
    }

    #[test]
    fn other_kinds_of_key_are_refused_without_showing_them() {
        let foreign = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap().serialize_pem();
        let refusal = CaKey::from_pem(&PrivateKeyPem(foreign)).unwrap_err().to_string();
        assert!(refusal.contains("PrivateKeyType"), "{refusal}");
        assert!(CaKey::from_pem(&PrivateKeyPem("garbage".into())).is_err());
    }

    #[test]
    fn leaf_keys_use_only_curves_that_envoy_accepts() {
        assert_eq!(KeySpec::EcP521.for_leaf(), KeySpec::EcP384);
        assert_eq!(KeySpec::EcP256.for_leaf(), KeySpec::EcP256);
    }
}
