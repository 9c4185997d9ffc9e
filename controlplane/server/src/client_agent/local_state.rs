//! A client agent's local state: its node with the services and checks registered here. One task applies all writes: it
//! saves them to disk, then publishes the new state, then answers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use weft_access::Acl;
use weft_base::recent::Recent;
use weft_base::secret_file::Durability;
use weft_host::now;
use weft_model::acl::SecretHash;
use weft_model::catalog::{Node, Service};
use weft_model::command::Target;
use weft_model::feature::LEVEL;
use weft_model::health::NODE_MAINTENANCE;
use weft_model::registration::{Registration, ServiceRegistration};
use weft_model::secret::Secret;
use weft_model::{Command, Envelope, NodeName, RequestId, ServiceId};
use weft_raft::disk::is_no_space;
use weft_state::{Committed, Proposal, ProposeError, State, StateView, Store, apply, secret_hash};
use weft_tasks::spawn_blocking;

use super::anti_entropy::Local;
use super::registration_files::{Key, RegistrationFiles, SavedRegistration};
use super::tag_override::PendingTags;
use crate::own_addresses::LOST_ADDRESS;

/// Changed check outputs are saved to disk this long after the first change, together with later ones. A changed status
/// is saved at once: a restarted agent begins with the saved status, and an outdated one could make a healthy service
/// unavailable.
const RESULTS_AFTER: Duration = Duration::from_secs(1);

/// The most writes to a client agent's local state that are saved to disk together.
const BATCH_MAX: usize = 256;

/// How many current and replaced tokens of its services a machine remembers.
const ISSUED_MAX: usize = 16_384;

/// The tokens that services and checks were registered with. Clones share their state.
#[derive(Clone, Default)]
pub(super) struct Tokens {
    registered: Arc<Mutex<BTreeMap<Key, Secret>>>,
    /// The registrations whose token was replaced and is not saved yet.
    replaced: Arc<Mutex<BTreeSet<Key>>>,
    /// The tokens that the servers have issued for the services of this machine.
    issued: Arc<Mutex<Recent<SecretHash, (), ISSUED_MAX>>>,
}

impl Tokens {
    pub(super) fn issued(&self, tokens: impl Iterator<Item = Secret>) {
        let mut issued = self.issued.lock();
        for token in tokens {
            issued.insert(secret_hash(&token), ());
        }
    }

    pub(super) fn record(&self, registration: &Registration, token: &Secret) {
        // An issued token may be replaced, and the machine's own token has its permissions too.
        let token = if self.issued.lock().get(&secret_hash(token)).is_some() { &Secret::default() } else { token };
        let services = registration.services.iter().map(|service| Key::Service(service.service.id.clone()));
        let checks = registration.checks.iter().map(Key::of);
        let mut tokens = self.registered.lock();
        for key in services.chain(checks) {
            // A check that is added without a token leaves the service's token unchanged.
            let is_added = registration.services.is_empty() && matches!(key, Key::Service(_)) && token.is_empty();
            if !is_added && tokens.insert(key.clone(), token.clone()).is_some_and(|former| former != *token) {
                self.replaced.lock().insert(key);
            }
        }
    }

    pub(super) fn of(&self, key: &Key) -> Secret {
        self.registered.lock().get(key).cloned().unwrap_or_default()
    }

    /// The token for writes about the service or check `key`: the one it was registered with, else the agent's token
    /// for registrations, else the agent token.
    pub(super) fn token_for(&self, key: &Key, acl: &Acl) -> Secret {
        // These checks are states of the node, which a token for services may not write.
        if matches!(key, Key::Check(id) if *id == NODE_MAINTENANCE || *id == LOST_ADDRESS) {
            return acl.agent_token();
        }

        let tokens = [self.of(key), acl.registration_token()];
        tokens.into_iter().find(|token| !token.is_empty()).unwrap_or_else(|| acl.agent_token())
    }

    /// Whether catalog writes about the service or check `key` use the agent token because no other one is set.
    pub(super) fn uses_agent_token(&self, key: &Key, acl: &Acl) -> bool {
        self.of(key).is_empty() && acl.registration_token().is_empty() && !acl.agent_token().is_empty()
    }

    fn forget(&self, key: &Key) {
        self.registered.lock().remove(key);
    }
}

/// Anti-entropy's access to the local state. The writer handles these requests between two writes, so that none of them
/// races with a registration.
pub(super) struct LocalState {
    pub(super) store: Arc<Store>,
    /// Starts a sync without the usual pause.
    pub(super) sync_now: Arc<Notify>,
    requests: mpsc::Sender<SyncRequest>,
}

enum SyncRequest {
    Read(oneshot::Sender<Local>),
    AdoptTags(Vec<Service>),
    ConfirmTags { services: Vec<ServiceId>, index: u64, saved: oneshot::Sender<()> },
}

impl LocalState {
    /// The current local state; `None` if the agent is shutting down.
    pub(super) async fn read(&self) -> Option<Local> {
        let (reply, local) = oneshot::channel();
        self.send(SyncRequest::Read(reply)).await;
        local.await.ok()
    }

    /// Copies the tags of these services of the catalog to the local state.
    pub(super) async fn adopt_tags(&self, services: Vec<Service>) {
        self.send(SyncRequest::AdoptTags(services)).await;
    }

    /// Records that the catalog has these services as they were at `index`.
    pub(super) async fn confirm_tags(&self, services: Vec<ServiceId>, index: u64) {
        let (saved, done) = oneshot::channel();
        self.send(SyncRequest::ConfirmTags { services, index, saved }).await;
        done.await.unwrap_or_default();
    }

    async fn send(&self, request: SyncRequest) {
        // The writer ends only when the agent shuts down.
        drop(self.requests.send(request).await);
    }
}

/// Where a write to the local state comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Agent,
    Catalog,
}

/// Applies writes to a client agent's local state, in their order.
pub(super) struct LocalStateWriter {
    store: Arc<Store>,
    proposals: mpsc::Receiver<Proposal>,
    sync_requests: mpsc::Receiver<SyncRequest>,
    sync_now: Arc<Notify>,
    pending_tags: PendingTags,
    node: NodeName,
    folder: RegistrationFiles,
    tokens: Tokens,
    state: Arc<State>,
    sequence: u64,
    /// Registrations whose files lack check results or are left from a failed write, and when to save them.
    results: BTreeSet<Key>,
    due: Option<Instant>,
    /// Whether the last attempt to write files has failed. Only the first of such failures is logged.
    has_failed: bool,
    /// The registrations that were refused after their tokens had been recorded.
    refused: BTreeSet<Key>,
}

impl LocalStateWriter {
    /// Loads the saved registrations. Returns the local state and the task that applies its writes. Blocks.
    pub(super) fn open(node: &Node, folder: RegistrationFiles, tokens: Tokens) -> anyhow::Result<(LocalState, Self)> {
        // The servers check the feature level when the registrations are copied into their catalog.
        let mut state = apply(&State::default(), 1, &envelope(1, Command::Level(LEVEL))).state;
        let mut sequence = 1;
        let mut register = |registration: Registration| {
            sequence += 1;
            let outcome = apply(&state, sequence, &envelope(sequence, Command::Register(Box::new(registration))));
            if let Err(error) = &outcome.reply {
                tracing::warn!(%error, "skipping a saved registration that cannot be applied");
            }
            state = outcome.state;
        };
        register(Registration { node: node.clone(), ..Registration::default() });

        let mut pending_tags = PendingTags::default();
        for SavedRegistration { service, mut checks, token, has_pending_tags } in folder.load()? {
            if has_pending_tags && let Some(service) = &service {
                pending_tags.insert(service.id.clone(), 0);
            }
            for check in &mut checks {
                check.node = node.name.clone();
            }
            let service = service.map(|service| ServiceRegistration { service, ..ServiceRegistration::default() });
            let services = service.into_iter().collect();
            let registration =
                Registration { node: node.clone(), skip_node_update: true, services, checks, keep_status: false };
            tokens.record(&registration, &token);
            register(registration);
        }

        let (store, proposals) = Store::new(state);
        let (requests, sync_requests) = mpsc::channel(1);
        let local = LocalState { store: Arc::clone(&store), sync_now: Arc::default(), requests };
        let writer = Self {
            state: store.current(),
            store,
            proposals,
            sync_requests,
            sync_now: Arc::clone(&local.sync_now),
            pending_tags,
            node: node.name.clone(),
            folder,
            tokens,
            sequence,
            results: BTreeSet::new(),
            due: None,
            has_failed: false,
            refused: BTreeSet::new(),
        };
        Ok((local, writer))
    }

    /// Applies writes to the local state for as long as the agent runs. Dropping this task loses only check results
    /// that were not saved yet.
    pub(super) async fn run(mut self) {
        let mut batch = Vec::new();
        loop {
            let due = self.due;
            tokio::select! {
                taken = self.proposals.recv_many(&mut batch, BATCH_MAX) => match taken {
                    0 => return,
                    _ => self.apply_batch(std::mem::take(&mut batch), Origin::Agent).await,
                },
                Some(request) = self.sync_requests.recv() => self.serve(request).await,
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => self.write_results().await,
            }
        }
    }

    async fn serve(&mut self, request: SyncRequest) {
        match request {
            SyncRequest::Read(reply) => drop(reply.send(self.read())),
            SyncRequest::AdoptTags(services) => {
                let adoptions = services.into_iter().filter_map(|service| self.adoption(service)).collect();
                self.apply_batch(adoptions, Origin::Catalog).await;
            }
            SyncRequest::ConfirmTags { services, index, saved } => {
                for id in services {
                    self.pending_tags.confirm(&id, index);
                    self.results.insert(Key::Service(id));
                }
                self.write_results().await;
                saved.send(()).unwrap_or_default();
            }
        }
    }

    fn read(&mut self) -> Local {
        let view = StateView::new(&self.state);
        let services = view.node_services(&self.node).into_iter();
        let checks = view.node_checks(&self.node).into_iter();
        Local {
            index: self.sequence,
            node: view.node(&self.node).map(|node| (*node.value).clone()).unwrap_or_default(),
            services: services.map(|service| (service.value.id.clone(), service.value)).collect(),
            checks: checks.map(|check| (check.value.id.clone(), check.value)).collect(),
            pending_tags: self.pending_tags.begin_sync(),
        }
    }

    fn adoption(&self, in_catalog: Service) -> Option<Proposal> {
        let command = self.pending_tags.adoption(in_catalog, &StateView::new(&self.state), &self.node)?;
        // Nobody waits for the outcome: the next sync repeats an adoption that has failed.
        let (reply, _) = oneshot::channel();
        Some(Proposal { command, author: None, note: String::new(), proven_on: None, reply })
    }

    /// Applies a batch of commands, and saves the changed registrations before publishing the state and replying.
    /// If saving fails, the whole batch is rolled back. Check results are saved later.
    async fn apply_batch(&mut self, batch: Vec<Proposal>, origin: Origin) {
        self.prune();

        let mut waiting = Vec::new();
        let mut changed = BTreeSet::new();
        let state_before = Arc::clone(&self.state);
        let pending_before = self.pending_tags.clone();

        for Proposal { command, reply, .. } in batch {
            self.sequence += 1;
            let keys = keys(&command, &StateView::new(&self.state), &self.node);
            let is_check_result = matches!(command, Command::UpdateCheck { .. });
            if changes_status(&command, &StateView::new(&self.state)) {
                self.due = Some(Instant::now());
            }

            let envelope = envelope(self.sequence, command);
            let outcome = apply(&self.state, self.sequence, &envelope);
            if origin == Origin::Agent
                && outcome.reply.is_ok()
                && let Command::Register(registration) = &envelope.command
                && self.pending_tags.record(registration, &StateView::new(&self.state), self.sequence)
            {
                // A repeated registration changes no topic, so nothing else would save and sync it.
                self.results.extend(keys.iter().cloned());
                self.sync_now.notify_one();
            }

            self.state = Arc::new(outcome.state);
            changed.extend(keys.iter().filter(|key| self.tokens.replaced.lock().remove(key)).cloned());
            if outcome.reply.is_err() {
                self.refused.extend(keys.iter().cloned());
            }
            if outcome.reply.is_ok() && !outcome.changed.0.is_empty() {
                if is_check_result { self.results.extend(keys) } else { changed.extend(keys) }
            }
            waiting.push((reply, self.sequence, outcome.reply, Arc::clone(&self.state), outcome.changed));
        }

        if let Err(error) = self.write(changed, Durability::Synced).await {
            self.state = state_before;
            self.pending_tags = pending_before;
            for (reply, ..) in waiting {
                answer(reply, Err(error.clone()));
            }
            return;
        }
        self.forget_refused();
        if !self.results.is_empty() && self.due.is_none() {
            self.due = Some(Instant::now() + RESULTS_AFTER);
        }

        for (reply, index, outcome, state, changes) in waiting {
            self.store.publish(state, &changes);
            answer(reply, Ok(Committed { index, reply: outcome }));
        }
    }

    /// Forgets the tokens of refused registrations, unless a waiting write may be another attempt with the same ID.
    fn forget_refused(&mut self) {
        if !self.proposals.is_empty() {
            return;
        }
        let view = StateView::new(&self.state);
        for key in std::mem::take(&mut self.refused) {
            let exists = match &key {
                Key::Service(id) => view.service(&self.node, id).is_some(),
                Key::Check(id) => view.check(&self.node, id).is_some(),
            };
            if !exists {
                self.tokens.forget(&key);
            }
        }
    }

    /// Drops what is left of deregistered services, as the leader does for the servers. Readers see no difference.
    fn prune(&mut self) {
        if self.state.is_prune_due(now()) {
            self.sequence += 1;
            self.state = Arc::new(apply(&self.state, self.sequence, &envelope(self.sequence, Command::Prune)).state);
        }
    }

    /// Saves the current registrations of these services and checks to disk, and deletes those that no longer exist.
    async fn write(&mut self, keys: BTreeSet<Key>, durability: Durability) -> Result<(), ProposeError> {
        if keys.is_empty() {
            return Ok(());
        }

        let view = StateView::new(&self.state);
        let with_registration = |key: Key| {
            let registration = SavedRegistration::of(&key, &view, &self.node, self.tokens.of(&key), &self.pending_tags);
            (key, registration)
        };
        let changes: BTreeMap<_, _> = keys.into_iter().map(with_registration).collect();
        for key in changes.keys() {
            self.results.remove(key);
        }

        let folder = self.folder.clone();
        let keys: Vec<Key> = changes.keys().cloned().collect();
        let written = spawn_blocking(move || folder.save(&changes, durability).map(|()| changes)).await;
        let changes = written.map_err(io::Error::other).flatten().map_err(|error| self.retry_later(keys, &error))?;
        self.has_failed = false;

        // Forget the tokens of deregistered services and checks: a later registration with the same ID must not inherit
        // them.
        for (key, _) in changes.iter().filter(|(_, kept)| kept.is_none()) {
            self.tokens.forget(key);
            if let Key::Service(id) = key {
                self.pending_tags.remove(id);
            }
        }
        Ok(())
    }

    async fn write_results(&mut self) {
        self.due = None;
        let results = std::mem::take(&mut self.results);
        // A file that a refused write has changed or removed is restored as durably as it was written.
        let durability = if self.has_failed { Durability::Synced } else { Durability::Replaceable };
        // A failure is logged, and the write is repeated.
        drop(self.write(results, durability).await);
    }

    /// Handles a failed write of these files, some of which may have been replaced: they are written again later, from
    /// the state at that time.
    fn retry_later(&mut self, keys: Vec<Key>, error: &io::Error) -> ProposeError {
        if !std::mem::replace(&mut self.has_failed, true) {
            tracing::error!(%error, "cannot save the registered services and checks");
        }
        self.results.extend(keys);
        self.due.get_or_insert(Instant::now() + RESULTS_AFTER);
        ProposeError::Unavailable(if is_no_space(error) {
            format!("{}: the write was refused", weft_model::ErrorCode::DiskFull)
        } else {
            format!("cannot write to the data directory: {error}")
        })
    }
}

fn answer(reply: oneshot::Sender<Result<Committed, ProposeError>>, outcome: Result<Committed, ProposeError>) {
    // Sending the outcome fails if the caller no longer waits for it.
    drop(reply.send(outcome));
}

fn envelope(sequence: u64, command: Command) -> Envelope {
    // Only one task creates commands and none is repeated, so duplicates need no detection.
    Envelope::new(RequestId { origin: 1, sequence }, sequence, now(), command)
}

/// Whether the command changes the status of a check.
fn changes_status(command: &Command, view: &StateView<'_>) -> bool {
    if let Command::UpdateCheck { node, check, status, .. } = command {
        view.check(node, check).is_some_and(|known| known.value.status != *status)
    } else {
        false
    }
}

/// The registration files that a command changes.
fn keys(command: &Command, view: &StateView<'_>, node: &NodeName) -> BTreeSet<Key> {
    if let Command::Register(registration) = command {
        let services = registration.services.iter().map(|service| Key::Service(service.service.id.clone()));
        return services.chain(registration.checks.iter().map(Key::of)).collect();
    }

    if let Command::Deregister { target: Target::Service(id), .. } = command {
        let services = view.node_services(node).into_iter();
        let gone = services.filter(|service| service.value.id == *id || service.value.sidecar_of.as_ref() == Some(id));
        return gone.map(|service| Key::Service(service.value.id.clone())).collect();
    }

    // Besides registrations and deregistrations, only updates of checks reach the local state.
    let (Command::Deregister { target: Target::Check(id), .. } | Command::UpdateCheck { check: id, .. }) = command
    else {
        return BTreeSet::new();
    };
    view.check(node, id).map(|check| Key::of(&check.value)).into_iter().collect()
}

#[cfg(test)]
mod tests;
