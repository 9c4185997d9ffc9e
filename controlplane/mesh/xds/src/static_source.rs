//! A source of resource sets whose set the caller chooses, the same one for every proxy. The adapter of a conformance
//! suite (set, clear, update, add, remove) needs only a few lines around it.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::watch;

use crate::session::Offer;
use crate::set::{Resource, ResourceSet, ResourceType};
use crate::source::{Freshness, Notices, Opening, ResourceSource, StreamRefused, Subscription};

/// A source that gives every proxy the same resource set. Clones share the set.
#[derive(Debug, Clone)]
pub struct StaticSource {
    state: Arc<watch::Sender<State>>,
}

#[derive(Debug, Clone, Default)]
struct State {
    offer: Offer,
    refused: HashMap<String, StreamRefused>,
}

impl Default for StaticSource {
    fn default() -> Self {
        let state = State { offer: Offer { index: 1, ..Offer::default() }, ..State::default() };
        Self { state: Arc::new(watch::Sender::new(state)) }
    }
}

impl StaticSource {
    /// Changes the resource set atomically and returns its new index.
    pub fn change(&self, change: impl FnOnce(&mut ResourceSet)) -> u64 {
        let mut index = 0;
        self.state.send_modify(|state| {
            change(&mut state.offer.set);
            state.offer.index += 1;
            index = state.offer.index;
        });
        index
    }

    /// Replaces the whole resource set and returns its new index.
    pub fn set(&self, set: ResourceSet) -> u64 {
        self.change(|old| *old = set)
    }

    /// Empties the set.
    pub fn clear(&self) -> u64 {
        self.set(ResourceSet::default())
    }

    /// Adds an xDS resource, or replaces the resource with the same type and name. Returns the new index of the set.
    pub fn put(&self, resource: impl Into<Arc<Resource>>) -> u64 {
        self.change(|set| set.insert(resource))
    }

    /// Removes a resource.
    pub fn remove(&self, of: ResourceType, name: &str) -> u64 {
        self.change(|set| {
            set.remove(of, name);
        })
    }

    /// Refuses new ADS streams of an xDS node, and ends its open streams.
    pub fn refuse(&self, node: &str, refusal: StreamRefused) {
        self.state.send_modify(|state| {
            state.refused.insert(node.to_owned(), refusal);
        });
    }

    /// Accepts ADS streams of a refused xDS node again.
    pub fn allow(&self, node: &str) {
        self.state.send_modify(|state| {
            state.refused.remove(node);
        });
    }

    /// The number of ADS streams that are subscribed to this source.
    pub fn subscribers(&self) -> usize {
        self.state.receiver_count()
    }
}

impl ResourceSource for StaticSource {
    type Subscription = StaticSubscription;

    async fn open(&self, opening: Opening) -> Result<StaticSubscription, StreamRefused> {
        let mut state = self.state.subscribe();
        state.mark_changed();
        let node = opening.node.id;
        match state.borrow().refused.get(&node) {
            Some(refusal) => Err(refusal.clone()),
            None => Ok(()),
        }?;
        Ok(StaticSubscription { state, node })
    }
}

/// The subscription of one ADS stream to a [`StaticSource`].
#[derive(Debug)]
pub struct StaticSubscription {
    state: watch::Receiver<State>,
    node: String,
}

impl Subscription for StaticSubscription {
    async fn changed(&mut self) -> Result<Offer, StreamRefused> {
        let gone = |_| StreamRefused::Unavailable("the resource source was closed".to_owned());
        self.state.changed().await.map_err(gone)?;
        let state = self.state.borrow_and_update();
        match state.refused.get(&self.node) {
            Some(refusal) => Err(refusal.clone()),
            None => Ok(state.offer.clone()),
        }
    }

    fn ask(&mut self, _: weft_mesh::plan::Asked, _: bool) {
        self.state.mark_changed();
    }

    fn node_name(&self) -> String {
        String::new()
    }

    fn sidecar_of(&self) -> Option<&weft_model::ServiceName> {
        None
    }

    fn freshness(&self) -> Option<Freshness> {
        None
    }

    fn notices(&self) -> Option<Notices> {
        None
    }
}
