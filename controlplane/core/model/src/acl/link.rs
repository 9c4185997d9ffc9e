//! References from ACL tokens and roles to policies and roles.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A reference to an ACL policy or role by its id or, if the id is nil, by its name. Stored links contain only the id,
/// so that they survive a rename.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Link {
    pub id: Uuid,
    pub name: String,
}

impl Link {
    /// A reference to an ACL policy or role by its id.
    #[must_use]
    pub const fn to(id: Uuid) -> Self {
        Self { id, name: String::new() }
    }

    /// A reference to an ACL policy or role by its name.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self { id: Uuid::nil(), name: name.to_owned() }
    }
}
