//! Processes the change to the client's subscription in an xDS request.

use std::collections::HashMap;

use super::{Held, TypeState};
use crate::session::Offer;
use crate::session::message::{Change, TooManyNames};
use crate::session::subscription::SubscriptionDiff;
use crate::session::unsettled::EARLIER_RESOURCES;
use crate::set::{Name, ResourceType, Version};

impl TypeState {
    /// Returns an error if the client's subscription would exceed the limit of resource names after a request.
    pub(in crate::session) fn check_names(
        &self,
        of: ResourceType,
        change: &Change,
        limit: usize,
    ) -> Result<(), TooManyNames> {
        let names = match change {
            Change::Sotw { names, .. } => names.len(),
            Change::Delta { subscribe, initial, .. } => initial.len().max(self.subscription.len() + subscribe.len()),
        };
        let short = of.kind().short;
        if names > limit { Err(TooManyNames { short, names, limit }) } else { Ok(()) }
    }

    /// Changes the client's subscription, and schedules the resources that it requires.
    pub(in crate::session) fn subscribe(&mut self, of: ResourceType, change: Change, offer: Option<&Offer>) {
        // Reuse the offered resource's name, so that all streams share one allocation.
        let shared = |name: String| {
            let offered = offer.and_then(|offer| offer.set.get(of, &name));
            offered.map_or_else(|| name.into(), |resource| resource.name().clone())
        };

        let diff = match change {
            Change::Delta { subscribe, unsubscribe, initial } => {
                let initial = initial.into_iter().map(|(name, version)| (shared(name), version)).collect();
                self.subscribe_delta(of, subscribe.into_iter().map(shared).collect(), &unsubscribe, &initial)
            }
            Change::Sotw { names, version } => {
                self.subscribe_sotw(of, names.into_iter().map(shared).collect(), &version)
            }
        };

        if diff.wildcard_on {
            let offered = offer.into_iter().flat_map(|offer| offer.set.iter(of));
            let names = offered.map(|resource| resource.name().clone());
            self.dirty.extend(names);
            self.retry_deferred();
        }

        // Until the client acknowledges the requested resources, it may have any earlier version of them, or none.
        self.note_requested_changes(&diff, offer.map_or(0, |offer| offer.index));
        self.parent_sent.clear();
    }

    /// Records that the client does not have the resources that it has requested, or may have any earlier version of
    /// them.
    fn note_requested_changes(&mut self, diff: &SubscriptionDiff, index: u64) {
        if !(diff.first || diff.wildcard_on) && diff.added.is_empty() && diff.dropped.is_empty() {
            return;
        }
        for name in self.dirty.iter().chain(&self.isolated) {
            self.unsettled.request(name, index);
        }
        if diff.first && self.resumed {
            self.unsettled.request(&EARLIER_RESOURCES.into(), index);
        }
    }

    /// Applies an incremental request to the subscription, and schedules the resources that the client then needs.
    /// `initial` has the versions that it has kept from an earlier stream.
    fn subscribe_delta(
        &mut self,
        of: ResourceType,
        subscribe: Vec<Name>,
        unsubscribe: &[String],
        initial: &HashMap<Name, String>,
    ) -> SubscriptionDiff {
        let diff = self.subscription.apply_delta(of, subscribe, unsubscribe);
        self.remove_unsubscribed(&diff);
        if diff.first {
            self.record_initial_versions(initial);
        }

        // An incremental client with resources from an earlier stream does not wait for a first response.
        let kept_something = diff.first && !initial.is_empty();
        self.response_due |= diff.wildcard_on && !kept_something;

        if self.subscription.wildcard() {
            // The client deletes an unsubscribed resource even if its wildcard subscription still includes it, so send
            // it again.
            for name in &diff.dropped {
                self.force(name);
            }
        }

        // A requested resource is sent even if it is unchanged, unless the client has kept it and has no new cluster or
        // listener that waits for it.
        for name in &diff.added {
            let kept = diff.first && initial.contains_key(&**name);
            if !kept || self.parent_sent.contains(name) {
                self.force(name);
            }
        }
        diff
    }

    fn subscribe_sotw(&mut self, of: ResourceType, names: Vec<Name>, version: &str) -> SubscriptionDiff {
        let diff = self.subscription.apply_sotw(of, names);
        self.remove_unsubscribed(&diff);
        let whole = of.kind().wildcard;
        if diff.first && whole {
            self.kept_version = Version::parse(version);
            self.resumed = !version.is_empty();
        }
        let wants = diff.first || diff.wildcard_on || !diff.added.is_empty();
        self.response_due |= whole && wants;
        for name in &diff.added {
            self.force(name);
        }
        diff
    }

    fn record_initial_versions(&mut self, initial: &HashMap<Name, String>) {
        for (name, version) in initial {
            if self.subscription.covers(name) {
                let held = Held::Kept(Version::parse(version));
                self.copies.insert(name.clone(), held);
                self.dirty.insert(name.clone());
            }
        }
    }

    /// Forgets the state of the resources that the subscription no longer covers.
    fn remove_unsubscribed(&mut self, diff: &SubscriptionDiff) {
        let deferred_before = self.deferred.len();
        let Self { subscription, copies, rejected, dirty, deferred, isolated, forced, .. } = self;
        let covers = |name: &Name| subscription.covers(name);

        // The end of the wildcard can affect any resource. Otherwise only the dropped names are affected.
        if diff.wildcard_off {
            copies.retain(|name, _| covers(name));
            rejected.retain(|name, _| covers(name));
            dirty.retain(covers);
            deferred.retain(covers);
            isolated.retain(covers);
            forced.retain(covers);
        }
        for name in diff.dropped.iter().filter(|name| !covers(name)) {
            copies.remove(name);
            rejected.remove(name);
            dirty.remove(name);
            deferred.remove(name);
            isolated.remove(name);
            forced.remove(name);
        }

        // The client may have unsubscribed from the resource that it had rejected. The resources that were deferred
        // because of this rejection can then succeed.
        self.changed_since_sent |= diff.wildcard_off || !diff.dropped.is_empty();
        if self.deferred.len() < deferred_before {
            self.retry_deferred();
        }
    }
}
