//! The quota on the size of the state: refuses the writes of clients that would add data.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use weft_metrics::limits::{Limit, Usage};
use weft_model::acl::{AclOp, MachineOp, TokenForm};
use weft_model::config_entry::{ConfigEntry, Source};
use weft_model::intention::Action;
use weft_model::{Command, ConfigOp, ErrorCode, TxnOp};
use weft_state::{State, StateView, Store};

/// Keys stop first, so that an application which fills the store does not stop the mesh.
const KEYS_PERCENT: usize = 90;
/// The room for what an operator needs in an incident.
const URGENT_PERCENT: usize = 110;

/// A measurement is used for as many further log entries of this size as fit below the limit.
const ENTRY_BYTES: usize = 1 << 20;
const ENTRIES_MAX: usize = 256;

/// The quota of a server, with its last measurement of the state.
pub struct Quota {
    max_bytes: AtomicUsize,
    last: Mutex<Option<Measurement>>,
    /// Lets concurrent writes share a measurement.
    measuring: Semaphore,
}

#[derive(Clone, Default)]
struct Measurement {
    state: Arc<State>,
    bytes: usize,
}

/// A write would add data beyond the quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{}: the state has {used} bytes, and such writes stop at {max}. Delete data, or raise limits.state_max_bytes",
    ErrorCode::QuotaExceeded
)]
pub struct QuotaExceeded {
    used: usize,
    max: usize,
}

impl Default for Quota {
    fn default() -> Self {
        Self { max_bytes: AtomicUsize::new(0), last: Mutex::new(None), measuring: Semaphore::new(1) }
    }
}

impl Quota {
    pub(super) fn configure(&self, max_bytes: usize) {
        self.max_bytes.store(max_bytes, Ordering::Relaxed);
    }

    /// Checks a client's command. Returns the usage of the quota if the client should be warned.
    ///
    /// # Errors
    /// The state is full, and the command would add data.
    pub async fn admit(&self, store: &Store, command: &Command) -> Result<Option<Usage>, QuotaExceeded> {
        let quota = self.max_bytes.load(Ordering::Relaxed);
        if quota == 0 || always_passes(command) {
            return Ok(None);
        }

        let max = share(quota, percent_for(&store.current(), command));
        let used = Box::pin(self.used(store, max)).await;
        if used >= max && Box::pin(adds_data(store.current(), command.clone())).await {
            return Err(QuotaExceeded { used, max });
        }
        Ok(Some(Limit::StateQuota.usage(used, quota)).filter(Usage::is_near))
    }

    /// Measures the state, and lets go of the one that was measured before. The first call blocks for long.
    pub fn measure(&self, store: &Store) -> Vec<Usage> {
        let quota = self.max_bytes.load(Ordering::Relaxed);
        if quota == 0 {
            *self.last.lock() = None;
            return Vec::new();
        }

        let used = self.keep(self.last().unwrap_or_default().advanced_to(store.current()));
        vec![Limit::StateQuota.usage(used, quota), Limit::StateQuotaForKeys.usage(used, share(quota, KEYS_PERCENT))]
    }

    /// The size of the state, exact enough to compare it with `max`.
    async fn used(&self, store: &Store, max: usize) -> usize {
        let index = store.current().index();
        let recent = || self.last().filter(|last| last.holds_at(index, max)).map(|last| last.bytes);
        if let Some(bytes) = recent() {
            return bytes;
        }

        let _turn = self.measuring.acquire().await;
        if let Some(bytes) = recent() {
            return bytes;
        }

        let last = self.last().unwrap_or_default();
        let state = store.current();
        let measured = weft_tasks::spawn_blocking(move || last.advanced_to(state)).await;
        measured.map_or(max, |measurement| self.keep(measurement))
    }

    fn last(&self) -> Option<Measurement> {
        self.last.lock().clone()
    }

    fn keep(&self, measurement: Measurement) -> usize {
        let bytes = measurement.bytes;
        // The former state is freed outside the lock.
        let _former = self.last.lock().replace(measurement);
        bytes
    }
}

impl Measurement {
    fn advanced_to(&self, state: Arc<State>) -> Self {
        Self { bytes: self.bytes.saturating_add_signed(state.growth_since(&self.state)), state }
    }

    fn holds_at(&self, index: u64, max: usize) -> bool {
        let entries = (max.saturating_sub(self.bytes) / ENTRY_BYTES).min(ENTRIES_MAX);
        index <= self.state.index() + entries as u64
    }
}

fn share(quota: usize, percent: usize) -> usize {
    quota.saturating_mul(percent) / 100
}

/// Other commands that add no data pass too, but are tried first.
fn always_passes(command: &Command) -> bool {
    matches!(
        command,
        Command::UpdateCheck { .. }
            | Command::Deregister { .. }
            | Command::ConfigDelete { .. }
            | Command::RestoreChunk { .. }
            | Command::RestoreCommit { .. }
    )
}

/// The percentage of the quota up to which a command may add data.
fn percent_for(state: &State, command: &Command) -> usize {
    let command = command.inner();
    let has_keys = matches!(command, Command::Txn(ops) if ops.iter().any(|op| matches!(op, TxnOp::Kv(_))));

    if has_keys || matches!(command, Command::Kv(_)) {
        KEYS_PERCENT
    } else if is_urgent(command) || writes_new_deny(state, command) {
        URGENT_PERCENT
    } else {
        100
    }
}

/// Whether a command logs in a person or machine, may take access away, or begins a maintenance.
fn is_urgent(command: &Command) -> bool {
    if let Command::Acl(op) = command {
        if let AclOp::Machine(op) = &**op {
            return matches!(**op, MachineOp::Join { .. } | MachineOp::JoinGroup(_) | MachineOp::IssueTokens { .. });
        }
        return matches!(
            **op,
            AclOp::Bootstrap { .. }
                | AclOp::TokenSet { form: TokenForm::Login, .. }
                | AclOp::PolicySet { create: false, .. }
        );
    }
    if let Command::Register(registration) = command {
        return registration.services.is_empty()
            && matches!(registration.checks.as_slice(), [check] if check.is_maintenance());
    }
    matches!(command, Command::IntentionUpsert(intention) if intention.action == Some(Action::Deny))
}

/// Whether a command writes only config entries, and one of them has a new deny intention.
fn writes_new_deny(state: &State, command: &Command) -> bool {
    if let Command::Txn(ops) = command {
        let denies = |op: &TxnOp| {
            let TxnOp::Config(ConfigOp::Set { entry, .. } | ConfigOp::Restore { entry, .. }) = op else { return false };
            has_new_deny(state, entry)
        };
        return ops.iter().all(TxnOp::is_config) && ops.iter().any(denies);
    }
    matches!(command, Command::ConfigUpsert { entry, .. } if has_new_deny(state, entry))
}

fn has_new_deny(state: &State, entry: &ConfigEntry) -> bool {
    let stored = StateView::new(state).config_entry(entry.kind(), entry.name());
    let before = stored.as_ref().map(|stored| denied_sources(&stored.value)).unwrap_or_default();
    !denied_sources(entry).is_subset(&before)
}

/// The peer and name of each source that an entry denies.
fn denied_sources(entry: &ConfigEntry) -> BTreeSet<(&str, &str)> {
    let ConfigEntry::ServiceIntentions(intentions) = entry else { return BTreeSet::new() };
    let is_denied = |source: &&Source| source.action == Some(Action::Deny) && source.is_enforced();
    intentions.sources.iter().filter(is_denied).map(|source| (source.peer.as_str(), source.name.as_str())).collect()
}

async fn adds_data(state: Arc<State>, command: Command) -> bool {
    let trial = move || state.after(command, crate::now()).state.has_more_data_than(&state);
    weft_tasks::spawn_blocking(trial).await.unwrap_or(true)
}
