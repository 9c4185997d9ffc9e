//! Intentions, which allow or deny calls from a source service to a destination service. An intention is one source of
//! a `service-intentions` entry together with the entry's destination.

mod permission;
mod precedence;
mod token;

use serde::{Deserialize, Serialize};

use crate::catalog::Meta;
use crate::names::{ALL, ServiceName, WILDCARD};
use crate::time::Timestamp;

pub use permission::{HeaderPermission, HttpPermission, Permission};
pub use precedence::precedence;
pub use token::{JwtRequirement, RequiredClaim, RequiredProvider};

/// Whether an intention or permission allows or denies calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Allow,
    Deny,
}

impl Action {
    /// The action's name: `allow` or `deny`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
        }
    }
}

/// The fields of an intention that only the deprecated id-based endpoints set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Legacy {
    /// The UUID of the intention.
    pub id: String,
    pub meta: Meta,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
}

/// An intention, as API responses and the mesh use it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Intention {
    pub source: ServiceName,
    /// The cluster peer of the source. Empty means this cluster and its federation.
    pub source_peer: String,
    pub destination: ServiceName,
    /// The action of the intention, or its list of permissions.
    pub rule: Rule,
    /// The tokens that allowed requests need in addition.
    pub jwt: Option<JwtRequirement>,
    /// The intention has no effect, but sidecars count the requests that it would refuse.
    pub is_audit: bool,
    pub description: String,
    /// Consul's precedence: 9 if both names are exact, 5 if both are wildcards. Higher values apply first.
    pub precedence: u8,
    pub legacy: Option<Legacy>,
    /// The `grant` entry that this intention stands for. Such an intention is never stored.
    #[serde(skip)]
    pub grant: Option<Box<GrantId>>,
    pub create_index: u64,
    pub modify_index: u64,
}

/// The name and the end of a grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrantId {
    pub name: String,
    pub end: Timestamp,
}

impl GrantId {
    /// The end in the form of RFC 3339.
    #[must_use]
    pub fn until(&self) -> String {
        jiff::Timestamp::from_second(self.end.seconds()).unwrap_or_default().to_string()
    }
}

impl Intention {
    /// Whether this is a grant for some requests, which leaves the others to later intentions.
    #[must_use]
    pub const fn is_partial_grant(&self) -> bool {
        self.grant.is_some() && (self.jwt.is_some() || matches!(self.rule, Rule::Permissions(_)))
    }

    /// Whether the intention allows calls only by their requests, and so refuses all connections to a TCP port.
    #[must_use]
    pub const fn needs_http(&self) -> bool {
        match self.rule {
            Rule::Permissions(_) => true,
            Rule::Action(action) => matches!(action, Action::Allow) && self.jwt.is_some(),
        }
    }

    /// The denial that a restricting intention of `default` implies for the other namespaces: it has [`ALL`] in place of
    /// each `*`. Without it, a new namespace would be a way around the intention.
    #[must_use]
    pub fn implied(&self) -> Option<Self> {
        let has_wildcard = self.source == WILDCARD || self.destination == WILDCARD;
        let restricts = self.rule != Rule::Action(Action::Allow) || self.jwt.is_some();
        let widened = |name: &ServiceName| if *name == WILDCARD { ALL.into() } else { name.clone() };
        (has_wildcard && restricts && !self.names_namespace()).then(|| Self {
            source: widened(&self.source),
            source_peer: self.source_peer.clone(),
            destination: widened(&self.destination),
            rule: Rule::Action(Action::Deny),
            jwt: None,
            is_audit: !self.is_enforced(),
            description: format!("implied by the intention {} => {}", self.source, self.destination),
            legacy: None,
            grant: None,
            ..*self
        })
    }

    /// Whether this intention is [implied](Self::implied), and not stored. It has the `precedence` of the stored one then.
    #[must_use]
    pub fn is_implied(&self) -> bool {
        (self.source == ALL || self.destination == ALL)
            && self.precedence != precedence(&self.source, &self.destination)
    }

    /// Whether the source or the destination is outside the namespace `default`.
    #[must_use]
    pub fn names_namespace(&self) -> bool {
        !self.source.is_in_default() || !self.destination.is_in_default()
    }

    /// Whether the intention has an effect. Of its permissions, only those that are not in audit mode have one.
    #[must_use]
    pub fn is_enforced(&self) -> bool {
        let only_counts = matches!(&self.rule, Rule::Permissions(all) if all.iter().all(|permission| permission.audit));
        !self.is_audit && !only_counts
    }

    /// The intention as it would be without audit mode.
    #[must_use]
    pub fn without_audit(mut self) -> Self {
        if let Rule::Permissions(permissions) = &mut self.rule {
            permissions.iter_mut().for_each(|permission| permission.audit = false);
        }
        Self { is_audit: false, ..self }
    }

    /// Whether the intention or a part of it has no effect.
    #[must_use]
    pub fn has_audit(&self) -> bool {
        let of_permission = |permission: &Permission| permission.audit;
        self.is_audit || matches!(&self.rule, Rule::Permissions(permissions) if permissions.iter().any(of_permission))
    }
}

/// The action of an L4 intention, or the permissions of an L7 intention.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Rule {
    Action(Action),
    /// The first permission that matches a request decides. If none matches, the default policy applies.
    Permissions(Vec<Permission>),
}

/// Whether calls are allowed if no intention matches: `default_intention_policy`, else the ACL default policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "DefaultAction"))]
#[serde(rename_all = "lowercase")]
pub enum DefaultPolicy {
    #[default]
    Allow,
    Deny,
}

impl DefaultPolicy {
    /// The default intention policy's name: `allow` or `deny`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
        }
    }
}
