//! The parts of a plan with their resources. After a change, only the parts that have read a changed topic are built again.

use std::collections::BTreeSet;
use std::sync::Arc;

use weft_mesh::memo::Derived;
use weft_mesh::plan::ClusterId;
use weft_mesh::{Notice, Part};
use weft_model::Topic;
use weft_state::State;

use super::property_override;
use super::shared::{Compiled, SharedResources};
use super::topics::TopicSet;
use crate::set::{Resource, ResourceSet};

/// The parts of a new plan, and the topics that it has read.
pub(super) struct Planned {
    pub(super) parts: BTreeSet<Part>,
    pub(super) topics: BTreeSet<Topic>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct BuiltParts {
    /// Sorted by the part.
    parts: Vec<(Arc<Part>, Compiled)>,
    /// Sorted.
    plan_topics: Arc<[Topic]>,
    /// The topics of the plan and of all parts. The `Arc` is replaced only if they change.
    pub(super) topics: Arc<TopicSet>,
}

/// What an update has taken out of the parts, and put into them.
#[derive(Default)]
pub(super) struct Difference {
    old: Vec<Compiled>,
    new: Vec<Compiled>,
    has_other_topics: bool,
}

impl BuiltParts {
    pub(super) fn is_plan_stale(&self, fired: &BTreeSet<Topic>) -> bool {
        fired.iter().any(|topic| self.plan_topics.binary_search(topic).is_ok())
    }

    pub(super) fn is_stale(&self, fired: &BTreeSet<Topic>) -> bool {
        fired.iter().any(|topic| self.topics.topics.contains(topic))
    }

    pub(super) fn planned(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().map(|(part, _)| &**part)
    }

    pub(super) fn resources(&self) -> impl Iterator<Item = &Arc<Resource>> {
        self.parts.iter().flat_map(|(_, built)| &built.value.resources)
    }

    pub(super) fn notices(&self) -> impl Iterator<Item = &Notice> {
        self.parts.iter().flat_map(|(_, built)| &built.value.notices)
    }

    /// Brings the resources up to date, and returns what has changed. Drops the parts that `planned` no longer has,
    /// builds its new ones, and rebuilds those that have read one of the changed topics, `fired`. `planned` is `None`
    /// if the plan is unchanged.
    pub(super) fn update(
        &mut self,
        cache: &SharedResources,
        state: &State,
        fired: &BTreeSet<Topic>,
        planned: Option<Planned>,
    ) -> Difference {
        let mut difference = Difference::default();
        // The clusters that have an endpoint with a host name, before this update.
        let had_names = self.with_names();
        let added = match planned {
            Some(planned) => self.adopt_plan(cache, planned, &mut difference),
            None => Vec::new(),
        };
        let is_unsorted = !added.is_empty();

        // Clusters are built in a second pass, because their type depends on whether their endpoints have host names.
        let (clusters, others): (Vec<_>, Vec<_>) = added.into_iter().partition(|part| part.cluster().is_some());
        for (added, are_clusters) in [(others, false), (clusters, true)] {
            let names = self.with_names();
            for (part, built) in self.parts.iter_mut().filter(|(part, _)| part.cluster().is_some() == are_clusters) {
                let has_other_type = part
                    .cluster()
                    .is_some_and(|cluster| names.contains(&cluster.id) != had_names.contains(&cluster.id));
                if has_other_type || built.topics.iter().any(|topic| fired.contains(topic)) {
                    difference.replace(built, build(cache, state, part, &names));
                }
            }

            self.parts.reserve_exact(added.len());
            for part in added {
                let built = build(cache, state, &part, &names);
                difference.new.push(Arc::clone(&built));
                self.parts.push((part, built));
            }
        }

        if is_unsorted {
            self.parts.sort_by(|(left, _), (right, _)| left.cmp(right));
        }
        if difference.has_other_topics {
            self.update_topics();
        }
        difference
    }

    /// Drops the parts that a new plan no longer has, and returns those that still have to be built.
    fn adopt_plan(&mut self, cache: &SharedResources, planned: Planned, difference: &mut Difference) -> Vec<Arc<Part>> {
        let Planned { mut parts, topics } = planned;

        // This also removes the known parts from `parts`, which leaves the new ones.
        let gone = self.parts.extract_if(.., |(part, _)| !parts.remove(&**part));
        difference.old.extend(gone.map(|(_, built)| built));
        difference.has_other_topics = !difference.old.is_empty() || !parts.is_empty();

        if !topics.iter().eq(self.plan_topics.iter()) {
            self.plan_topics = topics.into_iter().collect();
            difference.has_other_topics = true;
        }
        parts.into_iter().map(|part| cache.intern(part)).collect()
    }

    /// The clusters with an endpoint that has a host name.
    fn with_names(&self) -> BTreeSet<ClusterId> {
        let parts = self.parts.iter().filter(|(_, built)| built.value.has_names);
        parts.filter_map(|(part, _)| part.endpoints_of().cloned()).collect()
    }

    fn update_topics(&mut self) {
        let mut topics: BTreeSet<&Topic> = self.plan_topics.iter().collect();
        topics.extend(self.parts.iter().flat_map(|(_, built)| built.topics.iter()));
        if !topics.iter().copied().eq(self.topics.topics.iter()) {
            self.topics = TopicSet::new(topics.into_iter().cloned().collect());
        }
    }
}

impl Difference {
    pub(super) fn is_empty(&self) -> bool {
        self.old.is_empty() && self.new.is_empty()
    }

    pub(super) fn apply_to(self, set: &mut ResourceSet) {
        for resource in self.old.iter().flat_map(|built| &built.value.resources) {
            set.remove(resource.resource_type(), resource.name());
        }
        set.extend(self.new.iter().flat_map(|built| &built.value.resources).cloned());
    }

    fn replace(&mut self, built: &mut Compiled, new: Compiled) {
        if !Arc::ptr_eq(built, &new) {
            self.has_other_topics |= built.topics != new.topics;
            self.new.push(Arc::clone(&new));
            self.old.push(std::mem::replace(built, new));
        }
    }
}

/// Builds the resources of a part. A cluster in `names` contains its endpoints, and depends on them.
fn build(cache: &SharedResources, state: &State, part: &Arc<Part>, names: &BTreeSet<ClusterId>) -> Compiled {
    let Some(spec) = part.cluster().filter(|spec| names.contains(&spec.id)) else { return cache.part(state, part) };
    let whole = cache.cluster_by_name(state, spec);
    let Part::Patched(patched) = &**part else { return whole };
    Arc::new(Derived {
        value: property_override::apply(&whole.value, patched),
        topics: whole.topics.clone(),
        changed_at: whole.changed_at,
    })
}
