//! The invariants of the X.509 path validator, and the certificate chains from which fuzzing starts.
//!
//! An input is a series of certificates in DER, from the one that the trusted root has issued down to the leaf. Each one
//! is signed again before it is validated, because otherwise nearly every mutation would end at the signature check. The
//! certificate at position `n` is signed with key `n`, and key 0 is the root's. The keys are fixed and Ed25519 is
//! deterministic, so an input behaves the same in every run.

#![allow(clippy::unwrap_used, reason = "only tests and the fuzzer run this code")]

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use aws_lc_rs::signature::Ed25519KeyPair;
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, CustomExtension, DnType, ExtendedKeyUsagePurpose, GeneralSubtree,
    IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints, PublicKeyData as _, SigningKey as _, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{ASN1Time, FromDer as _, GeneralName, X509Certificate};

use super::path::{Authorities, Role};
use crate::tls::{Roots, der, pem};

/// The most certificates that are taken from an input.
const CHAIN_MAX: usize = 4;
/// The time of the validation: 2030-01-01.
const NOW: u32 = 1_893_456_000;

static KEYS: LazyLock<Vec<KeyPair>> = LazyLock::new(|| (0..).take(CHAIN_MAX + 1).map(key).collect());
static TRUSTED: LazyLock<Authorities> = LazyLock::new(|| trusting(&KEYS[0]));
/// A root with the name of the trusted one, and a key that signs no input.
static NAMESAKE: LazyLock<Authorities> = LazyLock::new(|| trusting(&key(u8::MAX)));

/// Validates the input as the chain of a server, and returns whether it is accepted.
///
/// # Panics
/// The validator accepts a chain that it must refuse.
pub(crate) fn is_accepted(input: &[u8]) -> bool {
    let chain = signed_chain(input);
    let Some((leaf, issuers)) = chain.split_last() else { return false };
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW.into()));
    if TRUSTED.verify(leaf, issuers, Role::Server, now).is_err() {
        return false;
    }

    let (_, parsed) = X509Certificate::from_der(leaf).unwrap();
    let usage = parsed.extended_key_usage().unwrap();
    assert!(usage.is_none_or(|usage| usage.value.server_auth), "the leaf is not for servers");
    assert!(is_current(&parsed), "the leaf is outside its validity period");
    assert!(may_sign_for(&parsed, issuers.len(), issuers, CHAIN_MAX), "no path of valid CAs leads to the root");

    assert!(NAMESAKE.verify(leaf, issuers, Role::Server, now).is_err(), "a root with another key is accepted");
    let mut forged = leaf.to_vec();
    *forged.last_mut().unwrap() ^= 1;
    assert!(TRUSTED.verify(&forged.into(), issuers, Role::Server, now).is_err(), "a wrong signature is accepted");
    true
}

/// Splits an input into certificates, and replaces the signature at the end of each one.
fn signed_chain(mut input: &[u8]) -> Vec<CertificateDer<'static>> {
    let mut chain = Vec::new();
    while chain.len() < CHAIN_MAX
        && let Some((encoded, rest)) = der::split(input)
    {
        let mut certificate = encoded.to_vec();
        if let Some(parts) = der::children(encoded)
            && let Some(body) = parts.first()
            && let Some(signature) = certificate.last_chunk_mut::<64>()
        {
            signature.copy_from_slice(&KEYS[chain.len()].sign(body).unwrap());
        }
        chain.push(certificate.into());
        input = rest;
    }
    chain
}

/// A weaker model of the validator that shares no code with it: whether the key with this number is the root's, or
/// belongs to a current CA that permits the leaf's names and whose own signer passes the same test.
fn may_sign_for(leaf: &X509Certificate<'_>, key: usize, issuers: &[CertificateDer<'_>], depth_max: usize) -> bool {
    if key == 0 {
        return true;
    }
    if depth_max == 0 {
        return false;
    }

    issuers.iter().enumerate().any(|(signer, encoded)| {
        let Ok((_, ca)) = X509Certificate::from_der(encoded) else { return false };
        ca.public_key().raw.ends_with(KEYS[key].der_bytes())
            && ca.is_ca()
            && is_current(&ca)
            && ca.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
            && permits_host_names(&ca, leaf)
            && may_sign_for(leaf, signer, issuers, depth_max - 1)
    })
}

fn is_current(certificate: &X509Certificate<'_>) -> bool {
    certificate.validity().is_valid_at(ASN1Time::from_timestamp(NOW.into()).unwrap())
}

/// Whether each host name of the leaf ends with one of the domains to which a CA is limited, if there are any.
fn permits_host_names(ca: &X509Certificate<'_>, leaf: &X509Certificate<'_>) -> bool {
    let Ok(Some(constraints)) = ca.name_constraints() else { return true };
    let Ok(Some(names)) = leaf.subject_alternative_name() else { return true };

    let permitted = constraints.value.permitted_subtrees.iter().flatten();
    let domains: Vec<_> = permitted.filter_map(|subtree| host_name(&subtree.base)).collect();
    let mut hosts = names.value.general_names.iter().filter_map(host_name);
    domains.is_empty() || hosts.all(|host| domains.iter().any(|domain| host.ends_with(domain)))
}

fn host_name(name: &GeneralName<'_>) -> Option<String> {
    let GeneralName::DNSName(name) = name else { return None };
    Some(name.trim_end_matches('.').to_ascii_lowercase())
}

/// Inputs that the validator accepts.
pub(crate) fn valid_chains() -> Vec<Vec<u8>> {
    vec![
        chain(&[leaf()]),
        chain(&[ca("a"), ca("b"), leaf()]),
        chain(&[constrained_ca("shop.test"), leaf()]),
        chain(&[policy_ca(), changed(leaf(), |leaf| leaf.custom_extensions.push(policy()))]),
        chain(&[ca("a"), changed(leaf(), |leaf| leaf.is_ca = IsCa::Ca(BasicConstraints::Unconstrained))]),
    ]
}

/// Inputs with one defect each.
pub(crate) fn invalid_chains() -> Vec<Vec<u8>> {
    let expire = |params: &mut CertificateParams| params.not_after = date_time_ymd(2029, 1, 1);
    vec![
        chain(&[changed(leaf(), expire)]),
        chain(&[changed(leaf(), |leaf| leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth])]),
        chain(&[changed(ca("a"), expire), leaf()]),
        chain(&[changed(ca("a"), |ca| ca.is_ca = IsCa::ExplicitNoCa), leaf()]),
        chain(&[changed(ca("a"), |ca| ca.key_usages = vec![KeyUsagePurpose::CrlSign]), leaf()]),
        chain(&[changed(ca("a"), |ca| ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0))), ca("b"), leaf()]),
        chain(&[constrained_ca("other.test"), leaf()]),
        chain(&[policy_ca(), leaf()]),
    ]
}

/// Encodes an input in which each certificate is issued by the one before it, and the first one by the root.
fn chain(certificates: &[CertificateParams]) -> Vec<u8> {
    let root = ca("root");
    let mut parent = &root;
    let mut input = Vec::new();
    for (position, params) in certificates.iter().enumerate() {
        let issuer = Issuer::from_params(parent, &KEYS[position]);
        input.extend_from_slice(params.signed_by(&KEYS[position + 1], &issuer).unwrap().der());
        parent = params;
    }
    input
}

fn changed(mut params: CertificateParams, change: impl FnOnce(&mut CertificateParams)) -> CertificateParams {
    change(&mut params);
    params
}

fn leaf() -> CertificateParams {
    let mut params = CertificateParams::new(["www.shop.test".to_owned(), "192.0.2.1".to_owned()]).unwrap();
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    params
}

fn ca(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

fn constrained_ca(domain: &str) -> CertificateParams {
    let network = CidrSubnet::from_v4_prefix([192, 0, 2, 0], 24);
    let mut params = ca("constrained");
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName(domain.to_owned()), GeneralSubtree::IpAddress(network)],
        excluded_subtrees: vec![GeneralSubtree::DnsName(format!("admin.{domain}"))],
    });
    params
}

/// A CA that requires its [`policy`] in all certificates below it.
fn policy_ca() -> CertificateParams {
    let require_explicit_policy = CustomExtension::from_oid_content(&[2, 5, 29, 36], vec![0x30, 3, 0x80, 1, 0]);
    changed(ca("policy"), |ca| ca.custom_extensions = vec![policy(), require_explicit_policy])
}

/// The extension `certificatePolicies` with the policy 1.2.3.
fn policy() -> CustomExtension {
    CustomExtension::from_oid_content(&[2, 5, 29, 32], vec![0x30, 6, 0x30, 4, 6, 2, 42, 3])
}

fn key(number: u8) -> KeyPair {
    let pkcs8 = Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap().to_pkcs8v1().unwrap();
    KeyPair::try_from(pkcs8.as_ref()).unwrap()
}

fn trusting(key: &KeyPair) -> Authorities {
    let root = pem::encode("CERTIFICATE", ca("root").self_signed(key).unwrap().der());
    Authorities::new(Arc::new(Roots::from_pem(root.as_bytes()).unwrap()))
}
