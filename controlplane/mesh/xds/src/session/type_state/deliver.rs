//! Records changed resources, and the xDS responses that deliver them to the client.

use std::sync::Arc;

use super::{Held, PendingResponse, TypeState};
use crate::session::compose::{Composed, Message};
use crate::session::unsettled::{EARLIER_RESOURCES, Span, Spans};
use crate::set::{Name, Resource, ResourceSet, ResourceType};

/// The reason that the ledger shows for a resource that was too large to send, in the place of a client's error text.
const TOO_LARGE: &str = "the resource is too large to send";

impl TypeState {
    /// Records that a new resource set changes the resource `name`. The change was committed at a Raft index within
    /// `span`; `None`: no commit has caused it.
    pub(in crate::session) fn resource_changed(&mut self, name: &Name, span: Option<Span>) {
        let covers = self.subscription.covers(name);
        if let Some(span) = span
            && (covers || self.unsettled.contains(name))
        {
            self.unsettled.change(name, span);
        }
        if covers {
            self.mark_dirty(name);
        }
    }

    /// Schedules the resource `name` because a new version of its parent, a cluster or listener, was sent. `parent` has
    /// the changes of the parent, and `index` is the Raft index of the latest resource set.
    pub(in crate::session) fn resend_child(&mut self, name: &Name, parent: &Spans, index: u64) {
        if self.subscription.covers(name) {
            self.unsettled.inherit(name, parent);
            self.force(name);
            return;
        }
        self.unsettled.inherit_unrequested(name, parent, index);
        if !self.subscription.started() {
            self.parent_sent.insert(name.clone());
        }
    }

    pub(super) fn force(&mut self, name: &Name) {
        self.forced.insert(name.clone());
        self.mark_dirty(name);
    }

    fn mark_dirty(&mut self, name: &Name) {
        self.rejected.remove(name);
        self.isolated.remove(name);
        self.deferred.remove(name);
        self.unsettled.retry(name);
        self.dirty.insert(name.clone());
        self.retry_deferred();
        self.changed_since_sent = true;
    }

    /// Schedules the deferred resources of a rejected response again, because a resource or the subscription has
    /// changed.
    pub(super) fn retry_deferred(&mut self) {
        self.response_due |= self.resumed && self.pending.is_none();
        for name in &self.deferred {
            self.unsettled.retry(name);
        }
        if self.isolate { self.isolated.append(&mut self.deferred) } else { self.dirty.append(&mut self.deferred) }
    }

    /// Records the result of composing an xDS response, even if there is none to send.
    pub(in crate::session) fn note(&mut self, composed: &Composed) {
        for name in &composed.clean {
            self.mark_clean(name);
            if !self.rejected.contains_key(name) {
                self.unsettled.settle(name);
            }
        }
        for name in &composed.unreported_removals {
            self.copies.remove(name);
        }
        for resource in &composed.oversized {
            self.mark_clean(resource.name());
            let version = resource.version();
            self.rejected.insert(resource.name().clone(), version);
            self.unsettled.refuse(resource.name(), &TOO_LARGE.into());
        }
        if let Some(kept) = &composed.kept {
            self.record_kept(kept);
        }
    }

    /// SotW: records that all resources that the client has from an earlier stream are up to date.
    fn record_kept(&mut self, whole: &[Arc<Resource>]) {
        self.response_due = false;
        self.kept_version = None;
        self.resumed = false;
        self.unsettled.settle(EARLIER_RESOURCES);
        for resource in whole {
            self.mark_clean(resource.name());
            self.unsettled.settle(resource.name());
            let held = Held::Acked(resource.clone());
            self.copies.insert(resource.name().clone(), held);
        }
    }

    /// Records which resource changes an xDS response contains. A full response also repeats earlier versions of
    /// resources whose changes have to wait.
    pub(in crate::session) fn note_sent_changes(&mut self, of: ResourceType, message: &Message, set: &ResourceSet) {
        if self.unsettled.is_empty() && self.rejected.is_empty() {
            return;
        }
        for name in &message.done {
            if set.get(of, name).is_none() && !self.copies.contains_key(name) {
                self.unsettled.settle(name);
            }
        }
        for (name, item) in &message.items {
            if item.as_ref() == set.get(of, name) {
                self.unsettled.send(name);
                self.rejected.remove(name);
            }
        }
    }

    /// Records that an xDS response was sent to the client.
    pub(in crate::session) fn sent(&mut self, nonce: &str, message: &Message) {
        for name in &message.done {
            self.mark_clean(name);
        }
        self.response_due = false;
        self.kept_version = None;
        self.changed_since_sent = false;
        self.last_nonce = Some(nonce.to_owned());
        let gone = message.items.iter().filter(|(_, item)| item.is_none());
        self.pending = Some(Box::new(PendingResponse {
            nonce: nonce.to_owned(),
            gone: gone.map(|(name, _)| name.clone()).collect(),
            items: message.items.clone(),
        }));
    }

    fn mark_clean(&mut self, name: &Name) {
        self.dirty.remove(name);
        self.isolated.remove(name);
        self.deferred.remove(name);
        self.forced.remove(name);
    }
}
