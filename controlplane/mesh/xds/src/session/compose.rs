//! Composes xDS responses from the resource changes that are due, can be sent now, and fit into the message.
//!
//! The functions are pure: they return what to send and what to record. Incremental responses contain the changes. SotW
//! responses contain all resources for the types with a wildcard, and only the changed ones for the other types.

use std::sync::Arc;

use super::Limits;
use super::ordering::{PushOrder, Readiness};
use super::type_state::{Due, Item, TypeState};
use crate::set::{Name, Resource, ResourceSet, ResourceType, Version};

/// The result of composing an xDS response of one resource type.
#[derive(Debug, Default)]
pub(super) struct Composed {
    /// Names of resources that need not be sent to the client, for example because it has the current version.
    pub(super) clean: Vec<Name>,
    /// Removed resources whose removal a SotW response cannot report, because it contains only changed resources of
    /// their type.
    pub(super) unreported_removals: Vec<Name>,
    /// Resources that are too large to send in an xDS response.
    pub(super) oversized: Vec<Arc<Resource>>,
    /// SotW: the resources that the client has kept from an earlier stream, if they are all up to date, so that no
    /// response is necessary.
    pub(super) kept: Option<Vec<Arc<Resource>>>,
    /// The xDS response to send; `None` if none is due.
    pub(super) message: Option<Message>,
}

/// The content of an xDS response, and its effect on the resources of the client.
#[derive(Debug, Default)]
pub(super) struct Message {
    pub(super) version: Version,
    pub(super) resources: Vec<Arc<Resource>>,
    pub(super) removed: Vec<Name>,
    /// Resources in the response of which the client does not have this version yet.
    pub(super) renewed: Vec<Arc<Resource>>,
    /// Names of resources whose changes are complete with this response.
    pub(super) done: Vec<Name>,
    pub(super) items: Vec<Item>,
}

/// The inputs for composing an xDS response of one resource type.
pub(super) struct Composer<'a> {
    pub(super) of: ResourceType,
    pub(super) state: &'a TypeState,
    pub(super) set: &'a ResourceSet,
    pub(super) push_order: PushOrder<'a>,
    pub(super) limits: &'a Limits,
}

impl Composer<'_> {
    /// Composes an incremental xDS response: changed and removed resources.
    pub(super) fn delta(&self) -> Composed {
        let (mut composed, soon) = self.parts(Message::remove);
        if self.state.response_due() {
            // The client takes the first response of a resource type as complete, so wait for resources that can be
            // sent soon. Otherwise it needs a response, even an empty one.
            if soon {
                composed.message = None;
            } else {
                composed.message.get_or_insert_default();
            }
        }
        self.stamp(composed)
    }

    /// Composes a SotW response of a resource type that is sent in part: only changed resources. The client keeps the
    /// resources that are absent from the response.
    pub(super) fn partial(&self) -> Composed {
        let mut unreported_removals = Vec::new();
        let (mut composed, _) = self.parts(|_, name| unreported_removals.push(name.clone()));
        composed.clean.extend(unreported_removals.iter().cloned());
        composed.unreported_removals = unreported_removals;
        self.stamp(composed)
    }

    fn stamp(&self, mut composed: Composed) -> Composed {
        if let Some(message) = &mut composed.message {
            message.version = self.set.version(self.of);
        }
        composed
    }

    /// Puts the changes that are due into a response until it is full, and passes removals to `remove`. A resource in
    /// `isolated`, which is being retried after a NACK, gets a response of its own. Also returns whether a change waits
    /// only for a cluster that is about to be sent or acknowledged.
    fn parts(&self, mut remove: impl FnMut(&mut Message, &Name)) -> (Composed, bool) {
        let mut composed = Composed::default();
        let mut message = Message::default();
        let mut bytes = 0;
        let mut soon = false;

        let dirty = self.state.dirty().map(|name| (name, false));
        let isolated = self.state.isolated().map(|name| (name, true));
        for (name, is_isolated) in dirty.chain(isolated) {
            // Stop if this resource, or the one that is already in the response, has to be sent alone.
            if let Some((first, _)) = message.items.first()
                && (is_isolated || self.state.is_sent_alone(first) || self.state.is_sent_alone(name))
            {
                break;
            }

            match self.due(name) {
                Due::Nothing => composed.clean.push(name.clone()),
                Due::Wait(readiness) => soon |= readiness == Readiness::Soon,
                Due::Remove => {
                    bytes += name.len();
                    remove(&mut message, name);
                }
                Due::Put(resource) if self.is_too_large(&resource) => {
                    composed.oversized.push(resource);
                }
                Due::Put(resource) => {
                    bytes += resource.delta.len();
                    if bytes > self.limits.message_bytes && !message.items.is_empty() {
                        break;
                    }
                    message.done.push(name.clone());
                    message.put_whole(self.state, resource);
                }
            }
        }

        composed.message = (!message.items.is_empty()).then_some(message);
        (composed, soon)
    }

    /// Composes a SotW response of a resource type that is sent in full: the client deletes resources that are absent.
    /// A resource whose change has to wait is repeated in the version that the client has.
    pub(super) fn whole(&self) -> Composed {
        let mut composed = Composed::default();
        // `response_due`: the client is waiting for a response, even an empty one.
        let mut due = self.state.response_due();
        let mut soon = false;
        let mut message = Message::default();
        for name in self.state.dirty() {
            match self.due(name) {
                Due::Nothing => composed.clean.push(name.clone()),
                Due::Wait(readiness) => soon |= readiness == Readiness::Soon,
                Due::Put(_) | Due::Remove => {
                    due = true;
                    message.done.push(name.clone());
                }
            }
        }

        // The client takes its first response as complete, so that one waits for resources that can be sent soon.
        if !due || (self.state.response_due() && soon) {
            return composed;
        }

        self.add_subscribed(&mut message);
        self.add_removed(&mut message);

        // Send nothing if the response is too large, or if the client has exactly these resources from an earlier
        // stream.
        let bytes: usize = message.resources.iter().map(|resource| resource.any.len()).sum();
        if bytes > self.limits.message_bytes_max {
            composed.oversized = message.renewed;
        } else if self.state.kept_version() == Some(message.version) && message.removes_nothing() {
            composed.kept = Some(message.resources);
        } else {
            message.done.append(&mut composed.clean);
            composed.message = Some(message);
        }
        composed
    }

    fn add_subscribed(&self, message: &mut Message) {
        let offered = self.set.iter(self.of);
        for resource in offered.filter(|resource| self.state.subscription.covers(resource.name())) {
            let name = resource.name();
            match self.state.due(name, Some(resource), &self.push_order) {
                Due::Put(resource) => message.put_whole(self.state, resource),
                Due::Nothing if self.state.has(resource) => message.keep(resource.clone()),
                Due::Nothing | Due::Wait(_) | Due::Remove => {
                    message.keep_last(name, self.state.last(name));
                }
            }
        }
    }

    fn add_removed(&self, message: &mut Message) {
        let gone = |name: &&Name| self.set.get(self.of, name).is_none();
        let mut names: Vec<_> = self.state.held_names().filter(gone).collect();
        names.sort();
        for name in names {
            let must_wait = self.push_order.removal() != Readiness::Ready;
            message.keep_last(name, if must_wait { self.state.last(name) } else { None });
        }
    }

    fn due(&self, name: &Name) -> Due {
        self.state.due(name, self.set.get(self.of, name), &self.push_order)
    }

    fn is_too_large(&self, resource: &Resource) -> bool {
        resource.delta.len() > self.limits.message_bytes_max
    }
}

impl Message {
    fn remove(&mut self, name: &Name) {
        self.removed.push(name.clone());
        self.done.push(name.clone());
        self.items.push((name.clone(), None));
    }

    fn put_whole(&mut self, state: &TypeState, resource: Arc<Resource>) {
        if !state.has(&resource) {
            self.renewed.push(resource.clone());
        }
        self.keep(resource);
    }

    fn keep(&mut self, resource: Arc<Resource>) {
        self.version = self.version.plus(&resource);
        self.items.push((resource.name().clone(), Some(resource.clone())));
        self.resources.push(resource);
    }

    fn keep_last(&mut self, name: &Name, last: Option<&Arc<Resource>>) {
        match last {
            Some(resource) => self.keep(resource.clone()),
            None => self.items.push((name.clone(), None)),
        }
    }

    fn removes_nothing(&self) -> bool {
        self.items.iter().all(|(_, item)| item.is_some())
    }
}
