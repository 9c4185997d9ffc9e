//! The `acl` block.

use std::collections::BTreeMap;
use std::time::Duration;

use weft_host::access::{AgentToken, DownPolicy};
use weft_model::intention::DefaultPolicy;
use weft_model::secret::Secret;

/// ACL settings. Consul's `policy_ttl` and `role_ttl` have no counterpart: policies and roles are cached with the
/// token.
#[derive(Clone, Debug)]
pub struct AclConfig {
    pub enabled: bool,
    pub default_policy: DefaultPolicy,
    /// Whether listing KV keys requires the `list` permission.
    pub key_list_policy: bool,
    /// Whether tokens set over the API are saved in the data directory.
    pub token_persistence: bool,
    /// The agent's own tokens.
    pub tokens: BTreeMap<AgentToken, Secret>,
    /// The secret ID of the initial management token.
    pub initial_management: Option<Secret>,
    /// How long a client agent caches a resolved token.
    pub token_ttl: Duration,
    pub down_policy: DownPolicy,
    /// Whether the secrets of new tokens are kept, sealed, and whether those who may write a secret can read it.
    pub reveals_secrets: bool,
}

impl Default for AclConfig {
    fn default() -> Self {
        Self {
            enabled: false,
            default_policy: DefaultPolicy::default(),
            key_list_policy: false,
            token_persistence: false,
            tokens: BTreeMap::new(),
            initial_management: None,
            token_ttl: Duration::from_secs(30),
            down_policy: DownPolicy::default(),
            reveals_secrets: false,
        }
    }
}
