//! Sealing of all keys of a CA: keys are opened for a plan, sealed before the plan is proposed, and
//! sealed again after the sealing key has changed.
//!
//! ```text
//! CaState ─open─> rotation's plan ─> next ─seal─> Command::CaUpdate
//! ```
//!
//! A key that a plan only copies need not be opened, so a server that lacks a sealing key can still
//! make changes that need no private key.

use std::ops::Deref;

use serde_json::Value;
use weft_model::ca::{CaConfig, CaRoot, CaState, PrivateKeyPem};
use zeroize::Zeroize;

use super::{Keyring, SealError, is_sealed, sealed_with};

/// Takes the place of a root's id when the key of a certificate request is sealed.
const REQUEST: &str = "certificate request";

/// Whether a server can decrypt the private keys of the CA, and whether it can encrypt them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The server can decrypt every private key of the CA, and no key stays in clear text.
    Encrypted,
    /// The CA's private keys are stored in clear text, and this server has no sealing key.
    Unencrypted,
    /// The server cannot decrypt a private key of the CA, so it cannot sign.
    Locked(SealError),
}

/// A value with private keys in clear text, which are wiped from memory on drop.
#[derive(Debug, PartialEq)]
pub struct Decrypted<T: WithKeys>(T);

/// A value that may hold private keys in clear text.
pub trait WithKeys {
    /// Overwrites the keys.
    fn wipe(&mut self);
}

impl WithKeys for CaRoot {
    fn wipe(&mut self) {
        self.signing_key.0.zeroize();
    }
}

impl WithKeys for CaState {
    fn wipe(&mut self) {
        keys_of(self).for_each(|(_, key)| key.0.zeroize());
    }
}

impl WithKeys for CaConfig {
    fn wipe(&mut self) {
        for value in self.config.values_mut() {
            if let Value::String(text) = value {
                text.zeroize();
            }
        }
    }
}

impl<T: WithKeys> Decrypted<T> {
    /// Wraps a value whose private keys are wiped from memory on drop.
    pub const fn new(open: T) -> Self {
        Self(open)
    }
}

impl<T: WithKeys> Deref for Decrypted<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: WithKeys> Drop for Decrypted<T> {
    fn drop(&mut self) {
        self.0.wipe();
    }
}

/// The private keys of the CA, each with the place for which it is sealed.
fn keys_of(state: &mut CaState) -> impl Iterator<Item = (&str, &mut PrivateKeyPem)> {
    let of_roots = state.roots.iter_mut().map(|root| (root.id.as_str(), &mut root.signing_key));
    of_roots.chain(state.request_key.iter_mut().map(|key| (REQUEST, key))).filter(|(_, key)| !key.0.is_empty())
}

/// The decrypted key of the pending certificate request for an outside CA.
///
/// # Errors
/// As [`Keyring::open`].
pub fn open_request(keys: &Keyring, state: &CaState) -> Result<Option<PrivateKeyPem>, SealError> {
    state.request_key.as_ref().map(|key| keys.open(REQUEST, key)).transpose()
}

/// A copy of the root with its private key decrypted, for signing.
///
/// # Errors
/// As [`Keyring::open`].
pub fn open_root(keys: &Keyring, root: &CaRoot) -> Result<Decrypted<CaRoot>, SealError> {
    Ok(Decrypted(CaRoot { signing_key: keys.open(&root.id, &root.signing_key)?, ..root.clone() }))
}

/// A copy of the CA's state with its private keys decrypted where possible. A plan fails when it needs a key that is
/// still encrypted.
#[must_use]
pub fn open(keys: &Keyring, state: &CaState) -> Decrypted<CaState> {
    let mut opened = state.clone();
    for (place, key) in keys_of(&mut opened) {
        if let Ok(open) = keys.open(place, key) {
            *key = open;
        }
    }
    Decrypted(opened)
}

/// Seals (encrypts) every private key in the CA state `next`, which was planned from the decrypted form of `present`.
///
/// # Errors
/// The keys of `present` are sealed, and this server has no sealing key.
pub fn seal(keys: &Keyring, present: &CaState, next: CaState) -> Result<CaState, SealError> {
    // Wipes the clear-text keys if sealing fails.
    let mut next = Decrypted(next);
    let must_seal = present.roots.iter().any(|root| is_sealed(&root.signing_key));
    for (place, key) in keys_of(&mut next.0).filter(|(_, key)| !is_sealed(key)) {
        if keys.is_empty() && must_seal {
            return Err(SealError::Unsealed);
        }
        let sealed = keys.seal(place, key)?;
        key.0.zeroize();
        *key = sealed;
    }
    Ok(std::mem::take(&mut next.0))
}

/// Encrypts every private key of the CA with the first sealing key; `None` when nothing changes. A key that cannot be
/// decrypted stays as it is.
///
/// # Errors
/// As [`Keyring::seal`].
pub fn reseal(keys: &Keyring, state: &CaState) -> Result<Option<CaState>, SealError> {
    let Some(first) = keys.first_id() else { return Ok(None) };
    let mut next = state.clone();
    let mut changed = false;
    for (place, key) in keys_of(&mut next).filter(|(_, key)| sealed_with(key) != Some(first)) {
        if let Ok(mut open) = keys.open(place, key) {
            let sealed = keys.seal(place, &open);
            open.0.zeroize();
            *key = sealed?;
            changed = true;
        }
    }
    Ok(changed.then_some(next))
}

#[must_use]
pub fn condition(keys: &Keyring, state: &CaState) -> Condition {
    let with_key = || state.roots.iter().filter(|root| !root.signing_key.0.is_empty());
    if let Some(fault) = with_key().find_map(|root| open_root(keys, root).err()) {
        return Condition::Locked(fault);
    }
    let is_clear = |root: &CaRoot| !is_sealed(&root.signing_key);
    if keys.is_empty() && with_key().any(is_clear) { Condition::Unencrypted } else { Condition::Encrypted }
}
