//! Finds the proxies that hold up the retirement of CA roots.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weft_host::detach::Straggler;
use weft_host::{PROXY_HOLDERS, StreamsQuery};
use weft_model::revocation::Holder;
use weft_model::{Timestamp, Topic};
use weft_policy::observed::proxies::SyncState;

use super::{Rollouts, concerned, proxy_key};
use crate::streams::ledger::ask_all;

/// The time in which the servers send a change of the CA to all proxies.
const SETTLING: Duration = Duration::from_secs(10);

const HOLDERS_WAIT: Duration = Duration::from_secs(5);

impl Rollouts {
    /// The tokens with which the registered proxies have last connected.
    pub async fn holders(&self) -> BTreeSet<Holder> {
        let proxies = Vec::from_iter(
            concerned::registered(&self.store.current()).into_iter().map(|proxy| (proxy.id.node, proxy.id.id)),
        );
        let (answers, _) = self.all.ask(PROXY_HOLDERS, &proxies, HOLDERS_WAIT).await.split();

        let last = (0..proxies.len()).filter_map(|position| {
            answers.iter().filter_map(|answer| *answer.get(position)?).max_by_key(|stream| stream.opened_at)
        });
        last.map(|stream| stream.holder).collect()
    }

    /// The registered proxies that lack the last change of the CA, or have a leaf of one of these roots.
    pub async fn stragglers(&self, roots: &BTreeSet<String>, stage_began: Timestamp) -> Vec<Straggler> {
        let state = self.store.current();
        let query = StreamsQuery { index: state.changed_at(&Topic::Ca), ..StreamsQuery::default() };

        let settled = stage_began.plus(SETTLING);

        let mut obstacles = BTreeMap::<_, Option<&str>>::new();
        for stream in ask_all(&self.all, &query).await {
            let obstacle = obstacles.entry(proxy_key(stream.node.as_str(), stream.id.as_str())).or_default();
            // In a mesh that keeps changing, some proxy always waits for a change that came after that of the CA.
            let is_busy = stream.state == SyncState::Waiting && stream.since.is_some_and(|since| since > settled);
            if !stream.leaf_roots.is_disjoint(roots) {
                *obstacle = Some("has no new certificate yet");
            } else if !stream.in_force || (stream.state != SyncState::InStep && !is_busy) {
                *obstacle = Some("has not accepted its configuration yet");
            }
        }

        let stragglers = concerned::registered(&state).into_iter().filter_map(|proxy| {
            let found = obstacles.get(&proxy_key(proxy.id.node.as_str(), proxy.id.id.as_str()));
            let obstacle = found.copied().unwrap_or(Some("is not connected"))?;
            let reason = format!("the proxy {} on {} {obstacle}", proxy.id.id, proxy.id.node);
            Some(Straggler { reason, is_connected: found.is_some() })
        });
        stragglers.collect()
    }
}
