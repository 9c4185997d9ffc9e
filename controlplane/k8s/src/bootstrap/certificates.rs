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
        let key = KeyPair::generate().map_err(failed)?;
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
        let key = KeyPair::generate().map_err(failed)?;
        Ok(Issued::new(&params.signed_by(&key, &issuer).map_err(failed)?, &key))
    }

    /// Whether a certificate expires soon or is not valid yet, has other names, or comes from another authority.
    pub(super) fn is_due(&self, certificate: &str, names: &[String]) -> bool {
        let is_current = || {
            let [leaf, root] = [certificate, &self.certificate].map(|pem| Some(parse_x509_pem(pem.as_bytes()).ok()?.1));
            let leaf = leaf?;
            let root = root?;
            let leaf = leaf.parse_x509().ok()?;
            let root = root.parse_x509().ok()?;
            leaf.verify_signature(Some(root.public_key())).ok()?;
            let found: BTreeSet<_> =
                leaf.subject_alternative_name().ok()??.value.general_names.iter().filter_map(name).collect();
            let wanted =
                names.iter().map(|name| name.parse::<IpAddr>().map_or_else(|_| name.clone(), |ip| ip.to_string()));
            let has_begun = leaf.validity().not_before.timestamp() <= Timestamp::now().as_second();
            Some(found == wanted.collect() && has_begun && expiry(certificate)? > Timestamp::now() + DAY * RENEWAL_DAYS)
        };
        is_current() != Some(true)
    }
}

fn name(name: &GeneralName<'_>) -> Option<String> {
    if let GeneralName::IPAddress(bytes) = name {
        let ip =
            <[u8; 4]>::try_from(*bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
        return ip.ok().map(|ip| ip.to_string());
    }
    if let GeneralName::DNSName(host) = name { Some((*host).to_owned()) } else { None }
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
        let old = params("old", &names, RENEWAL_DAYS - 1).unwrap().signed_by(&KeyPair::generate().unwrap(), &issuer);
        assert!(own.is_due(&old.unwrap().pem(), &names));
    }
}
