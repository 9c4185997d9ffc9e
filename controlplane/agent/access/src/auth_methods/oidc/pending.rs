//! A login that waits for the browser. Servers store nothing about it: it travels in the parameter `state`.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use oauth2::PkceCodeVerifier;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;
use weft_model::Timestamp;
use weft_model::secret::Secret;

/// How long a person may take at the provider.
const LIFETIME: Duration = Duration::from_secs(600);

/// The size limit of `state`, which is part of two URLs.
const STATE_BYTES_MAX: usize = 2048;

/// The content of `state`.
#[derive(Serialize, Deserialize)]
pub(super) struct Pending {
    id: Uuid,
    expires: Timestamp,
    pub(super) redirect_uri: String,
    pub(super) meta: BTreeMap<String, String>,
}

impl Pending {
    pub(super) fn new(redirect_uri: String, meta: BTreeMap<String, String>, now: Timestamp) -> Self {
        Self { id: Uuid::new_v4(), expires: now.plus(LIFETIME), redirect_uri, meta }
    }

    /// The value of `state`; `None` if it would be too long.
    pub(super) fn encode(&self) -> Option<String> {
        let state = URL_SAFE_NO_PAD.encode(weft_codec::json::to_vec(self).ok()?);
        (state.len() <= STATE_BYTES_MAX).then_some(state)
    }

    /// Reads `state`; `None` if it is malformed or has expired.
    pub(super) fn decode(state: &str, now: Timestamp) -> Option<Self> {
        if state.len() > STATE_BYTES_MAX {
            return None;
        }
        let pending: Self = weft_codec::json::from_slice(&URL_SAFE_NO_PAD.decode(state).ok()?).ok()?;
        (now < pending.expires).then_some(pending)
    }
}

/// The values that tie the provider's code and ID token to one login. They are hashes of all that identifies the login,
/// so a code is useless with another method, a changed `state`, or without the client's nonce.
pub(super) struct Proofs {
    pub(super) verifier: PkceCodeVerifier,
    pub(super) nonce: String,
}

impl Proofs {
    pub(super) fn of(method: &str, state: &str, client_nonce: &Secret) -> Self {
        let derive = |purpose: &str| {
            let mut hash = Sha256::new();
            for part in [purpose, method, state, client_nonce.reveal()] {
                hash.update(Sha256::digest(part));
            }
            URL_SAFE_NO_PAD.encode(hash.finalize())
        };
        Self { verifier: PkceCodeVerifier::new(derive("verifier")), nonce: derive("nonce") }
    }
}
