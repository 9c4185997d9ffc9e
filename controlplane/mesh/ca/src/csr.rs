//! Certificate signing requests (CSRs): creating one, and deciding whether one may be signed.
//!
//! A CSR only proves possession of a key. The certificate is built from the identity that was
//! granted to the caller by other means. A CSR that asks for anything else is refused, not trimmed.

pub(crate) mod fault;

use std::net::IpAddr;

use rcgen::{CertificateParams, DistinguishedName, DnType, SanType};
use rustls_pki_types::pem::SectionKind;
use weft_names::SpiffeId;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::cri_attributes::ParsedCriAttribute;
use x509_parser::extensions::{ExtendedKeyUsage, GeneralName, ParsedExtension, X509Extension};
use x509_parser::prelude::FromDer;

use crate::error::CaError;
use crate::issue::ia5;
use crate::key::{CaKey, KeySpec};
use crate::pem;
use crate::signature;

pub use fault::CsrFault;
use fault::MAX_LENGTH;

/// The names that a certificate may carry. They follow from the caller's rights, never from the
/// CSR.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The only URI SAN.
    pub identity: SpiffeId,
    /// DNS SANs under which clients reach a gateway; usually empty.
    pub dns_names: Vec<String>,
    /// IP SANs under which clients reach a gateway; usually empty.
    pub ip_addresses: Vec<IpAddr>,
}

impl Grant {
    /// Allows a certificate this SPIFFE id as its only name, without DNS and IP SANs.
    #[must_use]
    pub fn of(identity: SpiffeId) -> Self {
        Self { identity, dns_names: vec![], ip_addresses: vec![] }
    }
}

/// A CSR that passed [`check`]. Its signature proves possession of the private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedCsr {
    pub(crate) public_key: Vec<u8>,
    pub(crate) grant: Grant,
}

impl CheckedCsr {
    /// The request of a signer that holds the private key itself, and so needs no proof of possession.
    #[must_use]
    pub fn of_own_key(key: &CaKey, grant: Grant) -> Self {
        Self { public_key: key.public_key(), grant }
    }

    /// The names that the certificate signed for this CSR will carry.
    #[must_use]
    pub fn grant(&self) -> &Grant {
        &self.grant
    }
}

/// Creates a CSR for the names in `grant`, signed with `key`, in PEM.
///
/// # Errors
/// A name is not ASCII.
pub fn create(key: &CaKey, grant: &Grant) -> Result<String, CaError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, "leaf");
    params.subject_alt_names.push(SanType::URI(ia5(&grant.identity.to_string())?));
    for name in &grant.dns_names {
        params.subject_alt_names.push(SanType::DnsName(ia5(name)?));
    }
    params.subject_alt_names.extend(grant.ip_addresses.iter().copied().map(SanType::IpAddress));
    let request = params.serialize_request(key.pair())?;
    Ok(pem::encode(pem::REQUEST, request.der()))
}

/// Decides whether a CSR may be signed for the names in `grant`.
///
/// # Errors
/// The first part of the CSR that goes beyond the grant.
pub fn check(csr_pem: &str, grant: Grant) -> Result<CheckedCsr, CsrFault> {
    check_with(csr_pem, grant, check_extensions)
}

/// Decides whether the key in a CSR may be certified for `grant`. The CSR must not ask for any name
/// or other extension: this is for callers that learn their identity from the certificate.
///
/// # Errors
/// The first fault found.
pub fn check_key(csr_pem: &str, grant: Grant) -> Result<CheckedCsr, CsrFault> {
    check_with(csr_pem, grant, |extensions, _| match extensions.first() {
        Some(extension) => Err(CsrFault::Extension(extension.oid.to_id_string())),
        None => Ok(()),
    })
}

fn check_with(
    csr_pem: &str,
    grant: Grant,
    check_extensions: impl FnOnce(&[&X509Extension<'_>], &Grant) -> Result<(), CsrFault>,
) -> Result<CheckedCsr, CsrFault> {
    if csr_pem.len() > MAX_LENGTH {
        return Err(CsrFault::TooLarge);
    }
    let der = pem::decode_one(csr_pem, SectionKind::Csr).map_err(|error| CsrFault::Malformed(error.to_string()))?;
    let request = match X509CertificationRequest::from_der(&der) {
        Ok(([], request)) => request,
        _ => return Err(CsrFault::Malformed("invalid DER encoding".into())),
    };
    let public_key = request.certification_request_info.subject_pki.raw;
    KeySpec::of_public_key(public_key).ok_or(CsrFault::KeyKind)?;
    if !signature::is_signed_by(&der, public_key) {
        return Err(CsrFault::Signature);
    }
    check_extensions(&requested(&request)?, &grant)?;
    Ok(CheckedCsr { public_key: public_key.to_vec(), grant })
}

/// The extensions that a CSR requests. A second extension list and duplicate extensions are refused.
fn requested<'a>(request: &'a X509CertificationRequest<'_>) -> Result<Vec<&'a X509Extension<'a>>, CsrFault> {
    let lists: Vec<_> = request
        .certification_request_info
        .iter_attributes()
        .filter_map(|attribute| {
            if let ParsedCriAttribute::ExtensionRequest(list) = attribute.parsed_attribute() {
                return Some(&list.extensions);
            }
            None
        })
        .collect();
    let extensions: Vec<_> = match lists.as_slice() {
        [] => vec![],
        [list] => list.iter().collect(),
        _ => return Err(CsrFault::Repeated),
    };
    let repeated = |position: usize| extensions[..position].iter().any(|seen| seen.oid == extensions[position].oid);
    if (0..extensions.len()).any(repeated) {
        return Err(CsrFault::Repeated);
    }
    Ok(extensions)
}

#[allow(clippy::wildcard_enum_match_arm, reason = "all other extensions are refused")]
fn check_extensions(extensions: &[&X509Extension<'_>], grant: &Grant) -> Result<(), CsrFault> {
    let mut names: &[GeneralName<'_>] = &[];
    for extension in extensions {
        match extension.parsed_extension() {
            ParsedExtension::SubjectAlternativeName(alternative) => names = &alternative.general_names,
            ParsedExtension::BasicConstraints(constraints) if constraints.ca => return Err(CsrFault::Authority),
            ParsedExtension::KeyUsage(usage) if usage.key_cert_sign() || usage.crl_sign() => {
                return Err(CsrFault::Authority);
            }
            ParsedExtension::ExtendedKeyUsage(usage) if goes_beyond_tls(usage) => {
                return Err(CsrFault::ExtendedKeyUsage);
            }
            ParsedExtension::BasicConstraints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::ExtendedKeyUsage(_) => {}
            _ => return Err(CsrFault::Extension(extension.oid.to_id_string())),
        }
    }
    check_names(names, grant)
}

fn goes_beyond_tls(usage: &ExtendedKeyUsage<'_>) -> bool {
    usage.any
        || usage.code_signing
        || usage.email_protection
        || usage.time_stamping
        || usage.ocsp_signing
        || !usage.other.is_empty()
}

#[allow(clippy::wildcard_enum_match_arm, reason = "all other types of names are refused")]
fn check_names(names: &[GeneralName<'_>], grant: &Grant) -> Result<(), CsrFault> {
    let mut uris = Vec::new();
    for name in names {
        match name {
            GeneralName::URI(uri) => uris.push(*uri),
            GeneralName::DNSName(name) => {
                if !grant.dns_names.iter().any(|granted| granted == name) {
                    return Err(CsrFault::ForeignName((*name).to_owned()));
                }
            }
            GeneralName::IPAddress(bytes) => {
                let address = ip_address(bytes).ok_or(CsrFault::NameKind)?;
                if !grant.ip_addresses.contains(&address) {
                    return Err(CsrFault::ForeignName(address.to_string()));
                }
            }
            _ => return Err(CsrFault::NameKind),
        }
    }

    let granted = grant.identity.to_string();
    match uris.as_slice() {
        [uri] if *uri == granted => Ok(()),
        [uri] => Err(CsrFault::ForeignUri { found: (*uri).to_owned(), granted }),
        _ => Err(CsrFault::UriCount(uris.len())),
    }
}

fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}
