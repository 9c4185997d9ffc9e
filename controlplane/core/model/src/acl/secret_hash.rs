//! Hashes of the secrets of ACL tokens. Only the hash is stored.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The hash of an ACL token's secret. It needs no salt, because secrets are random.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SecretHash(pub [u8; 32]);

impl SecretHash {
    /// Whether no secret hash is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0 == [0; 32]
    }
}

impl fmt::Debug for SecretHash {
    /// Hides the hash, so that it does not appear in logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretHash(hidden)")
    }
}
