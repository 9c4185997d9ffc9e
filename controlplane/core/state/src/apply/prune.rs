//! Drops what the state still has of objects that were deleted before the current retention period.

mod cuts;
mod topics;

use std::time::Duration;

use imbl::OrdMap;
use weft_model::acl::AclTable;
use weft_model::{Reply, Topic};

use super::Txn;
use crate::pending_restore::PendingRestore;
use crate::retention::Period;

/// For this long, an expired join token is refused as expired rather than as unknown.
const EXPIRED_TOKENS_KEPT: Duration = Duration::from_secs(7 * 24 * 3600);

/// The number of names of departed mesh gateways that are kept.
const DEPARTED_MAX: usize = 1024;

impl Txn {
    pub(super) fn prune(&mut self) -> Reply {
        // A former leader may have proposed the same command.
        if !self.state.is_prune_due(self.at) {
            return Reply::Done;
        }

        // The period continues while rows are left, so that the leader proposes the command again.
        if !self.state.prune_topics() {
            return Reply::Done;
        }

        let period = self.state.retention.period;
        self.state.prune_cuts();
        self.state.transparent_indexes.prune(period.index);
        self.state.requests.drop_foreign(self.index);
        self.state.staged.take_if(|restore| Some(restore.progress()) == period.restore);
        // The leader's timers reap tombstones sooner, but they start again with each leader.
        self.kv_reap(period.index);
        self.prune_join_tokens();
        self.prune_departed_gateways();

        self.begin_period();
        Reply::Done
    }

    pub(super) fn begin_period(&mut self) {
        let restore = self.state.staged.as_ref().map(PendingRestore::progress);
        self.state.retention.period = Period { at: self.at, index: self.index, restore };
    }

    fn prune_join_tokens(&mut self) {
        let oldest = self.at.minus(EXPIRED_TOKENS_KEPT);

        let of_machines = &mut self.state.acl.machine_grants;
        if !remove_where(of_machines, |_, grant| grant.expires < oldest).is_empty() {
            self.touch_acl(AclTable::Tokens);
        }

        self.remove_group_tokens(|token| token.has_expired(oldest));

        let of_datacenters = &mut self.state.federation.join_tokens;
        remove_where(of_datacenters, |_, grant| grant.used_by.is_none() && grant.expires < oldest);
    }

    /// Forgets the mesh gateways that departed first. Registering one of them again needs the permission for a new gateway.
    fn prune_departed_gateways(&mut self) {
        let mut names = Vec::from_iter(self.state.departed_gateways.iter().cloned());
        names.sort_by_cached_key(|name| self.state.touched_at(&Topic::Service(name.clone())));
        names.truncate(names.len().saturating_sub(DEPARTED_MAX));

        for name in names {
            self.state.departed_gateways.remove(&name);
            self.touch(Topic::Service(name));
        }
    }
}

/// Removes the rows that match, and returns their values.
fn remove_where<K: Ord + Clone, V: Clone>(table: &mut OrdMap<K, V>, matches: impl Fn(&K, &V) -> bool) -> Vec<V> {
    let keys = Vec::from_iter(table.iter().filter(|(key, value)| matches(key, value)).map(|(key, _)| key.clone()));
    keys.iter().filter_map(|key| table.remove(key)).collect()
}
