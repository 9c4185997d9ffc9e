//! The replacement of CA roots under which a former member of a federation can sign. Each stage ends when all proxies have
//! it, so that no proxy meets a certificate or a name that it does not accept.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// CA roots that will be distrusted as soon as no proxy needs them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Retirement {
    /// The IDs of the roots.
    pub roots: BTreeSet<String>,
    /// Set in the datacenter that leaves.
    pub domain_change: Option<DomainChange>,
    pub stage: Stage,
    /// When the stage began.
    pub since: Timestamp,
    /// The time for running calls to finish, and for programs without a proxy to load new certificates.
    pub drain: Duration,
    /// Whether an operator has chosen not to wait for proxies that do not follow.
    pub is_forced: bool,
}

/// The trust domains before and after a [`Retirement`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DomainChange {
    pub from: String,
    pub to: String,
}

/// The stages of a [`Retirement`], in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stage {
    /// Proxies learn a new root and accept both trust domains. The root is then activated, and all leaves are renewed.
    #[default]
    Renewing,
    /// Clusters get the names of the new trust domain, so that callers open connections with their new leaves.
    Renaming,
    /// The calls on older connections finish.
    Draining,
    /// Proxies remove the roots and the previous trust domain.
    Distrusting,
    /// Intentions still refuse the previous trust domain, because Envoy may be draining connections from that time.
    Done,
}

impl Retirement {
    /// The trust domain that proxies accept besides the current one.
    #[must_use]
    pub fn alias(&self) -> Option<&str> {
        let change = self.domain_change.as_ref()?;
        match self.stage {
            Stage::Renewing => Some(&change.to),
            Stage::Renaming | Stage::Draining => Some(&change.from),
            Stage::Distrusting | Stage::Done => None,
        }
    }

    /// The previous trust domain, once its identities are no longer accepted.
    #[must_use]
    pub fn refused_domain(&self) -> Option<&str> {
        if self.stage < Stage::Distrusting {
            return None;
        }
        Some(&self.domain_change.as_ref()?.from)
    }
}
