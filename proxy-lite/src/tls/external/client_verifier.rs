//! Verifies the certificates of clients outside the mesh. Besides what rustls accepts, Envoy accepts two forms that the
//! usual commands of OpenSSL make: a certificate that is trusted itself, and one of X.509 version 1.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use weft_tls_signatures::ALGORITHMS;
use x509_parser::prelude::{FromDer as _, X509Certificate, X509Version};

use crate::tls::Roots;

#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) strict: Arc<dyn ClientCertVerifier>,
    pub(super) roots: Arc<Roots>,
}

impl ClientVerifier {
    fn is_other_form(&self, encoded: &CertificateDer<'_>) -> bool {
        let Some(own) = parse(encoded).filter(|own| own.validity().is_valid()) else { return false };
        let has_issued = |root: X509Certificate<'_>| {
            root.subject().as_raw() == own.issuer().as_raw()
                && root.is_ca()
                && matches!(root.name_constraints(), Ok(None))
                && has_signed(&root, ALGORITHMS.all, own.tbs_certificate.as_ref(), &own.signature_value.data)
        };
        let roots = &self.roots.certificates;
        roots.iter().any(|root| root == encoded)
            || (own.version() == X509Version::V1 && roots.iter().filter_map(parse).any(has_issued))
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.strict.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let strict = self.strict.verify_client_cert(leaf, above, now);
        strict.or_else(|error| self.is_other_form(leaf).then(ClientCertVerified::assertion).ok_or(error))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(own) = of_version_1(leaf) else { return self.strict.verify_tls12_signature(message, leaf, signed) };
        let mut of_scheme = ALGORITHMS.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let is_valid = of_scheme.any(|(_, algorithms)| has_signed(&own, algorithms, message, signed.signature()));
        is_valid.then(HandshakeSignatureValid::assertion).ok_or_else(|| CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(own) = of_version_1(leaf) else { return self.strict.verify_tls13_signature(message, leaf, signed) };
        rustls::crypto::verify_tls13_signature_with_raw_key(message, &own.public_key().raw.into(), signed, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.strict.supported_verify_schemes()
    }
}

fn parse<'a>(encoded: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(encoded).ok().filter(|(rest, _)| rest.is_empty()).map(|(_, parsed)| parsed)
}

fn of_version_1<'a>(encoded: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    parse(encoded).filter(|parsed| parsed.version() == X509Version::V1)
}

/// Whether the key of a certificate has signed a message with one of these algorithms.
fn has_signed(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let (encoded, key) = (signer.public_key().raw, &signer.public_key().subject_public_key.data);
    let before_key = &encoded[..encoded.len().saturating_sub(key.len())];
    let mut for_key =
        algorithms.iter().filter(|it| memchr::memmem::find(before_key, &it.public_key_alg_id()).is_some());
    for_key.any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
}
