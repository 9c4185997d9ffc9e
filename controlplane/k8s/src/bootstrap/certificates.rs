//! The certificate authorities of an installation, and the certificates that they issue.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use serde_json::{Value, json};
use weft_model::secret::Secret;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

use crate::http::Error;

/// The keys of a Secret with a certificate.
pub(crate) const CERTIFICATE: &str = "tls.crt";
pub(crate) const PRIVATE_KEY: &str = "tls.key";

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const AUTHORITY_DAYS: u32 = 3650;
const LEAF_DAYS: u32 = 365;
const RENEWAL_DAYS: u32 = 120;

/// A certificate authority, in PEM.
pub(crate) struct Authority {
    pub(crate) certificate: String,
    pub(crate) key: Secret,
}

/// A new certificate and its private key, in PEM.
pub(crate) struct Issued {
    pub(crate) certificate: String,
    pub(crate) key: Secret,
}

impl Issued {
    fn new(certificate: &rcgen::Certificate, key: &KeyPair) -> Self {
        Self { certificate: certificate.pem(), key: key.serialize_pem().as_str().into() }
    }

    /// The `stringData` of a Secret with this certificate.
    pub(super) fn secret_data(&self) -> Value {
        json!({CERTIFICATE: self.certificate, PRIVATE_KEY: self.key.reveal()})
    }
}

impl Authority {
    /// Creates a new authority.
    pub(super) fn generate(common_name: &str) -> Result<Issued, Error> {
        let mut params = params(common_name, &[], AUTHORITY_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        Ok(Issued::new(&params.self_signed(&key).map_err(failed)?, &key))
    }

    /// Creates a new server certificate for these host names and addresses.
    pub(crate) fn issue(&self, names: &[String]) -> Result<Issued, Error> {
        let signer = KeyPair::from_pem(self.key.reveal()).map_err(failed)?;
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, signer).map_err(failed)?;
        let mut params = params(names.first().map_or("", String::as_str), names, LEAF_DAYS)?;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        Ok(Issued::new(&params.signed_by(&key, &issuer).map_err(failed)?, &key))
    }

    /// Whether a certificate expires soon or is not valid yet, has other names, or comes from another authority.
    pub(super) fn is_due(&self, certificate: &str, names: &[String]) -> bool {
        self.is_current(certificate, names) != Some(true)
    }

    /// Whether a certificate can stay in use. `None` if it cannot be read, or if this authority has not signed it.
    fn is_current(&self, certificate: &str, names: &[String]) -> Option<bool> {
        let (_, leaf_pem) = parse_x509_pem(certificate.as_bytes()).ok()?;
        let (_, root_pem) = parse_x509_pem(self.certificate.as_bytes()).ok()?;
        let leaf = leaf_pem.parse_x509().ok()?;
        let root = root_pem.parse_x509().ok()?;
        leaf.verify_signature(Some(root.public_key())).ok()?;

        let extension = leaf.subject_alternative_name().ok()??;
        let actual_names: BTreeSet<_> = extension.value.general_names.iter().filter_map(host_or_address).collect();
        let wanted_names: BTreeSet<_> = names.iter().map(String::as_str).map(canonical_name).collect();

        let now = Timestamp::now();
        let has_begun = leaf.validity().not_before.timestamp() <= now.as_second();
        let expires_soon = expiry(certificate)? <= now + DAY * RENEWAL_DAYS;
        Some(actual_names == wanted_names && has_begun && !expires_soon)
    }
}

/// Normalizes the spelling of an IP address, and leaves a host name as it is.
fn canonical_name(name: &str) -> String {
    match name.parse::<IpAddr>() {
        Ok(address) => address.to_string(),
        Err(_) => name.to_owned(),
    }
}

/// The text of a subject alternative name, if it is a host name or an IP address.
fn host_or_address(name: &GeneralName<'_>) -> Option<String> {
    if let GeneralName::DNSName(host) = name {
        return Some((*host).to_owned());
    }

    let GeneralName::IPAddress(bytes) = name else { return None };
    let address = match <[u8; 4]>::try_from(*bytes) {
        Ok(ipv4) => IpAddr::from(ipv4),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(*bytes).ok()?),
    };
    Some(address.to_string())
}

/// The end of the validity of a certificate in PEM.
pub(crate) fn expiry(certificate: &str) -> Option<Timestamp> {
    let (_, pem) = parse_x509_pem(certificate.as_bytes()).ok()?;
    Timestamp::from_second(pem.parse_x509().ok()?.validity().not_after.timestamp()).ok()
}

fn params(common_name: &str, names: &[String], days: u32) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(names).map_err(failed)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(Timestamp::now().as_second().unsigned_abs());
    // The clocks of other machines may be behind.
    params.not_before = now - DAY;
    params.not_after = now + DAY * days;
    Ok(params)
}

#[allow(clippy::needless_pass_by_value)]
fn failed(error: rcgen::Error) -> Error {
    Error::Invalid(format!("cannot issue a certificate: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authority() -> Authority {
        let Issued { certificate, key } = Authority::generate("test").unwrap();
        Authority { certificate, key }
    }

    #[test]
    fn a_certificate_is_renewed_for_other_names_another_authority_or_its_age() {
        let own = authority();
        let names = ["server.dc1.consul".to_owned(), "0:0::1".to_owned(), "10.0.0.1".to_owned()];
        let issued = own.issue(&names).unwrap();
        let certificate = &issued.certificate;
        assert!(!own.is_due(certificate, &names));
        assert!(own.is_due(certificate, &names[..2]));
        assert!(authority().is_due(certificate, &names));
        assert!(own.is_due("no certificate", &names));
        let issuer = Issuer::from_ca_cert_pem(&own.certificate, KeyPair::from_pem(own.key.reveal()).unwrap()).unwrap();
        let old = params("old", &names, RENEWAL_DAYS - 1)
            .unwrap()
            .signed_by(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), &issuer);
        assert!(own.is_due(&old.unwrap().pem(), &names));
    }
}
