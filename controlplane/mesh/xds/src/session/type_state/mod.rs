//! The state of one resource type on one ADS stream: the subscription, the resources that the client has or has
//! rejected, and the names of resources that may differ between the client and the latest resource set.

mod acknowledgement;
mod deliver;
mod subscribe;
mod warming;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use super::ordering::{PushOrder, Readiness};
use super::subscription::TypeSubscription;
use super::unsettled::UnsettledNames;
use crate::set::{Name, Resource, Version, is_users_secret};

/// The version of a resource that the client has, as far as the server knows.
#[derive(Debug)]
enum Held {
    /// The resource that the client has acknowledged on this stream.
    Acked(Arc<Resource>),
    /// The version that the client has from an earlier stream, according to its first request.
    Kept(Option<Version>),
    /// It is unknown which version the client has: the resource was changed or removed (`None`) in a rejected response.
    /// Clients may keep the valid changes of such a response.
    Unknown(Option<Arc<Resource>>),
}

/// The next change to send to the client for one resource.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Due {
    /// Nothing to send: the client has the current version of the resource, or has rejected it.
    Nothing,
    /// Send the resource.
    Put(Arc<Resource>),
    /// Send the removal.
    Remove,
    /// A change of the resource is due, but has to wait for changes of other resource types.
    Wait(Readiness),
}

/// A resource name, and the resource that the client has under it after accepting a response; `None`: no resource.
pub(super) type Item = (Name, Option<Arc<Resource>>);

/// An xDS response that the client has not answered with an ACK or NACK yet.
#[derive(Debug)]
struct PendingResponse {
    nonce: String,
    items: Vec<Item>,
    gone: HashSet<Name>,
}

/// The state of one resource type on one ADS stream.
#[derive(Debug, Default)]
pub(super) struct TypeState {
    pub(super) subscription: TypeSubscription,
    copies: HashMap<Name, Held>,
    /// Resource versions that the client has rejected. They are not sent again unless the client requests them.
    rejected: HashMap<Name, Version>,
    /// Whether the client loses the former version of a resource when it rejects a new one.
    pub(super) drops_former_versions: bool,
    /// Whether the client gets the new filter chains of a listener before the listener itself.
    pub(super) warms_chains: bool,
    /// Whether each certificate of a user gets a response of its own.
    pub(super) isolates_certificates: bool,
    /// Names of resources that may differ between the client and the latest resource set.
    dirty: BTreeSet<Name>,
    /// The resources of a rejected response that the client may not have rejected. They are sent again after the next
    /// change of a resource of this type: if they were sent at once, an invalid response could be repeated forever.
    deferred: BTreeSet<Name>,
    /// Deferred resources of a response whose NACK named no resource. Each is sent in a response of its own, so that
    /// the client rejects only the invalid one.
    isolated: BTreeSet<Name>,
    /// Whether the last NACK named no resource, so that the resources of the rejected response are sent again one by
    /// one.
    isolate: bool,
    /// The resources of which the client does not have the latest version yet, with the Raft indexes of their changes.
    pub(super) unsettled: UnsettledNames,
    /// Names of resources to send even if the client has their current version.
    forced: HashSet<Name>,
    /// Resources whose parent, a cluster or listener, was sent before the client's first request for this resource
    /// type.
    parent_sent: HashSet<Name>,
    /// Whether the client waits for an xDS response, even one without resources.
    response_due: bool,
    /// SotW: the version of all resources of this type that the client has from an earlier stream.
    kept_version: Option<Version>,
    /// SotW: whether the client may have further resources from an earlier stream. It has none after it accepts a full
    /// response.
    resumed: bool,
    pending: Option<Box<PendingResponse>>,
    /// Whether a resource or the subscription has changed since the pending xDS response was composed.
    changed_since_sent: bool,
    last_nonce: Option<String>,
}

impl TypeState {
    /// Frees the memory of the collections that are empty between two changes.
    pub(super) fn shrink(&mut self) {
        if self.dirty.is_empty() {
            self.dirty = BTreeSet::new();
            self.forced.shrink_to_fit();
            self.parent_sent.shrink_to_fit();
        }
        if self.unsettled.is_empty() {
            self.unsettled = UnsettledNames::default();
        }
    }

    pub(super) fn dirty(&self) -> impl Iterator<Item = &Name> {
        self.dirty.iter()
    }

    /// Whether there may be a change to send to the client for the resource `name`.
    pub(super) fn is_due(&self, name: &str) -> bool {
        self.dirty.contains(name) || self.isolated.contains(name)
    }

    pub(super) fn isolated(&self) -> impl Iterator<Item = &Name> {
        self.isolated.iter()
    }

    pub(super) fn is_sent_alone(&self, name: &str) -> bool {
        self.isolates_certificates && is_users_secret(name)
    }

    /// The rejected resources whose error texts are known.
    pub(super) fn rejections(&self) -> impl Iterator<Item = (&Name, &Arc<str>)> {
        self.unsettled.refusals().filter(|(name, _)| self.rejected.contains_key(*name))
    }

    pub(super) fn held_names(&self) -> impl Iterator<Item = &Name> {
        self.copies.keys()
    }

    pub(super) fn response_due(&self) -> bool {
        self.response_due
    }

    pub(super) fn kept_version(&self) -> Option<Version> {
        self.kept_version
    }

    pub(super) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// The number of resources for which there may be a change to send. A response that the client waits for counts as
    /// one more.
    pub(super) fn backlog(&self) -> usize {
        self.dirty.len() + self.isolated.len() + usize::from(self.response_due)
    }

    pub(super) fn may_send(&self) -> bool {
        self.backlog() > 0 && self.subscription.started() && self.pending.is_none()
    }

    /// Whether the client has the current version of all subscribed resources of this type. Also true if it has not
    /// subscribed to the type.
    pub(super) fn is_settled(&self) -> bool {
        let waits = self.pending.is_some() || self.backlog() > 0;
        !self.subscription.started() || !(waits || self.has_failed())
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.deferred.is_empty() || !self.rejected.is_empty()
    }

    /// Whether a resource to which the client has not subscribed has changes that the client does not have yet.
    pub(super) fn has_unsubscribed_changes(&self) -> bool {
        self.unsettled.names().any(|name| !self.subscription.covers(name))
    }

    /// Removes the recorded changes of resources that the client has not subscribed to and that are not in `needed`.
    pub(super) fn forget_unsubscribed_changes(&mut self, needed: &HashSet<Name>) {
        let Self { unsettled, subscription, .. } = self;
        unsettled.retain(|name| subscription.covers(name) || needed.contains(name));
    }

    /// Whether the client has any version of this resource, and no pending response removes it.
    pub(super) fn holds(&self, name: &str) -> bool {
        let leaving = self.pending.as_ref().is_some_and(|pending| pending.gone.contains(name));
        match self.copies.get(name) {
            Some(Held::Acked(_) | Held::Kept(_) | Held::Unknown(Some(_))) => !leaving,
            Some(Held::Unknown(None)) | None => false,
        }
    }

    /// Whether the client has rejected this version of the resource.
    pub(super) fn has_rejected(&self, resource: &Resource) -> bool {
        self.rejected.get(resource.name()) == Some(&resource.version())
    }

    /// Whether the client has rejected the `current` version of a resource.
    pub(super) fn rejects_any(&self, current: impl Fn(&Name) -> Option<Version>) -> bool {
        self.rejected.iter().any(|(name, version)| current(name) == Some(*version))
    }

    /// Whether the client is known to have this version of the resource.
    pub(super) fn has(&self, resource: &Resource) -> bool {
        match self.copies.get(resource.name()) {
            Some(Held::Acked(copy)) => copy.version() == resource.version(),
            Some(Held::Kept(version)) => *version == Some(resource.version()),
            Some(Held::Unknown(_)) | None => false,
        }
    }

    /// The version of a resource that the client is known to have.
    pub(super) fn held_version(&self, name: &str) -> Option<Version> {
        match self.copies.get(name)? {
            Held::Acked(copy) => Some(copy.version()),
            Held::Kept(version) => *version,
            Held::Unknown(_) => None,
        }
    }

    /// The latest version of a resource that was sent and that the client has not rejected, if its content is still
    /// stored.
    pub(super) fn last(&self, name: &str) -> Option<&Arc<Resource>> {
        match self.copies.get(name) {
            Some(Held::Acked(copy)) => Some(copy),
            Some(Held::Unknown(copy)) => copy.as_ref(),
            Some(Held::Kept(_)) | None => None,
        }
    }

    /// Returns the next change to send to the client for the resource `name`.
    pub(super) fn due(&self, name: &str, offered: Option<&Arc<Resource>>, push_order: &PushOrder<'_>) -> Due {
        let forced = self.forced.contains(name);
        match offered {
            Some(resource) if !forced && (self.has(resource) || self.has_rejected(resource)) => Due::Nothing,
            Some(resource) => match push_order.put(resource) {
                Readiness::Ready => self.warm(resource, push_order).unwrap_or_else(|| match resource.first() {
                    Some(preliminary) if !self.holds(name) => Due::Put(Arc::clone(preliminary)),
                    Some(_) | None => Due::Put(Arc::clone(resource)),
                }),
                readiness @ (Readiness::Soon | Readiness::Later) => Due::Wait(readiness),
            },
            None if self.copies.contains_key(name) => match push_order.removal() {
                Readiness::Ready => Due::Remove,
                readiness @ (Readiness::Soon | Readiness::Later) => Due::Wait(readiness),
            },
            None if forced => Due::Remove,
            None => Due::Nothing,
        }
    }
}
