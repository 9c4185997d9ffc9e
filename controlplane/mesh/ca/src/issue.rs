//! Builds and signs certificates. Every signature of the CA is made here.
//!
//! rcgen writes a draft with its own encoding of the names; the original bytes are put in
//! afterwards. Verifiers compare names as bytes, and no library is sure to encode the name of an
//! operator's root the same way again.

use std::net::IpAddr;
use std::time::Duration;

use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PublicKeyData, SanType, SignatureAlgorithm, SigningKey, SubjectPublicKeyInfo, date_time_ymd,
};
use weft_model::Timestamp;

use crate::der::{self, BIT_STRING, OID, SEQUENCE, SET, SignedObject, UTF8_STRING};
use crate::error::CaError;
use crate::key::CaKey;

/// How far the `notBefore` of a new certificate lies in the past, for verifiers whose clocks are behind.
pub(crate) const BACK_DATE: Duration = Duration::from_secs(60);

/// The purpose of a certificate.
pub(crate) enum Usage {
    /// A CA certificate, whose key signs certificates and revocation lists.
    Authority { path_len: Option<u8> },
    /// A leaf certificate for TLS client and server authentication.
    Leaf,
}

/// The contents of a certificate, except its issuer.
pub(crate) struct Template<'a> {
    pub(crate) serial_number: u64,
    /// The subject's distinguished name in DER.
    pub(crate) subject: Vec<u8>,
    pub(crate) not_before: Timestamp,
    pub(crate) not_after: Timestamp,
    pub(crate) usage: Usage,
    pub(crate) uri: String,
    pub(crate) dns_names: &'a [String],
    pub(crate) ip_addresses: &'a [IpAddr],
    /// SubjectPublicKeyInfo in DER.
    pub(crate) public_key: Vec<u8>,
    pub(crate) key_id: Vec<u8>,
}

/// The issuer of a certificate.
pub(crate) struct Authority<'a> {
    /// The issuer's distinguished name in DER.
    pub(crate) name: Vec<u8>,
    pub(crate) key_id: Vec<u8>,
    pub(crate) key: &'a CaKey,
}

/// A distinguished name that holds only a common name.
pub(crate) fn common_name(text: &str) -> Vec<u8> {
    subject(text, None)
}

/// The same after an organizational unit.
pub(crate) fn subject(common_name: &str, unit: Option<&str>) -> Vec<u8> {
    const COMMON_NAME: [u8; 3] = [0x55, 0x04, 0x03];
    const UNIT: [u8; 3] = [0x55, 0x04, 0x0b];
    let attribute = |kind: &[u8], text: &str| {
        der::element(SET, &der::sequence(&[&der::element(OID, kind), &der::element(UTF8_STRING, text.as_bytes())]))
    };
    der::sequence(&[
        &unit.map(|text| attribute(&UNIT, text)).unwrap_or_default(),
        &attribute(&COMMON_NAME, common_name),
    ])
}

/// Signs the certificate that `template` describes. Returns DER.
pub(crate) fn issue(template: &Template<'_>, authority: &Authority<'_>) -> Result<Vec<u8>, CaError> {
    let public_key = SubjectPublicKeyInfo::from_der(&template.public_key)?;
    let mut issuer_params = CertificateParams::default();
    issuer_params.key_identifier_method = KeyIdMethod::PreSpecified(authority.key_id.clone());
    let issuer = Issuer::from_params(&issuer_params, EmptySigner(authority.key.pair()));
    let draft = params(template)?.signed_by(&public_key, &issuer)?;
    set_names_and_sign(draft.der(), &authority.name, &template.subject, authority.key.pair())
}

fn params(template: &Template<'_>) -> Result<CertificateParams, CaError> {
    // Certificates store times in whole seconds.
    let date = |time: Timestamp| date_time_ymd(1970, 1, 1) + Duration::from_secs(time.seconds().max(0).unsigned_abs());
    let mut params = CertificateParams::default();
    params.serial_number = Some(template.serial_number.into());
    params.not_before = date(template.not_before);
    params.not_after = date(template.not_after);
    params.subject_alt_names = names(template)?;
    params.use_authority_key_identifier_extension = true;
    params.key_identifier_method = KeyIdMethod::PreSpecified(template.key_id.clone());
    match template.usage {
        Usage::Authority { path_len } => {
            params.is_ca = IsCa::Ca(path_len.map_or(BasicConstraints::Unconstrained, BasicConstraints::Constrained));
            params.key_usages =
                vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        }
        Usage::Leaf => {
            params.is_ca = IsCa::ExplicitNoCa;
            params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
            // RFC 8813 forbids the encipherment usages for elliptic curve keys.
            if is_rsa(&template.public_key) {
                params.key_usages.extend([KeyUsagePurpose::KeyEncipherment, KeyUsagePurpose::DataEncipherment]);
            }
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        }
    }
    Ok(params)
}

/// Whether a SubjectPublicKeyInfo holds an RSA key.
fn is_rsa(public_key: &[u8]) -> bool {
    const RSA_ENCRYPTION: [u8; 9] = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];
    let algorithm = der::read_public_key(public_key).and_then(|(algorithm, _)| der::read(algorithm));
    algorithm.is_some_and(|(oid, _)| oid.tag == OID && oid.content == RSA_ENCRYPTION)
}

/// The subject alternative names of the certificate that `template` describes.
fn names(template: &Template<'_>) -> Result<Vec<SanType>, CaError> {
    let mut names = vec![SanType::URI(ia5(&template.uri)?)];
    for name in template.dns_names {
        names.push(SanType::DnsName(ia5(name)?));
    }
    names.extend(template.ip_addresses.iter().copied().map(SanType::IpAddress));
    Ok(names)
}

pub(crate) fn ia5(text: &str) -> Result<Ia5String, CaError> {
    Ia5String::try_from(text).map_err(CaError::from)
}

/// Replaces the issuer (the fourth field) and the subject (the sixth) in rcgen's draft of a certificate, and signs the
/// result.
fn set_names_and_sign(draft: &[u8], issuer: &[u8], subject: &[u8], key: &KeyPair) -> Result<Vec<u8>, CaError> {
    let malformed = || CaError::internal("rcgen wrote a malformed certificate");
    let object = SignedObject::read(draft).ok_or_else(malformed)?;
    let fields = der::read_all(object.body.content).ok_or_else(malformed)?;
    let parts: Vec<&[u8]> = fields
        .iter()
        .enumerate()
        .map(|(position, field)| match position {
            3 => issuer,
            5 => subject,
            _ => field.raw,
        })
        .collect();
    let body = der::element(SEQUENCE, &parts.concat());
    let signature = [vec![0], key.sign(&body)?].concat();
    Ok(der::sequence(&[&body, object.algorithm.raw, &der::element(BIT_STRING, &signature)]))
}

/// Gives rcgen's drafts of certificates an empty signature, because `set_names_and_sign` changes the names and signs
/// again.
struct EmptySigner<'a>(&'a KeyPair);

impl PublicKeyData for EmptySigner<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0.der_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.0.algorithm()
    }
}

impl SigningKey for EmptySigner<'_> {
    fn sign(&self, _message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        Ok(Vec::new())
    }
}
