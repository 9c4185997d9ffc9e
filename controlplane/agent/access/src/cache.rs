//! A cache of resolved ACL tokens, valid for one version of the ACL tables.

use std::collections::HashMap;

use weft_host::access::Bearer;
use weft_model::Timestamp;
use weft_model::acl::SecretHash;

/// Resolved ACL tokens by the digest of their secret ID. Any change of a token, role or policy outdates all entries, so
/// no dependency can be missed, and the cache is never larger than the table of tokens.
#[derive(Default)]
pub(super) struct Cache {
    /// The Raft index of the version of the ACL tables from which all entries were resolved.
    changed_at: u64,
    entries: HashMap<SecretHash, (Bearer, Option<Timestamp>)>,
}

impl Cache {
    /// The cached permissions of an ACL token, if the ACL tables last changed at this Raft index and the token has not
    /// expired.
    pub(super) fn get(&self, hash: &SecretHash, changed_at: u64, now: Timestamp) -> Option<Bearer> {
        if self.changed_at != changed_at {
            return None;
        }

        let (bearer, expires) = self.entries.get(hash)?;
        expires.is_none_or(|expires| expires > now).then(|| bearer.clone())
    }

    /// Adds a resolved token.
    pub(super) fn put(&mut self, hash: SecretHash, changed_at: u64, bearer: Bearer, expires: Option<Timestamp>) {
        if self.changed_at != changed_at {
            *self = Self { changed_at, entries: HashMap::new() };
        }
        self.entries.insert(hash, (bearer, expires));
    }
}

#[cfg(test)]
mod tests {
    use weft_model::acl::Fallback;

    use super::*;

    #[test]
    fn outdated_entries_are_dropped() {
        let mut cache = Cache::default();
        for (token, changed_at) in [(1, 7), (2, 8), (3, 8)] {
            cache.put(SecretHash([token; 32]), changed_at, crate::anonymous(Fallback::Deny), None);
        }
        assert_eq!(cache.entries.len(), 2);
        assert!(cache.get(&SecretHash([2; 32]), 8, Timestamp(0)).is_some());
        assert!(cache.get(&SecretHash([2; 32]), 9, Timestamp(0)).is_none());
    }
}
