//! The names of the clusters in which proxies keep the endpoints of a service.

use std::fmt;
use std::str::FromStr;

use crate::server_name::{ESCAPE, Labels, Place, split_namespace};
use crate::{DOMAIN_END, NameError, namespace};

const FAILOVER_TARGET: &str = "failover-target";
const PASSTHROUGH: &str = "passthrough";

/// The name of a cluster, as in Consul: `[<prefix>~…]<labels>.<place>.<internal or external>.<trust domain>`.
/// Without prefixes, the cluster of a target in a datacenter has the target's server name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterName {
    pub prefixes: Vec<Prefix>,
    pub labels: Labels,
    pub place: Place,
    /// The trust domain of the proxy, also for a target at a peer.
    pub trust_domain: String,
}

/// What tells several clusters of one target apart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Prefix {
    /// `failover-target`: a member of an aggregate cluster.
    FailoverTarget,
    /// `passthrough`: the connections of a transparent proxy to single instances.
    Passthrough,
    /// Eight hexadecimal digits: the digest of an upstream that has settings of its own.
    Customized(String),
    /// `_<port>`: the named port that an upstream calls. Other clusters have the port in their [`Labels`].
    Port(String),
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FailoverTarget => f.write_str(FAILOVER_TARGET),
            Self::Passthrough => f.write_str(PASSTHROUGH),
            Self::Customized(digest) => f.write_str(digest),
            Self::Port(port) => write!(f, "_{port}"),
        }
    }
}

impl Prefix {
    fn parse(text: &str) -> Option<Self> {
        match text {
            FAILOVER_TARGET => Some(Self::FailoverTarget),
            PASSTHROUGH => Some(Self::Passthrough),
            _ if text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                Some(Self::Customized(text.into()))
            }
            _ => text.strip_prefix('_').map(|port| Self::Port(port.into())),
        }
    }
}

/// Whether the name of a service begins like a [`Prefix`], so that it needs [`ESCAPE`].
#[must_use]
pub fn has_prefix(service: &str) -> bool {
    let (_, service) = namespace::split(service);
    service.trim_start_matches(ESCAPE).split_once('~').is_some_and(|(prefix, _)| Prefix::parse(prefix).is_some())
}

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.prefixes.iter().try_for_each(|prefix| write!(f, "{prefix}~"))?;
        write!(f, "{}.{}", self.labels, self.place.domain(&self.trust_domain))
    }
}

impl FromStr for ClusterName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let (rest, place, trust_domain) = Place::split(text).ok_or(NameError)?;
        let mut rest = rest;
        let mut prefixes = Vec::new();
        // After a dot, `~` belongs to the name of the service.
        while let Some((first, after)) = rest.split_once('~').filter(|(first, _)| !first.contains('.'))
            && let Some(prefix) = Prefix::parse(first)
        {
            prefixes.push(prefix);
            rest = after;
        }
        Ok(Self { prefixes, labels: Labels::parse(rest, &place)?, place, trust_domain: trust_domain.into() })
    }
}

/// Whether a text is the name of a service's cluster, and not that of a cluster such as `local_app`.
#[must_use]
pub fn is_of_service(name: &str) -> bool {
    Place::split(name).is_some_and(|(rest, ..)| split_namespace(rest).is_ok())
}

/// Splits `cluster.<cluster name>.<statistic>`, the name of a statistic in Envoy.
#[must_use]
pub fn split_statistic(name: &str) -> Option<(&str, &str)> {
    /// The length limit of a cluster's name in bytes.
    const NAME_MAX: usize = 512;
    let name = name.strip_prefix("cluster.")?;
    let mut ends = name.match_indices(DOMAIN_END).map(|(start, _)| start + DOMAIN_END.len());
    let end = ends.find(|end| *end <= NAME_MAX && is_of_service(&name[..*end]))?;
    Some((&name[..end], name[end..].strip_prefix('.')?))
}
