//! The key that encrypts the snapshots of a cluster.

use aws_lc_rs::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};

/// The key that encrypts a cluster's snapshots. Hidden in debug output.
#[derive(Clone)]
pub struct SealKey([u8; 32]);

impl std::fmt::Debug for SealKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SealKey(hidden)")
    }
}

impl SealKey {
    /// Derives the key that encrypts snapshots from a join secret.
    #[must_use]
    pub fn of_join_secret(secret: &[u8]) -> Option<Self> {
        derive(b"weft", secret, b"weft snapshot v1").map(Self)
    }

    /// The key of the archive with this salt.
    #[must_use]
    pub fn of_archive(&self, salt: &[u8]) -> Option<LessSafeKey> {
        let key = derive(salt, &self.0, b"state.bin")?;
        UnboundKey::new(&AES_256_GCM, &key).ok().map(LessSafeKey::new)
    }
}

fn derive(salt: &[u8], secret: &[u8], purpose: &[u8]) -> Option<[u8; 32]> {
    let mut key = [0; 32];
    let prk = Salt::new(HKDF_SHA256, salt).extract(secret);
    prk.expand(&[purpose], HKDF_SHA256).ok()?.fill(&mut key).ok()?;
    Some(key)
}
