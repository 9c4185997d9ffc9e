//! The trust domain of a cluster.

use std::fmt;
use std::str::FromStr;

use super::SpiffeError;
use crate::DOMAIN_END;

/// A trust domain: `<cluster id>.consul`, in lower case.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TrustDomain(String);

impl TrustDomain {
    /// The trust domain of the cluster with this id.
    ///
    /// # Errors
    /// The id has characters that a host name cannot have.
    pub fn of_cluster(cluster_id: &str) -> Result<Self, SpiffeError> {
        format!("{cluster_id}{DOMAIN_END}").parse()
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The part of the trust domain before the first dot: the cluster's id.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        self.0.split('.').next().unwrap_or_default()
    }

    /// The first eight characters of the cluster's id, as common names carry them.
    #[must_use]
    pub fn short(&self) -> &str {
        let id = self.cluster_id();
        id.get(..8).unwrap_or(id)
    }
}

impl FromStr for TrustDomain {
    type Err = SpiffeError;

    fn from_str(text: &str) -> Result<Self, SpiffeError> {
        let label = |label: &str| {
            !label.is_empty()
                && label.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
        };
        if text.len() > 255 || !text.split('.').all(label) {
            return Err(SpiffeError::TrustDomain(text.to_owned()));
        }
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Display for TrustDomain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The trust domains in which the services of one mesh have their identities.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Domains<'a> {
    /// The trust domain in the names of clusters and servers.
    pub current: &'a str,
    /// The next or the previous trust domain of a mesh that is changing it.
    pub alias: Option<&'a str>,
}

impl<'a> Domains<'a> {
    /// The order does not depend on which is current, because Envoy closes the connections of a changed filter chain.
    pub fn iter(self) -> impl Iterator<Item = &'a str> {
        let mut sorted = [Some(self.current), self.alias];
        sorted.sort_unstable();
        sorted.into_iter().flatten()
    }

    #[must_use]
    pub fn contains(self, domain: &str) -> bool {
        self.iter().any(|own| own == domain)
    }
}

impl<'a> From<&'a str> for Domains<'a> {
    fn from(current: &'a str) -> Self {
        Self { current, alias: None }
    }
}
