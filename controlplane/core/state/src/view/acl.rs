//! Queries of the ACL tables.

use std::sync::Arc;

use uuid::Uuid;
use weft_model::Topic;
use weft_model::acl::{AclTable, AuthMethod, BindingRule, Link, Policy, Role, SecretHash, Token};
use weft_model::catalog::Indexed;

use super::StateView;

impl StateView<'_> {
    /// One token.
    #[must_use]
    pub fn token(&self, accessor: Uuid) -> Option<Indexed<Token>> {
        self.note(Topic::Acl(AclTable::Tokens));
        self.state.acl.tokens.get(&accessor).cloned()
    }

    /// The ACL token with this secret.
    #[must_use]
    pub fn token_by_secret(&self, secret: &SecretHash) -> Option<Indexed<Token>> {
        self.token(*self.state.derived.tokens.get(secret)?)
    }

    /// All ACL tokens, sorted by accessor ID.
    #[must_use]
    pub fn tokens(&self) -> Vec<Indexed<Token>> {
        self.note(Topic::Acl(AclTable::Tokens));
        self.state.acl.tokens.values().cloned().collect()
    }

    /// One policy.
    #[must_use]
    pub fn policy(&self, id: Uuid) -> Option<Indexed<Policy>> {
        self.note(Topic::Acl(AclTable::Policies));
        let builtin = Policy::builtin_by_id(id).map(built_in);
        builtin.or_else(|| self.state.acl.policies.get(&id).cloned())
    }

    /// The ACL policy with this name.
    #[must_use]
    pub fn policy_by_name(&self, name: &str) -> Option<Indexed<Policy>> {
        self.note(Topic::Acl(AclTable::Policies));
        self.policy(self.state.policy_id(name)?)
    }

    /// All ACL policies: the built-in ones first, then the stored ones sorted by ID.
    #[must_use]
    pub fn policies(&self) -> Vec<Indexed<Policy>> {
        self.note(Topic::Acl(AclTable::Policies));
        let builtin = Policy::builtin().iter().map(built_in);
        builtin.chain(self.state.acl.policies.values().cloned()).collect()
    }

    /// One role.
    #[must_use]
    pub fn role(&self, id: Uuid) -> Option<Indexed<Role>> {
        self.note(Topic::Acl(AclTable::Roles));
        self.state.acl.roles.get(&id).cloned()
    }

    /// The ACL role with this name.
    #[must_use]
    pub fn role_by_name(&self, name: &str) -> Option<Indexed<Role>> {
        self.note(Topic::Acl(AclTable::Roles));
        self.role(*self.state.derived.role_names.get(name)?)
    }

    /// All roles, by id.
    #[must_use]
    pub fn roles(&self) -> Vec<Indexed<Role>> {
        self.note(Topic::Acl(AclTable::Roles));
        self.state.acl.roles.values().cloned().collect()
    }

    /// One auth method.
    #[must_use]
    pub fn auth_method(&self, name: &str) -> Option<Indexed<AuthMethod>> {
        self.note(Topic::Acl(AclTable::Methods));
        self.state.acl.methods.get(name).cloned()
    }

    /// All auth methods, sorted by name.
    #[must_use]
    pub fn auth_methods(&self) -> Vec<Indexed<AuthMethod>> {
        self.note(Topic::Acl(AclTable::Methods));
        self.state.acl.methods.values().cloned().collect()
    }

    /// One binding rule.
    #[must_use]
    pub fn binding_rule(&self, id: Uuid) -> Option<Indexed<BindingRule>> {
        self.note(Topic::Acl(AclTable::Rules));
        self.state.acl.rules.get(&id).cloned()
    }

    /// All binding rules, sorted by ID.
    #[must_use]
    pub fn binding_rules(&self) -> Vec<Indexed<BindingRule>> {
        self.note(Topic::Acl(AclTable::Rules));
        self.state.acl.rules.values().cloned().collect()
    }

    /// Links to ACL policies with the policies' current names. Links to deleted policies are left out.
    #[must_use]
    pub fn named_policies(&self, links: &[Link]) -> Vec<Link> {
        let name = |link: &Link| Some(Link { id: link.id, name: self.state.policy_name(link.id)?.to_owned() });
        links.iter().filter_map(name).collect()
    }

    /// Links to ACL roles with the roles' current names. Links to deleted roles are left out.
    #[must_use]
    pub fn named_roles(&self, links: &[Link]) -> Vec<Link> {
        let role = |link: &Link| self.state.acl.roles.get(&link.id).map(|role| role.value.name.clone());
        links.iter().filter_map(|link| Some(Link { id: link.id, name: role(link)? })).collect()
    }
}

/// A built-in ACL policy. Its create and modify indexes are those of the first log entry.
fn built_in(policy: &Policy) -> Indexed<Policy> {
    Indexed { value: Arc::new(policy.clone()), create_index: 1, modify_index: 1 }
}

impl crate::state::State {
    pub(crate) fn policy_id(&self, name: &str) -> Option<Uuid> {
        let builtin = Policy::builtin().iter().find(|policy| policy.name == name).map(|policy| policy.id);
        builtin.or_else(|| self.derived.policy_names.get(name).copied())
    }

    fn policy_name(&self, id: Uuid) -> Option<&str> {
        let builtin = Policy::builtin_by_id(id).map(|policy| policy.name.as_str());
        builtin.or_else(|| self.acl.policies.get(&id).map(|policy| policy.value.name.as_str()))
    }
}
