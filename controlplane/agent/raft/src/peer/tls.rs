//! The TLS configuration of the connections between servers.

use std::fmt;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ServerConfig};

/// Reads the id of the server that a certificate was issued to, if the certificate contains one.
pub type CertificateOwner = fn(&CertificateDer<'_>) -> Option<u64>;

/// The certificates that this server presents and accepts. `client` and `server` must require a certificate
/// of the server role, `agents` one of the client agent role, `datacenters` one of a server of another datacenter.
/// Beyond that, connections check only the server id in the certificate.
#[derive(Clone)]
pub struct Tls {
    pub client: Arc<ClientConfig>,
    pub server: Arc<ServerConfig>,
    /// The TLS configuration for connections that use the client agents' protocol.
    pub agents: Arc<ServerConfig>,
    /// The TLS configuration for connections of servers of other datacenters.
    pub datacenters: Arc<ServerConfig>,
    /// The TLS configuration for connections of other clusters that present a secret instead of a certificate.
    pub tokens: Arc<ServerConfig>,
    /// The name that every server's certificate carries.
    pub name: ServerName<'static>,
    pub owner: CertificateOwner,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("name", &self.name).finish_non_exhaustive()
    }
}
