//! A cache of resolved ACL tokens, valid for one version of the ACL tables.

use std::collections::HashMap;

use weft_api::access::Bearer;
use weft_model::Timestamp;
use weft_model::acl::SecretHash;

/// At this many entries the cache of resolved ACL tokens is cleared, which drops unused tokens.
const ENTRIES_MAX: usize = 16_384;

/// Resolved ACL tokens by the digest of their secret ID. Any change of a token, role or policy clears the cache:
/// changes are rare, and this way no dependency can be missed.
#[derive(Default)]
pub(super) struct Cache {
    changed_at: u64,
    entries: HashMap<SecretHash, (Bearer, Option<Timestamp>)>,
}

impl Cache {
    /// The cached permissions of an ACL token, if the ACL tables last changed at this Raft index and the token has not
    /// expired.
    pub(super) fn get(&self, hash: &SecretHash, changed_at: u64, now: Timestamp) -> Option<Bearer> {
        let (bearer, expires) = self.entries.get(hash).filter(|_| self.changed_at == changed_at)?;
        expires.is_none_or(|expires| expires > now).then(|| bearer.clone())
    }

    /// Adds a resolved token, unless it comes from an older state than the tokens in the cache.
    pub(super) fn put(&mut self, hash: SecretHash, changed_at: u64, bearer: Bearer, expires: Option<Timestamp>) {
        if changed_at < self.changed_at {
            return;
        }
        if changed_at > self.changed_at || self.entries.len() >= ENTRIES_MAX {
            self.entries.clear();
            self.changed_at = changed_at;
        }
        self.entries.insert(hash, (bearer, expires));
    }
}
