//! TLS with the servers of other clusters.
//!
//! A certificate is trusted for a datacenter if it has the name `server.<datacenter>.consul`, or that name in the
//! agent's `domain`, and comes from a CA of this datacenter or from one that the registry has for that datacenter. So
//! the CA of one datacenter never makes a server of another one.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock, Weak};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::pki_types::{CertificateDer, Der, ServerName, TrustAnchor, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::version::TLS13;
use rustls::{ClientConfig, DistinguishedName, RootCertStore};
use weft_base::signature_methods;
use weft_model::Datacenter;
use weft_raft::peer::{self, Tls};
use weft_state::{StateView, Store};

use super::credentials::{CredentialStore, refused};
use super::{client_config, role};

/// The TLS configurations for connections to other clusters. Cheap to clone.
#[derive(Clone)]
pub struct DatacenterTls {
    pub(super) tls: Tls,
    pub(super) verifier: Arc<DatacenterVerifier>,
    /// Whether this server's CA is the same after a restart. That of a single server without a join secret is not.
    pub is_lasting: bool,
}

/// Why a certificate does not identify a server of another datacenter.
#[derive(Debug, thiserror::Error)]
pub enum DatacenterCertificateError {
    #[error("the server has no certificate")]
    Missing,
    #[error("it cannot be parsed")]
    Unparsable,
    #[error(transparent)]
    Untrusted(#[from] rustls::Error),
    #[error("it does not belong to a server: it must name server.<datacenter>.{domain}")]
    NotAServer { domain: String },
    #[error("it belongs to a server of {0}, like this one: each datacenter needs a name of its own")]
    SameDatacenter(Datacenter),
    /// The connection trusts only the CAs in a token.
    #[error("the connection has no datacenter")]
    TokenConnection,
}

impl DatacenterTls {
    /// The configuration for connections to other datacenters. With `datacenter`, its mesh gateways can pass them on.
    pub fn of_datacenter(&self, datacenter: Option<&Datacenter>) -> anyhow::Result<Tls> {
        let credentials = &self.verifier.credentials;
        let mut client = client_config(self.verifier.clone(), credentials, peer::ALPN_DATACENTER)?;
        client.enable_sni = datacenter.is_some();
        let name = datacenter.map(server_name).transpose()?.unwrap_or_else(|| self.tls.name.clone());
        Ok(Tls { client: Arc::new(client), name, ..self.tls.clone() })
    }

    /// The configuration for connections on which this server presents a secret instead of its certificate. It accepts
    /// only servers of `datacenter` with a certificate from one of `roots`, and sends `sni` for gateways.
    pub fn with_token(&self, datacenter: &Datacenter, roots: &BTreeSet<String>, sni: &str) -> anyhow::Result<Tls> {
        let verifier = DatacenterVerifier {
            credentials: Arc::clone(&self.verifier.credentials),
            trusted: Trusted::Pinned(verifier_of(roots)?, server_name(datacenter)?),
        };
        let mut client = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        client.alpn_protocols = vec![peer::ALPN_TOKEN.to_vec()];
        client.resumption = Resumption::disabled();
        Ok(Tls { client: Arc::new(client), name: ServerName::try_from(sni.to_owned())?, ..self.tls.clone() })
    }

    /// The CAs of this datacenter's servers, in the form that the registry and tokens have.
    pub fn roots(&self) -> BTreeSet<String> {
        self.verifier.credentials.current().roots.roots.iter().map(encode).collect()
    }

    /// The other datacenter for which a certificate chain is trusted now.
    ///
    /// # Errors
    /// The chain belongs to no other datacenter, or its CA is not trusted for that datacenter.
    pub fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<Datacenter, DatacenterCertificateError> {
        let (leaf, above) = chain.split_first().ok_or(DatacenterCertificateError::Missing)?;
        self.verifier.verify(leaf, above, UnixTime::now())?;
        self.datacenter_of(leaf)
    }

    /// The other datacenter that a certificate names.
    pub fn datacenter_of(&self, certificate: &CertificateDer<'_>) -> Result<Datacenter, DatacenterCertificateError> {
        match &self.verifier.trusted {
            Trusted::Others { own, .. } => {
                role::other_datacenter(certificate, own, &self.verifier.credentials.domain_of_datacenters())
            }
            Trusted::Pinned(..) => Err(DatacenterCertificateError::TokenConnection),
        }
    }
}

/// Verifies the servers of other clusters, as callers and when they are called.
#[derive(Debug)]
pub(super) struct DatacenterVerifier {
    credentials: Arc<CredentialStore>,
    trusted: Trusted,
}

#[derive(Debug)]
enum Trusted {
    /// The servers of all datacenters except `own`. The store with the registry exists later than the TLS configuration.
    Others { own: Datacenter, store: OnceLock<Weak<Store>> },
    /// The servers with this name, from these CAs.
    Pinned(Arc<WebPkiServerVerifier>, ServerName<'static>),
}

impl DatacenterVerifier {
    pub(super) fn new(credentials: Arc<CredentialStore>, own: Datacenter) -> Self {
        Self { credentials, trusted: Trusted::Others { own, store: OnceLock::new() } }
    }

    /// Also trusts the CAs in the registry of this store.
    pub(super) fn read_from(&self, registry: &Arc<Store>) {
        if let Trusted::Others { store, .. } = &self.trusted {
            drop(store.set(Arc::downgrade(registry)));
        }
    }

    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let domain = self.credentials.domain();
        let (own, store) = match &self.trusted {
            Trusted::Pinned(verifier, name) => {
                return verifier.verify_server_cert(leaf, above, &domain.name_to_verify(name, leaf), &[], now);
            }
            Trusted::Others { own, store } => (own, store),
        };

        let datacenter = role::other_datacenter(leaf, own, &self.credentials.domain_of_datacenters())
            .map_err(|error| refused(error.to_string()))?;
        let name = server_name(&datacenter).map_err(|error| refused(error.to_string()))?;
        let name = domain.name_to_verify(&name, leaf);

        // Tries this agent's CAs first, and then the roots that are stored for the other datacenter.
        self.credentials.current().servers.verify_server_cert(leaf, above, &name, &[], now).or_else(|error| {
            let state = store.get().and_then(Weak::upgrade).map(|store| store.current());
            let others = state.map(|state| StateView::new(&state).datacenters()).unwrap_or_default();
            let registered = others.get(&datacenter).and_then(|other| verifier_of(&other.roots).ok());
            registered.ok_or(error)?.verify_server_cert(leaf, above, &name, &[], now)
        })
    }
}

fn server_name(datacenter: &Datacenter) -> anyhow::Result<ServerName<'static>> {
    ServerName::try_from(weft_names::server_name::servers(datacenter.as_str())).context("the name of the datacenter")
}

/// A CA as text: its subject, its public key and its name constraints, each in base64, separated by dots.
pub(super) fn encode(root: &TrustAnchor<'_>) -> String {
    let parts = [&root.subject, &root.subject_public_key_info].into_iter().chain(&root.name_constraints);
    parts.map(|part| STANDARD.encode(part)).collect::<Vec<_>>().join(".")
}

pub(super) fn decode(roots: &BTreeSet<String>) -> anyhow::Result<RootCertStore> {
    let decode = |text: &String| {
        let mut parts = text.split('.').map(|part| STANDARD.decode(part).ok().map(Der::from));
        let subject = parts.next()??;
        let subject_public_key_info = parts.next()??;
        Some(TrustAnchor { subject, subject_public_key_info, name_constraints: parts.next().flatten() })
    };
    let roots = roots.iter().map(decode).collect::<Option<_>>().context("a CA cannot be decoded")?;
    Ok(RootCertStore { roots })
}

pub(super) fn verifier_of(roots: &BTreeSet<String>) -> anyhow::Result<Arc<WebPkiServerVerifier>> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    Ok(WebPkiServerVerifier::builder_with_provider(Arc::new(decode(roots)?), provider).build()?)
}

impl ServerCertVerifier for DatacenterVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verify(end_entity, intermediates, now)
    }

    signature_methods!(tls12: false);
}

impl ClientCertVerifier for DatacenterVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.verify(end_entity, intermediates, now).map(|_| ClientCertVerified::assertion())
    }

    signature_methods!(tls12: false);
}
