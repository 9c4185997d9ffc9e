//! A cache of resolved ACL tokens, valid for one version of the ACL tables.

use std::collections::HashMap;

use weft_host::access::Bearer;
use weft_model::Timestamp;
use weft_model::acl::SecretHash;

/// At this many entries the cache of resolved ACL tokens is cleared, which drops unused tokens.
const ENTRIES_MAX: usize = 65_536;

/// Resolved ACL tokens by the digest of their secret ID. Any change of a token, role or policy outdates all entries, so
/// no dependency can be missed. An outdated entry is replaced at its next use, so that a change costs nothing here.
#[derive(Default)]
pub(super) struct Cache {
    entries: HashMap<SecretHash, (u64, Bearer, Option<Timestamp>)>,
}

impl Cache {
    /// The cached permissions of an ACL token, if the ACL tables last changed at this Raft index and the token has not
    /// expired.
    pub(super) fn get(&self, hash: &SecretHash, changed_at: u64, now: Timestamp) -> Option<Bearer> {
        let (_, bearer, expires) = self.entries.get(hash).filter(|(at, ..)| *at == changed_at)?;
        expires.is_none_or(|expires| expires > now).then(|| bearer.clone())
    }

    /// Adds a resolved token.
    pub(super) fn put(&mut self, hash: SecretHash, changed_at: u64, bearer: Bearer, expires: Option<Timestamp>) {
        if self.entries.len() >= ENTRIES_MAX {
            self.entries.clear();
        }
        self.entries.insert(hash, (changed_at, bearer, expires));
    }
}
