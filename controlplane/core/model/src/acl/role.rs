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
    pub fn validate_name(&self) -> Result<(), String> {
        if self.name.is_empty() {
            return Err("Invalid Role: no Name is set".to_owned());
        }
        if !is_name(&self.name, 256) {
            return Err("Invalid Role: invalid Name. Only alphanumeric characters, '-' and '_' are allowed".to_owned());
        }
        Ok(())
    }
}
