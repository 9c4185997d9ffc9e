//! The resources that a client should have, next to those that it has.

use std::collections::BTreeSet;
use std::sync::Arc;

use weft_names::on_demand;

use super::{Response, Session};
use crate::set::{Name, Resource, ResourceType, Version};

/// One resource of a stream.
#[derive(Debug, Clone)]
pub struct Holding {
    pub of: ResourceType,
    pub name: Name,
    /// The resource in the latest set; `None`: the client has not acknowledged its removal yet.
    pub offered: Option<Arc<Resource>>,
    /// The version that the client has acknowledged; `None`: it has none, or its version is unknown after a NACK.
    pub held: Option<Version>,
    /// The resource with the version `held`, unless the client has it from an earlier stream.
    pub acked: Option<Arc<Resource>>,
    pub is_rejected: bool,
}

impl Session {
    /// Whether a response that was just composed changes the rules of the client. Endpoints and taps are no rules, and
    /// neither is the first answer about an address, with the resources that it needs.
    pub(crate) fn changes_rules(&self, Response { of, resources, removed, .. }: &Response) -> bool {
        let state = &self.types[*of];
        let is_listener = |name: &Name| *of == ResourceType::Listener && on_demand::address(name).is_none();
        let is_change = |resource: &Arc<Resource>| {
            !state.has(resource) && (state.holds(resource.name()) || is_listener(resource.name()))
        };
        !matches!(of, ResourceType::Runtime | ResourceType::ClusterLoadAssignment)
            && (resources.iter().any(is_change) || removed.iter().any(is_listener))
    }

    /// The resources to which the client has subscribed, and all others that it has; sorted by type and name.
    pub fn holdings(&self) -> Vec<Holding> {
        let Some(offer) = &self.offer else { return Vec::new() };

        let mut holdings = Vec::new();
        for (of, state) in self.types.iter() {
            let subscribed = offer.set.iter(of).map(|offered| offered.name());
            let subscribed = subscribed.filter(|name| state.subscription.covers(name));

            for name in subscribed.chain(state.held_names()).collect::<BTreeSet<_>>() {
                let offered = offer.set.get(of, name).cloned();
                let held = state.held_version(name);
                let acked = if held.is_some() { state.last(name).cloned() } else { None };
                let is_rejected = offered.as_ref().is_some_and(|offered| state.has_rejected(offered));
                holdings.push(Holding { of, name: name.clone(), offered, held, acked, is_rejected });
            }
        }
        holdings
    }
}
