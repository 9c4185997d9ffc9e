//! The sidecars with equal registrations and destinations, which share the plan and the resources of their upstreams.
//! After a change, the first stream of the group compiles them, and the others take its result.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use weft_mesh::plan::{Asked, ListenerForm, Template};
use weft_model::Topic;
use weft_model::ca::Leaf;
use weft_model::catalog::Service;
use weft_state::{State, StateView};

use super::built_parts::{BuiltParts, Planned};
use super::secret;
use super::shared::SharedResources;
use super::topics::Indexes;
use crate::set::{Resource, ResourceSet};

#[derive(Debug)]
pub(super) struct Group {
    registration: Arc<Service>,
    form: ListenerForm,
    /// The last result, while a stream has it. It is valid for each state in which its topics have these indexes.
    last: Mutex<Option<(Weak<GroupResources>, Indexes)>>,
    /// The last certificate, and its secret.
    leaf: Mutex<Option<(String, Arc<Resource>)>>,
}

/// What the sidecars of a group share in one state.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupResources {
    /// `None`: each sidecar needs a plan of its own.
    pub(super) template: Option<Arc<Template>>,
    pub(super) parts: BuiltParts,
    pub(super) set: ResourceSet,
}

impl Group {
    pub(super) fn new(registration: Service, form: ListenerForm) -> Self {
        Self { registration: Arc::new(registration), form, last: Mutex::default(), leaf: Mutex::default() }
    }

    /// The upstream resources that the sidecars of this group share, compiled for `state`. `former` is the calling
    /// stream's previous result, and `fired` the topics that have changed since. `is_member` says whether `former` came
    /// from this group; if not, the resources are planned again.
    pub(super) fn resources(
        &self,
        cache: &SharedResources,
        state: &State,
        former: &GroupResources,
        fired: &BTreeSet<Topic>,
        asked: Option<&Asked>,
        is_member: bool,
    ) -> Arc<GroupResources> {
        // Another stream of the group may already have compiled this state. The lock makes the others wait for it.
        let mut last = self.last.lock();
        if let Some((known, at)) = &*last
            && let Some(known) = known.upgrade()
            && known.parts.topics.indexes(state) == *at
        {
            return known;
        }

        let mut next = former.clone();
        let mut planned = None;
        if !is_member || former.parts.is_plan_stale(fired) {
            cache.count_plan();
            let view = StateView::new(state);
            let (template, parts) = Template::plan(cache.mesh(), &view, &self.registration, self.form, asked).unzip();
            next.template = template.map(Arc::new);
            planned = Some(Planned { parts: parts.unwrap_or_default(), topics: view.into_topics() });
        }
        next.parts.update(cache, state, fired, planned).apply_to(&mut next.set);

        let next = Arc::new(next);
        *last = Some((Arc::downgrade(&next), next.parts.topics.indexes(state)));
        next
    }

    /// The secret with the leaf of the group's service.
    pub(super) fn leaf(&self, leaf: &Leaf) -> Arc<Resource> {
        let mut last = self.leaf.lock();
        last.take_if(|(certificate, _)| *certificate != leaf.cert_pem);
        Arc::clone(&last.get_or_insert_with(|| (leaf.cert_pem.clone(), Arc::new(secret::leaf(leaf)))).1)
    }
}
