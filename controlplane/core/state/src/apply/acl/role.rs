//! Roles.

use uuid::Uuid;
use weft_model::acl::{AclTable, Role};

use super::{Changed, no_such, put, release_name};
use crate::apply::Txn;

impl Txn {
    /// Creates or updates an ACL role. Its name must be unique, and the policies that it links must exist.
    pub(super) fn role_set(&mut self, role: &Role, create: bool) -> Changed {
        let former_name = self.state.acl.roles.get(&role.id).map(|former| former.value.name.clone());
        if former_name.is_none() && !create {
            return Err(format!("cannot find role {}", role.id));
        }

        role.validate_name()?;
        if self.state.derived.role_names.get(&role.name).is_some_and(|other| *other != role.id) {
            return Err(if create {
                format!("Invalid Role: A Role with Name {:?} already exists", role.name)
            } else {
                format!("Invalid Role: A role with name {:?} already exists", role.name)
            });
        }

        // Store the links by ID, so that a policy can be renamed.
        let mut stored = role.clone();
        stored.policies = self.policy_links(&role.policies, |link| {
            if link.id.is_nil() { no_such("policy", link) } else { format!("No such policy with ID: {}", link.id) }
        })?;
        // `false`: a role is never local to one datacenter, as a token can be.
        stored.identities.validate("role", false)?;
        stored.identities.normalize();

        if let Some(former_name) = former_name {
            self.state.derived.role_names.remove(&former_name);
        }
        self.state.derived.role_names.insert(stored.name.clone(), stored.id);
        if put(&mut self.state.acl.roles, stored.id, stored, self.index) {
            self.touch_acl(AclTable::Roles);
        }
        Ok(())
    }

    /// Deletes an ACL role. Links to it stay and grant nothing.
    pub(in crate::apply) fn role_delete(&mut self, id: Uuid) {
        if let Some(former) = self.state.acl.roles.remove(&id) {
            release_name(&mut self.state.derived.role_names, &former.value.name, id);
            self.touch_acl(AclTable::Roles);
        }
    }
}
