//! Who outside the primary trusts a staged root, or refuses the revoked certificates: the proxies of the secondaries, and the cluster peers of all datacenters.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use weft_calls::{AllServers, Call};
use weft_host::{Change, OpenCluster, StreamStatus, now};
use weft_model::ca::CaState;
use weft_model::secret::Secret;
use weft_model::{Datacenter, ErrorCode, Topic};
use weft_state::StateView;
use weft_state::holders::REVOCATIONS_ID;

use super::{Datacenters, RETRY_MIN};
use crate::peering::revocations::Awaited;

/// Asks a secondary to wait until its proxies trust a root. The question is the root's ID; the answer says
/// whether all do.
pub(super) const ROOT_ROLLOUT: Call<String, bool> = Call::new("/weft/datacenter/root-rollout");

/// Asks a secondary which of its cluster peers do not trust a root.
pub(super) const ROOT_PEERS: Call<String, Vec<OpenCluster>> = Call::new("/weft/datacenter/root-peers");

/// How long a datacenter waits for its proxies and for its peers before it answers. The primary asks again.
const PROXIES_MAX: Duration = Duration::from_secs(2);
const PEERS_MAX: Duration = Duration::from_secs(3);

/// The time that a secondary gets to copy a new root, besides the time for its proxies.
const COPY_MAX: Duration = Duration::from_secs(2);

impl Datacenters {
    /// Waits until all secondaries and peers trust a root, for a limited time. Returns those that have not confirmed it.
    pub async fn distribute_root(&self, root_id: &str) -> Vec<OpenCluster> {
        let members = self.registry().store.current().other_members();
        let asking = join_all(members.into_iter().map(|name| self.ask_secondary(name, root_id.to_owned())));
        let (secondaries, peers) = tokio::join!(asking, self.open_peers(root_id));
        secondaries.into_iter().flatten().chain(peers).collect()
    }

    /// The clusters that may still lack a root: a secondary itself, and its peers.
    async fn ask_secondary(&self, datacenter: Datacenter, root_id: String) -> Vec<OpenCluster> {
        let unreachable = OpenCluster { datacenter: datacenter.clone(), peer: String::new(), connected: false };
        let Some(link) = self.link(&datacenter) else { return vec![unreachable] };

        let no_token = Secret::default();
        let within = PROXIES_MAX + 2 * COPY_MAX;
        let (proxies, peers) = tokio::join!(
            link.ask(ROOT_ROLLOUT, &root_id, &no_token, within),
            link.ask(ROOT_PEERS, &root_id, &no_token, within)
        );

        let Ok(proxies_have_root) = proxies else { return vec![unreachable] };
        let mut open: Vec<OpenCluster> = match peers {
            Ok(peers) => peers,
            // An older secondary does not report on its peers.
            Err(why) if ErrorCode::of(&why) == Some(ErrorCode::Unsupported) => Vec::new(),
            Err(_) => return vec![unreachable],
        };

        if !proxies_have_root {
            open.insert(0, OpenCluster { connected: true, ..unreachable });
        }
        open
    }

    /// Waits until the proxies of this secondary trust a root of the primary. Returns whether all do.
    pub(super) async fn root_rollout(&self, root_id: &str) -> bool {
        // For revocations, the primary asks about the proxies with `ROLLOUT`, and here only whether this datacenter answers.
        if root_id.starts_with(REVOCATIONS_ID) {
            return false;
        }

        let store = &self.registry().store;
        let mut changes = store.subscribe(BTreeSet::from([Topic::Ca, Topic::Replication]));
        let has_root = |ca: &CaState| ca.roots.iter().any(|root| root.id == root_id);

        let copied = async {
            loop {
                let state = store.current();
                let ca = StateView::new(&state).ca();
                let primary_ca = StateView::new(&state).primary_roots();
                // A secondary that waits for its first intermediate has no proxy with a certificate of the federation.
                let is_new = |primary_ca: &CaState| {
                    ca.as_ref().is_none_or(|ca| ca.value.trust_domain != primary_ca.trust_domain)
                };
                if primary_ca.is_some_and(|primary_ca| has_root(&primary_ca) && is_new(&primary_ca)) {
                    return None;
                }
                if let Some(ca) = ca.filter(|ca| has_root(&ca.value)) {
                    return Some(ca.modify_index);
                }
                changes.changed().await;
            }
        };

        match timeout(COPY_MAX, copied).await {
            Ok(Some(index)) => self.0.parts.rollouts.of_change(Change::at(index), PROXIES_MAX).await.open.is_empty(),
            Ok(None) => true,
            Err(_) => false,
        }
    }

    /// Answers [`ROOT_PEERS`]. Only the federation learns the names of this datacenter's peers.
    pub(super) async fn peers_for(&self, caller: &Datacenter, root_id: &str) -> Result<Vec<OpenCluster>, String> {
        if self.registry().is_member(caller) {
            Ok(self.open_peers(root_id).await)
        } else {
            Err(format!("datacenter {caller} does not belong to a federation with this one"))
        }
    }

    /// Waits until the connected peers of this datacenter trust a root. Returns the peers that have not confirmed it.
    async fn open_peers(&self, root_id: &str) -> Vec<OpenCluster> {
        let registry = self.registry();
        let begun = now();
        let deadline = Instant::now() + PEERS_MAX;

        let mut peerings = StateView::new(&registry.store.current()).peerings();
        peerings.retain(|row| row.value.peer().is_some());
        if peerings.is_empty() {
            return Vec::new();
        }

        let revocations = root_id.starts_with(REVOCATIONS_ID).then(|| Awaited::of(&registry.store.current(), root_id));

        // A peer with an older version of weft acknowledges no roots. Its stream has brought it the root if it still works.
        let trusts = |stream: &StreamStatus| match &stream.trusted_roots {
            Some(ids) => {
                revocations.as_ref().map_or_else(|| ids.contains(root_id), |awaited| awaited.is_confirmed_by(ids))
            }
            None if revocations.is_some() => false,
            None => stream.working > 0 && stream.last_heartbeat > Some(begun.plus(PEERS_MAX / 4)),
        };

        loop {
            let mut streams = weft_host::peering_streams(&AllServers::new(&registry.raft)).await;
            let open = peerings.iter().filter_map(|row| {
                let stream = streams.remove(&row.value.id).unwrap_or_default();
                let datacenter = registry.name().clone();
                let peer = row.value.name.clone();
                (!trusts(&stream)).then_some(OpenCluster { datacenter, peer, connected: stream.working > 0 })
            });
            let open: Vec<_> = open.collect();

            if open.iter().all(|peer| !peer.connected) || Instant::now() >= deadline {
                return open;
            }
            sleep(RETRY_MIN).await;
        }
    }
}
