//! Decides whether the ACL rules of a token grant a permission.

use super::access_level::{AccessLevel, RulePolicy};
use super::permission::Permission;
use super::resource::{GlobalResource, NamedResource};
use super::rules::{Rule, Rules};
use crate::names::namespace;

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
    pub fn new(mut rules: Rules, fallback: Fallback) -> Self {
        rules.place_full_names();
        Self { rules, fallback }
    }

    /// Whether the ACL token has the templated policy `weft/proxy`.
    #[must_use]
    pub const fn is_for_proxy(&self) -> bool {
        self.rules.is_for_proxy
    }

    /// The access to a service with which the ACL token may tap it.
    #[must_use]
    pub const fn tap_level(&self) -> AccessLevel {
        if self.rules.may_tap { AccessLevel::Read } else { AccessLevel::Write }
    }

    /// Whether the ACL token has this permission.
    #[must_use]
    pub fn allows(&self, need: &Permission) -> bool {
        if self.fallback == Fallback::Off {
            return true;
        }

        match need {
            Permission::Global(resource, wanted) => self.allows_global(*resource, *wanted),
            Permission::Named(NamedResource::Service, name, wanted) => {
                self.decide(self.of_service(namespace::split(name)).map(|rule| rule.policy), *wanted)
            }
            Permission::LiteralService(name, wanted) => {
                self.decide(self.of_service((namespace::DEFAULT, name)).map(|rule| rule.policy), *wanted)
            }
            Permission::AllServices(wanted) => self.allows_namespace("*", *wanted, |rule| rule.policy),
            Permission::Named(resource, name, wanted) => {
                self.decide(self.rules.of(*resource, name).map(|rule| rule.policy), *wanted)
            }
            Permission::Prefix(resource, prefix, wanted) => self.allows_prefix(*resource, prefix, *wanted),
            Permission::Any(resource, wanted) => {
                self.fallback == Fallback::Allow || self.rules.all(*resource).any(|rule| rule.policy.allows(*wanted))
            }
            Permission::Intention(service, wanted) => self.allows_intention(service, *wanted),
            Permission::Grant(service, wanted, duration) => match self.rules.of_grant(service) {
                Some(rule) if rule.policy == RulePolicy::Deny => false,
                rule => {
                    rule.is_some_and(|rule| rule.allows(*wanted, *duration)) || self.allows_intention(service, *wanted)
                }
            },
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
    fn allows_prefix(&self, resource: NamedResource, prefix: &str, wanted: AccessLevel) -> bool {
        let at = self.rules.of_prefix(resource, prefix).map(|rule| rule.policy);
        self.decide(at, wanted) && self.rules.below(resource, prefix).all(|rule| rule.policy.allows(wanted))
    }

    fn allows_intention(&self, service: &str, wanted: AccessLevel) -> bool {
        let (namespace, name) = namespace::split(service);
        let allows = |rule: &Rule| intention_policy(rule).allows(wanted);
        match (name, wanted) {
            // As in Consul, read access to any intention includes the intentions for the wildcards that apply with it.
            ("*", AccessLevel::Read | AccessLevel::List) if self.fallback == Fallback::Allow => true,
            ("*", AccessLevel::Read | AccessLevel::List) if matches!(namespace, "*" | namespace::DEFAULT) => {
                self.rules.all(NamedResource::Service).any(allows)
            }
            ("*", AccessLevel::Read | AccessLevel::List) => {
                self.rules.blocks(namespace).any(|block| block.all(NamedResource::Service).any(allows))
            }
            ("*", AccessLevel::Write) => self.allows_namespace(namespace, wanted, intention_policy),
            _ => self.decide(self.of_service((namespace, name)).as_ref().map(intention_policy), wanted),
        }
    }

    /// The rule for a service, from the most specific block that has one.
    fn of_service(&self, (namespace, name): (&str, &str)) -> Option<Rule> {
        let own = self.rules.blocks(namespace).find_map(|block| block.of(NamedResource::Service, name));
        own.or_else(|| self.inherited())
    }

    /// If the default policy allows, a rule can only restrict. The one for all services then applies to each namespace.
    fn inherited(&self) -> Option<Rule> {
        (self.fallback == Fallback::Allow).then(|| self.rules.of_prefix(NamedResource::Service, "")).flatten()
    }

    /// Whether access is allowed to every service of a namespace, or with `*` of all namespaces.
    fn allows_namespace(&self, namespace: &str, wanted: AccessLevel, policy_of: fn(&Rule) -> RulePolicy) -> bool {
        let allows = |rule: &Rule| policy_of(rule).allows(wanted);
        if namespace == "*" && !self.rules.all(NamedResource::Service).all(allows) {
            return false;
        }
        for block in self.rules.blocks(namespace) {
            if !block.below(NamedResource::Service, "").all(allows) {
                return false;
            }
            if block.of_prefix(NamedResource::Service, "").is_some() {
                return true;
            }
        }
        self.decide(self.inherited().as_ref().map(policy_of), wanted)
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
