//! The access levels that ACL rules grant and requests need.

use serde::{Deserialize, Serialize};

/// The policy of an ACL rule, such as `read`. Ordered by precedence: of several rules for the same resource, the
/// greatest applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RulePolicy {
    Read,
    /// Only for keys of the key/value store: read, and list the keys with a prefix.
    List,
    Write,
    Deny,
}

/// The access level that a request needs for a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AccessLevel {
    Read,
    List,
    Write,
}

impl RulePolicy {
    /// Parses the policy of an ACL rule, such as `read` or `deny`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Read, Self::List, Self::Write, Self::Deny].into_iter().find(|policy| policy.as_str() == text)
    }

    /// Whether an ACL rule with this policy grants the access level `wanted`. Write includes list, and list includes
    /// read.
    #[must_use]
    pub const fn allows(self, wanted: AccessLevel) -> bool {
        match self {
            Self::Deny => false,
            Self::Read => matches!(wanted, AccessLevel::Read),
            Self::List => matches!(wanted, AccessLevel::Read | AccessLevel::List),
            Self::Write => true,
        }
    }
}

impl AccessLevel {
    /// The access level's name in error messages.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::List => "list",
            Self::Write => "write",
        }
    }
}
