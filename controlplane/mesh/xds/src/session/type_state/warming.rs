//! Warms the new filter chains of a transparent listener for the built-in proxy of version 0.1.0. That proxy closes the
//! connections for a chain whose routes or endpoints it lacks, so it gets a chain before any address leads there.

use std::sync::Arc;

use weft_proto::Decode as _;
use weft_proto::envoy::listener::Listener;

use super::{Due, Held, TypeState};
use crate::session::ordering::{PushOrder, Readiness};
use crate::set::{Resource, ResourceSet, ResourceType};

impl TypeState {
    /// Lets the client warm the new filter chains of a listener before connections reach them. Returns what is due
    /// instead of `new`: sending a preliminary listener, or waiting. `None` if `new` needs no such step.
    pub(super) fn warm(&self, new: &Resource, push_order: &PushOrder<'_>) -> Option<Due> {
        if !self.warms_chains {
            return None;
        }
        let Held::Acked(held) = self.copies.get(new.name())? else { return None };

        // Nothing needs warming if the client has all that the new version refers to, or has rejected a resource and so
        // may never get it. Wait if the client holds a preliminary listener (`is_first`) that is still warming.
        let awaited: Vec<_> = new.refs().iter().filter(|pointer| push_order.is_awaited(pointer)).collect();
        if awaited.is_empty() {
            return None;
        }
        if held.is_first() && awaited.iter().any(|pointer| held.refs().contains(pointer)) {
            return Some(Due::Wait(Readiness::Later));
        }

        // Send a preliminary listener with the new chains, but the previous matcher, so that no address leads to them
        // yet.
        let mut both =
            Listener::from_slice(held.body()).ok().filter(|listener| listener.filter_chain_matcher.is_some())?;
        let mut added = Listener::from_slice(new.body()).ok()?.filter_chains;
        added.retain(|chain| both.filter_chains.iter().all(|former| former.name != chain.name));
        if added.is_empty() {
            return None;
        }
        both.filter_chains.extend(added);
        Some(Due::Put(Arc::new(Resource::of(&both).into_first())))
    }

    /// Keeps the content of the listeners that the client has from an earlier stream, before their set is replaced.
    pub(in crate::session) fn remember_kept(&mut self, set: &ResourceSet) {
        for listener in set.iter(ResourceType::Listener) {
            if self.has(listener) {
                self.copies.insert(listener.name().clone(), Held::Acked(Arc::clone(listener)));
            }
        }
    }
}
