//! The supported key types.

use rcgen::{PublicKeyData, SignatureAlgorithm};

use crate::der::{self, INTEGER, SEQUENCE};

/// The key types that the CA generates or signs; all others are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySpec {
    /// ECDSA on NIST P-256, the default.
    EcP256,
    /// ECDSA on NIST P-384.
    EcP384,
    /// ECDSA on NIST P-521.
    EcP521,
    /// RSA with 2048 bits.
    Rsa2048,
    /// RSA with 3072 bits: accepted from operators and in CSRs, but not as `PrivateKeyBits`.
    Rsa3072,
    /// RSA with 4096 bits.
    Rsa4096,
}

/// Why `PrivateKeyType` and `PrivateKeyBits` name no supported key. The messages are Consul's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeySpecError {
    #[error("EC key length must be one of (256, 384, 521) bits")]
    EcLength,
    #[error("RSA key length must be 2048 or 4096 bits")]
    RsaLength,
    #[error("private key type must be either 'ec' or 'rsa'")]
    UnknownType,
}

impl KeySpec {
    /// The key type for the values of the CA configuration's `PrivateKeyType` and `PrivateKeyBits`.
    ///
    /// # Errors
    /// The type or the length is not supported.
    pub fn from_config(key_type: &str, bits: u32) -> Result<Self, KeySpecError> {
        match (key_type, bits) {
            ("ec", 256) => Ok(Self::EcP256),
            ("ec", 384) => Ok(Self::EcP384),
            ("ec", 521) => Ok(Self::EcP521),
            ("rsa", 2048) => Ok(Self::Rsa2048),
            ("rsa", 4096) => Ok(Self::Rsa4096),
            ("ec", _) => Err(KeySpecError::EcLength),
            ("rsa", _) => Err(KeySpecError::RsaLength),
            _ => Err(KeySpecError::UnknownType),
        }
    }

    /// `ec` or `rsa`.
    #[must_use]
    pub fn key_type(self) -> &'static str {
        match self {
            Self::EcP256 | Self::EcP384 | Self::EcP521 => "ec",
            Self::Rsa2048 | Self::Rsa3072 | Self::Rsa4096 => "rsa",
        }
    }

    /// The key length in bits: that of the elliptic curve's field or of the RSA modulus.
    #[must_use]
    pub fn bits(self) -> u32 {
        match self {
            Self::EcP256 => 256,
            Self::EcP384 => 384,
            Self::EcP521 => 521,
            Self::Rsa2048 => 2048,
            Self::Rsa3072 => 3072,
            Self::Rsa4096 => 4096,
        }
    }

    /// The key type for leaves under a CA with this key type. TLS libraries of the BoringSSL family
    /// do not accept P-521 in a handshake, so leaves use at most P-384.
    #[must_use]
    pub fn for_leaf(self) -> Self {
        match self {
            Self::EcP384 | Self::EcP521 => Self::EcP384,
            Self::EcP256 | Self::Rsa2048 | Self::Rsa3072 | Self::Rsa4096 => self,
        }
    }

    /// The type of a public key given as SubjectPublicKeyInfo; `None` when it is not supported.
    pub(crate) fn of_public_key(spki: &[u8]) -> Option<Self> {
        let parsed = rcgen::SubjectPublicKeyInfo::from_der(spki).ok()?;
        let algorithm = parsed.algorithm();
        if algorithm == &rcgen::PKCS_ECDSA_P256_SHA256 {
            Some(Self::EcP256)
        } else if algorithm == &rcgen::PKCS_ECDSA_P384_SHA384 {
            Some(Self::EcP384)
        } else if is_p521(algorithm) {
            Some(Self::EcP521)
        } else if algorithm == &rcgen::PKCS_RSA_SHA256 {
            rsa_spec(parsed.der_bytes())
        } else {
            None
        }
    }

    /// The algorithm that signs certificates with a key of this type.
    pub(super) fn algorithm(self) -> &'static SignatureAlgorithm {
        match self {
            Self::EcP256 => &rcgen::PKCS_ECDSA_P256_SHA256,
            Self::EcP384 => &rcgen::PKCS_ECDSA_P384_SHA384,
            Self::EcP521 => &rcgen::PKCS_ECDSA_P521_SHA512,
            Self::Rsa2048 | Self::Rsa3072 | Self::Rsa4096 => &rcgen::PKCS_RSA_SHA256,
        }
    }
}

/// rcgen has one P-521 algorithm per digest; each of them means the same curve.
fn is_p521(algorithm: &SignatureAlgorithm) -> bool {
    [&rcgen::PKCS_ECDSA_P521_SHA256, &rcgen::PKCS_ECDSA_P521_SHA384, &rcgen::PKCS_ECDSA_P521_SHA512]
        .into_iter()
        .any(|candidate| candidate == algorithm)
}

/// The RSA key type for the modulus length of an RSAPublicKey.
fn rsa_spec(public_key: &[u8]) -> Option<KeySpec> {
    let parts = der::read_all(der::read_exact(public_key, SEQUENCE)?.content)?;
    let modulus = parts.first().filter(|part| part.tag == INTEGER)?.content;
    let modulus = modulus.strip_prefix(&[0]).unwrap_or(modulus);
    let bits = modulus.len() * 8 - modulus.first()?.leading_zeros() as usize;
    match bits {
        2048 => Some(KeySpec::Rsa2048),
        3072 => Some(KeySpec::Rsa3072),
        4096 => Some(KeySpec::Rsa4096),
        _ => None,
    }
}
