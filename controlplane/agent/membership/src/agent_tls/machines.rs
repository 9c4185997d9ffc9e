//! TLS with client agents that have joined with a token.
//!
//! Such an agent signs its certificates with a CA of its own, and they name its node. Servers trust that CA for this
//! node and this role alone, and only while their state has the machine.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock, Weak};

use anyhow::Context as _;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DistinguishedName, RootCertStore};
use weft_base::signature_methods;
use weft_model::NodeName;
use weft_raft::peer::{self, Tls};
use weft_settings::Config;
use weft_settings::join_secret::JoinSecret;
use weft_settings::machine::Credentials;
use weft_state::{State, StateView, Store};

use super::credentials::CallerVerifier;
use super::datacenters::{decode, encode, verifier_of};
use super::issuer::Issuer;
use super::role::{self, Role};
use super::{PeerTls, Source, client_config};

/// The machine at the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineIdentity {
    pub node: NodeName,
    pub root: String,
}

impl MachineIdentity {
    /// The machine that a certificate belongs to; `None` if the certificate names no node.
    ///
    /// # Errors
    /// The certificate has expired, or does not come from the CA that the state has for its node.
    pub fn verify(leaf: &CertificateDer<'_>, state: &State) -> Result<Option<Self>, rustls::Error> {
        let Some((datacenter, node)) = role::machine(leaf) else { return Ok(None) };

        let revoked = || rustls::Error::InvalidCertificate(CertificateError::Revoked);
        let (node, machine) = StateView::new(state).machines().get_key_value(&node).ok_or_else(revoked)?;
        let verifier = verifier_of(&BTreeSet::from([machine.root.clone()])).map_err(|_| revoked())?;
        let name = ServerName::try_from(weft_names::server_name::clients(&datacenter)).map_err(|_| revoked())?;

        match verifier.verify_server_cert(leaf, &[], &name, &[], UnixTime::now()) {
            Ok(_) => Ok(Some(Self { node: node.clone(), root: machine.root.clone() })),
            Err(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => Err(revoked()),
            Err(error) => Err(error),
        }
    }

    /// Whether the machine was neither removed nor replaced.
    #[must_use]
    pub fn is_current(&self, state: &State) -> bool {
        StateView::new(state).machines().get(&self.node).is_some_and(|machine| machine.root == self.root)
    }
}

/// Verifies client agents: machines by the state, and all others by the configured CAs.
#[derive(Debug)]
pub(super) struct AgentVerifier {
    pub(super) others: Arc<CallerVerifier>,
    /// The store exists later than the TLS configuration.
    pub(super) store: OnceLock<Weak<Store>>,
}

impl ClientCertVerifier for AgentVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let state = self.store.get().and_then(Weak::upgrade).map(|store| store.current()).unwrap_or_default();
        match MachineIdentity::verify(end_entity, &state)? {
            Some(_) => Ok(ClientCertVerified::assertion()),
            None => self.others.verify_client_cert(end_entity, intermediates, now),
        }
    }

    signature_methods!(tls12: false);
}

/// The TLS configuration of a machine.
pub struct MachineTls {
    link: PeerTls,
    issuer: Arc<Issuer>,
}

impl MachineTls {
    /// # Errors
    /// The machine's key or a CA of the servers cannot be decoded.
    pub fn new(config: &Config, credentials: &Credentials) -> anyhow::Result<Self> {
        let key = JoinSecret::read(credentials.key.reveal()).context("the machine's key")?;
        let issuer = Arc::new(Issuer::new(&[key], Role::client(config).of_machine(config.node.name.clone()))?);
        issuer.pin(decode(&credentials.membership.roots)?);
        let source = Source::Issued(Arc::clone(&issuer));
        Ok(Self { link: PeerTls::new(source, Role::server(config), config, peer::ALPN_CLIENT)?, issuer })
    }

    /// The machine's CA, in the form that the servers store.
    pub fn root(&self) -> anyhow::Result<String> {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(self.issuer.roots().iter().cloned());
        store.roots.first().map(encode).context("the machine has no CA")
    }

    /// The configuration for connections of the machine, once it has joined.
    pub fn tls(&self) -> Tls {
        self.link.tls()
    }

    /// The configuration for the connection on which the machine presents its join token.
    pub fn with_token(&self) -> anyhow::Result<Tls> {
        let credentials = &self.link.credentials;
        Ok(Tls { client: Arc::new(client_config(credentials.clone(), credentials, peer::ALPN_TOKEN)?), ..self.tls() })
    }

    /// Trusts only servers with certificates of these CAs from now on.
    pub fn trust(&self, roots: &BTreeSet<String>) -> anyhow::Result<()> {
        self.issuer.pin(decode(roots)?);
        self.link.credentials.replace(self.issuer.credentials()?);
        Ok(())
    }

    /// Renews the machine's certificate if it is due.
    pub fn renew(&self) -> anyhow::Result<()> {
        self.link.refresh()
    }
}
