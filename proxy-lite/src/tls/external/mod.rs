//! TLS between a gateway and programs outside the mesh, whose certificates have host names instead of SPIFFE ids.

mod client;
mod client_certificate;
mod client_verifier;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) mod fuzz;
mod path;
mod server;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, CipherSuite, DigitallySignedStruct, Error};
use weft_base::tls_signatures::ALGORITHMS;
use weft_proto::Message as _;
use weft_proto::envoy::core::config_source::ConfigSourceSpecifier;
use weft_proto::envoy::extension::tls::certificate_validation_context::TrustChainVerification;
use weft_proto::envoy::extension::tls::common_tls_context::ValidationContextType;
use weft_proto::envoy::extension::tls::subject_alt_name_matcher::SanType;
use weft_proto::envoy::extension::tls::{CommonTlsContext, SdsSecretConfig, SubjectAltNameMatcher};
use weft_proto::envoy::matcher::string_matcher::MatchPattern;
use x509_parser::prelude::{FromDer as _, X509Certificate};

pub(crate) use client::ExternalClient;
pub(crate) use client_certificate::ClientCertificate;
pub(crate) use server::ExternalServer;

use super::transport::suites;
use super::{Leaf, Roots, der};
use crate::decode::Fault;
use crate::decode::refuse::only;

/// The settings of a listener or cluster.
#[derive(Debug)]
pub(crate) struct ExternalTls {
    encoded: Vec<u8>,
    /// The names of the secrets with the gateway's certificates.
    pub(crate) certificates: Vec<String>,
    pub(crate) trust: Trust,
    /// The peer's certificate needs one of these names, if there are any.
    names: Vec<SubjectName>,
    /// The most CA certificates above that of the peer.
    depth_max: Option<u32>,
    alpn: Vec<Vec<u8>>,
    /// The server name that a cluster asks for; `None`: the host name of the endpoint.
    server_name: Option<String>,
    pub(crate) suites: Vec<CipherSuite>,
}

/// The CAs that verify the peer.
#[derive(Debug)]
pub(crate) enum Trust {
    /// The clients of a listener need no certificate, and the server of a cluster may have any.
    Anybody,
    Inline(Arc<Roots>),
    /// The name of a secret.
    Secret(String),
}

#[derive(Debug)]
enum SubjectName {
    Dns(String),
    Ip(IpAddr),
    Uri(String),
}

/// The settings with those of their secrets that can be used.
#[derive(Debug)]
pub(crate) struct TlsInputs {
    pub(crate) settings: Arc<ExternalTls>,
    pub(crate) leaves: Vec<Arc<Leaf>>,
    pub(crate) roots: Option<Arc<Roots>>,
}

impl PartialEq for TlsInputs {
    fn eq(&self, other: &Self) -> bool {
        self.settings.encoded == other.settings.encoded
            && self.settings.server_name == other.settings.server_name
            && self.leaves.iter().map(Arc::as_ptr).eq(other.leaves.iter().map(Arc::as_ptr))
            && self.roots.as_ref().map(|roots| &roots.bundle) == other.roots.as_ref().map(|roots| &roots.bundle)
    }
}

impl ExternalTls {
    /// Reads the settings of a listener, which `verifies` the certificates of its clients or asks for none.
    pub(super) fn of_listener(common: CommonTlsContext, verifies: bool) -> Result<Self, Fault> {
        let read = Self::read(common, None)?;
        if verifies == matches!(read.trust, Trust::Anybody) || !read.names.is_empty() {
            return Err("clients need either no certificate, or any certificate of trusted_ca".to_owned());
        }
        Ok(read)
    }

    pub(super) fn of_cluster(common: CommonTlsContext, server_name: Option<String>) -> Result<Self, Fault> {
        if common.validation_context_type.is_none() {
            return Err("the TLS context needs a validation_context".to_owned());
        }
        Self::read(common, server_name)
    }

    /// Reads the TLS settings for peers outside the mesh. Without a validation context, any peer is trusted.
    fn read(common: CommonTlsContext, server_name: Option<String>) -> Result<Self, Fault> {
        only!(common, reads [tls_params, tls_certificate_sds_secret_configs, validation_context_type, alpn_protocols]);
        let encoded = common.encode_to_vec();

        let mut depth_max = None;
        let (trust, names) = match common.validation_context_type {
            None => (Trust::Anybody, Vec::new()),
            Some(ValidationContextType::ValidationContext(context))
                if context.trust_chain_verification() == TrustChainVerification::AcceptUntrusted =>
            {
                only!(context, reads[trust_chain_verification]);
                (Trust::Anybody, Vec::new())
            }
            Some(ValidationContextType::ValidationContext(mut context)) => {
                only!(context, reads [trusted_ca, match_typed_subject_alt_names, max_verify_depth]);
                depth_max = context.max_verify_depth.take().map(|depth| depth.value);
                let names = std::mem::take(&mut context.match_typed_subject_alt_names);
                (Trust::Inline(Roots::read(&context)?.into()), names)
            }
            Some(ValidationContextType::CombinedValidationContext(both)) => {
                only!(both, reads [default_validation_context, validation_context_sds_secret_config]);
                let context = both.default_validation_context.unwrap_or_default();
                only!(context, reads[match_typed_subject_alt_names]);
                let roots = secret(&both.validation_context_sds_secret_config.unwrap_or_default())?;
                (Trust::Secret(roots), context.match_typed_subject_alt_names)
            }
            Some(_) => return Err("this type of validation context is not supported".to_owned()),
        };

        Ok(Self {
            encoded,
            certificates: common.tls_certificate_sds_secret_configs.iter().map(secret).collect::<Result<_, _>>()?,
            trust,
            names: names.into_iter().map(SubjectName::read).collect::<Result<_, _>>()?,
            depth_max,
            alpn: common.alpn_protocols.into_iter().map(String::into_bytes).collect(),
            server_name,
            suites: suites(&common.tls_params.unwrap_or_default())?,
        })
    }

    /// The names of all secrets that the settings refer to.
    pub(crate) fn secrets(&self) -> impl Iterator<Item = &String> {
        self.certificates.iter().chain(if let Trust::Secret(name) = &self.trust { Some(name) } else { None })
    }
}

fn secret(wire: &SdsSecretConfig) -> Result<String, Fault> {
    match wire.sds_config.as_ref().and_then(|source| source.config_source_specifier.as_ref()) {
        Some(ConfigSourceSpecifier::Ads(_)) => Ok(wire.name.clone()),
        _ => Err(format!("the secret {} comes from an SDS server, which only Envoy can ask", wire.name)),
    }
}

impl SubjectName {
    fn read(wire: SubjectAltNameMatcher) -> Result<Self, Fault> {
        let name = match (wire.san_type(), wire.matcher.and_then(|matcher| matcher.match_pattern)) {
            (SanType::Dns, Some(MatchPattern::Exact(name))) => Some(Self::Dns(name)),
            (SanType::Uri, Some(MatchPattern::Exact(uri))) => Some(Self::Uri(uri)),
            (SanType::IpAddress, Some(MatchPattern::Exact(ip))) => ip.parse().ok().map(Self::Ip),
            _ => None,
        };
        name.ok_or_else(|| "a subject name has to be an exact host name, IP address or URI".to_owned())
    }
}

/// The `SubjectPublicKeyInfo` of a certificate. rustls would refuse to read some of those that `path` accepts.
fn public_key(certificate: &CertificateDer<'_>) -> Result<Vec<u8>, Error> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed.public_key().raw.to_vec())
}

fn verify_tls12_signature(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let is_valid = der::has_signed_with(&public_key(leaf)?, signed.scheme, message, signed.signature());
    if !is_valid {
        return Err(CertificateError::BadSignature.into());
    }
    Ok(HandshakeSignatureValid::assertion())
}

fn verify_tls13_signature(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    rustls::crypto::verify_tls13_signature_with_raw_key(message, &public_key(leaf)?.into(), signed, &ALGORITHMS)
}

/// The name with a wildcard that covers a host in a certificate.
fn wildcard(host: &str) -> Option<String> {
    host.split_once('.').map(|(_, domain)| format!("*.{domain}"))
}
