//! Decides whether the ACL rules of a token grant a permission.

use super::access_level::{AccessLevel, RulePolicy};
use super::permission::Permission;
use super::resource::{GlobalResource, NamedResource};
use super::rules::{Rule, Rules};

/// The access decision if no ACL rule matches: Consul's `acl.default_policy`, or ACLs disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    /// Allow everything except access to ACLs and to snapshots, which contain all secrets.
    Allow,
    Deny,
    /// ACLs are disabled: allow everything.
    Off,
}

/// The ACL rules of a token, with the decision for permissions that no rule matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorizer {
    rules: Rules,
    fallback: Fallback,
}

impl Authorizer {
    #[must_use]
    pub const fn new(rules: Rules, fallback: Fallback) -> Self {
        Self { rules, fallback }
    }

    /// Whether the ACL token has this permission.
    #[must_use]
    pub fn allows(&self, need: &Permission) -> bool {
        if self.fallback == Fallback::Off {
            return true;
        }
        match need {
            Permission::Global(resource, wanted) => self.allows_global(*resource, *wanted),
            Permission::Named(resource, name, wanted) => {
                self.decide(self.rules.of(*resource, name).map(|rule| rule.policy), *wanted)
            }
            Permission::Prefix(resource, prefix, wanted) => {
                self.allows_prefix(*resource, prefix, *wanted, |rule| rule.policy)
            }
            Permission::Any(resource, wanted) => {
                self.fallback == Fallback::Allow || self.rules.all(*resource).any(|rule| rule.policy.allows(*wanted))
            }
            Permission::Intention(service, wanted) => self.allows_intention(service, *wanted),
            Permission::Snapshot => self.allows_global(GlobalResource::Acl, AccessLevel::Write),
        }
    }

    /// Whether the token may read what was imported from cluster peers. ACL rules name only the services and nodes of this
    /// cluster, so that, as in Consul, this needs write access to any service, or read access to all services and nodes.
    #[must_use]
    pub fn reads_imported(&self) -> bool {
        let reads_all = |resource| self.allows(&Permission::Prefix(resource, String::new(), AccessLevel::Read));
        self.allows(&Permission::Any(NamedResource::Service, AccessLevel::Write))
            || (reads_all(NamedResource::Service) && reads_all(NamedResource::Node))
    }

    fn decide(&self, rule: Option<RulePolicy>, wanted: AccessLevel) -> bool {
        rule.map_or(self.fallback == Fallback::Allow, |policy| policy.allows(wanted))
    }

    fn allows_global(&self, resource: GlobalResource, wanted: AccessLevel) -> bool {
        let own = self.rules.plain.get(&resource).copied();
        match resource {
            GlobalResource::Acl => own.is_some_and(|policy| policy.allows(wanted)),
            GlobalResource::Mesh | GlobalResource::Peering => {
                self.decide(own.or_else(|| self.rules.plain.get(&GlobalResource::Operator).copied()), wanted)
            }
            GlobalResource::Keyring | GlobalResource::Operator => self.decide(own, wanted),
        }
    }

    /// Whether the ACL rules grant access to all names with a prefix. The rule for the prefix itself must grant it (the
    /// default policy if there is none), and also every rule for a longer name or prefix.
    fn allows_prefix(
        &self,
        resource: NamedResource,
        prefix: &str,
        wanted: AccessLevel,
        policy_of: impl Fn(&Rule) -> RulePolicy,
    ) -> bool {
        let at = self.rules.of_prefix(resource, prefix).map(|rule| policy_of(&rule));
        self.decide(at, wanted) && self.rules.below(resource, prefix).all(|rule| policy_of(rule).allows(wanted))
    }

    fn allows_intention(&self, service: &str, wanted: AccessLevel) -> bool {
        match (service, wanted) {
            // As in Consul, read access to any intention includes the intentions for `*`.
            ("*", AccessLevel::Read | AccessLevel::List) => {
                self.fallback == Fallback::Allow
                    || self.rules.all(NamedResource::Service).any(|rule| intention_policy(rule).allows(wanted))
            }
            ("*", AccessLevel::Write) => self.allows_prefix(NamedResource::Service, "", wanted, intention_policy),
            (name, wanted) => {
                self.decide(self.rules.of(NamedResource::Service, name).as_ref().map(intention_policy), wanted)
            }
        }
    }
}

/// The policy for intentions in the ACL rule of a service. If the rule sets none, the intentions can be read if the
/// service can be read.
fn intention_policy(rule: &Rule) -> RulePolicy {
    rule.intentions.unwrap_or(match rule.policy {
        RulePolicy::Deny => RulePolicy::Deny,
        RulePolicy::Read | RulePolicy::List | RulePolicy::Write => RulePolicy::Read,
    })
}
