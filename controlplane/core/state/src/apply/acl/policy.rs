//! Policies.

use uuid::Uuid;
use weft_model::acl::{AclTable, Policy, Rules};

use super::{Changed, put, release_name};
use crate::apply::Txn;

impl Txn {
    /// Creates or updates an ACL policy. Its name must be unique, and built-in policies cannot be changed.
    pub(super) fn policy_set(&mut self, policy: &Policy, create: bool) -> Changed {
        if let Some(builtin) = Policy::builtin_by_id(policy.id) {
            return Err(format!("Changing the Rules for the builtin {} policy is not permitted", builtin.name));
        }
        let former_name = self.state.acl.policies.get(&policy.id).map(|former| former.value.name.clone());
        if former_name.is_none() && !create {
            return Err(format!("cannot find policy {}", policy.id));
        }

        policy.validate_name()?;
        // Validate the rules of an ACL policy here at feature level 0 only. From level 1 on, the server does this
        // before it proposes the policy.
        if self.state.level() == 0 && !Rules::fit_level_0(&policy.rules) {
            let why = policy.validate().err().map(String::from);
            return Err(why.unwrap_or_else(|| {
                "Failed to parse ACL rules: the cluster has servers of an older version that cannot parse them; \
                 upgrade all servers, or write keys in lower case and JSON without comments"
                    .to_owned()
            }));
        }

        // Consul's messages for a creation and an update differ in their capitals.
        if self.state.policy_id(&policy.name).is_some_and(|other| other != policy.id) {
            return Err(if create {
                format!("Invalid Policy: A Policy with Name {:?} already exists", policy.name)
            } else {
                format!("Invalid Policy: A policy with name {:?} already exists", policy.name)
            });
        }

        if let Some(former_name) = former_name {
            self.state.derived.policy_names.remove(&former_name);
        }
        self.state.derived.policy_names.insert(policy.name.clone(), policy.id);
        if put(&mut self.state.acl.policies, policy.id, policy.clone(), self.index) {
            self.touch_acl(AclTable::Policies);
        }
        Ok(())
    }

    /// Deletes an ACL policy. Links to it stay and grant nothing.
    pub(super) fn policy_delete(&mut self, id: Uuid) -> Changed {
        if let Some(builtin) = Policy::builtin_by_id(id) {
            return Err(format!("Delete operation not permitted on the builtin {} policy", builtin.name));
        }
        self.remove_policy(id);
        Ok(())
    }

    pub(in crate::apply) fn remove_policy(&mut self, id: Uuid) {
        if let Some(former) = self.state.acl.policies.remove(&id) {
            release_name(&mut self.state.derived.policy_names, &former.value.name, id);
            self.touch_acl(AclTable::Policies);
        }
    }
}
