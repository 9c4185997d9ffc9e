//! The resources that ACL rules protect.

use serde::{Deserialize, Serialize};

/// Resources without names that ACL rules protect. A datacenter has one of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum GlobalResource {
    Acl,
    Keyring,
    /// Without an ACL rule for `mesh`, the rule for `operator` applies.
    Mesh,
    Operator,
    /// Without an ACL rule for `peering`, the rule for `operator` applies.
    Peering,
}

/// Resources with names that ACL rules protect. A rule applies to one name, or to all names with a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NamedResource {
    Agent,
    Event,
    Key,
    Node,
    Query,
    Service,
    Session,
}

impl GlobalResource {
    pub(crate) const ALL: [Self; 5] = [Self::Acl, Self::Keyring, Self::Mesh, Self::Operator, Self::Peering];

    /// The resource's name in ACL rules, such as `operator`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Acl => "acl",
            Self::Keyring => "keyring",
            Self::Mesh => "mesh",
            Self::Operator => "operator",
            Self::Peering => "peering",
        }
    }

    /// Parses a resource's name in ACL rules, such as `operator`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|resource| resource.as_str() == text)
    }
}

impl NamedResource {
    pub(crate) const ALL: [Self; 7] =
        [Self::Agent, Self::Event, Self::Key, Self::Node, Self::Query, Self::Service, Self::Session];

    /// The resource's name in ACL rules, such as `service`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Agent => "agent",
            Self::Event => "event",
            Self::Key => "key",
            Self::Node => "node",
            Self::Query => "query",
            Self::Service => "service",
            Self::Session => "session",
        }
    }

    /// Parses a resource's name in ACL rules, such as `service`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|resource| resource.as_str() == text)
    }
}
