//! Reads and checks the certificates in Vault's answers.

use std::time::Duration;

use weft_model::ca::CaRoot;
use weft_model::{GoDuration, Timestamp};

use crate::cert::{CertificateError, CertificateInfo};
use crate::error::CaError;
use crate::key::CaKey;
use crate::outside::{self, CHAIN_MAX};
use crate::pem;

/// How long before its issuer a certificate ends at the latest, to allow for a difference between the clocks.
const MARGIN: Duration = Duration::from_secs(300);

/// The CA of Vault's root mount, and the CAs above it that Vault knows.
#[derive(Debug)]
pub struct Issuer(Vec<CertificateInfo>);

/// A key of weft with its checked chain from Vault.
#[derive(Debug)]
pub struct Signed {
    pub(super) key: CaKey,
    pub(super) chain: Vec<CertificateInfo>,
}

impl Issuer {
    /// Reads the mount's certificate and its `ca_chain`, which may have several paths to roots, or none.
    ///
    /// # Errors
    /// A certificate cannot be parsed, or the chain is too long.
    pub fn read(certificate: &str, ca_chain: &str) -> Result<Self, CaError> {
        let mut chain = vec![first_certificate(certificate).map_err(unusable)?];
        let mut others = certificates(ca_chain).map_err(unusable)?;
        others.sort_by_key(|other| (!other.is_self_signed(), std::cmp::Reverse(other.not_after)));
        while let Some(last) = chain.last().filter(|last| !last.is_self_signed())
            && let Some(next) = others.iter().find(|other| !chain.contains(other) && last.is_issued_by(other))
        {
            chain.push(next.clone());
            if chain.len() >= CHAIN_MAX {
                return Err(unusable(format!("expected at most {} CAs up to the root", CHAIN_MAX - 1)));
            }
        }
        Ok(Self(chain))
    }

    /// The lifetime to ask for: `wanted`, or what is left of the chain.
    ///
    /// # Errors
    /// The chain has ended, or a new certificate would last no longer than the root that it `renews`.
    pub fn lifetime(&self, wanted: Duration, renews: Option<&CaRoot>, now: Timestamp) -> Result<Duration, CaError> {
        let end = self.0.iter().map(|info| info.not_after).min().unwrap_or_default();
        let needed = renews.filter(|root| outside::has_signed(root)).map_or(now, |root| root.not_after.max(now));
        if end.since(needed) <= 2 * MARGIN {
            let left = GoDuration::from_secs(end.since(now).as_secs());
            return Err(unusable(format!("the CA has only {left} left: renew it in Vault, or choose another path")));
        }
        Ok(wanted.min(end.minus(MARGIN).since(now)))
    }

    /// Checks the certificate that this CA has signed for `key`.
    ///
    /// # Errors
    /// [`CaError::Material`] names the faulty certificate; the signed one is the first.
    pub fn signed(self, key: CaKey, certificate: &str, now: Timestamp) -> Result<Signed, CaError> {
        let mut chain = self.0;
        chain.insert(0, first_certificate(certificate).map_err(unusable)?);
        outside::check_chain(&chain, &key, now).map_err(|why| unusable(format!("the chain from Vault: {why}")))?;
        Ok(Signed { key, chain })
    }
}

impl Signed {
    pub(super) fn has_issuer_of(&self, certificate: &CertificateInfo) -> bool {
        self.chain.get(1).is_some_and(|issuer| certificate.is_issued_by(issuer))
    }
}

/// Why an answer of Vault has no usable certificate.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoCertificate {
    #[error("expected a certificate in PEM")]
    Missing,
    #[error(transparent)]
    Unreadable(#[from] CertificateError),
}

pub(super) fn first_certificate(text: &str) -> Result<CertificateInfo, NoCertificate> {
    certificates(text)?.into_iter().next().ok_or(NoCertificate::Missing)
}

fn certificates(text: &str) -> Result<Vec<CertificateInfo>, CertificateError> {
    pem::decode_all(text)?.iter().map(|(_, der)| CertificateInfo::from_der(der)).collect()
}

fn unusable(reason: impl std::fmt::Display) -> CaError {
    CaError::material("RootPKIPath", reason)
}
