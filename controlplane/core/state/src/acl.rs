//! ACL tables, and the rules that a token grants.

use std::collections::BTreeSet;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;
use weft_model::Topic;
use weft_model::acl::{
    AclTable, AuthMethod, BindingRule, GroupToken, Link, Machine, MachineGrant, Policy, Role, Rules, SecretHash, Token,
    management, read_only,
};
use weft_model::catalog::Indexed;
use weft_model::secret::Secret;
use weft_model::{NodeName, Timestamp};

use crate::state::State;

/// The stored ACL tables. The built-in policies are constants of the program and not stored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AclTables {
    pub(crate) tokens: OrdMap<Uuid, Indexed<Token>>,
    pub(crate) policies: OrdMap<Uuid, Indexed<Policy>>,
    pub(crate) roles: OrdMap<Uuid, Indexed<Role>>,
    pub(crate) methods: OrdMap<String, Indexed<AuthMethod>>,
    pub(crate) rules: OrdMap<Uuid, Indexed<BindingRule>>,
    /// Log index of the last bootstrap of the ACL system; 0 if there was none.
    pub(crate) bootstrapped_at: u64,
    /// Log index of the last change to any ACL table.
    pub(crate) changed_at: u64,
    #[serde(skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) machines: OrdMap<NodeName, Machine>,
    /// The unused join tokens of machines.
    #[serde(skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) machine_grants: OrdMap<NodeName, MachineGrant>,
    #[serde(skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) group_tokens: OrdMap<Uuid, GroupToken>,
}

/// The digest under which the state stores the secret of an ACL token.
#[must_use]
pub fn secret_hash(secret: &Secret) -> SecretHash {
    let mut digest = Sha256::new();
    // This prefix makes the digest differ from a plain SHA-256 hash of the secret, so that it is useless elsewhere.
    digest.update(b"weft acl token\0");
    digest.update(secret.reveal().as_bytes());
    SecretHash(digest.finalize().into())
}

/// The rules that an ACL token grants through its policies, roles and identities.
#[derive(Clone, Debug, PartialEq)]
pub struct Grant {
    pub accessor: Uuid,
    pub expires: Option<Timestamp>,
    /// The ACL rules of a token; `None` if the rules of one of its policies cannot be parsed. The token then grants
    /// nothing, not even what the default policy allows.
    pub rules: Option<Rules>,
}

impl State {
    /// Log index of the last ACL change. Anything derived from the ACL tables before it is outdated.
    #[must_use]
    pub const fn acl_changed_at(&self) -> u64 {
        self.acl.changed_at
    }

    /// The rules that the token with this secret grants in a datacenter; `None` if no token has the secret. The token
    /// may have expired.
    #[must_use]
    pub fn grant(&self, secret: &SecretHash, datacenter: &str) -> Option<Grant> {
        let accessor = self.derived.tokens.get(secret)?;
        let token = &self.acl.tokens.get(accessor)?.value;
        Some(Grant { accessor: *accessor, expires: token.expires, rules: self.rules_of(token, datacenter) })
    }

    /// The topics on which the permissions of a token depend; for a secret that no token has, those of all tokens.
    #[must_use]
    pub fn grant_topics(&self, secret: &SecretHash) -> BTreeSet<Topic> {
        let Some(token) = self.derived.tokens.get(secret).and_then(|accessor| self.acl.tokens.get(accessor)) else {
            return [AclTable::Tokens, AclTable::Policies, AclTable::Roles].map(Topic::Acl).into();
        };

        let Token { accessor, policies, roles, .. } = &*token.value;
        let of_roles =
            roles.iter().filter_map(|link| self.acl.roles.get(&link.id)).flat_map(|role| &role.value.policies);

        let links = policies.iter().chain(roles).chain(of_roles);
        let mut topics: BTreeSet<Topic> = links.map(|link| Topic::AclObject(link.id)).collect();
        topics.insert(Topic::AclObject(*accessor));
        topics
    }

    /// Whether the first management token is still to be created in this datacenter.
    #[must_use]
    pub fn awaits_acl_bootstrap(&self) -> bool {
        self.acl.bootstrapped_at == 0 && !self.is_secondary()
    }

    /// The earliest expiration time of any ACL token.
    #[must_use]
    pub fn first_expiry(&self) -> Option<Timestamp> {
        self.derived.expiring.get_min().map(|(expires, _)| *expires)
    }

    fn rules_of(&self, token: &Token, datacenter: &str) -> Option<Rules> {
        let mut rules = token.identities.rules(datacenter);
        self.add_policies(&token.policies, datacenter, &mut rules)?;
        for role in token.roles.iter().filter_map(|link| self.acl.roles.get(&link.id)) {
            rules.merge(&role.value.identities.rules(datacenter));
            self.add_policies(&role.value.policies, datacenter, &mut rules)?;
        }
        Some(rules)
    }

    fn add_policies(&self, links: &[Link], datacenter: &str, rules: &mut Rules) -> Option<()> {
        for link in links {
            if link.id == Policy::MANAGEMENT {
                rules.merge(&management());
            } else if link.id == Policy::READ_ONLY {
                rules.merge(&read_only());
            } else if let Some(policy) = self.acl.policies.get(&link.id) {
                let datacenters = &policy.value.datacenters;
                if datacenters.is_empty() || datacenters.iter().any(|name| name == datacenter) {
                    rules.merge(&Rules::parse(&policy.value.rules).ok()?);
                }
            }
        }
        Some(())
    }
}
