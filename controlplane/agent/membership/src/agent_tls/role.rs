//! The names that the certificates of servers and client agents must contain, and those that are not allowed.

use rustls::pki_types::{CertificateDer, ServerName};
use weft_model::{Datacenter, NodeName};
use weft_names::{machine_uri, parse_machine_uri, parse_server_uri, server_name, server_uri};
use weft_settings::Config;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;

use super::DatacenterCertificateError;

/// The agent's `domain`. As in Consul, the names in an operator's certificates may end in it instead of `consul`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Domain(String);

impl Domain {
    const DEFAULT: &str = "consul";

    pub(super) fn of(config: &Config) -> Self {
        Self(config.dns.domain.to_ascii().trim_end_matches('.').to_ascii_lowercase())
    }

    /// This domain if a certificate has a server's name in it, and otherwise the default one.
    pub(super) fn if_used_by(&self, certificate: &CertificateDer<'_>) -> Self {
        let names = Names::read(certificate).map(|names| names.dns).unwrap_or_default();
        let mut in_domain = names.iter().filter_map(|name| self.in_default(name));

        if in_domain.any(|name| server_name::parse_servers(&name).is_some()) {
            self.clone()
        } else {
            Self(Self::DEFAULT.to_owned())
        }
    }

    /// A name such as `server.dc1.consul`, in this domain.
    fn apply_to(&self, name: &str) -> String {
        format!("{}{}", name.strip_suffix(Self::DEFAULT).unwrap_or(name), self.0)
    }

    /// A name of this domain, in the default domain.
    fn in_default(&self, name: &str) -> Option<String> {
        let labels = name.strip_suffix(&self.0)?.strip_suffix('.')?;
        Some(format!("{labels}.{}", Self::DEFAULT))
    }

    /// The name for which `certificate` is verified: `name` in this domain if the certificate has that, else `name`.
    pub(super) fn name_to_verify(
        &self,
        name: &ServerName<'_>,
        certificate: &CertificateDer<'_>,
    ) -> ServerName<'static> {
        let in_domain = self.apply_to(&name.to_str());
        if Names::read(certificate).is_some_and(|names| names.dns.contains(&in_domain))
            && let Ok(in_domain) = ServerName::try_from(in_domain)
        {
            return in_domain;
        }
        name.to_owned()
    }
}

/// The role that an agent's certificate must have: server or client agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Role {
    datacenter: String,
    is_client: bool,
    /// The DNS name, as Consul's `verify_server_hostname` requires it.
    name: String,
    pub(super) domain: Domain,
    number: Number,
    /// The node of a client agent that has joined with a token.
    machine: Option<NodeName>,
}

/// Whether a certificate contains the Raft ID of its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Number {
    /// Certificates of operators need no Raft ID.
    Optional,
    Required,
    Is(u64),
}

impl Role {
    /// The role that the certificates of servers must have.
    pub(super) fn server(config: &Config) -> Self {
        let datacenter = config.node.datacenter.as_str();
        let name = server_name::servers(datacenter);
        Self {
            datacenter: datacenter.to_owned(),
            is_client: false,
            name,
            domain: Domain::of(config),
            number: Number::Optional,
            machine: None,
        }
    }

    /// The role that the certificates of client agents must have.
    pub(super) fn client(config: &Config) -> Self {
        Self { is_client: true, name: server_name::clients(config.node.datacenter.as_str()), ..Self::server(config) }
    }

    /// The role that the certificate of the server with this Raft ID must have.
    pub(super) fn with_raft_id(self, raft_id: u64) -> Self {
        Self { number: Number::Is(raft_id), ..self }
    }

    /// The same role, but the certificate must contain a Raft ID, whichever it is.
    pub(super) fn with_any_raft_id(self) -> Self {
        Self { number: Number::Required, ..self }
    }

    /// The role of the certificates that a machine issues to itself.
    pub(super) fn of_machine(self, node: NodeName) -> Self {
        Self { machine: Some(node), ..self }
    }

    pub(super) fn is_client(&self) -> bool {
        self.is_client
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// The URI with the server's Raft ID or the machine's node in its certificate.
    pub(super) fn uri(&self) -> Option<String> {
        if let Some(node) = &self.machine {
            return Some(machine_uri(&self.datacenter, node.as_str()));
        }
        let Number::Is(id) = self.number else { return None };
        Some(server_uri(&self.datacenter, id))
    }

    /// Checks that a certificate has this role.
    ///
    /// # Errors
    /// The certificate lacks a name, or contains one that is not allowed.
    pub(super) fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), String> {
        let Names { dns, uris } = Names::read(certificate).ok_or("it cannot be parsed")?;
        let kind = if self.is_client { "client" } else { "server" };

        if let Some(spiffe) = uris.iter().find(|uri| uri.starts_with(weft_names::spiffe::SCHEME)) {
            return Err(format!("it belongs to the mesh ({spiffe}), not to a {kind}"));
        }

        // As in Consul, a client agent may use an operator's certificate for servers, which allows more than it needs.
        let is_shared =
            self.is_client && uris.is_empty() && self.is_named(&dns, &server_name::servers(&self.datacenter));
        if !self.is_named(&dns, &self.name) && !is_shared {
            let found = if dns.is_empty() { "none".to_owned() } else { dns.join(", ") };
            return Err(format!(
                "it does not belong to a {kind} of datacenter {:?}: it must name {}, but names {found} (correct \
                 --datacenter, --domain, --retry-join or cert_file)",
                self.datacenter,
                self.domain.apply_to(&self.name)
            ));
        }

        let foreign_uri =
            uris.iter().find(|uri| parse_server_uri(uri).is_none_or(|(datacenter, _)| datacenter != self.datacenter));
        match (foreign_uri, uris.is_empty(), self.number) {
            (Some(uri), ..) => {
                Err(format!("it names {uri}, which is not a server of datacenter {:?}", self.datacenter))
            }
            (None, true, Number::Required | Number::Is(_)) => {
                Err("it does not contain the Raft ID of its server".to_owned())
            }
            (None, true, Number::Optional) | (None, false, _) => Ok(()),
        }
    }

    /// Whether the DNS names of a certificate contain `name`, in the default domain or in the agent's.
    fn is_named(&self, dns: &[String], name: &str) -> bool {
        let in_domain = self.domain.apply_to(name);
        dns.iter().any(|dns_name| dns_name.eq_ignore_ascii_case(name) || dns_name.eq_ignore_ascii_case(&in_domain))
    }

    /// The command that creates a certificate with this role.
    pub(super) fn command(&self) -> String {
        let kind = if self.is_client { "client" } else { "server" };
        format!("weft tls cert create --{kind} --dc {} --domain {}", self.datacenter, self.domain.0)
    }
}

/// The Raft ID of the server that a certificate was issued to.
pub(super) fn owner(certificate: &CertificateDer<'_>) -> Option<u64> {
    let names = Names::read(certificate)?;
    names.uris.iter().find_map(|uri| parse_server_uri(uri)).map(|(_, id)| id)
}

/// The datacenter and the node that the certificate of a machine names.
pub(super) fn machine(certificate: &CertificateDer<'_>) -> Option<(String, NodeName)> {
    let names = Names::read(certificate)?;
    let (datacenter, node) = names.uris.iter().find_map(|uri| parse_machine_uri(uri))?;
    Some((datacenter.to_owned(), node.into()))
}

/// The one datacenter, other than `own`, for which a certificate can stand: the first that it names.
///
/// # Errors
/// The certificate belongs to the mesh, to a client agent, or to a server of `own`.
pub(super) fn other_datacenter(
    certificate: &CertificateDer<'_>,
    own: &Datacenter,
    domain: &Domain,
) -> Result<Datacenter, DatacenterCertificateError> {
    let Names { dns, uris } = Names::read(certificate).ok_or(DatacenterCertificateError::Unparsable)?;
    let in_domain: Vec<_> = dns.iter().filter_map(|name| domain.in_default(name)).collect();
    let names = dns.iter().chain(&in_domain).filter_map(|name| server_name::parse_servers(name));
    let mut names = names.filter_map(|name| Datacenter::parse(name).ok()).peekable();

    let is_of_mesh = uris.iter().any(|uri| uri.starts_with(weft_names::spiffe::SCHEME));
    if names.peek().is_none() || is_of_mesh {
        return Err(DatacenterCertificateError::NotAServer { domain: domain.0.to_string() });
    }
    names.find(|name| name != own).ok_or_else(|| DatacenterCertificateError::SameDatacenter(own.clone()))
}

struct Names {
    dns: Vec<String>,
    uris: Vec<String>,
}

impl Names {
    fn read(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        let mut names = Self { dns: Vec::new(), uris: Vec::new() };
        let Some(extension) = certificate.subject_alternative_name().ok()? else { return Some(names) };
        for name in &extension.value.general_names {
            if let GeneralName::DNSName(name) = name {
                names.dns.push(name.to_ascii_lowercase());
            } else if let GeneralName::URI(uri) = name {
                names.uris.push((*uri).to_owned());
            }
        }
        Some(names)
    }
}
