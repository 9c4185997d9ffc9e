//! This agent's certificate and trusted CAs for TLS connections to other agents, as a client and as a server. Replaced
//! as a whole.

use std::error::Error;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, WebPkiServerVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, DistinguishedName, OtherError, RootCertStore, SignatureScheme};
use weft_base::signature_methods;

use super::role::{Domain, Role};

/// This agent's certificate with its key, and the verifiers for the certificates of other agents.
#[derive(Debug)]
pub(super) struct Credentials {
    leaf: Arc<CertifiedKey>,
    pub(super) roots: Arc<RootCertStore>,
    pub(super) servers: Arc<WebPkiServerVerifier>,
    clients: Arc<dyn ClientCertVerifier>,
    /// Client agents may have certificates of another CA than servers.
    agents: Arc<dyn ClientCertVerifier>,
}

impl Credentials {
    pub(super) fn new(leaf: Arc<CertifiedKey>, roots: RootCertStore) -> anyhow::Result<Self> {
        let roots = Arc::new(roots);
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let servers = WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider)).build()?;
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider).build()?;
        Ok(Self { leaf, roots, servers, agents: clients.clone(), clients })
    }

    /// Accepts client agents with certificates of any of these CAs.
    pub(super) fn with_agents(self, roots: RootCertStore) -> anyhow::Result<Self> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let agents = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build()?;
        Ok(Self { agents, ..self })
    }

    #[cfg(test)]
    pub(super) fn leaf(&self) -> &CertificateDer<'static> {
        &self.leaf.cert[0]
    }

    /// Checks that servers with the same CAs would accept this certificate for `role`.
    pub(super) fn check(&self, role: &Role) -> Result<(), String> {
        let (leaf, above) = self.leaf.cert.split_first().ok_or("the file contains no certificate")?;
        role.check(leaf)?;

        let now = UnixTime::now();
        if !role.is_client() {
            let name = ServerName::try_from(role.name()).map_err(|error| error.to_string())?;
            let name = role.domain.name_to_verify(&name, leaf);
            self.servers.verify_server_cert(leaf, above, &name, &[], now).map_err(|error| error.to_string())?;
        }

        // Servers connect to each other, so every role needs a valid client certificate.
        self.clients.verify_client_cert(leaf, above, now).map_err(|error| error.to_string())?;
        Ok(())
    }
}

#[derive(Debug)]
pub(super) struct CredentialStore {
    current: RwLock<Arc<Credentials>>,
    role: Role,
}

impl CredentialStore {
    pub(super) fn new(credentials: Credentials, role: Role) -> Self {
        Self { current: RwLock::new(Arc::new(credentials)), role }
    }

    pub(super) fn domain(&self) -> &Domain {
        &self.role.domain
    }

    /// The domain in which a certificate may claim any datacenter. A domain that is only used for DNS does not count, because
    /// a company's CA may issue `server.NAME` there for other purposes.
    pub(super) fn domain_of_datacenters(&self) -> Domain {
        self.role.domain.if_used_by(&self.current.read().leaf.cert[0])
    }

    pub(super) fn replace(&self, credentials: Credentials) {
        *self.current.write() = Arc::new(credentials);
    }

    pub(super) fn current(&self) -> Arc<Credentials> {
        Arc::clone(&self.current.read())
    }
}

impl ResolvesServerCert for CredentialStore {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.current().leaf))
    }
}

impl ResolvesClientCert for CredentialStore {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.current().leaf))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ServerCertVerifier for CredentialStore {
    /// Checks the role of the server's certificate last, so that a certificate of another CA gets its own error.
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let servers = &self.current().servers;
        let name = self.domain().name_to_verify(server_name, end_entity);
        let verified = servers.verify_server_cert(end_entity, intermediates, &name, ocsp_response, now);
        match verified {
            Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            ))
            | Ok(_) => self.role.check(end_entity).map_err(refused)?,
            Err(_) => {}
        }
        verified
    }

    signature_methods!(tls12: false);
}

/// Verifies that the client certificates of agents that connect to this server are valid and have the required role.
#[derive(Debug)]
pub(super) struct CallerVerifier {
    pub(super) credentials: Arc<CredentialStore>,
    pub(super) role: Role,
}

impl ClientCertVerifier for CallerVerifier {
    /// Agents have only one client certificate, so they need no hint to select one.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let current = self.credentials.current();
        let callers = if self.role.is_client() { &current.agents } else { &current.clients };
        let verified = callers.verify_client_cert(end_entity, intermediates, now)?;
        self.role.check(end_entity).map_err(refused)?;
        Ok(verified)
    }

    signature_methods!(tls12: false);
}

/// The error for a certificate of a trusted CA with the wrong role.
pub(super) fn refused(why: String) -> rustls::Error {
    let why = Box::<dyn Error + Send + Sync>::from(why);
    rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(why.into())))
}
