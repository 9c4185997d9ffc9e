//! The agent's own tokens: set by the configuration or over the API, and saved if `enable_token_persistence` is on.

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::OnceLock;

use parking_lot::Mutex;
use weft_host::access::{AgentToken, SetTokenError};
use weft_model::acl::SecretHash;
use weft_model::secret::Secret;
use weft_settings::saved_tokens;
use weft_state::secret_hash;

pub(super) struct AgentTokens {
    tokens: Mutex<Tokens>,
    of_machine: OnceLock<BTreeMap<AgentToken, Secret>>,
    saved_in: Option<PathBuf>,
    /// Lets one request at a time set a token. It is a separate lock, so that readers never wait for the disk.
    writer: Mutex<()>,
}

struct Tokens {
    all: BTreeMap<AgentToken, Secret>,
    /// Agent tokens set over the API. They take precedence over those in the configuration.
    set_by_api: BTreeMap<AgentToken, Secret>,
    /// The digests of the tokens that are not empty.
    hashes: BTreeMap<AgentToken, SecretHash>,
}

impl Tokens {
    fn new(mut all: BTreeMap<AgentToken, Secret>, set_by_api: BTreeMap<AgentToken, Secret>) -> Self {
        all.extend(set_by_api.clone());
        let set = all.iter().filter(|(_, token)| !token.is_empty());
        let hashes = set.map(|(kind, token)| (*kind, secret_hash(token))).collect();
        Self { all, set_by_api, hashes }
    }
}

impl AgentTokens {
    pub(super) fn open(configured: BTreeMap<AgentToken, Secret>, saved_in: Option<PathBuf>) -> anyhow::Result<Self> {
        let set_by_api = saved_in.as_deref().map(saved_tokens::read).transpose()?.unwrap_or_default();
        Ok(Self {
            tokens: Mutex::new(Tokens::new(configured, set_by_api)),
            of_machine: OnceLock::new(),
            saved_in,
            writer: Mutex::new(()),
        })
    }

    /// Replaces the agent tokens of the configuration. Agent tokens set over the API keep precedence.
    pub(super) fn configure(&self, configured: &BTreeMap<AgentToken, Secret>) {
        let mut tokens = self.tokens.lock();
        let mut all = configured.clone();
        all.extend(self.of_machine.get().cloned().unwrap_or_default());
        *tokens = Tokens::new(all, tokens.set_by_api.clone());
    }

    pub(super) fn set_of_machine(&self, tokens: BTreeMap<AgentToken, Secret>) {
        drop(self.of_machine.set(tokens));
        let all = self.tokens.lock().all.clone();
        self.configure(&all);
    }

    /// The agent's own ACL token of this kind, or else its default token; empty if neither is set.
    pub(super) fn or_default(&self, kind: AgentToken) -> Secret {
        let tokens = self.tokens.lock();
        let own = tokens.all.get(&kind).filter(|token| !token.is_empty());
        own.or_else(|| tokens.all.get(&AgentToken::Default)).cloned().unwrap_or_default()
    }

    /// The digest of the agent's own ACL token of this kind, if it is set.
    pub(super) fn hash(&self, kind: AgentToken) -> Option<SecretHash> {
        self.tokens.lock().hashes.get(&kind).copied()
    }

    /// Whether this is the digest of the recovery token. Digests are compared, so that the timing reveals nothing about
    /// the secret.
    pub(super) fn is_recovery(&self, hash: &SecretHash) -> bool {
        self.hash(AgentToken::Recovery).as_ref() == Some(hash)
    }

    pub(super) fn set(&self, kind: AgentToken, token: Secret) -> Result<(), SetTokenError> {
        let _writer = self.writer.lock();
        let mut set_by_api = self.tokens.lock().set_by_api.clone();
        set_by_api.insert(kind, token);
        if let Some(path) = &self.saved_in {
            saved_tokens::write(path, &set_by_api).map_err(SetTokenError::Persist)?;
        }

        // A reload may have changed the configured tokens during the write.
        let mut tokens = self.tokens.lock();
        *tokens = Tokens::new(tokens.all.clone(), set_by_api);
        Ok(())
    }
}
