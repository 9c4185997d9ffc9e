//! Publishes the routes of exported services in an order that fails no call.
//!
//! ```text
//! config entries ─> gateways and sidecars here accept the new targets ─> stored routes ─stream─> proxies of the peer
//!                                                                         └─ a minute later: former targets are closed
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;
use weft_host::Change;
use weft_model::feature::PEER_ROUTES;
use weft_model::peering::{PeeringOp, PublishedRoutes, RoutedTarget};
use weft_model::{ServiceName, Topic};
use weft_state::StateView;

use super::Peerings;
use crate::datacenters::LEADER_CHECK;

/// The longest wait for the proxies of this datacenter.
const ROLLOUT_MAX: Duration = Duration::from_secs(10);

/// The time in which an Envoy activates a listener that it has acknowledged.
const WARMING: Duration = Duration::from_millis(500);

/// How long a target stays open after the last route to it was withdrawn.
const LINGER: Duration = Duration::from_secs(60);

/// The routes of exported services, by the ID of the peering and the service.
type Table = BTreeMap<(Uuid, ServiceName), PublishedRoutes>;

/// What the leader remembers between two rounds.
#[derive(Default)]
struct Publisher {
    /// The routes whose targets the proxies of this datacenter accept.
    prepared: Table,
    /// When each stored target without a route is closed.
    closing: BTreeMap<((Uuid, ServiceName), RoutedTarget), Instant>,
}

impl Publisher {
    /// The rows to write now, and whether others have to wait for the proxies.
    fn plan(&mut self, stored: &Table, wanted: &Table, now: Instant) -> (Table, bool) {
        let mut writes = Table::new();
        let mut waits = false;
        let closing = std::mem::take(&mut self.closing);

        for key in stored.keys().chain(wanted.keys()).collect::<BTreeSet<_>>() {
            let [old, mut new, prepared] =
                [stored, wanted, &self.prepared].map(|table| table.get(key).cloned().unwrap_or_default());
            if !(&new.targets - &old.targets).is_subset(&prepared.targets) {
                waits = true;
                continue;
            }

            for target in &old.targets - &new.targets {
                let former = (key.clone(), target.clone());
                let end = closing.get(&former).copied().unwrap_or(now + LINGER);
                if now < end {
                    new.targets.insert(target);
                }
                self.closing.insert(former, end);
            }
            if new != old {
                writes.insert(key.clone(), new);
            }
        }

        self.prepared.clear();
        (writes, waits)
    }
}

impl Peerings {
    /// On the leader: keeps the stored routes of all peerings in step with the config entries. Runs forever.
    pub async fn publish_routes(self) {
        let store = &self.registry.store;
        let raft = &self.registry.raft;
        let mut changes = store.subscribe(BTreeSet::new());
        let mut publisher = Publisher::default();
        let mut read_at = 0;

        loop {
            let state = store.current();
            let leads = raft.leads();
            let view = StateView::new(&state);
            let has_peers = !view.peers().is_empty() && state.level() >= PEER_ROUTES;
            let (stored, wanted) = if has_peers && leads { self.routes(&view) } else { Default::default() };
            let topics = view.reads().topics;
            changes.watch(topics.clone());

            let (writes, waits) = publisher.plan(&stored, &wanted, Instant::now());
            let is_idle = writes.is_empty() && !waits;
            for ((id, service), routes) in writes {
                if let Err(why) = self.propose(PeeringOp::Publish { id, service, routes }).await {
                    tracing::debug!("the routes for a cluster peer are not stored yet: {why}");
                    sleep(LEADER_CHECK).await;
                }
            }

            if waits {
                let indexes = topics.iter().map(|topic| state.touched_at(topic)).filter(|index| *index > read_at);
                if let Some((since, index)) = indexes.clone().min().zip(indexes.max()) {
                    self.rollouts.of_change(Change { index, since }, ROLLOUT_MAX).await;
                }
                sleep(WARMING).await;
                publisher.prepared = wanted;
            }

            read_at = state.index();
            drop(state);
            let is_newer = |topic: &Topic| store.current().changed_at(topic) > read_at;
            if !is_idle || topics.iter().any(is_newer) {
                continue;
            }

            if !has_peers {
                changes.changed().await;
                continue;
            }
            let is_due = || raft.leads() != leads || publisher.closing.values().any(|end| *end <= Instant::now());
            // Wait until the state or the leadership changes, or a closing route is due.
            while timeout_at(weft_tasks::next_tick(LEADER_CHECK), changes.changed()).await.is_err() && !is_due() {}
        }
    }

    /// The stored routes of the established peerings, and those that the config entries ask for.
    fn routes(&self, view: &StateView<'_>) -> (Table, Table) {
        let mut stored = Table::new();
        let mut wanted = Table::new();
        for peering in view.peerings().iter().map(|row| &row.value).filter(|peering| peering.peer().is_some()) {
            let row = |(service, routes)| ((peering.id, service), routes);
            stored.extend(peering.routes.clone().into_iter().map(row));
            let routes = weft_mesh::peers::wanted_routes(view, &self.mesh.scope().datacenter, &peering.name);
            wanted.extend(routes.into_iter().map(row));
        }
        (stored, wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_open_before_its_route_and_after_it() {
        let table = |routes: &str, subsets: &[&str]| {
            let targets = subsets.iter().map(|name| RoutedTarget { service: "api".into(), subset: (*name).to_owned() });
            let routes = PublishedRoutes { routes: routes.to_owned(), targets: targets.collect() };
            Table::from([((Uuid::nil(), "api".into()), routes)])
        };
        let old = table("old", &["v1"]);
        let new = table("new", &["v2"]);
        let both = table("new", &["v1", "v2"]);
        let mut publisher = Publisher::default();
        let now = Instant::now();
        assert_eq!(publisher.plan(&old, &new, now), (Table::new(), true));
        publisher.prepared = new.clone();
        assert_eq!(publisher.plan(&old, &new, now), (both.clone(), false));
        assert_eq!(publisher.plan(&both, &new, now + LINGER / 2), (Table::new(), false));
        assert_eq!(publisher.plan(&both, &new, now + LINGER), (new, false));
    }
}
