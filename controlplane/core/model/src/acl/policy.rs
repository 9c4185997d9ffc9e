//! ACL policies.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::builtin::{management, read_only};
use super::rules::Rules;
use crate::Faults;

/// A named set of ACL rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    pub id: Uuid,
    pub name: String,
    pub description: String,
    /// The text of the policy's ACL rules, in HCL or JSON.
    pub rules: String,
    /// The datacenters in which the policy applies. Empty means all.
    pub datacenters: Vec<String>,
}

impl Policy {
    /// The id of `global-management`, which grants everything.
    pub const MANAGEMENT: Uuid = Uuid::from_u128(1);
    /// The id of `builtin/global-read-only`, which grants read access to everything.
    pub const READ_ONLY: Uuid = Uuid::from_u128(2);

    /// The built-in ACL policies, which cannot be changed.
    #[must_use]
    pub fn builtin() -> &'static [Self; 2] {
        static BUILTIN: LazyLock<[Policy; 2]> = LazyLock::new(|| {
            let policy = |id, name: &str, description: &str, rules: Rules| Policy {
                id,
                name: name.to_owned(),
                description: description.to_owned(),
                // The text is that of Consul without namespaces. The ID of the policy decides what it grants.
                rules: Rules { namespace_prefixes: Default::default(), ..rules }.to_string(),
                datacenters: Vec::new(),
            };
            [
                policy(
                    Policy::MANAGEMENT,
                    "global-management",
                    "Builtin Policy that grants unlimited access",
                    management(),
                ),
                policy(
                    Policy::READ_ONLY,
                    "builtin/global-read-only",
                    "Builtin Policy that grants unlimited read access to all components",
                    read_only(),
                ),
            ]
        });
        &BUILTIN
    }

    /// The built-in ACL policy with this id.
    #[must_use]
    pub fn builtin_by_id(id: Uuid) -> Option<&'static Self> {
        Self::builtin().iter().find(|policy| policy.id == id)
    }

    /// Checks the ACL policy. Call this before proposing the policy, not when applying the log entry: the result
    /// depends on the server's version, but all servers must compute the same state.
    ///
    /// # Errors
    /// Consul's error text.
    pub fn validate(&self) -> Result<(), PolicyError> {
        self.validate_name()?;
        Rules::parse(&self.rules).map(drop).map_err(PolicyError::InvalidRules)
    }

    /// Checks only the name of the ACL policy.
    ///
    /// # Errors
    /// Consul's error text.
    pub fn validate_name(&self) -> Result<(), PolicyError> {
        if self.name.is_empty() {
            return Err(PolicyError::MissingName);
        }
        if !is_name(&self.name, 128) {
            return Err(PolicyError::InvalidName);
        }
        Ok(())
    }
}

/// Whether a name is valid for an ACL policy, role or auth method.
#[must_use]
pub fn is_name(name: &str, length_max: usize) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    !name.is_empty() && name.len() <= length_max && name.bytes().all(fits)
}

/// Why an ACL policy is invalid. The messages are Consul's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    #[error("Invalid Policy: no Name is set")]
    MissingName,
    #[error("Invalid Policy: invalid Name. Only alphanumeric characters, '-' and '_' are allowed")]
    InvalidName,
    #[error("Failed to parse ACL rules: {0}")]
    InvalidRules(Faults),
}

crate::into_message!(PolicyError);
