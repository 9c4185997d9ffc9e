//! Applies changes to the ACL tables. Error messages are Consul's.

mod copy;
mod machine;
mod machine_group;
mod method;
mod policy;
mod role;
mod token;

use imbl::OrdMap;
use weft_model::acl::{AclOp, AclTable, Link, Policy};
use weft_model::catalog::Indexed;
use weft_model::feature::NAMESPACES;
use weft_model::{ApplyError, Reply, Topic};

use super::Txn;

/// The result of a change to an ACL table; the error is Consul's message.
type Changed = Result<(), String>;

impl Txn {
    /// Passes an ACL operation to its handler. The handler's error message becomes the reason of the refusal.
    pub(super) fn acl(&mut self, op: &AclOp) -> Result<Reply, ApplyError> {
        let refused = ApplyError::Refused;
        // Older versions refused identities in a namespace only at apply time, so a log may contain them.
        if self.state.level < NAMESPACES && !matches!(op, AclOp::PolicySet { .. }) && op.has_namespaces() {
            return Err(refused("an identity in a namespace needs a higher feature level".to_owned()));
        }

        match op {
            AclOp::Establish { anonymous, initial } => self.establish(anonymous, initial.as_deref()),
            AclOp::Bootstrap { token, reset } => self.bootstrap(token, *reset).map_err(refused)?,
            AclOp::TokenSet { token, form } => self.token_set(token, *form).map_err(refused)?,
            AclOp::TokenDelete(accessor) => self.token_delete(*accessor).map_err(refused)?,
            AclOp::TokenReap => self.token_reap(),
            AclOp::PolicySet { policy, create } => self.policy_set(policy, *create).map_err(refused)?,
            AclOp::PolicyDelete(id) => self.policy_delete(*id).map_err(refused)?,
            AclOp::RoleSet { role, create } => self.role_set(role, *create).map_err(refused)?,
            AclOp::RoleDelete(id) => self.role_delete(*id),
            AclOp::MethodSet(method) => self.method_set(method).map_err(refused)?,
            AclOp::MethodDelete(name) => self.method_delete(name),
            AclOp::RuleSet { rule, create } => self.rule_set(rule, *create).map_err(refused)?,
            AclOp::RuleDelete(id) => self.rule_delete(*id),
            AclOp::Machine(op) => self.machine(op).map_err(refused)?,
            AclOp::Revocation(op) => self.revocation(op)?,
            AclOp::TokensReseal(secrets) => self.tokens_reseal(secrets),
            AclOp::MethodReseal { method, expected_modify_index } => {
                return self.method_reseal(method, *expected_modify_index);
            }
        }
        Ok(Reply::Done)
    }

    pub(super) fn touch_acl(&mut self, table: AclTable) {
        self.state.acl.changed_at = self.index;
        self.touch(Topic::Acl(table));
    }

    /// Replaces links to ACL policies by links with the policies' IDs, without duplicates.
    fn policy_links(&self, links: &[Link], missing: impl Fn(&Link) -> String) -> Result<Vec<Link>, String> {
        stored_links(links, missing, |link| self.linked_policy(link))
    }

    fn role_links(&self, links: &[Link], missing: impl Fn(&Link) -> String) -> Result<Vec<Link>, String> {
        stored_links(links, missing, |link| self.linked_role(link))
    }

    /// The ID of the existing policy to which a link refers by ID or by name.
    fn linked_policy(&self, link: &Link) -> Option<uuid::Uuid> {
        if link.id.is_nil() {
            return self.state.policy_id(&link.name);
        }
        let exists = Policy::builtin_by_id(link.id).is_some() || self.state.acl.policies.contains_key(&link.id);
        exists.then_some(link.id)
    }

    /// The ID of the existing role to which a link refers by ID or by name.
    fn linked_role(&self, link: &Link) -> Option<uuid::Uuid> {
        if link.id.is_nil() {
            return self.state.derived.role_names.get(&link.name).copied();
        }
        self.state.acl.roles.contains_key(&link.id).then_some(link.id)
    }
}

fn stored_links(
    links: &[Link],
    missing: impl Fn(&Link) -> String,
    find: impl Fn(&Link) -> Option<uuid::Uuid>,
) -> Result<Vec<Link>, String> {
    let mut stored = Vec::new();
    for link in links {
        let found = Link::to(find(link).ok_or_else(|| missing(link))?);
        if !stored.contains(&found) {
            stored.push(found);
        }
    }
    Ok(stored)
}

fn no_such(noun: &str, link: &Link) -> String {
    if link.id.is_nil() {
        format!("No such ACL {noun} with name {:?}", link.name)
    } else {
        format!("No such ACL {noun} with ID \"{}\"", link.id)
    }
}

/// Removes a name from an index, unless it belongs to another row by now: copies arrive in the order of their IDs.
fn release_name(names: &mut OrdMap<String, uuid::Uuid>, name: &str, id: uuid::Uuid) {
    if names.get(name) == Some(&id) {
        names.remove(name);
    }
}

/// Stores a value in an ACL table. Returns whether it differs from the former value.
fn put<K: Ord + Clone, T: Clone + PartialEq>(table: &mut OrdMap<K, Indexed<T>>, key: K, value: T, index: u64) -> bool {
    let former = table.get(&key);
    if former.is_some_and(|former| *former.value == value) {
        return false;
    }
    let stored = Indexed::written(value, former, index);
    table.insert(key, stored);
    true
}
