//! TLS server names (SNI), by which gateways forward connections.

use std::fmt;
use std::str::FromStr;

use sha2::{Digest as _, Sha256};

use crate::{DOMAIN_END, NameError, PARTITION, namespace};

/// The label that precedes the name of a service, if the name alone would stand for another target. No port and no
/// subset has this label.
pub const ESCAPE: &str = "_.";

/// The labels with which the name of a target begins: `[_<port>.][<subset>.|_.]<service>.<namespace>`. A missing
/// part is empty.
///
/// The name of a service may contain dots. Parsing takes each label that can be a port or a subset for one, and
/// [`Labels::resolve`] corrects that for callers that know the services.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Labels {
    pub port: String,
    pub subset: String,
    /// Whether [`ESCAPE`] precedes the service. Only a target without a subset needs it.
    pub is_escaped: bool,
    /// The full name.
    pub service: String,
}

/// Where the instances of a target run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    Datacenter(String),
    /// Across a peering. A cluster name has the importer's name for the exporter, and a server name the reverse.
    Peer(String),
}

/// The server name with which a proxy calls a service, in the trust domain of that service:
///
/// ```text
/// <labels>.<datacenter>.internal.<trust domain>
/// <labels>.<partition>.<peer>.external.<trust domain>
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerName {
    pub labels: Labels,
    pub place: Place,
    pub trust_domain: String,
}

impl Labels {
    pub(crate) fn parse(text: &str, place: &Place) -> Result<Self, NameError> {
        let (text, namespace) = split_namespace(text)?;
        let (port, rest) = split_label(text, |label| label.len() > 1 && label.starts_with('_'));
        let (escape, rest) = split_label(rest, |label| label == "_");
        // The services of peers have no subsets.
        let has_subsets = escape.is_empty() && matches!(place, Place::Datacenter(_));
        let (subset, service) = split_label(rest, |label| has_subsets && !label.starts_with('_'));
        let port = port.strip_prefix('_').unwrap_or_default();
        let service = namespace::join(namespace, service);
        Ok(Self { port: port.into(), subset: subset.into(), is_escaped: !escape.is_empty(), service })
    }

    /// The service that parsed labels stand for: the longest name with the labels of the port or the subset that
    /// `is_service` accepts, else the name without them.
    #[must_use]
    pub fn resolve(self, is_service: impl Fn(&str) -> bool) -> String {
        let text = self.to_string();
        let (namespace, service) = namespace::split(&self.service);
        let with_port =
            if self.port.is_empty() { None } else { without_last_label(&text, namespace).ok().map(str::to_owned) };
        let with_subset = (!self.subset.is_empty()).then(|| format!("{}.{service}", self.subset));
        let mut longer = with_port.into_iter().chain(with_subset).map(|name| namespace::join(namespace, &name));
        longer.find(|name| is_service(name)).unwrap_or(self.service)
    }
}

/// Splits off the first label if it is wanted and a name remains. No port and no subset contains `~`.
fn split_label(text: &str, is_wanted: impl Fn(&str) -> bool) -> (&str, &str) {
    let fits = |(label, rest): &(&str, &str)| !label.is_empty() && !rest.is_empty() && !label.contains('~');
    text.split_once('.').filter(fits).filter(|(label, _)| is_wanted(label)).unwrap_or(("", text))
}

impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.port.is_empty() {
            write!(f, "_{}.", self.port)?;
        }
        let (namespace, service) = namespace::split(&self.service);
        match self.subset.as_str() {
            "" if self.is_escaped => write!(f, "{ESCAPE}{service}.{namespace}"),
            "" => write!(f, "{service}.{namespace}"),
            subset => write!(f, "{subset}.{service}.{namespace}"),
        }
    }
}

impl Place {
    /// The end of the names of all targets in this place. Mesh gateways forward connections by it.
    #[must_use]
    pub fn domain(&self, trust_domain: &str) -> String {
        match self {
            Self::Datacenter(name) => format!("{name}.internal.{trust_domain}"),
            Self::Peer(name) => format!("{name}.{}", exports(trust_domain)),
        }
    }

    /// Splits a name into the text before [`Place::domain`] without its dot, the place, and the trust domain.
    pub(crate) fn split(name: &str) -> Option<(&str, Self, &str)> {
        let (rest, _cluster_id) = name.strip_suffix(DOMAIN_END)?.rsplit_once('.')?;
        let (before, routing) = rest.rsplit_once('.')?;
        let (before, place) = before.rsplit_once('.')?;
        let place = match routing {
            "internal" => Self::Datacenter(place.into()),
            "external" => Self::Peer(place.into()),
            _ => return None,
        };
        Some((before, place, &name[rest.len() + 1..]))
    }
}

/// Splits off the last label, which is the namespace.
pub(crate) fn split_namespace(text: &str) -> Result<(&str, &str), NameError> {
    text.rsplit_once('.').filter(|(_, last)| namespace::is_valid(last)).ok_or(NameError)
}

fn without_last_label<'a>(text: &'a str, label: &str) -> Result<&'a str, NameError> {
    text.strip_suffix(label).and_then(|rest| rest.strip_suffix('.')).ok_or(NameError)
}

impl fmt::Display for ServerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels = &self.labels;
        let domain = self.place.domain(&self.trust_domain);
        match self.place {
            Place::Datacenter(_) => write!(f, "{labels}.{domain}"),
            Place::Peer(_) => write!(f, "{labels}.{PARTITION}.{domain}"),
        }
    }
}

impl FromStr for ServerName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let (rest, place, trust_domain) = Place::split(text).ok_or(NameError)?;
        let rest = if matches!(place, Place::Peer(_)) { without_last_label(rest, PARTITION)? } else { rest };
        let labels = Labels::parse(rest, &place)?;
        Ok(Self { labels, place, trust_domain: trust_domain.into() })
    }
}

impl ServerName {
    /// The server name of a port of an exported service, with the exporter's name for the importer.
    #[must_use]
    pub fn exported(service: &str, port: &str, importer: &str, trust_domain: &str) -> Self {
        let labels = Labels { port: port.into(), service: service.into(), ..Labels::default() };
        Self { labels, place: Place::Peer(importer.into()), trust_domain: trust_domain.into() }
    }
}

/// The form of a server name that a TLS handshake carries. That has to be a DNS name (RFC 6066, 3), and TLS libraries refuse
/// others, so labels that DNS does not allow are replaced by their hashes. Gateways accept both forms.
#[must_use]
pub fn for_tls(name: &str) -> String {
    const LABEL_MAX: usize = 63;
    const NAME_MAX: usize = 253;

    let hashed = |text: &str| {
        let hash = Sha256::digest(text.to_ascii_lowercase());
        hash.iter().take(12).fold(String::from("_sha256-"), |label, byte| format!("{label}{byte:02x}"))
    };
    let is_valid = |label: &str| {
        let has_valid_bytes = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
        has_valid_bytes && (1..=LABEL_MAX).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-')
    };

    if name.is_empty() {
        return String::new();
    }
    let mut labels =
        Vec::from_iter(name.split('.').map(|label| if is_valid(label) { label.into() } else { hashed(label) }));

    // While the name is too long, merge its first two labels into one hash. Each label is counted with a dot.
    while labels.iter().map(|label| label.len() + 1).sum::<usize>() > NAME_MAX + 1 {
        let first = labels.remove(0);
        labels[0] = hashed(&format!("{first}.{}", labels[0]));
    }
    labels.join(".")
}

/// The end of the server names of all services that a cluster exports.
#[must_use]
pub fn exports(trust_domain: &str) -> String {
    format!("external.{trust_domain}")
}

/// The server name with which other datacenters call the servers of a datacenter.
#[must_use]
pub fn servers(datacenter: &str) -> String {
    format!("server.{datacenter}{DOMAIN_END}")
}

/// The datacenter in a name of [`servers`].
#[must_use]
pub fn parse_servers(name: &str) -> Option<&str> {
    name.strip_suffix(DOMAIN_END)?.strip_prefix("server.")
}

/// The name in the certificates of a datacenter's client agents.
#[must_use]
pub fn clients(datacenter: &str) -> String {
    format!("client.{datacenter}{DOMAIN_END}")
}

/// The server name with which the dialer of a peering calls the servers of the acceptor.
#[must_use]
pub fn peering(datacenter: &str, trust_domain: &str) -> String {
    format!("server.{datacenter}.peering.{trust_domain}")
}

/// The datacenter and the trust domain in a name of [`peering`].
#[must_use]
pub fn parse_peering(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("server.")?.split_once(".peering.")
}
