//! Compares the ledger's answers about how far a change has reached the client with the resources that the client has.

use std::collections::BTreeSet;

use proptest::prelude::*;
use weft_xds::set::{Name, ResourceType};

use super::world::{Step, World, content, steps_of};

use ResourceType::{Cluster, ClusterLoadAssignment, Listener, RouteConfiguration};

/// Random test steps whose resource sets give each cluster its own endpoints, and each listener its own routes. The
/// client then needs exactly the endpoints and routes whose names it has as clusters and listeners.
pub fn paired_steps() -> impl Strategy<Value = Vec<Step>> {
    let clusters = prop::collection::btree_map(0..3u8, (content(), content()), 1..4);
    let listeners = prop::collection::btree_map(0..3u8, (content(), content(), 0..8usize), 0..4);
    let offers = (clusters, listeners).prop_map(|(clusters, listeners)| {
        let names: Vec<u8> = clusters.keys().copied().collect();
        let clusters = clusters
            .iter()
            .map(|(n, (cluster, endpoints))| format!("cds/c{n}={cluster}>eds/c{n} eds/c{n}={endpoints}"));
        let listeners = listeners.iter().map(|(n, (listener, routes, to))| {
            let cluster = names[to % names.len()];
            format!("lds/l{n}={listener}>rds/l{n} rds/l{n}={routes}>cds/c{cluster}")
        });
        clusters.chain(listeners).collect::<Vec<_>>()
    });
    steps_of(offers)
}

impl World {
    /// Panics if the ledger counts the client as enforcing a change, but the client has older versions of the changed
    /// resources.
    pub fn assert_enforced_changes_are_held(&self) {
        for index in (1..=self.index).filter(|index| self.enforces(*index)) {
            for (of, name) in self.changed_names(index..=index) {
                let held = self.client.held(of).get(&name);
                let mut newer = self.offers.iter().filter(|(offered, _)| *offered >= index);
                assert!(
                    newer.any(|(_, set)| set.get(of, &name) == held),
                    "the change {index} counts as enforced, but the client has {held:?} of {of:?} {name}"
                );
            }
        }
    }

    /// Panics if the client has the latest content of everything that has changed until some index, but the ledger does
    /// not count it as enforcing that change. Only call this after all messages were delivered.
    pub fn assert_held_changes_are_enforced(&self) {
        for index in (1..=self.index).filter(|index| !self.enforces(*index)) {
            let is_held = |(of, name): &(ResourceType, Name)| {
                let is_latest = self.client.held(*of).get(name) == self.set.get(*of, name);
                is_latest && !self.client.is_uncertain(*of, name)
            };
            let changed = self.changed_names(0..=index);
            let status = self.ledger.change_status(index);
            assert!(!changed.iter().all(is_held), "the client has {changed:?}, but the change {index} is {status:?}");
        }
    }

    /// Panics if the client neither enforces nor has refused a change. Only call this after all messages were
    /// delivered.
    pub fn assert_changes_are_decided(&self) {
        for index in 1..=self.index {
            let status = self.ledger.change_status(index);
            let is_decided = status.pending.iter().all(|proxy| proxy.refusal.is_some());
            assert!(is_decided, "the change {index} is {status:?} for {:?}", self.client);
        }
    }

    fn enforces(&self, index: u64) -> bool {
        self.ledger.change_status(index).enforcing == 1
    }

    /// The resources that the client needs, and that changed at one of these Raft indexes. The session does not know
    /// when the resources of its first set changed, so they count for all indexes until then.
    fn changed_names(&self, indexes: std::ops::RangeInclusive<u64>) -> Vec<(ResourceType, Name)> {
        let (first, first_set) = &self.offers[0];
        let mut changed = Vec::new();
        for of in [Cluster, ClusterLoadAssignment, Listener, RouteConfiguration] {
            let offered = self.offers.iter().flat_map(|(_, set)| set.iter(of)).map(|resource| resource.name());
            let names: BTreeSet<&Name> = offered.chain(self.client.held(of).keys()).collect();
            let is_needed = |name: &Name| of.kind().wildcard || self.client.asked(of).contains(name);
            for name in names.into_iter().filter(|name| is_needed(name)) {
                let is_held = self.client.held(of).contains_key(name) || self.client.is_uncertain(of, name);
                let is_early = indexes.start() <= first && (is_held || first_set.get(of, name).is_some());
                let mut pairs = self.offers.windows(2).filter(|pair| indexes.contains(&pair[1].0));
                if is_early || pairs.any(|pair| pair[0].1.get(of, name) != pair[1].1.get(of, name)) {
                    changed.push((of, name.clone()));
                }
            }
        }
        changed
    }
}
