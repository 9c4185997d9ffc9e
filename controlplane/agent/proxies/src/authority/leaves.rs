//! The leaf certificates that this agent manages, each with its renewal task.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use weft_ca::seal::Keyring;
use weft_host::{AuthorityError, IssuedLeaf, now};
use weft_model::settings::CSR_MAX_PER_SECOND;
use weft_model::{Datacenter, ServiceName};
use weft_state::{StateView, Store};

use super::current_ca;
use super::holder::{LeafKey, is_deleted};
use super::issue::{LastSigner, identity};
use super::leaf_files::LeafFiles;
use super::leaf_renewal::{LeafRenewal, LeafState};
use super::rate_limit::{CsrLimit, RateLimiter};

/// After a root rotation, renewals are spread over at most this time.
const SPREAD_MAX: Duration = Duration::from_secs(30);
/// After a root rotation, each leaf adds at most this much to the period over which renewals are spread, so that few
/// leaves are renewed quickly.
const SPREAD_EACH: Duration = Duration::from_millis(10);
/// How long a request waits for the renewal of a leaf that is not valid.
const RENEWAL_WAIT: Duration = Duration::from_secs(10);

/// Watches the leaf certificate of a service.
pub(crate) struct LeafWatch {
    pub(super) leaf_state: watch::Receiver<LeafState>,
}

impl LeafWatch {
    /// The current leaf certificate of the service; `None` before the first one is issued.
    pub(crate) fn current(&mut self) -> Option<IssuedLeaf> {
        self.leaf_state.borrow_and_update().issued.clone()
    }

    /// Whether an attempt to issue the leaf has failed, and none has succeeded since.
    pub(crate) fn has_failed(&self) -> bool {
        self.leaf_state.borrow().failure.is_some()
    }

    /// Waits until the leaf has changed since [`LeafWatch::current`]; forever once its renewal task has ended.
    pub(crate) async fn changed(&mut self) {
        if self.leaf_state.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

/// The data that the renewal tasks of all leaf certificates share. The tasks hold weak references, so that they end
/// when the last handle on the leaves is dropped.
pub(super) struct Leaves {
    pub(super) store: Arc<Store>,
    pub(super) datacenter: Datacenter,
    pub(super) disk: Option<LeafFiles>,
    /// The keys that encrypt the CA's private keys.
    pub(super) keys: Keyring,
    pub(super) signer: LastSigner,
    pub(super) rate_limiter: RateLimiter,
    /// Counts the leaves that were issued for CSRs: each of them holds a reference to this.
    pub(super) requested: Arc<()>,
    managed: Mutex<HashMap<LeafKey, ManagedLeaf>>,
}

struct ManagedLeaf {
    leaf_state: watch::Sender<LeafState>,
    /// Whether the leaf was requested since its last renewal.
    asked: bool,
    _renewal: AbortOnDropHandle<()>,
}

impl ManagedLeaf {
    /// Watchers are only added while the table of leaves is locked.
    fn is_watched(&self) -> bool {
        self.leaf_state.receiver_count() > 0
    }
}

impl Leaves {
    pub(super) fn new(
        store: Arc<Store>,
        datacenter: Datacenter,
        data_dir: Option<PathBuf>,
        keys: Keyring,
    ) -> Arc<Self> {
        let disk = data_dir.map(LeafFiles::new);
        let rate_limiter = RateLimiter::default();
        let requested = Arc::default();
        let managed = Mutex::default();
        Arc::new(Self {
            store,
            datacenter,
            disk,
            keys,
            signer: LastSigner::default(),
            rate_limiter,
            requested,
            managed,
        })
    }

    /// The current leaf certificate of a service, or why it could not be issued. Never one that is not valid.
    pub(super) async fn current(self: &Arc<Self>, key: LeafKey) -> Result<IssuedLeaf, AuthorityError> {
        let mut leaf_state = self.leaf_state(key)?;
        let was_attempted = |leaf_state: &LeafState| leaf_state.issued.is_some() || leaf_state.failure.is_some();
        drop(leaf_state.wait_for(was_attempted).await.map_err(|_| gone())?);

        // If the certificate is not valid, give its renewal a moment to finish.
        let is_settled = |leaf_state: &LeafState| leaf_state.valid().is_some() || leaf_state.failure.is_some();
        drop(timeout(RENEWAL_WAIT, leaf_state.wait_for(is_settled)).await);

        let leaf_state = leaf_state.borrow();
        if let Some(leaf) = leaf_state.valid() {
            return Ok(leaf.clone());
        }
        match &leaf_state.failure {
            Some(failure) => Err(failure.clone()),
            None => Err(AuthorityError::Unavailable("the certificate is not valid, and is being renewed".to_owned())),
        }
    }

    /// Waits for a leaf certificate of the service with a Raft index above `index`.
    pub(super) async fn after(self: &Arc<Self>, key: LeafKey, index: u64) -> Result<IssuedLeaf, AuthorityError> {
        let mut leaf_state = self.leaf_state(key)?;
        let newer = |leaf_state: &LeafState| leaf_state.issued.as_ref().is_some_and(|issued| issued.index > index);
        let leaf_state = leaf_state.wait_for(newer).await.map_err(|_| gone())?;
        leaf_state.issued.clone().ok_or_else(gone)
    }

    /// Watches the leaf.
    pub(super) fn watch(self: &Arc<Self>, key: LeafKey) -> Result<LeafWatch, AuthorityError> {
        let mut leaf_state = self.leaf_state(key)?;
        leaf_state.mark_changed();
        Ok(LeafWatch { leaf_state })
    }

    fn leaf_state(self: &Arc<Self>, key: LeafKey) -> Result<watch::Receiver<LeafState>, AuthorityError> {
        let mut managed = self.managed.lock();
        if let Some(managed) = managed.get_mut(&key) {
            managed.asked = true;
            return Ok(managed.leaf_state.subscribe());
        }
        self.admit(&key.service)?;
        let (sender, leaf_state) = watch::channel(LeafState::default());
        let renewal = LeafRenewal { key: key.clone(), leaves: Arc::downgrade(self), leaf_state: sender.clone() };
        let renewal = AbortOnDropHandle::new(weft_tasks::spawn(renewal.run(Arc::clone(&self.store))));
        managed.insert(key, ManagedLeaf { leaf_state: sender, asked: true, _renewal: renewal });
        Ok(leaf_state)
    }

    /// Checks that the service name is valid in a SPIFFE ID, before a renewal task starts.
    fn admit(&self, service: &ServiceName) -> Result<(), AuthorityError> {
        let found = identity(&current_ca(&self.store)?.value, &self.datacenter, service);
        found.map(drop).map_err(|error| AuthorityError::Invalid(error.to_string()))
    }

    /// The rate limit for signing leaves from the CA configuration; no limit if that is invalid.
    pub(super) fn csr_limit(&self) -> CsrLimit {
        let state = self.store.current();
        let view = StateView::untracked(&state);
        let rate = view.resolve(&CSR_MAX_PER_SECOND).value;
        view.ca().and_then(|ca| CsrLimit::in_cluster(&ca.value.config, rate)).unwrap_or(CsrLimit::Any)
    }

    /// Called when a leaf is due for renewal. Removes a leaf without a watcher if its token was deleted, or if it was not
    /// requested since its last renewal; a later request issues a new one.
    pub(super) fn remove_if_unused(&self, key: &LeafKey) -> bool {
        let mut managed = self.managed.lock();
        let Some(entry) = managed.get_mut(key) else { return true };
        let is_wanted = std::mem::take(&mut entry.asked) && !is_deleted(key.holder, &self.store.current());
        if is_wanted || entry.is_watched() {
            return false;
        }
        managed.remove(key);
        true
    }

    /// Removes the unwatched leaves of deleted tokens, and the files that no request can use. Blocks.
    pub(super) fn sweep(&self) {
        let mut managed = self.managed.lock();
        let state = self.store.current();
        managed.retain(|key, leaf| {
            // A leaf that could never be issued is never due, so its attempts end here.
            let is_abandoned = leaf.leaf_state.borrow().issued.is_none() && !std::mem::take(&mut leaf.asked);
            leaf.is_watched() || !(is_abandoned || is_deleted(key.holder, &state))
        });
        let kept: Vec<LeafKey> = managed.keys().cloned().collect();
        drop(managed);

        if let Some(disk) = &self.disk {
            disk.sweep(&kept, &state, now());
        }
    }

    /// The random delay of this leaf's renewal after a root rotation.
    pub(super) fn jitter(&self) -> Duration {
        let count = self.managed.lock().len() + Arc::strong_count(&self.requested);
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let each = match self.csr_limit() {
            CsrLimit::PerSecond(rate) => Duration::from_secs_f64(SPREAD_EACH.as_secs_f64().min(rate.recip())),
            CsrLimit::Any | CsrLimit::AtOnce(_) => SPREAD_EACH,
        };
        each.saturating_mul(count).min(SPREAD_MAX).mul_f64(rand::random())
    }
}

fn gone() -> AuthorityError {
    AuthorityError::Unavailable("the agent is shutting down".to_owned())
}
