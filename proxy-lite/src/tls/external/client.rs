//! Connects over TLS to a server outside the mesh, and verifies the CA and the name of its certificate.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context as _;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio::net::TcpStream;
use weft_base::tls_signatures::ALGORITHMS;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

use super::path::{Authorities, Role};
use super::{ExternalTls, SubjectName, TlsInputs, Trust, verify_tls12_signature, verify_tls13_signature, wildcard};
use crate::tls::{HandshakeError, TlsStream, handshake, provider};

pub(crate) struct ExternalClient {
    pub(crate) inputs: TlsInputs,
    /// Tells the connections with these settings from those with former ones.
    pub(crate) generation: u64,
    /// The error is that of each connection, so that it holds up no other change of the cluster's listener.
    config: Result<Arc<ClientConfig>, String>,
}

#[derive(Debug)]
struct Verifier {
    settings: Arc<ExternalTls>,
    /// `None`: any certificate is accepted.
    authorities: Option<Authorities>,
}

impl ExternalClient {
    pub(crate) fn new(inputs: TlsInputs) -> Self {
        static GENERATIONS: AtomicU64 = AtomicU64::new(0);
        let config = config(&inputs).map(Arc::new).map_err(|error| error.to_string());
        Self { inputs, generation: GENERATIONS.fetch_add(1, Ordering::Relaxed), config }
    }

    /// `host` is the host name of the endpoint.
    pub(crate) async fn connect(&self, stream: TcpStream, host: Option<&str>) -> Result<TlsStream, HandshakeError> {
        let config = self.config.clone().map_err(HandshakeError::Other)?;
        let settings = &self.inputs.settings;
        let name = settings.server_name.as_deref().or(host).unwrap_or_default();
        // rustls sends no server name for an IP address.
        let name = ServerName::try_from(name.to_owned()).unwrap_or_else(|_| Ipv4Addr::UNSPECIFIED.into());
        Ok(handshake::connect(stream, config, name, settings.alpn.clone()).await?.0.of_external_peer())
    }
}

fn config(TlsInputs { settings, leaves, roots }: &TlsInputs) -> anyhow::Result<ClientConfig> {
    let authorities = match settings.trust {
        Trust::Anybody => None,
        Trust::Inline(_) | Trust::Secret(_) => {
            Some(Authorities::new(roots.clone().context("the CA certificates cannot be read")?))
        }
    };
    anyhow::ensure!(leaves.len() == settings.certificates.len(), "the client certificate cannot be read");

    let provider = Arc::new(provider(&settings.suites));
    let versions: Vec<_> = provider.cipher_suites.iter().map(|suite| suite.version()).collect();
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { settings: Arc::clone(settings), authorities }));

    let mut config = match leaves.first() {
        Some(leaf) => {
            let certified = leaf.certified().map_err(anyhow::Error::msg)?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
        }
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    config.enable_secret_extraction = true;
    Ok(config)
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(authorities) = &self.authorities else { return Ok(ServerCertVerified::assertion()) };

        let (_, parsed) = X509Certificate::from_der(end_entity).map_err(|_| CertificateError::BadEncoding)?;
        authorities.verify(end_entity, intermediates, Role::Server, now)?;
        let wanted = &self.settings.names;
        let presented = parsed.subject_alternative_name().ok().flatten();
        let mut presented = presented.iter().flat_map(|names| &names.value.general_names);
        if wanted.is_empty() || presented.any(|presented| wanted.iter().any(|name| name.is(presented))) {
            return Ok(ServerCertVerified::assertion());
        }
        Err(CertificateError::NotValidForName.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

impl SubjectName {
    fn is(&self, found: &GeneralName<'_>) -> bool {
        match self {
            Self::Dns(host) => matches!(found, GeneralName::DNSName(name)
                if wildcard(host).iter().chain([host]).any(|wanted| wanted.eq_ignore_ascii_case(name))),
            Self::Ip(IpAddr::V4(ip)) => *found == GeneralName::IPAddress(&ip.octets()),
            Self::Ip(IpAddr::V6(ip)) => *found == GeneralName::IPAddress(&ip.octets()),
            Self::Uri(uri) => *found == GeneralName::URI(uri),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_covers_one_label_and_names_of_other_types_do_not_count() {
        let is = |name| SubjectName::Dns("a.b.test".to_owned()).is(&GeneralName::DNSName(name));
        assert_eq!(["A.b.test", "*.b.test"].map(is), [true; 2]);
        assert_eq!(["*.test", "*.a.b.test", "b.test", "*"].map(is), [false; 4]);
        assert!(!SubjectName::Uri("a.test".to_owned()).is(&GeneralName::DNSName("a.test")));
        assert!(!SubjectName::Ip([10, 0, 0, 1].into()).is(&GeneralName::DNSName("10.0.0.1")));
    }
}
