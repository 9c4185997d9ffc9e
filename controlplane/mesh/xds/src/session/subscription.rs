//! The subscription of an xDS client to one resource type: names, and possibly the wildcard.
//!
//! For listeners and clusters, a request without names subscribes to all resources (the implicit wildcard), until the
//! client has named a resource. After that, a request without names subscribes to none.

use std::collections::HashSet;

use crate::set::{Name, ResourceType};

const WILDCARD: &str = "*";

/// The subscription of an xDS client to one resource type.
#[derive(Debug, Default)]
pub(super) struct TypeSubscription {
    started: bool,
    named: bool,
    wildcard: bool,
    names: HashSet<Name>,
}

/// The changes that an xDS request makes to a subscription.
#[derive(Debug, Default)]
pub(super) struct SubscriptionDiff {
    /// Whether the request was the first one for this resource type on this stream.
    pub(super) first: bool,
    /// Names of the resources that the client requests with this change.
    pub(super) added: Vec<Name>,
    /// Names of resources from which the client has unsubscribed. The wildcard may still include them.
    pub(super) dropped: Vec<Name>,
    /// Whether the client has subscribed to the wildcard, possibly again.
    pub(super) wildcard_on: bool,
    /// Whether the client has unsubscribed from the wildcard.
    pub(super) wildcard_off: bool,
}

impl TypeSubscription {
    pub(super) fn started(&self) -> bool {
        self.started
    }

    pub(super) fn wildcard(&self) -> bool {
        self.wildcard
    }

    pub(super) fn len(&self) -> usize {
        self.names.len()
    }

    pub(super) fn covers(&self, name: &str) -> bool {
        self.wildcard || self.names.contains(name)
    }

    /// Applies an incremental xDS request to the subscription. Every subscribed name requires a response, even if it
    /// was subscribed before; unsubscribing from a name without a subscription has no effect.
    pub(super) fn apply_delta(
        &mut self,
        of: ResourceType,
        subscribe: Vec<Name>,
        unsubscribe: &[String],
    ) -> SubscriptionDiff {
        let mut diff = self.begin();
        let had_wildcard = self.wildcard;
        let supports_wildcard = of.kind().wildcard;

        // A first request without names subscribes to all resources.
        if diff.first && subscribe.is_empty() && supports_wildcard {
            self.wildcard = true;
            diff.wildcard_on = true;
        }
        for name in subscribe {
            self.named = true;
            if supports_wildcard && &*name == WILDCARD {
                self.wildcard = true;
                diff.wildcard_on = true;
            } else {
                self.names.insert(name.clone());
                diff.added.push(name);
            }
        }

        for name in unsubscribe {
            if supports_wildcard && name == WILDCARD {
                self.wildcard = false;
            } else if let Some(name) = self.names.take(name.as_str()) {
                diff.dropped.push(name);
            }
        }

        // If the request both subscribes to a name and unsubscribes from it, the latter wins.
        diff.wildcard_on &= self.wildcard;
        diff.wildcard_off = had_wildcard && !self.wildcard;
        diff.added.retain(|name| self.names.contains(name));
        diff
    }

    /// Applies a SotW request to the subscription: its names replace the previous list. Only new names require a
    /// response.
    pub(super) fn apply_sotw(&mut self, of: ResourceType, names: Vec<Name>) -> SubscriptionDiff {
        let mut diff = self.begin();
        let had_wildcard = self.wildcard;
        let supports_wildcard = of.kind().wildcard;
        self.named |= !names.is_empty();
        let mut now: HashSet<Name> = names.into_iter().collect();
        self.wildcard = supports_wildcard && (now.remove(WILDCARD) || !self.named);
        diff.wildcard_on = self.wildcard && !had_wildcard;
        diff.wildcard_off = had_wildcard && !self.wildcard;
        diff.added = now.difference(&self.names).cloned().collect();
        diff.dropped = self.names.difference(&now).cloned().collect();
        self.names = now;
        diff
    }

    fn begin(&mut self) -> SubscriptionDiff {
        let first = !self.started;
        self.started = true;
        SubscriptionDiff { first, ..SubscriptionDiff::default() }
    }
}
