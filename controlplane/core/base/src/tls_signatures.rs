//! The check that the peer of a TLS handshake has the private key of its certificate. weft's certificate verifiers
//! differ in the certificates that they accept, but not in this check.

use std::sync::LazyLock;

use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs};

/// The signature algorithms that a peer may use.
pub static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| aws_lc_rs::default_provider().signature_verification_algorithms);

/// Writes the three signature methods of rustls's `ServerCertVerifier` or `ClientCertVerifier`. With `tls12: false`,
/// the verifier refuses TLS 1.2.
#[macro_export]
macro_rules! signature_methods {
    (tls12: $allows_tls12:literal) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            if !$allows_tls12 {
                return Err(rustls::PeerIncompatible::Tls13RequiredForQuic.into());
            }
            rustls::crypto::verify_tls12_signature(message, certificate, signature, &$crate::tls_signatures::ALGORITHMS)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            rustls::crypto::verify_tls13_signature(message, certificate, signature, &$crate::tls_signatures::ALGORITHMS)
        }

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            $crate::tls_signatures::ALGORITHMS.supported_schemes()
        }
    };
}
