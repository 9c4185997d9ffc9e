//! The agent's own tokens: set by the configuration or over the API, and saved if `enable_token_persistence` is on.

use std::collections::BTreeMap;
use std::path::PathBuf;

use parking_lot::Mutex;
use weft_api::access::AgentToken;
use weft_model::acl::SecretHash;
use weft_model::secret::Secret;
use weft_settings::saved_tokens;
use weft_state::secret_hash;

pub(super) struct AgentTokens {
    tokens: Mutex<Tokens>,
    saved_in: Option<PathBuf>,
}

#[derive(Clone, Default)]
struct Tokens {
    all: BTreeMap<AgentToken, Secret>,
    /// Agent tokens set over the API. They take precedence over those in the configuration.
    set_by_api: BTreeMap<AgentToken, Secret>,
    default: Option<SecretHash>,
    dns: Option<SecretHash>,
    recovery: Option<SecretHash>,
}

impl Tokens {
    fn index(mut self) -> Self {
        let hash = |kind| self.all.get(&kind).filter(|token| !token.is_empty()).map(secret_hash);
        (self.default, self.dns, self.recovery) =
            (hash(AgentToken::Default), hash(AgentToken::Dns), hash(AgentToken::Recovery));
        self
    }
}

impl AgentTokens {
    pub(super) fn open(configured: BTreeMap<AgentToken, Secret>, saved_in: Option<PathBuf>) -> anyhow::Result<Self> {
        let set_by_api = saved_in.as_deref().map(saved_tokens::read).transpose()?.unwrap_or_default();
        let mut all = configured;
        all.extend(set_by_api.iter().map(|(kind, token)| (*kind, token.clone())));
        Ok(Self { tokens: Mutex::new(Tokens { all, set_by_api, ..Tokens::default() }.index()), saved_in })
    }

    /// Replaces the agent tokens of the configuration. Agent tokens set over the API keep precedence.
    pub(super) fn configure(&self, configured: &BTreeMap<AgentToken, Secret>) {
        let mut tokens = self.tokens.lock();
        let mut all = configured.clone();
        all.extend(tokens.set_by_api.iter().map(|(kind, token)| (*kind, token.clone())));
        *tokens = Tokens { all, set_by_api: tokens.set_by_api.clone(), ..Tokens::default() }.index();
    }

    pub(super) fn default_hash(&self) -> Option<SecretHash> {
        self.tokens.lock().default
    }

    /// The agent's own ACL token of this kind, such as the recovery token; empty if it is not set.
    pub(super) fn token(&self, kind: AgentToken) -> Secret {
        self.tokens.lock().all.get(&kind).cloned().unwrap_or_default()
    }

    pub(super) fn dns_hash(&self) -> Option<SecretHash> {
        self.tokens.lock().dns
    }

    /// Whether this is the digest of the recovery token. Digests are compared, so that the timing reveals nothing about
    /// the secret.
    pub(super) fn is_recovery(&self, hash: &SecretHash) -> bool {
        self.tokens.lock().recovery.as_ref() == Some(hash)
    }

    pub(super) fn set(&self, kind: AgentToken, token: Secret) -> Result<(), String> {
        let mut tokens = self.tokens.lock().clone();
        tokens.all.insert(kind, token.clone());
        tokens.set_by_api.insert(kind, token);
        let tokens = tokens.index();
        if let Some(path) = &self.saved_in {
            saved_tokens::write(path, &tokens.set_by_api)
                .map_err(|error| format!("failed to persist tokens: {error}"))?;
        }
        *self.tokens.lock() = tokens;
        Ok(())
    }
}
