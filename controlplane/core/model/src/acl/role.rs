//! ACL roles.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::identity::Identities;
use super::link::Link;
use super::policy::is_name;

/// A named set of policies and identities, which ACL tokens can refer to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Role {
    pub id: Uuid,
    pub name: String,
    pub description: String,
    pub policies: Vec<Link>,
    pub identities: Identities,
}

impl Role {
    /// Checks the name of the ACL role.
    ///
    /// # Errors
    /// Consul's error text.
    pub fn validate_name(&self) -> Result<(), RoleError> {
        if self.name.is_empty() {
            return Err(RoleError::MissingName);
        }
        if !is_name(&self.name, 256) {
            return Err(RoleError::InvalidName);
        }
        Ok(())
    }
}

/// Why an ACL role is invalid. The messages are Consul's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RoleError {
    #[error("Invalid Role: no Name is set")]
    MissingName,
    #[error("Invalid Role: invalid Name. Only alphanumeric characters, '-' and '_' are allowed")]
    InvalidName,
}

crate::into_message!(RoleError);
