//! The resources of one xDS stream, compiled again when their inputs change.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until};
use weft_mesh::ProxyId;
use weft_mesh::plan::{Asked, ListenerForm};
use weft_model::secret::Secret;
use weft_model::{ServiceName, Topic};
use weft_state::{State, Subscription, secret_hash};
use weft_xds::resources::{ProxyCompiler, Readiness};
use weft_xds::session::Offer;
use weft_xds::source::{self, StreamRefused};

use super::Shared;
use super::freshness::Freshness;
use super::gateway_leaves::GatewayLeaves;
use super::held_leaves::HeldLeaves;
use super::notices::Notices;
use super::tap::Tap;
use crate::authority::LeafWatch;

/// During a burst of changes, the pause between two compilations of an xDS stream's resources is at least
/// `COMPILE_PAUSE_MIN`, and at least `COMPILE_PAUSE_FACTOR` times the duration of the last one. A single change is
/// handled at once.
const COMPILE_PAUSE_MIN: Duration = Duration::from_millis(4);
const COMPILE_PAUSE_FACTOR: u32 = 3;

type Acquiring = Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send + Sync>>;

/// The holder of a proxy's private key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyHolder {
    /// This agent generates the key and sends it with the leaf.
    Agent,
    Proxy,
}

/// The resources of one xDS stream: implements [`source::Subscription`].
pub struct ProxyStream {
    shared: Arc<Shared>,
    proxy: ProxyId,
    token: Secret,
    compiler: ProxyCompiler,
    changes: Subscription,
    /// The topics of the token, and of its roles and policies.
    permissions: Arc<BTreeSet<Topic>>,
    /// The state topics that changed since the last compilation of the xDS resources.
    changed_topics: BTreeSet<Topic>,
    /// `None`: the proxy has its own key, and gets its leaf from `certificates`.
    leaf: Option<LeafWatch>,
    /// The service whose leaf is watched, and the index of the leaf that the compiler of xDS resources has.
    current_leaf: (ServiceName, u64),
    held_leaf: HeldLeaves,
    /// Whether leaves named their holder when the stream began.
    has_revocable_leaves: bool,
    gateway_leaves: GatewayLeaves,
    tap: Tap,
    /// Whether the session waits for the answer about the addresses that the proxy has asked for.
    is_asked: bool,
    /// When to compile the xDS resources next; `None`: no change is pending.
    due: Option<Instant>,
    /// The earliest time at which the xDS resources may be compiled again.
    rested: Instant,
    /// The stream's queue and its place there, which it keeps while the session handles a request.
    place: Option<(Arc<Semaphore>, Acquiring)>,
    freshness: Freshness,
    notices: Notices,
    /// The Raft index of the xDS resource set that was last returned. `freshness` advances to it once the session asks
    /// for the next set.
    last_offered: Option<u64>,
    pub(super) reports_plain_callers: bool,
    /// When the stream ends unless a leader confirms this server's state.
    pub(super) confirm_at: Option<Instant>,
}

impl ProxyStream {
    pub(super) fn new(
        shared: Arc<Shared>,
        proxy: ProxyId,
        (token, service): (Secret, ServiceName),
        key_holder: KeyHolder,
        (listeners, tap): (ListenerForm, Tap),
    ) -> Result<Self, StreamRefused> {
        let has_revocable_leaves = shared.store.current().has_revocable_leaves();
        let compiler = ProxyCompiler::new(Arc::clone(&shared.resources), proxy.clone()).with_listeners(listeners);
        let (compiler, leaf, held_leaf) = match key_holder {
            KeyHolder::Agent => (compiler, Some(watch_leaf(&shared, &service, &token)?), HeldLeaves::default()),
            KeyHolder::Proxy => (compiler.without_leaf(), None, shared.own_leaves.of(&proxy)),
        };
        Ok(Self {
            compiler,
            changes: shared.store.subscribe(BTreeSet::new()),
            permissions: Arc::default(),
            changed_topics: BTreeSet::new(),
            leaf,
            current_leaf: (service, 0),
            held_leaf,
            has_revocable_leaves,
            gateway_leaves: GatewayLeaves::default(),
            tap,
            is_asked: false,
            due: Some(Instant::now()),
            rested: Instant::now(),
            place: None,
            freshness: Freshness::default(),
            notices: Notices::default(),
            last_offered: None,
            reports_plain_callers: false,
            confirm_at: None,
            shared,
            proxy,
            token,
        })
    }

    /// Sets the addresses with which the stream of a proxy begins that can ask for its destinations.
    pub(super) fn with_asked(mut self, asked: Option<Asked>, is_running_envoy: bool) -> Self {
        self.compiler.set_has_all_destinations(is_running_envoy);
        if let Some(asked) = asked {
            self.compiler.ask(asked);
        }
        self
    }

    /// Compiles the current xDS resource set; `None` if it has not changed. An error ends the stream.
    fn compile(&mut self) -> Result<Option<Offer>, StreamRefused> {
        let started = Instant::now();
        self.due = None;
        // The ACK of a resource set counts for all changes up to its Raft index, so the set must contain all of them.
        let (state, mut changed_topics) = self.shared.store.current_with_changes(&mut self.changes);
        changed_topics.extend(std::mem::take(&mut self.changed_topics));
        let former_topics = self.compiler.topics().clone();
        let update = self.compiler.update(&state, &changed_topics);
        if self.compiler.readiness() == Readiness::Unregistered {
            self.shared.deregistered.ended(&self.proxy, &self.current_leaf.0, former_topics);
            self.shared.log_notices(&state, &self.proxy, Vec::new());
            return Err(StreamRefused::UnknownProxy(self.proxy.id.as_str().to_owned()));
        }
        // Authorize the xDS stream again: the token may be deleted or have fewer permissions, and the proxy may have
        // another service.
        self.shared.admit(&state, &self.token, &self.proxy)?;
        if state.has_revocable_leaves() && !self.has_revocable_leaves {
            return Err(StreamRefused::Unavailable("the proxy needs a certificate that names its holder".to_owned()));
        }
        // While the setting is off, the proxy may renew its certificate without a holder.
        self.has_revocable_leaves = state.has_revocable_leaves();
        let has_new_leaf = self.update_leaf()?;
        let of_gateway = self.gateway_leaves.update(&self.shared, &state, &self.token, &mut self.compiler);
        let has_new_tap = self.tap.update(&self.current_leaf.0, self.compiler.compiled());
        let is_new = update.resources || has_new_leaf || of_gateway.resources || has_new_tap;
        self.rested = Instant::now() + (started.elapsed() * COMPILE_PAUSE_FACTOR).max(COMPILE_PAUSE_MIN);
        if self.update_permissions(&state) || update.topics || of_gateway.topics {
            self.watch_topics(&state);
        }
        self.update_notices(&state);
        match self.compiler.resources().filter(|_| std::mem::take(&mut self.is_asked) || is_new) {
            Some(set) => {
                self.last_offered = Some(state.index());
                Ok(Some(Offer { index: state.index(), set: self.tap.applied_to(set) }))
            }
            None => {
                self.freshness.record(self.compiler.topics(), state.index());
                Ok(None)
            }
        }
    }

    /// Waits in the queue of the changes so far, and moves to another queue if a later change belongs there.
    async fn turn(&mut self) -> Option<OwnedSemaphorePermit> {
        let permits = self.shared.pool.permits(self.compiler.topics());
        loop {
            let queue = self.shared.pool.queue(&self.changed_topics, self.is_asked);
            self.place.take_if(|(former, _)| !Arc::ptr_eq(former, &queue));
            let (_, permit) =
                self.place.get_or_insert_with(|| (Arc::clone(&queue), Box::pin(queue.acquire_many_owned(permits))));
            tokio::select! {
                permit = permit => {
                    self.place = None;
                    return permit.ok();
                }
                changed_topics = self.changes.changed() => self.changed_topics.extend(changed_topics),
            }
        }
    }

    /// Finds the ACL objects that have authorized the stream in `state`. Returns whether they are others than before.
    fn update_permissions(&mut self, state: &State) -> bool {
        let topics = self.shared.acl.enabled().then(|| state.grant_topics(&secret_hash(&self.token)));
        let Some(topics) = topics.filter(|topics| *topics != *self.permissions) else { return false };
        self.permissions = Arc::new(topics);
        true
    }

    fn update_notices(&self, state: &State) {
        let mut notices = self.compiler.notices();
        notices.extend(self.gateway_leaves.notices(self.proxy.id.as_str()));
        if self.notices.replace(notices.clone()) {
            self.shared.log_notices(state, &self.proxy, notices);
        }
    }

    /// Passes the current leaf of the proxy's service to the compiler. Returns whether the resources changed.
    fn update_leaf(&mut self) -> Result<bool, StreamRefused> {
        let Some(leaf) = &mut self.leaf else {
            // End the xDS stream, because the proxy now belongs to another service: it reconnects and requests a
            // certificate for that service.
            let has_other = self.compiler.service().is_some_and(|service| *service != self.current_leaf.0);
            let other = || StreamRefused::Unavailable("the proxy is registered for another service now".to_owned());
            return if has_other { Err(other()) } else { Ok(false) };
        };
        if let Some(service) = self.compiler.service()
            && *service != self.current_leaf.0
        {
            *leaf = watch_leaf(&self.shared, service, &self.token)?;
            self.current_leaf = (service.clone(), 0);
        }
        match leaf.current().filter(|issued| issued.index != self.current_leaf.1) {
            Some(issued) => {
                self.current_leaf.1 = issued.index;
                self.held_leaf.set([(issued.leaf.valid_after..issued.leaf.valid_before, issued.leaf.root_id.clone())]);
                Ok(self.compiler.set_leaf(&issued.leaf).resources)
            }
            None => {
                if leaf.has_failed() {
                    self.held_leaf.note_failure();
                }
                Ok(false)
            }
        }
    }

    /// Subscribes to the state topics on which the xDS resources depend. Changes between the compilation and the
    /// subscription are not notified, so they are looked up here.
    fn watch_topics(&mut self, compiled: &State) {
        let topics = self.compiler.topics();
        self.changes.watch_all(topics.sets().chain([&self.permissions]).cloned().collect());
        let newest = self.shared.store.current();
        if newest.index() == compiled.index() {
            return;
        }
        let missed =
            topics.iter().chain(&*self.permissions).filter(|topic| newest.touched_at(topic) > compiled.index());
        self.changed_topics.extend(missed.cloned());
        if !self.changed_topics.is_empty() {
            self.due = Some(self.rested);
        }
    }
}

impl source::Subscription for ProxyStream {
    async fn changed(&mut self) -> Result<Offer, StreamRefused> {
        // The xDS session asks for the next resource set only after it has taken the last one.
        if let Some(index) = self.last_offered.take() {
            self.freshness.record(self.compiler.topics(), index);
        }
        loop {
            if let Some(due) = self.due {
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                let _turn = self.turn().await;
                if let Some(offer) = self.compile()? {
                    return Ok(offer);
                }
                continue;
            }
            tokio::select! {
                changed_topics = self.changes.changed() => self.changed_topics.extend(changed_topics),
                // A leaf needs no new plan, and a new proxy gets nothing without it.
                () = leaf_changed(&mut self.leaf) => self.rested = Instant::now(),
                () = self.gateway_leaves.changed() => {}
                () = self.tap.changed(&self.current_leaf.0, self.compiler.compiled()) => {}
                () = reached(self.confirm_at) => {
                    let again = |why| StreamRefused::Unavailable(format!("try the other servers again: {why}"));
                    self.shared.confirm().await.map_err(again)?;
                    self.confirm_at = None;
                }
            }
            self.due = Some(self.rested);
        }
    }

    fn ask(&mut self, asked: Asked, resumes_asking: bool) {
        if resumes_asking {
            self.compiler.set_has_all_destinations(false);
        }
        self.compiler.ask(asked);
        (self.is_asked, self.due) = (true, Some(self.rested));
    }

    fn node_name(&self) -> String {
        self.proxy.node.to_string()
    }

    fn sidecar_of(&self) -> Option<&ServiceName> {
        self.compiler.sidecar_of()
    }

    fn freshness(&self) -> Option<source::Freshness> {
        Some(self.freshness.reader(&self.shared.store))
    }

    fn notices(&self) -> Option<source::Notices> {
        Some(self.notices.reader())
    }

    fn may_be_stale(&self) -> bool {
        self.confirm_at.is_some()
    }

    fn reports_plain_callers(&self) -> bool {
        self.reports_plain_callers
    }

    fn certificate_fault(&self) -> Option<source::CertificateFault> {
        Some(HeldLeaves::reader([self.held_leaf.clone(), self.gateway_leaves.held.clone()]))
    }
}

async fn reached(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

async fn leaf_changed(leaf: &mut Option<LeafWatch>) {
    match leaf {
        Some(leaf) => leaf.changed().await,
        None => std::future::pending().await,
    }
}

fn watch_leaf(shared: &Shared, service: &ServiceName, token: &Secret) -> Result<LeafWatch, StreamRefused> {
    shared
        .authority
        .watch(service.clone(), &shared.acl.or_default(token))
        .map_err(|error| StreamRefused::Unavailable(error.to_string()))
}
