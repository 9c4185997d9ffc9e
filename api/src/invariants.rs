//! Proposes writes so that they keep the invariants.
//!
//! ```text
//! command ─> apply: Unproven ─> candidate state ─proofs─> command with the index of the proven state ─> apply
//!                ^                                 └─> refusal with a counterexample                      │
//!                └───────────────────────── the policy has changed since that index ──────────────────────┘
//! ```
//!
//! A command is first proposed without a proof. So writes cost nothing more while there is no invariant, apply alone
//! decides which commands need a proof, and the proof reads a state that has all earlier writes.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use weft_model::acl::{AccessLevel, GlobalResource, Permission};
use weft_model::config_entry::Kind;
use weft_model::feature::CONDITIONS;
use weft_model::intention::DefaultPolicy;
use weft_model::{ApplyError, Author, Command, ConfigOp, Reply, TxnOp};
use weft_policy::invariants::{check_count, refuse};
use weft_policy::prove::{self};
use weft_state::history::Subject;
use weft_state::{ProposeError, State, Store};

use crate::author::cut;
use crate::call::Call;
use crate::error::ApiError;
use crate::host::Host;
use crate::pool::Queue;

/// How often a write is proven again because a write at another server came first.
const ATTEMPTS_MAX: usize = 16;
/// How long a read waits for the proofs of other reads.
const TURN_MAX: Duration = Duration::from_secs(5);

/// The size limit of the names in the parameters `override`, which must fit into the note of a revision.
const OVERRIDES_BYTES_MAX: usize = 400;

/// The turn of a write to be proven: of concurrent proofs for writes, all but one would be outdated.
#[derive(Clone)]
pub struct Provers(Arc<Semaphore>);

/// A write, and its author's rights concerning invariants.
pub struct ProvenWrite<'a> {
    pub command: Command,
    /// `None` for a write of the server itself.
    pub author: Option<Author>,
    pub note: String,
    /// The names of the invariants that the write may break.
    pub overrides: Vec<&'a str>,
    /// Whether the author has a permission. A refusal reveals only rules that the author may read.
    pub allows: &'a (dyn Fn(&Permission) -> bool + Sync),
}

impl Default for Provers {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

impl Provers {
    /// Proposes a command, with a proof of the invariants if apply needs one. `default` is the default intention policy
    /// of this server's configuration.
    ///
    /// # Errors
    /// As [`Store::propose`]. A command that breaks an invariant is refused.
    pub async fn propose(
        &self,
        store: &Store,
        default: DefaultPolicy,
        write: ProvenWrite<'_>,
    ) -> Result<(u64, Reply), ProposeError> {
        if !store.current().is_for_primary(&write.command) {
            // Only commands for the primary write policy. The frequent other ones are not copied for a second attempt.
            return store.propose_proven(write.author, write.note, write.command, None).await;
        }
        let send = |proven_on| {
            store.propose_proven(write.author.clone(), write.note.clone(), write.command.clone(), proven_on)
        };
        let is_unproven = |outcome: &Result<_, _>| matches!(outcome, Err(ProposeError::Refused(ApplyError::Unproven)));
        // Below this level, apply asks for no proof if a transaction deletes the last invariant.
        let is_unguarded = store.current().level() < CONDITIONS && deletes_invariant(&write.command);
        let mut outcome = if is_unguarded { Err(ApplyError::Unproven.into()) } else { send(None).await };
        if !is_unproven(&outcome) {
            return outcome;
        }
        let _turn = self.0.acquire().await;
        for _ in 0..ATTEMPTS_MAX {
            let before = store.current();
            let after = Arc::new(before.after(write.command.clone(), weft_clock::now()).state);
            // A command without effect in this state may have one in the log, which no proof has seen.
            let proven_on = (after.proof_index() > before.proof_index()).then(|| before.index());
            if proven_on.is_some() {
                check(before, after, default, &write).await?;
            }
            outcome = send(proven_on).await;
            if !is_unproven(&outcome) {
                break;
            }
        }
        outcome
    }
}

/// Runs the proofs of a read in the pool.
pub(crate) async fn prove_for_read<T>(prove: impl FnOnce() -> T) -> Result<T, ApiError> {
    let busy = |_| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "The server is busy with other proofs: try again");
    timeout(TURN_MAX, Queue::Proofs.run(prove)).await.map_err(busy)
}

fn deletes_invariant(command: &Command) -> bool {
    let command = if let Command::Once { command, .. } = command { command } else { command };
    let deletes = |op: &TxnOp| matches!(op, TxnOp::Config(ConfigOp::Delete { kind: Kind::Invariant, .. }));
    matches!(command, Command::Txn(ops) if ops.iter().any(deletes))
}

/// Refuses a write that leads from `before` to `after` and breaks an invariant.
async fn check(
    before: Arc<State>,
    after: Arc<State>,
    default: DefaultPolicy,
    write: &ProvenWrite<'_>,
) -> Result<(), ProposeError> {
    check_count(&before, &after).map_err(ApplyError::Refused)?;
    let breaches = Queue::Invariants.run(|| prove::breaches(&before, &after, default)).await;
    Ok(refuse((&before, &after), &breaches, &write.overrides, write.allows)?)
}

/// Checks the names of the invariants that a write may break.
pub(crate) fn check_overrides(state: &State, names: &[&str]) -> Result<(), ApiError> {
    // A write that has deleted its invariant may be sent again.
    let is_known = |name: &str| {
        let subject = Subject::Entry(Kind::Invariant, name.to_owned());
        state.setting(&subject).is_some() || state.revisions().any(|one| one.subjects().any(|known| *known == subject))
    };
    if let Some(name) = names.iter().find(|name| !is_known(name)) {
        return Err(ApiError::bad_request(format!("Invalid ?override: no invariant has the name {name:?}")));
    }
    if names.join(", ").len() > OVERRIDES_BYTES_MAX {
        let text = format!("Invalid ?override: expected names of at most {OVERRIDES_BYTES_MAX} bytes together");
        return Err(ApiError::bad_request(text));
    }
    Ok(())
}

impl Call {
    /// The invariants that the request may break, by its parameter `override`. It needs `operator:write`.
    pub(crate) fn overrides(&self) -> Result<Vec<&str>, ApiError> {
        let names: Vec<_> = self.query.all("override").collect();
        if !names.is_empty() {
            self.require_now(&Permission::Global(GlobalResource::Operator, AccessLevel::Write))?;
        }
        check_overrides(&self.host.store.current(), &names)?;
        Ok(names)
    }

    /// Refuses a candidate state as [`Call::propose_proven`] would refuse the write that leads to it.
    pub(crate) async fn check_invariants(&self, before: &Arc<State>, after: &Arc<State>) -> Result<(), ApiError> {
        let (overrides, default) = (self.overrides()?, self.host.mesh.scope().default_policy);
        let breaches = prove_for_read(|| prove::breaches(before, after, default)).await?;
        let acl_filter = self.acl_filter(before)?;
        refuse((before, after), &breaches, &overrides, &|need| acl_filter.allows(need))
            .map_err(|error| ProposeError::from(error).into())
    }

    /// Proposes a command in the name of the request's author. The note of the log entry names the overrides.
    pub(crate) async fn propose_proven(
        &self,
        command: Command,
        overrides: Vec<&str>,
    ) -> Result<(u64, Reply), ProposeError> {
        let Host { store, mesh, provers, .. } = &*self.host;
        let note = crate::grants::reason(&command).filter(|_| self.note.is_empty()).unwrap_or(&self.note);
        let note = match overrides.as_slice() {
            [] => note.to_owned(),
            names => cut(format!("[overrides {}] {note}", names.join(", ")).trim_end()),
        };
        let allows = |need: &Permission| self.acl_filter(&store.current()).is_ok_and(|filter| filter.allows(need));
        let write = ProvenWrite { command, author: Some(self.author()), note, overrides, allows: &allows };
        provers.propose(store, mesh.scope().default_policy, write).await
    }
}
