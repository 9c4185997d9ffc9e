//! Authentication between servers: mutual TLS 1.3, with the server's role in every certificate.
//!
//! ```text
//! join secret ─HKDF─> CA of the servers ─> own leaf ─┐
//! ca_file, cert_file, key_file ──────────────────────┴─> CredentialStore ─> weft_raft::peer::Tls
//! ```
//!
//! Authentication cannot be disabled: each end refuses a peer whose certificate does not name it as a server of this
//! datacenter. Client agents connect to the same port with certificates of another role, which allows requests but no
//! part in Raft. With `auto_encrypt`, client agents derive their certificates from the join secret, even if servers
//! have certificates of the operator.

mod credentials;
mod datacenters;
mod files;
mod issuer;
mod machines;
mod role;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, bail};
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::ServerName;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use weft_base::clock_jumps::ClockJumps;
use weft_base::secret_file::Durability;
use weft_raft::peer::{self, Tls};
use weft_settings::Config;
use weft_settings::join_secret::JoinSecret;
use weft_state::Store;

use credentials::{CallerVerifier, CredentialStore, Credentials};
use datacenters::DatacenterVerifier;
use files::Files;
use issuer::Issuer;
use machines::AgentVerifier;
use role::Role;

pub use datacenters::{DatacenterCertificateError, DatacenterTls};
pub use machines::{MachineIdentity, MachineTls};

/// The ALPN protocol between servers: gRPC after a greeting.
const ALPN: &[u8] = b"weft-peer";

/// How often an agent checks whether its own certificate needs renewal or reloading.
const REFRESH: Duration = Duration::from_secs(30);

/// The error of an agent that has neither a join secret nor certificates, but needs one of them.
#[derive(Debug)]
pub enum NoCredentials {
    Server,
    Client,
}

impl fmt::Display for NoCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Server => {
                "servers need a join secret to trust each other: run `weft keygen` once and give its output to every \
                 server with --encrypt (or the key encrypt in a file); or give each a certificate with ca_file, \
                 cert_file and key_file"
            }
            Self::Client => {
                "a client agent needs the join secret of its servers: set encrypt (or --encrypt) to the output of `weft \
                 keygen` that they have; or set join_token_file; or give it a certificate with ca_file, cert_file and \
                 key_file"
            }
        })
    }
}

impl std::error::Error for NoCredentials {}

/// The source of this agent's certificates.
enum Source {
    Issued(Arc<Issuer>),
    Given(Box<Files>),
}

/// This agent's TLS configuration for the server port, with renewal.
pub struct PeerTls {
    tls: Tls,
    credentials: Arc<CredentialStore>,
    datacenters: Arc<DatacenterVerifier>,
    agents: Arc<AgentVerifier>,
    source: Source,
    /// Whether the CA is the same after a restart.
    is_lasting: bool,
}

/// The TLS configuration of a server: from certificate files, else from the join secret. Without either, a single
/// server uses a random secret, and servers with only loopback addresses use a built-in one. Blocks.
///
/// # Errors
/// Certificates and join secret are missing, or the certificates cannot be used. The error says what to do.
pub fn server_tls(config: &Config, raft_id: u64, alone: bool) -> anyhow::Result<PeerTls> {
    let role = Role::server(config);
    let (source, others) = match source(config, alone, &role, &role.clone().with_raft_id(raft_id))? {
        Source::Given(files) => (Source::Given(files), role),
        Source::Issued(issuer) => (Source::Issued(issuer), role.with_any_raft_id()),
    };
    log_source(config, alone);
    Ok(PeerTls {
        is_lasting: !is_random(config, alone) || config.is_consul,
        ..PeerTls::new(source, others, config, ALPN)?
    })
}

/// The TLS configuration of a client agent, whose certificate has the role of client agents.
///
/// # Errors
/// As [`server_tls`].
pub fn client_tls(config: &Config) -> anyhow::Result<PeerTls> {
    let role = Role::client(config);
    let source = source(config, false, &role, &role)?;
    log_source(config, false);
    PeerTls::new(source, Role::server(config), config, peer::ALPN_CLIENT)
}

/// Loads this agent's credentials as [`server_tls`] and [`client_tls`] do, without writing a file. Returns warnings about
/// them. Blocks.
///
/// # Errors
/// As [`server_tls`].
pub fn check(config: &Config, alone: bool) -> anyhow::Result<Vec<&'static str>> {
    let role = if config.server { Role::server(config) } else { Role::client(config) };
    // Without a data directory, a random join secret is not saved.
    let mut in_memory = config.clone();
    in_memory.data_dir = None;
    let source = source(&in_memory, alone, &role, &role)?;
    let link = PeerTls::new(source, Role::server(config), config, ALPN)?;

    let mut warnings = Vec::new();
    if !config.server && link.credentials.current().check(&Role::server(config)).is_ok() {
        warnings.push(
            "cert_file is a certificate for servers, so anyone who reads its key on this machine can act as a server: \
             create one for this client agent with `weft tls cert create --client`",
        );
    }
    if is_random(config, alone) && !config.dev && !config.node.address.is_loopback() {
        warnings.push("no other agent can join this server: set encrypt on all agents to the output of `weft keygen`");
    }
    Ok(warnings)
}

/// Logs what protects the server port, if the configuration suggests something else.
fn log_source(config: &Config, alone: bool) {
    let security = &config.security;
    let admits_by_secret = security.auto_encrypt.allows && config.server;
    match (&security.certificates, &security.encrypt) {
        (Some(_), Some(_)) if !admits_by_secret => {
            tracing::info!("encrypt has no effect on the server port, because certificates are configured");
        }
        (None, None) if !is_random(config, alone) => tracing::warn!(
            "the server port is protected only by a publicly known secret, because all addresses are loopback; \
             for servers on several machines, run `weft keygen` and give its output to every server with --encrypt"
        ),
        _ => {}
    }
}

/// The source of this agent's certificates. `given` is the role that certificates in files need, `issued` the role of
/// generated ones.
fn source(config: &Config, alone: bool, given: &Role, issued: &Role) -> anyhow::Result<Source> {
    if let Some(files) = &config.security.certificates {
        // With `auto_encrypt`, a server also accepts the certificates that agents derive from the join secret.
        let mut agent_cas = Vec::new();
        if let Some(text) = &config.security.encrypt
            && config.security.auto_encrypt.allows
            && !given.is_client()
        {
            let secrets = JoinSecret::read_all(text.reveal()).context("encrypt")?;
            agent_cas.extend_from_slice(Issuer::new(&secrets, issued.clone())?.roots());
        }
        return Ok(Source::Given(Box::new(Files::new(files.clone(), given.clone()).with_agents_of(agent_cas))));
    }

    let secrets = match &config.security.encrypt {
        Some(text) => JoinSecret::read_all(text.reveal()).context("encrypt")?,
        None if is_random(config, alone) => match kept_secret_file(config) {
            Some(file) => vec![kept_secret(&file)?],
            None => vec![JoinSecret::random()],
        },
        None if is_loopback(config) => vec![JoinSecret::development()],
        None if given.is_client() => bail!(NoCredentials::Client),
        None => bail!(NoCredentials::Server),
    };

    let server_cas = if given.is_client() { config.security.auto_encrypt.servers_of.clone() } else { None };
    Ok(Source::Issued(Arc::new(Issuer::new(&secrets, issued.clone())?.with_server_cas(server_cas))))
}

/// Whether a server has a random join secret, because nothing says that another agent will connect to it.
fn is_random(config: &Config, alone: bool) -> bool {
    let has_trust = config.security.encrypt.is_some() || config.security.certificates.is_some();
    alone && !has_trust && !config.is_secondary() && config.federation.addresses().next().is_none()
}

/// The file for a random join secret. Consul accepts peers without any secret, and they verify the server after a restart.
fn kept_secret_file(config: &Config) -> Option<PathBuf> {
    if !config.is_consul {
        return None;
    }
    config.data_dir.as_ref().map(|dir| dir.join("join-secret"))
}

fn kept_secret(file: &Path) -> anyhow::Result<JoinSecret> {
    let read = || {
        if !file.try_exists()? {
            weft_base::secret_file::replace(
                file,
                weft_settings::join_secret::generate().as_bytes(),
                Durability::Synced,
            )?;
        }
        JoinSecret::read(std::fs::read_to_string(file)?.trim()).map_err(anyhow::Error::msg)
    };
    read().with_context(|| file.display().to_string())
}

/// Whether this server and all servers that it joins have loopback addresses.
fn is_loopback(config: &Config) -> bool {
    let local = |address: &String| {
        let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    };
    let mut others = config.cluster.retry_join.iter().chain(config.federation.addresses());
    config.bind.is_loopback() && config.node.address.is_loopback() && others.all(local)
}

/// The TLS configuration for agents that connect to this server with one ALPN protocol.
fn server_config(
    who: Arc<dyn ClientCertVerifier>,
    credentials: &Arc<CredentialStore>,
    protocol: &[u8],
) -> anyhow::Result<ServerConfig> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(who)
        .with_cert_resolver(credentials.clone());
    server.alpn_protocols = vec![protocol.to_vec()];
    server.send_tls13_tickets = 0;
    Ok(server)
}

/// The TLS configuration for connections of this agent with one ALPN protocol.
fn client_config(
    verifier: Arc<dyn ServerCertVerifier>,
    credentials: &Arc<CredentialStore>,
    protocol: &[u8],
) -> anyhow::Result<ClientConfig> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(credentials.clone());
    client.alpn_protocols = vec![protocol.to_vec()];
    client.enable_sni = false;
    // No session resumption: a resumed session could outlive the certificate.
    client.resumption = Resumption::disabled();
    Ok(client)
}

impl Source {
    fn credentials(&self) -> anyhow::Result<Credentials> {
        match self {
            Self::Issued(issuer) => issuer.credentials(),
            Self::Given(files) => files.credentials(),
        }
    }
}

impl PeerTls {
    fn new(source: Source, role: Role, config: &Config, protocol: &[u8]) -> anyhow::Result<Self> {
        let name = ServerName::try_from(role.name().to_owned()).context("datacenter")?;
        let credentials = Arc::new(CredentialStore::new(source.credentials()?, role.clone()));
        let client = client_config(credentials.clone(), &credentials, protocol)?;

        // Each kind of caller has its own ALPN protocol and its own verifier.
        let verifier_for = |role| Arc::new(CallerVerifier { credentials: Arc::clone(&credentials), role });
        let servers = verifier_for(role);
        let agents = Arc::new(AgentVerifier { others: verifier_for(Role::client(config)), store: OnceLock::new() });
        let datacenters = Arc::new(DatacenterVerifier::new(Arc::clone(&credentials), config.node.datacenter.clone()));

        let tls = Tls {
            client: Arc::new(client),
            server: Arc::new(server_config(servers, &credentials, ALPN)?),
            agents: Arc::new(server_config(agents.clone(), &credentials, peer::ALPN_CLIENT)?),
            datacenters: Arc::new(server_config(datacenters.clone(), &credentials, peer::ALPN_DATACENTER)?),
            tokens: Arc::new(server_config(WebPkiClientVerifier::no_client_auth(), &credentials, peer::ALPN_TOKEN)?),
            name,
            owner: role::owner,
        };
        Ok(Self { tls, credentials, datacenters, agents, source, is_lasting: true })
    }

    /// The TLS configuration for connections to other agents and for the server port.
    pub fn tls(&self) -> Tls {
        self.tls.clone()
    }

    /// The TLS configurations for connections to other clusters. From now on, the CAs in the registry of `store` are
    /// trusted for their datacenters, and those of its machines for their nodes.
    pub fn to_datacenters(&self, store: &Arc<Store>) -> DatacenterTls {
        self.datacenters.read_from(store);
        drop(self.agents.store.set(Arc::downgrade(store)));
        DatacenterTls { tls: self.tls(), verifier: Arc::clone(&self.datacenters), is_lasting: self.is_lasting }
    }

    /// Renews this agent's certificate before it expires, or reloads changed files. Open connections stay unchanged.
    pub async fn keep_fresh(self) {
        let peer_tls = Arc::new(self);
        let mut clock = ClockJumps::subscribe();
        loop {
            clock.sleep(REFRESH).await;
            let refreshing = Arc::clone(&peer_tls);
            let refreshed = weft_tasks::spawn_blocking(move || refreshing.refresh()).await;
            if let Err(error) = refreshed.unwrap_or_else(|error| Err(error.into())) {
                tracing::error!("cannot renew the certificate of the server port, keeping the former one: {error:#}");
            }
        }
    }

    fn refresh(&self) -> anyhow::Result<()> {
        let stale = match &self.source {
            Source::Issued(issuer) => issuer.is_due(),
            Source::Given(files) => files.have_changed(),
        };
        if stale {
            self.credentials.replace(self.source.credentials()?);
            tracing::info!("renewed the certificate of the server port");
        }
        Ok(())
    }
}
