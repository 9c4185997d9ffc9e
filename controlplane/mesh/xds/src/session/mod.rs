//! The xDS protocol of one ADS stream, as a state machine without IO.
//!
//! ```text
//! requests -> receive ─┐
//!                      ├─> Session -> poll_response -> responses
//! sets     -> offer   ─┘
//! ```
//!
//! The two xDS variants, incremental (delta) and state of the world (SotW), differ in how a request changes the
//! subscription and in how a response is composed. They share the rest: which resources the client has, which changes
//! are due, and which have to wait. Responses are not queued: a response is composed from the latest set when the
//! stream can send it.

mod compose;
mod holdings;
mod message;
mod nack;
mod ordering;
mod subscription;
mod type_state;
mod unsettled;

use std::collections::HashSet;
use std::sync::Arc;

pub use holdings::Holding;
pub use message::{
    Acknowledgement, Change, ErrorDetail, Limits, Nack, Oversized, Protocol, Request, Response, TooManyNames,
};
pub use unsettled::UnsettledChanges;

use crate::set::{KINDS, Name, PerType, Resource, ResourceSet, ResourceType};
use compose::Composer;
use ordering::PushOrder;
use type_state::TypeState;
use unsettled::Span;

/// The complete resource set of a proxy, and the Raft index from which it was built.
#[derive(Debug, Clone, Default)]
pub struct Offer {
    /// The Raft index.
    pub index: u64,
    /// The xDS resources that the proxy should have.
    pub set: ResourceSet,
}

/// The state of one ADS stream: the subscriptions of the client, its acknowledged and rejected resources, and the
/// latest resource set for the client.
#[derive(Debug)]
pub struct Session {
    protocol: Protocol,
    limits: Limits,
    stream: u64,
    nonces: u64,
    offer: Option<Offer>,
    /// The latest Raft index at which the latest resource set was still current, if it is higher than the set's own
    /// index.
    current_until: u64,
    types: PerType<TypeState>,
    /// Whether no xDS response can be sent until the next request or resource set arrives.
    is_idle: bool,
    has_clusters_first: bool,
    has_secrets_first: bool,
    is_grpc_library: bool,
    oversized: Vec<Oversized>,
}

impl Session {
    /// Creates the session of an ADS stream. The number `stream` must be unique while the server runs, because nonces
    /// contain it.
    pub fn new(protocol: Protocol, stream: u64, limits: Limits) -> Self {
        Self {
            protocol,
            limits,
            stream,
            nonces: 0,
            offer: None,
            current_until: 0,
            types: PerType::default(),
            is_idle: false,
            has_clusters_first: false,
            has_secrets_first: false,
            is_grpc_library: false,
            oversized: Vec::new(),
        }
    }

    /// The session of a client that does not keep the former version of a resource that it rejects. Such a client gets the
    /// former version again if the change is taken back.
    #[must_use]
    pub fn without_former_versions(mut self) -> Self {
        for of in ResourceType::all() {
            self.types[of].drops_former_versions = true;
        }
        self
    }

    /// Sets whether the client gets no listener before it has asked for clusters. A reconnecting Envoy names its
    /// destinations in that request, which it holds back while a cluster is warming.
    #[must_use]
    pub fn with_clusters_first(self, has_clusters_first: bool) -> Self {
        Self { has_clusters_first, ..self }
    }

    /// A session in which no change overtakes that of a secret. The built-in proxy must have the revoked holders of a
    /// service, which come with its roots, before a rule admits that service.
    #[must_use]
    pub fn with_secrets_first(self) -> Self {
        Self { has_secrets_first: true, ..self }
    }

    /// Sets whether the client gets the new filter chains of a transparent listener before their addresses.
    #[must_use]
    pub fn with_warmed_chains(mut self, warms_chains: bool) -> Self {
        self.types[ResourceType::Listener].warms_chains = warms_chains;
        self
    }

    /// The session of an Envoy, whose rejection of a secret names none. With incremental xDS, each certificate of a user
    /// gets a response of its own.
    #[must_use]
    pub fn with_isolated_certificates(mut self) -> Self {
        self.types[ResourceType::Secret].isolates_certificates = self.protocol == Protocol::Delta;
        self
    }

    /// The session of a gRPC library. It asks only for the types that it needs, and forgets a resource when it unsubscribes.
    /// So each change of its subscriptions counts, also with a stale nonce, and its version does not tell what it has.
    #[must_use]
    pub fn of_grpc_library(self) -> Self {
        Self { is_grpc_library: true, ..self }
    }

    /// Processes an xDS request. Returns the ACK or NACK that it contains, if it matches the last response.
    pub fn receive(&mut self, mut request: Request) -> Result<Option<Acknowledgement>, TooManyNames> {
        let of = request.of;
        let state = &mut self.types[of];
        if self.is_grpc_library
            && let Change::Sotw { version, .. } = &mut request.change
        {
            version.clear();
        } else if self.protocol == Protocol::Sotw && state.is_stale(&request.nonce) {
            return Ok(None);
        }
        state.check_names(of, &request.change, self.limits.names_per_type)?;
        let acknowledgement = state.take_acknowledgement(of, &request);
        state.subscribe(of, request.change, self.offer.as_ref());
        self.is_idle = false;
        Ok(acknowledgement)
    }

    /// Records that the latest resource set was still current at this Raft index: the changes in the next set were
    /// committed later.
    pub fn confirm_current(&mut self, index: u64) {
        self.current_until = self.current_until.max(index);
    }

    /// Replaces the resource set of the client. The cost depends on the number of changed resources, not on the size of
    /// the set.
    pub fn offer(&mut self, offer: Offer) {
        let before = self.offer.take();
        let span = match &before {
            Some(before) => Span::between(before.index.max(self.current_until), offer.index),
            None => Some(Span::until(offer.index)),
        };
        let before = before.unwrap_or_default();
        if self.types[ResourceType::Listener].warms_chains {
            self.types[ResourceType::Listener].remember_kept(&before.set);
        }
        for of in ResourceType::all() {
            for name in before.set.changed(&offer.set, of) {
                self.types[of].resource_changed(name, span);
            }
        }
        self.offer = Some(offer);
        self.is_idle = false;
    }

    /// Returns the next xDS response if one is due. The caller must send it: the session sends no other response of
    /// this resource type before the client's ACK or NACK.
    pub fn poll_response(&mut self) -> Option<Response> {
        self.offer.as_ref()?;
        loop {
            let backlog = self.backlog();
            let holds_listeners = self.has_clusters_first && !self.asks_for(ResourceType::Cluster);
            for kind in KINDS.iter().filter(|kind| !holds_listeners || kind.of != ResourceType::Listener) {
                if let Some(response) = self.poll_type(kind.of) {
                    return Some(response);
                }
            }
            // Composing a response may find that no change is due for a resource type. That can unblock changes of
            // other types, so try again.
            if self.backlog() == backlog {
                self.is_idle = true;
                self.forget_unneeded();
                for of in ResourceType::all() {
                    self.types[of].shrink();
                }
                return None;
            }
        }
    }

    /// The Raft index of the latest resource set.
    pub fn offered_index(&self) -> Option<u64> {
        self.offer.as_ref().map(|offer| offer.index)
    }

    /// Whether the client has requested this resource type on this stream.
    pub fn asks_for(&self, of: ResourceType) -> bool {
        self.types[of].subscription.started()
    }

    /// Whether the client has acknowledged the latest version of all subscribed resources of this type.
    pub fn is_settled(&self, of: ResourceType) -> bool {
        self.offer.is_some() && self.types[of].is_settled()
    }

    /// The changes to the client's resources that the client does not have yet.
    pub fn unsettled(&self) -> UnsettledChanges {
        let mut changes = UnsettledChanges::default();
        let Some(offer) = &self.offer else {
            return changes;
        };

        // If no response can be sent and none is pending, the due changes wait for a resource that the client has
        // rejected.
        let is_blocked = self.is_idle && !self.is_awaiting();
        let refusal = self.types.iter().find_map(|(_, state)| state.unsettled.first_refusal());
        let blocker = if is_blocked { refusal } else { None };

        for (of, state) in self.types.iter() {
            changes.add(&state.unsettled, blocker, |name| state.is_due(name));
            let unrequested = of.kind().wildcard && !state.subscription.started() && !self.is_grpc_library;
            if unrequested && offer.set.len(of) > 0 {
                changes.add_unrequested(offer.index);
            }
        }
        changes.normalize();
        changes
    }

    /// Whether the client has rejected the current version of a resource of this type.
    pub(crate) fn has_rejections(&self, of: ResourceType) -> bool {
        self.offer.as_ref().is_some_and(|offer| {
            self.types[of].rejects_any(|name| offer.set.get(of, name).map(|resource| resource.version()))
        })
    }

    /// The current version of a subscribed secret that is sent alone, and another version if the client has acknowledged one.
    pub(crate) fn isolated_certificate(&self, name: &str) -> Option<(&Arc<Resource>, Option<&Arc<Resource>>)> {
        let state = &self.types[ResourceType::Secret];
        let current = self.offer.as_ref()?.set.get(ResourceType::Secret, name)?;
        (state.is_sent_alone(name) && state.subscription.covers(name))
            .then(|| (current, state.last(name).filter(|former| *former != current)))
    }

    /// The secrets that the client has rejected, with its error texts.
    pub(crate) fn rejected_secrets(&self) -> impl Iterator<Item = (&Name, &Arc<str>)> {
        self.types[ResourceType::Secret].rejections()
    }

    /// Whether the client still has to answer an xDS response with an ACK or NACK.
    pub fn is_awaiting(&self) -> bool {
        self.types.iter().any(|(_, state)| state.is_pending())
    }

    /// Returns the resources that were too large to send since the last call.
    pub fn take_oversized(&mut self) -> Vec<Oversized> {
        std::mem::take(&mut self.oversized)
    }

    fn backlog(&self) -> usize {
        self.types.iter().map(|(_, state)| state.backlog()).sum()
    }

    /// Composes the next response of one resource type, and records it as sent. `None` if there is nothing to send now.
    fn poll_type(&mut self, of: ResourceType) -> Option<Response> {
        let offer = self.offer.as_ref()?;
        // Each type has at most one unacknowledged response.
        if !self.types[of].may_send() {
            return None;
        }
        let secrets = &self.types[ResourceType::Secret];
        if self.has_secrets_first && secrets.is_pending() && secrets.backlog() > 0 {
            return None;
        }

        let composer = Composer {
            of,
            state: &self.types[of],
            set: &offer.set,
            push_order: PushOrder::new(of, &self.types, &offer.set),
            limits: &self.limits,
        };
        let composed = match self.protocol {
            Protocol::Delta => composer.delta(),
            Protocol::Sotw if of.kind().wildcard => composer.whole(),
            Protocol::Sotw => composer.partial(),
        };

        // Record what needs no response or is too large, even if there is no message.
        let index = offer.index;
        let state = &mut self.types[of];
        state.note(&composed);
        self.oversized.extend(Oversized::of(of, &composed.oversized));
        let message = composed.message?;

        self.nonces += 1;
        let nonce = weft_names::nonce::of(self.stream, self.nonces, index);
        state.note_sent_changes(of, &message, &offer.set);
        state.sent(&nonce, &message);
        // Envoy warms a changed cluster or listener until it gets its endpoints or routes again, so schedule those.
        self.resend_children(of, &message.renewed, index);

        Some(Response {
            of,
            nonce,
            version: message.version,
            index,
            resources: message.resources,
            removed: message.removed,
        })
    }

    /// Schedules the endpoints of changed clusters and the routes of changed listeners, even if the endpoints or routes
    /// are unchanged: Envoy warms a new cluster or listener until it receives them again. Envoy acknowledges a new
    /// listener at once, before it has the routes, so the listener's changes count as enforced only when the client has
    /// acknowledged the routes too.
    fn resend_children(&mut self, parent: ResourceType, renewed: &[Arc<Resource>], index: u64) {
        for resource in renewed {
            let changes = self.types[parent].unsettled.sent_changes(resource.name());
            for pointer in resource.refs() {
                if pointer.of.kind().parent == Some(parent) {
                    self.types[pointer.of].resend_child(&pointer.name, &changes, index);
                }
            }
        }
    }

    /// Removes the recorded changes of resources that the client does not need: it has not subscribed to them, and has
    /// no parent (cluster or listener) that refers to them. While a response is pending, the client may still get such
    /// a parent.
    fn forget_unneeded(&mut self) {
        let Some(offer) = &self.offer else { return };
        if self.is_awaiting() {
            return;
        }

        for of in ResourceType::all() {
            if !self.types[of].has_unsubscribed_changes() {
                continue;
            }
            let parents = of.kind().parent.into_iter().flat_map(|parent| offer.set.iter(parent));
            let held = parents.filter(|parent| self.types[parent.resource_type()].has(parent));
            let children = held.flat_map(|parent| parent.refs()).filter(|pointer| pointer.of == of);
            let needed: HashSet<Name> = children.map(|pointer| pointer.name.clone()).collect();
            self.types[of].forget_unsubscribed_changes(&needed);
        }
    }
}
