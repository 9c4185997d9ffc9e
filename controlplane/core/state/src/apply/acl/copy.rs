//! Writes the copies of the primary datacenter's policies, roles and tokens.

use std::sync::Arc;

use weft_model::acl::{AclTable, Policy, Role, Token};
use weft_model::catalog::Indexed;
use weft_model::feature::SINGLE_SIGN_ON;

use crate::apply::Txn;

impl Txn {
    pub(in crate::apply) fn copy_policy(&mut self, policy: &Indexed<Policy>) {
        let id = policy.value.id;
        self.remove_policy(id);
        self.state.derived.policy_names.insert(policy.value.name.clone(), id);
        self.state.acl.policies.insert(id, policy.clone());
        self.touch_acl(AclTable::Policies);
    }

    pub(in crate::apply) fn copy_role(&mut self, role: &Indexed<Role>) {
        let id = role.value.id;
        self.role_delete(id);
        self.state.derived.role_names.insert(role.value.name.clone(), id);
        self.state.acl.roles.insert(id, role.clone());
        self.touch_acl(AclTable::Roles);
    }

    /// Stores the copy of a token. It replaces a token of this datacenter that has the same accessor ID or secret.
    pub(in crate::apply) fn copy_token(&mut self, token: &Indexed<Token>) {
        let accessor = token.value.accessor;
        if let Some(&with_same_secret) = self.state.derived.tokens.get(&token.value.secret) {
            self.remove_token(with_same_secret);
        }
        self.remove_token(accessor);

        // A cluster that inherits this state by a promotion or a snapshot must refuse another ACL bootstrap.
        if self.state.acl.bootstrapped_at == 0 && accessor != Token::ANONYMOUS {
            self.state.acl.bootstrapped_at = self.index;
        }

        // The primary may be upgraded first. An older server of this cluster skips the field, and all need equal states.
        let mut token = token.clone();
        if self.state.level < SINGLE_SIGN_ON && !token.value.person.is_empty() {
            Arc::make_mut(&mut token.value).person.clear();
        }

        self.state.derived.add_token(&token.value);
        self.state.acl.tokens.insert(accessor, token);
        self.touch_acl(AclTable::Tokens);
    }
}
