//! Errors of the CA. Their texts reach the user.

use std::fmt;

use weft_names::SpiffeError;

use crate::config::faults::ConfigFaults;
use crate::csr::fault::CsrFault;
use crate::seal::SealError;

/// Why the CA refused a request or failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CaError {
    /// The CA configuration names a provider that does not exist.
    #[error("could not initialize provider: unknown CA provider {0:?}")]
    UnknownProvider(String),
    /// The CA provider's configuration is not valid.
    #[error("error configuring provider: {0}")]
    Config(#[from] ConfigFaults),
    /// A private key, certificate or credential that the configuration names cannot be used.
    #[error("error configuring provider: {field}: {reason}")]
    Material {
        /// The faulty configuration key, such as `PrivateKey`.
        field: &'static str,
        reason: String,
    },
    #[error("PrivateKey: a secondary datacenter has the roots of its primary: set the root there")]
    RootInSecondary,
    #[error("this datacenter is changing its trust domain: wait until `weft datacenter detach` has finished")]
    TrustDomainChanges,
    #[error("a detached datacenter can sign certificates under the key of this root: use a root with a new key")]
    RetiringKey,
    /// The certificate chain of an outside CA cannot be installed.
    #[error("invalid certificate chain: {0}")]
    Chain(String),
    /// The signing request was refused.
    #[error("invalid CSR: {0}")]
    Csr(#[from] CsrFault),
    /// A name cannot be part of a SPIFFE id.
    #[error(transparent)]
    Spiffe(#[from] SpiffeError),
    /// The old root cannot cross-sign the new one.
    #[error(
        "The current CA Provider does not support cross-signing ({0}). You can try again with \
         ForceWithoutCrossSigning set but this may cause disruption until every leaf is replaced."
    )]
    CrossSigning(String),
    /// A private key cannot be sealed, or a sealed one cannot be decrypted on this server.
    #[error(transparent)]
    Sealed(#[from] SealError),
    #[error("no active root CA")]
    NoActiveRoot,
    /// The root certificate has expired or is not valid yet.
    #[error("the root certificate {id} is not valid at this time")]
    RootNotValid {
        /// The root's id.
        id: String,
    },
    /// A stored value cannot be parsed, or a cryptographic operation failed. The message never contains key material.
    #[error("certificate authority: {0}")]
    Internal(String),
}

impl From<rcgen::Error> for CaError {
    fn from(error: rcgen::Error) -> Self {
        Self::Internal(error.to_string())
    }
}

impl CaError {
    pub(crate) fn internal(reason: impl fmt::Display) -> Self {
        Self::Internal(reason.to_string())
    }

    pub(crate) fn chain(reason: impl fmt::Display) -> Self {
        Self::Chain(reason.to_string())
    }

    pub(crate) fn material(field: &'static str, reason: impl fmt::Display) -> Self {
        Self::Material { field, reason: reason.to_string() }
    }
}
