//! The keys that verify JWTs: in PEM, or a JSON Web Key Set (RFC 7517).

use std::fmt;

use aws_lc_rs::hmac;
use aws_lc_rs::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use serde_json::Value;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::base64url;

/// A key that verifies signatures. Debug output does not show its material, which may be secret.
#[derive(Clone)]
pub struct Key {
    /// The key ID (`kid`).
    id: Option<String>,
    /// The only algorithm that the key is for (`alg`); `None`: all of its type.
    algorithm: Option<String>,
    material: Material,
}

#[derive(Clone)]
enum Material {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    P256(Vec<u8>),
    P384(Vec<u8>),
    P521(Vec<u8>),
    Ed25519(Vec<u8>),
    Symmetric(Vec<u8>),
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("id", &self.id).field("algorithm", &self.algorithm).finish_non_exhaustive()
    }
}

impl Key {
    /// Whether a token whose header has this `kid` may be signed by this key. A token or a key without an ID matches
    /// any.
    pub(crate) fn matches_id(&self, id: Option<&str>) -> bool {
        match (id, self.id.as_deref()) {
            (Some(wanted), Some(own)) => wanted == own,
            (None, _) | (_, None) => true,
        }
    }

    /// Whether this key has signed the JWT. The algorithm must be one for this type of key, and the one that the key names.
    pub(crate) fn has_signed(&self, algorithm: &str, message: &[u8], signed: &[u8]) -> bool {
        if self.algorithm.as_ref().is_some_and(|key_algorithm| key_algorithm != algorithm) {
            return false;
        }

        let verify_hmac =
            |algorithm, secret: &[u8]| hmac::verify(&hmac::Key::new(algorithm, secret), message, signed).is_ok();
        let verify_public = |algorithm: &'static dyn VerificationAlgorithm, key: &[u8]| {
            UnparsedPublicKey::new(algorithm, key).verify(message, signed).is_ok()
        };

        match (&self.material, algorithm) {
            (Material::Rsa { n, e }, algorithm) => {
                let parameters = match algorithm {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signed).is_ok()
            }
            (Material::P256(point), "ES256") => verify_public(&signature::ECDSA_P256_SHA256_FIXED, point),
            (Material::P384(point), "ES384") => verify_public(&signature::ECDSA_P384_SHA384_FIXED, point),
            (Material::P521(point), "ES512") => verify_public(&signature::ECDSA_P521_SHA512_FIXED, point),
            (Material::Ed25519(point), "EdDSA") => verify_public(&signature::ED25519, point),
            (Material::Symmetric(secret), "HS256") => verify_hmac(hmac::HMAC_SHA256, secret),
            (Material::Symmetric(secret), "HS384") => verify_hmac(hmac::HMAC_SHA384, secret),
            (Material::Symmetric(secret), "HS512") => verify_hmac(hmac::HMAC_SHA512, secret),
            (
                Material::P256(_)
                | Material::P384(_)
                | Material::P521(_)
                | Material::Ed25519(_)
                | Material::Symmetric(_),
                _,
            ) => false,
        }
    }

    /// Reads the public keys for signatures in a JSON Web Key Set. Other keys, and those that cannot be decoded, are left
    /// out (RFC 7517, 5).
    ///
    /// # Errors
    /// The text is not a key set.
    pub fn read_set(text: &[u8]) -> Result<Vec<Self>, KeySetError> {
        let set = json(text)?;
        let keys = jwks(&set)?.iter().filter(|jwk| is_for_signatures(jwk)).filter_map(Self::from_jwk);
        Ok(keys.filter(|key| !matches!(key.material, Material::Symmetric(_))).collect())
    }

    /// Reads the keys that Envoy takes from a JSON Web Key Set: also symmetric ones, whatever their `use`, and of RSA keys
    /// only those with a usual exponent. The text may also be an object with certificates in PEM by key ID.
    ///
    /// # Errors
    /// The text is not a key set.
    pub fn read_set_as_envoy(text: &[u8]) -> Result<Vec<Self>, KeySetError> {
        let set = json(text)?;

        let certified =
            |(id, pem): (&String, &Value)| Some(Self { id: Some(id.clone()), ..Self::from_pem(pem.as_str()?)? });
        if let Some(keys) = set.as_object().and_then(|by_id| by_id.iter().map(certified).collect()) {
            return Ok(keys);
        }

        // The usual exponents are 3 and 65537, here in big-endian bytes.
        let is_unusual = |key: &Self| matches!(&key.material, Material::Rsa { e, .. } if *e != [3] && *e != [1, 0, 1]);
        Ok(jwks(&set)?.iter().filter_map(Self::from_jwk).filter(|key| !is_unusual(key)).collect())
    }

    /// The key of a JWK, if its type is supported.
    fn from_jwk(jwk: &Value) -> Option<Self> {
        /// The first byte of an uncompressed point (SEC 1, 2.3.3).
        const UNCOMPRESSED: u8 = 4;

        let text = |name: &str| jwk[name].as_str().filter(|text| !text.is_empty());
        let number = |name: &str| base64url(text(name)?).filter(|bytes| !bytes.is_empty());

        // Some issuers leave out the leading zeros of a coordinate, or add one.
        let coordinate = |name: &str, length: usize| {
            let digits = stripped(&number(name)?);
            let padding = vec![0; length.checked_sub(digits.len())?];
            Some([padding, digits].concat())
        };
        let point = |length| Some([vec![UNCOMPRESSED], coordinate("x", length)?, coordinate("y", length)?].concat());

        let material = match (text("kty")?, text("crv"), text("alg")) {
            ("RSA", ..) => Material::Rsa { n: stripped(&number("n")?), e: stripped(&number("e")?) },
            ("EC", Some("P-256"), _) | ("EC", None, None | Some("ES256")) => Material::P256(point(32)?),
            ("EC", Some("P-384"), _) | ("EC", None, Some("ES384")) => Material::P384(point(48)?),
            ("EC", Some("P-521"), _) | ("EC", None, Some("ES512")) => Material::P521(point(66)?),
            ("OKP", Some("Ed25519"), _) => Material::Ed25519(number("x")?),
            ("oct", ..) => Material::Symmetric(number("k")?),
            _ => return None,
        };
        Some(Self { id: text("kid").map(str::to_owned), algorithm: text("alg").map(str::to_owned), material })
    }

    /// Reads a public key, or the key of a certificate, in PEM.
    #[must_use]
    pub fn from_pem(text: &str) -> Option<Self> {
        if let Ok(certificate) = CertificateDer::from_pem_slice(text.as_bytes()) {
            let (_, certificate) = X509Certificate::from_der(&certificate).ok()?;
            return Self::of(certificate.public_key());
        }
        let der = SubjectPublicKeyInfoDer::from_pem_slice(text.as_bytes()).ok()?;
        let (_, info) = SubjectPublicKeyInfo::from_der(der.as_ref()).ok()?;
        Self::of(&info)
    }

    fn of(info: &SubjectPublicKeyInfo<'_>) -> Option<Self> {
        let point = info.subject_public_key.data.to_vec();
        let curve = info.algorithm.parameters.as_ref().and_then(|curve| curve.as_oid().ok());
        let material = match info.algorithm.algorithm.to_id_string().as_str() {
            "1.2.840.113549.1.1.1" => {
                let x509_parser::public_key::PublicKey::RSA(key) = info.parsed().ok()? else { return None };
                Material::Rsa { n: stripped(key.modulus), e: stripped(key.exponent) }
            }
            "1.2.840.10045.2.1" => match curve?.to_id_string().as_str() {
                "1.2.840.10045.3.1.7" => Material::P256(point),
                "1.3.132.0.34" => Material::P384(point),
                "1.3.132.0.35" => Material::P521(point),
                _ => return None,
            },
            "1.3.101.112" => Material::Ed25519(point),
            _ => return None,
        };
        Some(Self { id: None, algorithm: None, material })
    }
}

/// Removes the leading zeros of an ASN.1 integer.
fn stripped(number: &[u8]) -> Vec<u8> {
    number.iter().copied().skip_while(|byte| *byte == 0).collect()
}

fn json(text: &[u8]) -> Result<Value, KeySetError> {
    serde_json::from_slice(text).map_err(KeySetError::InvalidJson)
}

fn jwks(set: &Value) -> Result<&Vec<Value>, KeySetError> {
    set["keys"].as_array().ok_or(KeySetError::MissingKeys)
}

/// Whether `use` and `key_ops` of a JWK allow it to verify signatures.
fn is_for_signatures(jwk: &Value) -> bool {
    let is_for_them = |operation: &Value| operation == "verify" || operation == "sign";
    matches!(jwk["use"].as_str(), None | Some("" | "sig"))
        && jwk["key_ops"]
            .as_array()
            .is_none_or(|operations| operations.is_empty() || operations.iter().any(is_for_them))
}

/// Why a text is not a JSON Web Key Set.
#[derive(Debug, thiserror::Error)]
pub enum KeySetError {
    #[error("error reading keys: {0}")]
    InvalidJson(serde_json::Error),
    #[error("error reading keys: expected an object with the list \"keys\"")]
    MissingKeys,
}

impl From<KeySetError> for String {
    fn from(error: KeySetError) -> Self {
        error.to_string()
    }
}
