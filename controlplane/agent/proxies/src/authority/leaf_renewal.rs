//! Manages the leaf of one service: loads it from disk or issues it, and renews it before it expires or after the
//! active root has changed. The old leaf stays in use until the new one is issued.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use tokio::sync::watch;
use weft_base::backoff::Backoff;
use weft_base::clock_jumps::ClockJumps;
use weft_ca::renewal::Schedule;
use weft_host::{AuthorityError, IssuedLeaf, now};
use weft_model::Topic;
use weft_state::{StateView, Store, Subscription};

use super::holder::LeafKey;
use super::issue::{KeyHolder, issue};
use super::leaves::Leaves;
use super::rate_limit::{Permit, RATE_LIMITED};

const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(60));

/// Subscribes to changes of the CA. There is a subscription for each leaf, so they share their set of topics.
pub(super) fn watch_roots(store: &Store) -> Subscription {
    static TOPICS: LazyLock<Arc<BTreeSet<Topic>>> = LazyLock::new(|| Arc::new(BTreeSet::from([Topic::Ca])));

    let mut roots = store.subscribe(BTreeSet::new());
    roots.watch(Arc::clone(&*TOPICS));
    roots
}

/// Waits until a leaf is due for renewal: by its schedule, or because the active root has changed. `None`: the last
/// handle on the leaves was dropped.
pub(super) async fn due(
    schedule: &mut Schedule,
    leaves: &Weak<Leaves>,
    roots: &mut Subscription,
) -> Option<Arc<Leaves>> {
    let mut clock = ClockJumps::subscribe();
    loop {
        let leaves = leaves.upgrade()?;
        if let Some(ca) = StateView::new(&leaves.store.current()).ca()
            && let Some(active) = ca.value.active_root()
        {
            // Calls fail with a leaf whose root is not trusted, as after the datacenter has joined a federation.
            let is_trusted = ca.value.roots.iter().any(|root| root.id == schedule.root_id());
            let delay = if is_trusted { leaves.jitter() } else { Duration::ZERO };
            schedule.note_active_root(&active.id, now(), delay);
        }

        if schedule.is_due(now()) {
            return Some(leaves);
        }

        // The wait must not keep the leaves alive.
        drop(leaves);
        tokio::select! {
            () = clock.sleep(schedule.due_at().since(now())) => {}
            _ = roots.changed() => schedule.note_ca_change(),
        }
    }
}

/// The current leaf certificate of a service, as its watchers see it.
#[derive(Debug, Default)]
pub(super) struct LeafState {
    pub(super) issued: Option<IssuedLeaf>,
    /// Why no leaf, or no newer one, could be issued.
    pub(super) failure: Option<AuthorityError>,
}

impl LeafState {
    /// The leaf, unless it has expired or is not valid yet.
    pub(super) fn valid(&self) -> Option<&IssuedLeaf> {
        self.issued.as_ref().filter(|issued| (issued.leaf.valid_after..issued.leaf.valid_before).contains(&now()))
    }

    /// Whether a failure belongs in the log. A leaf that is not valid is retried too often to log each attempt.
    fn is_news(&self, failure: &AuthorityError) -> bool {
        self.issued.is_none() || self.valid().is_some() || self.failure.as_ref() != Some(failure)
    }
}

/// The task that renews the leaf certificate of one service.
pub(super) struct LeafRenewal {
    pub(super) key: LeafKey,
    pub(super) leaves: Weak<Leaves>,
    pub(super) leaf_state: watch::Sender<LeafState>,
}

impl LeafRenewal {
    /// Renews a leaf certificate until the last handle on the leaves is dropped, or the leaf is no longer used.
    pub(super) async fn run(self, store: Arc<Store>) {
        let mut roots = watch_roots(&store);
        drop(store);
        // The boxes keep what only signing needs out of the task, which lives as long as its proxy.
        let Some(mut schedule) = Box::pin(self.load_or_issue(&mut roots)).await else { return };
        while let Some(leaves) = due(&mut schedule, &self.leaves, &mut roots).await {
            if leaves.remove_if_unused(&self.key) {
                return self.remove_file(&leaves).await;
            }
            drop(leaves);
            match Box::pin(self.renew()).await {
                Some(renewed) => schedule = renewed,
                None => schedule.note_failure(now(), rand::random()),
            }
        }
    }

    /// Loads or issues the first leaf certificate of a service; retries until that succeeds.
    async fn load_or_issue(&self, roots: &mut Subscription) -> Option<Schedule> {
        if let Some(issued) = self.load(&*self.leaves.upgrade()?).await {
            let schedule = Schedule::of(&issued.leaf, rand::random());
            self.publish(issued);
            return Some(schedule);
        }
        let mut backoff = RETRY;
        let mut clock = ClockJumps::subscribe();
        loop {
            if let Some(schedule) = self.renew().await {
                return Some(schedule);
            }
            // Stop issuing the leaf if the last handle on the leaves was dropped.
            drop(self.leaves.upgrade()?);
            tokio::select! {
                () = clock.sleep(backoff.pause()) => {}
                _ = roots.changed() => {}
            }
        }
    }

    async fn load(&self, leaves: &Leaves) -> Option<IssuedLeaf> {
        let disk = leaves.disk.clone()?;
        let ca = StateView::new(&leaves.store.current()).ca()?.value;
        let service = self.key.clone();
        let datacenter = leaves.datacenter.clone();
        weft_tasks::spawn_blocking(move || disk.load(&service, &datacenter, &ca, now())).await.ok()?
    }

    /// Waits until the CA's rate limit allows another signature. If that takes long, requests for this leaf are refused
    /// meanwhile.
    async fn permit(&self) -> Option<Permit> {
        let limit = self.leaves.upgrade()?.rate_limiter.clone();
        let allowed = || Some(self.leaves.upgrade()?.csr_limit());
        let late = || {
            tracing::debug!(service = %self.key.service, "a new leaf is delayed by CSRMaxPerSecond or CSRMaxConcurrent");
            let failure = Some(AuthorityError::Unavailable(RATE_LIMITED.to_owned()));
            self.leaf_state.send_modify(|leaf_state| leaf_state.failure = failure);
        };
        limit.acquire(allowed, late).await
    }

    /// Issues and saves a new leaf, and notifies its watchers. Failures are logged and return `None`.
    async fn renew(&self) -> Option<Schedule> {
        let _permit = self.permit().await?;
        let leaves = &*self.leaves.upgrade()?;
        match issue(leaves, &self.key, KeyHolder::Agent).await {
            Ok(mut issued) => {
                if let Some(former) = &self.leaf_state.borrow().issued {
                    issued.create_index = former.create_index;
                }
                self.save(leaves, &issued).await;
                let schedule = Schedule::of(&issued.leaf, rand::random());
                self.publish(issued);
                Some(schedule)
            }
            Err(failure) => {
                if self.leaf_state.borrow().is_news(&failure) {
                    tracing::warn!(service = %self.key.service, error = %failure, "cannot issue a new leaf certificate");
                }
                self.leaf_state.send_modify(|leaf_state| leaf_state.failure = Some(failure));
                None
            }
        }
    }

    async fn save(&self, leaves: &Leaves, issued: &IssuedLeaf) {
        let Some(disk) = leaves.disk.clone() else { return };
        let issued = issued.clone();
        let key = self.key.clone();
        let saved = weft_tasks::spawn_blocking(move || disk.save(&key, &issued)).await;
        if let Err(error) = saved.map_err(std::io::Error::other).flatten() {
            // A leaf that cannot be saved is still served; after a restart a new one is issued.
            tracing::warn!(service = %self.key.service, %error, "cannot save the leaf certificate in the data directory");
        }
    }

    async fn remove_file(&self, leaves: &Leaves) {
        let Some(disk) = leaves.disk.clone() else { return };
        let service = self.key.clone();
        // If the leaf's file cannot be deleted, it does no harm: leaves are validated again when they are loaded.
        drop(weft_tasks::spawn_blocking(move || disk.remove(&service)).await);
    }

    fn publish(&self, issued: IssuedLeaf) {
        self.leaf_state.send_modify(|leaf_state| *leaf_state = LeafState { issued: Some(issued), failure: None });
    }
}
