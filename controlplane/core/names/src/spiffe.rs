//! SPIFFE ids: the trust domain and the identities inside it.
//!
//! Parsing accepts the one canonical spelling of an id and nothing else, so two texts are the same
//! identity exactly when their bytes are equal. Segments are escaped as Consul escapes them.

mod trust_domain;

use std::fmt;
use std::str::FromStr;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, percent_decode_str, utf8_percent_encode};

use crate::namespace;
pub use trust_domain::{Domains, TrustDomain};

/// The longest SPIFFE id that the standard asks implementations to take.
const MAX_LENGTH: usize = 2048;

/// The beginning of every SPIFFE ID.
pub const SCHEME: &str = "spiffe://";

/// The bytes that Go escapes in the path of a URL.
const ESCAPED: AsciiSet = {
    let mut set = NON_ALPHANUMERIC.union(AsciiSet::EMPTY);
    let mut kept = b"-_.~$&+,:;=@".as_slice();
    while let [byte, rest @ ..] = kept {
        set = set.remove(*byte);
        kept = rest;
    }
    set
};

/// Why a text is not a SPIFFE id, or a name cannot be part of one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpiffeError {
    /// The text is not the canonical form of a known kind of SPIFFE id.
    #[error("SPIFFE ID is not in the expected format: {0}")]
    Format(String),
    /// The trust domain has characters outside `a-z 0-9 . -` or no name at all.
    #[error("invalid trust domain {0:?}")]
    TrustDomain(String),
    /// A name cannot be a path segment of a SPIFFE id.
    #[error("{0:?} cannot be part of a SPIFFE ID")]
    Segment(String),
}

/// The workload or authority that a SPIFFE id names inside its trust domain.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Identity {
    /// The CA itself; the path is empty.
    Signing,
    /// A service in a datacenter.
    Service {
        datacenter: String,
        /// The service, not one of its instances.
        service: String,
    },
    /// A client agent.
    Agent {
        datacenter: String,
        /// The agent's node.
        node: String,
    },
    /// The servers of a datacenter.
    Server { datacenter: String },
    /// The mesh gateways of a datacenter.
    MeshGateway { datacenter: String },
}

/// A well-formed SPIFFE id.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SpiffeId {
    trust_domain: TrustDomain,
    identity: Identity,
}

/// Whether two SPIFFE IDs are those of services in the same trust domain and datacenter.
#[must_use]
pub fn is_same_cluster(one: &str, other: &str) -> bool {
    let cluster = |id: &str| {
        let SpiffeId { trust_domain, identity } = id.parse().ok()?;
        if let Identity::Service { datacenter, .. } = identity { Some((trust_domain, datacenter)) } else { None }
    };
    cluster(one).is_some_and(|found| Some(found) == cluster(other))
}

impl SpiffeId {
    /// Builds the SPIFFE id of an identity of any kind.
    ///
    /// # Errors
    /// When a name is empty, too long, a dot segment, or holds a slash or a control character.
    pub fn new(trust_domain: TrustDomain, identity: Identity) -> Result<Self, SpiffeError> {
        for name in identity.names() {
            check_segment(name)?;
        }
        let id = Self { trust_domain, identity };
        let text = id.to_string();
        if text.len() > MAX_LENGTH {
            return Err(SpiffeError::Format(text));
        }
        Ok(id)
    }

    /// The id of a service: `spiffe://<td>/ns/<namespace>/dc/<dc>/svc/<service>`.
    ///
    /// # Errors
    /// As [`SpiffeId::new`].
    pub fn service(trust_domain: TrustDomain, datacenter: String, service: String) -> Result<Self, SpiffeError> {
        Self::new(trust_domain, Identity::Service { datacenter, service })
    }

    /// `spiffe://<td>`, the id of the CA itself.
    #[must_use]
    pub fn signing(trust_domain: TrustDomain) -> Self {
        Self { trust_domain, identity: Identity::Signing }
    }

    #[must_use]
    pub fn trust_domain(&self) -> &TrustDomain {
        &self.trust_domain
    }

    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }
}

impl Identity {
    fn names(&self) -> Vec<&str> {
        match self {
            Self::Signing => vec![],
            Self::Service { service, .. } if service == namespace::ALL => vec![service.as_str()],
            Self::Service { datacenter, service } => vec![datacenter.as_str(), namespace::split(service).1],
            Self::Agent { datacenter, node } => vec![datacenter.as_str(), node.as_str()],
            Self::Server { datacenter } | Self::MeshGateway { datacenter } => vec![datacenter.as_str()],
        }
    }
}

impl fmt::Display for SpiffeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}", self.trust_domain)?;
        match &self.identity {
            Identity::Signing => Ok(()),
            Identity::Service { datacenter, service } => f.write_str(&service_path(datacenter, service)),
            Identity::Agent { datacenter, node } => {
                write!(f, "/agent/client/dc/{}/id/{}", escape(datacenter), escape(node))
            }
            Identity::Server { datacenter } => write!(f, "/agent/server/dc/{}", escape(datacenter)),
            Identity::MeshGateway { datacenter } => write!(f, "/gateway/mesh/dc/{}", escape(datacenter)),
        }
    }
}

impl FromStr for SpiffeId {
    type Err = SpiffeError;

    fn from_str(text: &str) -> Result<Self, SpiffeError> {
        let malformed = || SpiffeError::Format(text.to_owned());
        let rest = text.strip_prefix(SCHEME).ok_or_else(malformed)?;
        let (host, path) = match rest.split_once('/') {
            Some((host, path)) => (host, Some(path)),
            None => (rest, None),
        };
        let identity = match path {
            None => Identity::Signing,
            Some(path) => parse_path(path).ok_or_else(malformed)?,
        };
        let id = Self::new(host.parse()?, identity)?;
        // Only the canonical spelling is accepted, because callers compare SPIFFE ids as text.
        if id.to_string() == text { Ok(id) } else { Err(malformed()) }
    }
}

fn parse_path(path: &str) -> Option<Identity> {
    let segments: Vec<&str> = path.split('/').collect();
    match segments.as_slice() {
        ["ns", namespace, "dc", datacenter, "svc", service] => {
            let service = namespace::join(namespace, &unescape(service)?);
            Some(Identity::Service { datacenter: unescape(datacenter)?, service })
        }
        ["agent", "client", "dc", datacenter, "id", node] => {
            Some(Identity::Agent { datacenter: unescape(datacenter)?, node: unescape(node)? })
        }
        ["agent", "server", "dc", datacenter] => Some(Identity::Server { datacenter: unescape(datacenter)? }),
        ["gateway", "mesh", "dc", datacenter] => Some(Identity::MeshGateway { datacenter: unescape(datacenter)? }),
        _ => None,
    }
}

fn service_path(datacenter: &str, service: &str) -> String {
    let (namespace, service) = namespace::split(service);
    format!("/ns/{}/dc/{}/svc/{}", escape(namespace), escape(datacenter), escape(service))
}

pub(crate) fn escape(name: &str) -> PercentEncode<'_> {
    utf8_percent_encode(name, &ESCAPED)
}

fn unescape(segment: &str) -> Option<String> {
    percent_decode_str(segment).decode_utf8().ok().map(Into::into)
}

/// The text of [`SpiffeId::service`] for the configuration of proxies. It checks no name: no certificate has an invalid
/// ID, so such an ID matches no peer.
#[must_use]
pub fn service_id(service: &str, datacenter: &str, trust_domain: &str) -> String {
    format!("{SCHEME}{trust_domain}{}", service_path(datacenter, service))
}

/// The beginning of all IDs with a path in a trust domain.
#[must_use]
pub fn prefix(trust_domain: &str) -> String {
    format!("{SCHEME}{trust_domain}/")
}

/// The trust domain of an ID with any path, also of an ID that weft would not issue.
#[must_use]
pub fn trust_domain_of(id: &str) -> Option<&str> {
    Some(id.strip_prefix(SCHEME)?.split_once('/')?.0)
}

/// The ID of a service with an empty datacenter, which is equal for its instances in all datacenters.
#[must_use]
pub fn without_datacenter(id: &str) -> String {
    let parts = id.split_once("/dc/").and_then(|(before, rest)| Some([before, "/dc//", rest.split_once('/')?.1]));
    parts.map_or_else(|| id.to_owned(), |parts| parts.concat())
}

/// Whether a service name has only the characters that the SPIFFE standard allows in a path.
#[must_use]
pub fn is_standard_segment(name: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    !matches!(name, "" | "." | "..") && name.bytes().all(is_valid)
}

/// Checks that a name can be in a SPIFFE ID at all.
///
/// # Errors
/// The name is empty, `.` or `..`, or has a slash or a control character.
pub fn check_segment(name: &str) -> Result<(), SpiffeError> {
    let odd = |c: char| c == '/' || c.is_control();
    if matches!(name, "" | "." | "..") || name.contains(odd) {
        return Err(SpiffeError::Segment(name.to_owned()));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
