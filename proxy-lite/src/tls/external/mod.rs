//! TLS between a gateway and programs outside the mesh, whose certificates have host names instead of SPIFFE ids.

mod client;
mod client_verifier;
mod server;

use std::net::IpAddr;
use std::sync::Arc;

use rustls::CipherSuite;
use weft_proto::Message as _;
use weft_proto::envoy::core::config_source::ConfigSourceSpecifier;
use weft_proto::envoy::extension::tls::common_tls_context::ValidationContextType;
use weft_proto::envoy::extension::tls::subject_alt_name_matcher::SanType;
use weft_proto::envoy::extension::tls::{CommonTlsContext, SdsSecretConfig, SubjectAltNameMatcher};
use weft_proto::envoy::matcher::string_matcher::MatchPattern;

pub(crate) use client::ExternalClient;
pub(crate) use server::ExternalServer;

use super::transport::suites;
use super::{Leaf, Roots};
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
    alpn: Vec<Vec<u8>>,
    /// The server name that a cluster asks for; `None`: the host name of the endpoint.
    server_name: Option<String>,
    pub(crate) suites: Vec<CipherSuite>,
}

/// The CAs that verify the peer.
#[derive(Debug)]
pub(crate) enum Trust {
    /// The clients of a listener need no certificate.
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
            && self.roots.as_ref().map(|it| &it.certificates) == other.roots.as_ref().map(|it| &it.certificates)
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
        let read = Self::read(common, server_name)?;
        if matches!(read.trust, Trust::Anybody) {
            return Err("the TLS context needs a validation_context".to_owned());
        }
        Ok(read)
    }

    fn read(common: CommonTlsContext, server_name: Option<String>) -> Result<Self, Fault> {
        only!(common, reads [tls_params, tls_certificate_sds_secret_configs, validation_context_type, alpn_protocols]);
        let encoded = common.encode_to_vec();
        let (trust, names) = match common.validation_context_type {
            None => (Trust::Anybody, Vec::new()),
            Some(ValidationContextType::ValidationContext(mut context)) => {
                only!(context, reads [trusted_ca, match_typed_subject_alt_names]);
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

/// The name with a wildcard that covers a host in a certificate.
fn wildcard(host: &str) -> Option<String> {
    host.split_once('.').map(|(_, domain)| format!("*.{domain}"))
}
