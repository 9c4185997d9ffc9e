//! Activates a staged root when every registered proxy of every server, secondary datacenter and cluster peer trusts it,
//! so that no proxy meets a leaf of a root that it does not know.
//!
//! A proxy that is not connected stops counting after `LeafCertTTL`: its leaf has expired by then, and it gets the new root
//! with its next leaf. A datacenter or a peer that is not connected always counts, because it renews its own leaves.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weft_base::clock_jumps::ClockJumps;
use weft_ca::{CaError, config, retirement, rotation, succession};
use weft_host::{AuthorityError, Authorship, Change, RootDistribution, UnconfirmedReason, now};
use weft_model::ca::CaState;
use weft_model::catalog::Indexed;
use weft_model::mutant::{self, Mutant};
use weft_model::retirement::Retirement;
use weft_model::{NodeName, ServiceId, Timestamp, Topic};
use weft_raft::Raft;

use super::root_rotation::refused;
use super::{LocalAuthority, current_ca};

/// How long one attempt to activate a root waits for the proxies.
pub(super) const ATTEMPT: Duration = Duration::from_secs(5);

/// The pause between two attempts, and between two warnings about a root.
const PAUSE: Duration = Duration::from_secs(1);
const WARN_EVERY: Duration = Duration::from_secs(600);

const ABSENT_TOO_LONG: &str = "some proxies have not acknowledged it within LeafCertTTL";

/// The number of unconfirmed proxies that a line of the log names.
const LOGGED_MAX: usize = 20;

/// What this server has seen of the staged root. Clones share the value.
#[derive(Clone, Default)]
pub(super) struct FirstSeen(Arc<Mutex<Sighting>>);

#[derive(Clone, Default)]
struct Sighting {
    root_id: String,
    /// When this server has first seen the root, and the index of the CA at that time.
    at: Timestamp,
    index: u64,
    /// The connected proxies that lacked the root when the servers were last asked.
    lacking: BTreeSet<(NodeName, ServiceId)>,
    /// The last time at which one of them still lacked it, and so could get a leaf of the old root. Once is not enough:
    /// each proxy lacks the root while it starts.
    lacking_at: Timestamp,
}

impl FirstSeen {
    fn of(&self, root_id: &str, index: u64) -> Sighting {
        let mut seen = self.0.lock();
        if seen.root_id != root_id {
            *seen =
                Sighting { root_id: root_id.to_owned(), at: now(), index, lacking: BTreeSet::new(), lacking_at: now() };
        }
        // After the clock was set back, the waits begin again instead of lasting until it has caught up.
        seen.at = seen.at.min(now());
        seen.lacking_at = seen.lacking_at.min(now());
        seen.clone()
    }
}

/// Whether a staged root may be activated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Wait,
    Proven,
    /// The root is activated without proof, for this reason.
    Unproven(&'static str),
}

impl LocalAuthority {
    /// On the leader, activates each staged root as soon as it may. Runs forever.
    pub async fn activate_staged_roots(self, raft: Arc<Raft>) {
        let mut changes = self.store.subscribe(BTreeSet::from([Topic::Ca]));
        let mut warn_at = Instant::now();
        let mut clock = ClockJumps::subscribe();
        loop {
            let needs_root = current_ca(&self.store).is_ok_and(|ca| needs_successor(&ca.value));
            if needs_root
                && raft.leads()
                && let Err(error) = self.stage_generated(Authorship::default()).await
            {
                tracing::warn!(%error, "cannot replace the CA root under which a detached datacenter can sign");
                clock.sleep(ATTEMPT).await;
            }

            let seen =
                |ca: Indexed<CaState>| Some(self.first_seen.of(&rotation::staged(&ca.value)?.id, ca.modify_index));
            // Followers note the time too, so that a change of the leader does not extend the wait for absent proxies.
            let is_staged = current_ca(&self.store).ok().and_then(seen).is_some();
            let attempt = if is_staged && raft.leads() { self.activate_if_trusted().await } else { Ok(None) };
            if raft.leads() && Instant::now() >= warn_at && self.warn(attempt) {
                warn_at = Instant::now() + WARN_EVERY;
            }
            tokio::select! {
            () = clock.sleep(if is_staged || needs_root { PAUSE } else { WARN_EVERY }) => {}
            _ = changes.changed() => {}
            }
        }
    }

    /// Logs what keeps the CA from a new root. Returns whether there is such a thing.
    fn warn(&self, attempt: Result<Option<RootDistribution>, AuthorityError>) -> bool {
        let Ok(ca) = current_ca(&self.store).map(|ca| ca.value) else { return false };
        match attempt {
            Err(error) => tracing::warn!(%error, "cannot activate the new CA root"),
            Ok(_) if retirement::delays_activation(&ca, now()) => return false,
            Ok(Some(distribution)) if rotation::staged(&ca).is_some() => tracing::warn!(
                proxies = ?names(&distribution),
                clusters = ?distribution.clusters,
                "the new CA root does not sign until these trust it: see \"weft connect ca rotation\""
            ),
            // The renewal from Vault logs its own failures.
            Ok(_) if ca.config.is_vault() => return false,
            Ok(_) if !rotation::replaces_itself(&ca) && rotation::is_root_ageing(&ca, now()) == Ok(true) => {
                tracing::warn!(
                    "the CA root expires soon, and weft does not replace it: see \"weft connect ca rotation\""
                );
            }
            Ok(_) => return false,
        }
        true
    }

    /// Reports which proxies, secondary datacenters and cluster peers trust the staged root: a new CA root that is
    /// distributed before it signs leaves. Waits at most `max_wait` for this cluster's proxies to acknowledge it.
    /// `None` if no root is staged.
    pub(super) async fn distribution(&self, max_wait: Duration) -> Result<Option<RootDistribution>, AuthorityError> {
        let ca = current_ca(&self.store)?;
        let Some(root) = rotation::staged(&ca.value) else { return Ok(None) };
        let leaf_ttl = config::settings(&ca.value.config).map_err(|error| refused(&error))?.leaf_cert_ttl.0;

        let change = Change { index: ca.modify_index, since: self.first_seen.of(&root.id, ca.modify_index).index };
        let other_clusters = async {
            match &self.datacenters {
                // Peers cannot follow a change of the trust domain.
                Some(datacenters) if ca.value.domain_change().is_none() => datacenters.distribute_root(&root.id).await,
                Some(_) | None => Vec::new(),
            }
        };
        let (proxies, mut clusters) = tokio::join!(self.rollouts.of_change(change, max_wait), other_clusters);
        if mutant::active(Mutant::RootIgnoresAbsentClusters) {
            clusters.retain(|cluster| cluster.connected);
        }

        // Disconnected proxies delay the activation until their leaves have expired. That is one leaf TTL after the new
        // root was last known to be missing: at a connected proxy in two calls in a row, or in a disconnected cluster.
        let mut seen = self.first_seen.0.lock();
        let lacking = proxies.open.iter().filter(|open| is_connected(open.standing));
        let lacking = lacking.map(|open| (open.node.clone(), open.proxy.clone())).collect();
        // The proxies of a disconnected cluster still get leaves of the old root.
        if !seen.lacking.is_disjoint(&lacking) || clusters.iter().any(|cluster| !cluster.connected) {
            seen.lacking_at = now();
        }
        seen.lacking = lacking;
        let absent_count_until = seen.lacking_at.plus(leaf_ttl);

        let root_id = root.id.clone();
        let index = ca.modify_index;
        Ok(Some(RootDistribution { root_id, index, proxies, clusters, absent_count_until }))
    }

    /// Makes one attempt to activate the staged root. Returns who trusted it; `None` if no root was staged.
    pub(super) async fn activate_if_trusted(&self) -> Result<Option<RootDistribution>, AuthorityError> {
        let max_wait = self.rotation_wait_max.map_or(ATTEMPT, |limit| limit.min(ATTEMPT));
        let Some(distribution) = self.distribution(max_wait).await? else { return Ok(None) };
        let waited = now().since(self.first_seen.0.lock().at);
        let is_overdue = self.rotation_wait_max.is_some_and(|limit| waited >= limit);
        let verdict = judge(&current_ca(&self.store)?.value, &distribution, now(), is_overdue);
        self.activate(&distribution, verdict.map_err(|error| refused(&error))?).await?;
        Ok(Some(distribution))
    }

    /// Activates the staged root without proof, and lets a retirement of roots continue without it. Returns who trusted
    /// the root.
    pub(super) async fn force_activation(&self) -> Result<Option<RootDistribution>, AuthorityError> {
        let force_retirement = |ca: &CaState| {
            let Some(retirement) = ca.retiring() else { return Ok(None) };
            Ok(Some(CaState {
                retirement: Some(Retirement { is_forced: true, since: now(), ..retirement.clone() }),
                ..ca.clone()
            }))
        };
        let is_retiring = self.change(force_retirement).await?.is_some();

        let Some(distribution) = self.distribution(Duration::ZERO).await? else {
            if is_retiring {
                return Ok(None);
            }
            return Err(AuthorityError::Invalid("No root is staged, so there is no rotation to force".to_owned()));
        };
        self.activate(&distribution, Verdict::Unproven("an operator has forced it")).await?;
        Ok(Some(distribution))
    }

    /// Makes the staged root the active one through Raft, unless the verdict is `Wait`. `Unproven` activates it too,
    /// but logs an error, because some proxies may not trust it yet.
    async fn activate(&self, distribution: &RootDistribution, verdict: Verdict) -> Result<(), AuthorityError> {
        if verdict == Verdict::Wait {
            return Ok(());
        }

        let root_id = distribution.root_id.clone();
        let store = Arc::clone(&self.store);
        let activated = self.change(move |ca| {
            // Another root may have been staged meanwhile, and a new secondary follows the rotation of its primary.
            let is_same = rotation::staged(ca).is_some_and(|root| root.id == root_id);
            if !is_same || store.current().is_secondary() {
                return Ok(None);
            }
            Ok(rotation::activate(ca, now()))
        });

        match (activated.await?, verdict) {
            (None, _) => {}
            (Some(index), Verdict::Unproven(why)) => tracing::error!(
                index,
                why,
                proxies = ?names(distribution),
                clusters = ?distribution.clusters,
                "a new CA root is active although not all proxies have acknowledged it"
            ),
            (Some(index), Verdict::Proven | Verdict::Wait) => tracing::info!(index, "a new CA root is active"),
        }
        Ok(())
    }
}

/// Whether the servers stage a root for a retirement. An operator's root is replaced by the operator.
fn needs_successor(ca: &CaState) -> bool {
    retirement::lacks_successor(ca) && (rotation::replaces_itself(ca) || ca.config.is_vault())
}

/// Decides about the staged root. `is_overdue`: the configured limit of the wait has passed.
fn judge(ca: &CaState, distribution: &RootDistribution, now: Timestamp, is_overdue: bool) -> Result<Verdict, CaError> {
    let unconfirmed = &distribution.proxies.open;
    let active = ca.active_root().ok_or(CaError::NoActiveRoot)?;
    let only_absent_proxies = !unconfirmed.iter().any(|proxy| is_connected(proxy.standing))
        && distribution.clusters.iter().all(|cluster| cluster.connected);
    // No operator has asked for the root that follows a promotion or a detachment, so no setting lets it stop calls.
    let would_stop_calls = (succession::lacks_root_key(ca) || ca.domain_change().is_some())
        && !rotation::staged(ca).is_some_and(succession::is_cross_signed);

    Ok(if retirement::delays_activation(ca, now) {
        Verdict::Wait
    } else if unconfirmed.is_empty() && distribution.clusters.is_empty() {
        Verdict::Proven
    } else if now >= distribution.absent_count_until && only_absent_proxies {
        Verdict::Unproven(ABSENT_TOO_LONG)
    } else if now < active.not_before && only_absent_proxies {
        Verdict::Unproven("the root that signs is not valid yet")
    } else if is_overdue && !would_stop_calls {
        Verdict::Unproven("connect.ca_rotation_wait_max has passed")
    } else if succession::signs_until(active).since(now) < rotation::retention(ca)? {
        Verdict::Unproven("the certificate that signs expires within twice LeafCertTTL")
    } else {
        Verdict::Wait
    })
}

const fn is_connected(standing: UnconfirmedReason) -> bool {
    matches!(standing, UnconfirmedReason::Waits | UnconfirmedReason::Refused)
}

fn names(distribution: &RootDistribution) -> Vec<String> {
    distribution.proxies.open.iter().take(LOGGED_MAX).map(|open| format!("{}/{}", open.node, open.proxy)).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use weft_ca::CaKey;
    use weft_ca::rotation::PlanInputs;
    use weft_host::{Enforcement, OpenCluster, UnconfirmedProxy};
    use weft_names::TrustDomain;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn a_root_waits_for_connected_proxies_always_and_for_absent_ones_until_their_leaves_end() {
        let start = now();
        let domain = TrustDomain::of_cluster("30976b10-1e07-f80a-d0c2-d985611970e8").unwrap();
        let inputs = PlanInputs::new(start);
        let ca = rotation::bootstrap(&domain, &config::default_config(), &inputs, &mut CaKey::generate).unwrap();
        let verdict = |standing: Option<UnconfirmedReason>, datacenter: Option<bool>, hours: u32, is_overdue| {
            let open = standing.map(|standing| UnconfirmedProxy {
                node: "n1".into(),
                proxy: "web".into(),
                service: "web".into(),
                standing,
                why: String::new(),
            });
            let distribution = RootDistribution {
                root_id: String::new(),
                index: 1,
                proxies: Enforcement { open: open.into_iter().collect(), ..Enforcement::default() },
                clusters: Vec::from_iter(
                    datacenter.map(|connected| OpenCluster { connected, ..OpenCluster::default() }),
                ),
                absent_count_until: start.plus(HOUR * 72),
            };
            judge(&ca, &distribution, start.plus(HOUR * hours), is_overdue).unwrap()
        };
        assert_eq!(verdict(None, None, 0, false), Verdict::Proven);
        for (standing, datacenter, later) in [
            (Some(UnconfirmedReason::Waits), None, Verdict::Wait),
            (Some(UnconfirmedReason::Refused), None, Verdict::Wait),
            (Some(UnconfirmedReason::Away), None, Verdict::Unproven(ABSENT_TOO_LONG)),
            (Some(UnconfirmedReason::Unreported), None, Verdict::Unproven(ABSENT_TOO_LONG)),
            (None, Some(true), Verdict::Unproven(ABSENT_TOO_LONG)),
            (None, Some(false), Verdict::Wait),
        ] {
            assert_eq!(verdict(standing, datacenter, 71, false), Verdict::Wait, "{standing:?}");
            assert_eq!(verdict(standing, datacenter, 72, false), later, "{standing:?}");
            assert!(matches!(verdict(standing, datacenter, 0, true), Verdict::Unproven(_)));
        }
        assert_eq!(verdict(Some(UnconfirmedReason::Refused), None, 87600 - 145, false), Verdict::Wait);
        assert!(matches!(verdict(Some(UnconfirmedReason::Refused), None, 87600 - 143, false), Verdict::Unproven(_)));
    }
}
