//! Changes the CA configuration, and rotates the root if that requires it.
//!
//! A new root is staged first: it is distributed and trusted while the old root still signs. It becomes active when all
//! connected proxies of all servers have acknowledged it, so that no proxy sees a leaf from a root that it does not
//! trust. A proxy or a server that does not respond delays this by at most `DISTRIBUTE_MAX`; new leaves also carry a
//! cross-signed intermediate to the old root.
//!
//! Plans use the decrypted CA state, and are encrypted again before they leave this file.

use std::sync::Arc;
use std::time::Duration;

use weft_api::host::AuthorityError;
use weft_ca::rotation::{self, Activation, Plan, PlanInputs};
use weft_ca::seal::state::Decrypted;
use weft_ca::seal::{self, Keyring};
use weft_ca::{CaError, CaKey};
use weft_model::ca::{CaConfig, CaState};
use weft_model::catalog::Indexed;
use weft_model::{ApplyError, Command};
use weft_state::{ProposeError, StateView, Store};

use super::unavailable;
use crate::datacenters::Datacenters;
use crate::proxies::rollout::Rollouts;
use weft_clock::now;

/// How long connected proxies may take to acknowledge a new root.
pub(crate) const DISTRIBUTE_MAX: Duration = Duration::from_secs(5);

/// The maximum number of attempts if the CA changes concurrently.
const TRIES: usize = 8;

/// The result of writing a planned change of the CA. `Stale`: the CA has changed since the plan was made.
enum Written {
    At(u64),
    Stale,
}

/// Applies a new CA configuration, and activates the new root if there is one.
pub(super) async fn configure(
    store: Arc<Store>,
    rollouts: Rollouts,
    datacenters: Option<Datacenters>,
    keys: Keyring,
    wanted: CaConfig,
) -> Result<(), AuthorityError> {
    // The CA configuration may contain a private key, which `Decrypted` erases from memory.
    let wanted = Arc::new(Decrypted::new(wanted));
    for _ in 0..TRIES {
        let ca = current(&store)?;
        if store.current().is_secondary() {
            match write(&store, &ca, without_rotation(&ca.value, &wanted)?).await? {
                Written::At(_) => return Ok(()),
                Written::Stale => continue,
            }
        }
        let next = match plan(&ca, &keys, &wanted).await? {
            Plan::Unchanged => return activate(&store, &rollouts, datacenters.as_ref(), ca.modify_index).await,
            Plan::Reconfigure(next) | Plan::Rotate(next) => next,
        };
        if let Written::At(index) = write(&store, &ca, next).await? {
            return activate(&store, &rollouts, datacenters.as_ref(), index).await;
        }
    }
    Err(contended())
}

/// The CA of a secondary datacenter with new settings. Its roots are those of the primary.
fn without_rotation(ca: &CaState, wanted: &CaConfig) -> Result<CaState, AuthorityError> {
    let checked = weft_ca::config::check(wanted).map_err(|error| refused(&error))?;
    if checked.settings.private_key.is_some() {
        let why = "PrivateKey: a secondary datacenter has the roots of its primary: set the root there";
        return Err(AuthorityError::Invalid(why.to_owned()));
    }
    Ok(CaState { config: checked.config, ..ca.clone() })
}

async fn plan(
    ca: &Indexed<CaState>,
    keys: &Keyring,
    wanted: &Arc<Decrypted<CaConfig>>,
) -> Result<Plan, AuthorityError> {
    let (state, keys, wanted) = (Arc::clone(&ca.value), keys.clone(), Arc::clone(wanted));
    let plan = tokio::task::spawn_blocking(move || sealed_plan(&state, &keys, &wanted));
    let plan = plan.await.map_err(|error| AuthorityError::Unavailable(error.to_string()))?;
    plan.map_err(|error| refused(&error))
}

fn sealed_plan(state: &CaState, keys: &Keyring, wanted: &CaConfig) -> Result<Plan, CaError> {
    let open = seal::state::open(keys, state);
    let plan = rotation::plan(&open, wanted, Activation::Later, &PlanInputs::new(now()), &mut CaKey::generate)?;
    Ok(match plan {
        Plan::Unchanged => Plan::Unchanged,
        Plan::Reconfigure(next) => Plan::Reconfigure(seal::state::seal(keys, state, next)?),
        Plan::Rotate(next) => Plan::Rotate(seal::state::seal(keys, state, next)?),
    })
}

/// Activates the staged root, if there is one, once the proxies of all servers and secondaries have acknowledged it.
pub(crate) async fn activate(
    store: &Store,
    rollouts: &Rollouts,
    datacenters: Option<&Datacenters>,
    staged_at: u64,
) -> Result<(), AuthorityError> {
    let Some(activated) = rotation::activate(&current(store)?.value, now()) else { return Ok(()) };
    let elsewhere = async {
        match datacenters.zip(activated.active_root()) {
            Some((datacenters, root)) => datacenters.distribute_root(&root.id).await,
            None => Vec::new(),
        }
    };
    let (rollout, unreported_datacenters) = tokio::join!(rollouts.of_change(staged_at, DISTRIBUTE_MAX), elsewhere);
    if !rollout.is_complete() || !unreported_datacenters.is_empty() {
        let proxies: Vec<_> = rollout.pending.iter().map(|late| format!("{}/{}", late.node, late.proxy)).collect();
        tracing::warn!(
            enforcing = rollout.enforcing,
            ?proxies,
            unnamed = rollout.unnamed,
            unreported_servers = ?rollout.unreported,
            ?unreported_datacenters,
            "activating the new CA root although not all proxies have acknowledged it"
        );
    }
    for _ in 0..TRIES {
        let ca = current(store)?;
        // A datacenter that has become a secondary meanwhile follows the rotation of its primary.
        let next = rotation::activate(&ca.value, now()).filter(|_| !store.current().is_secondary());
        let Some(next) = next else { return Ok(()) };
        if let Written::At(index) = write(store, &ca, next).await? {
            tracing::info!(index, "a new CA root is active");
            return Ok(());
        }
    }
    Err(contended())
}

async fn write(store: &Store, planned_on: &Indexed<CaState>, next: CaState) -> Result<Written, AuthorityError> {
    let command = Command::CaUpdate { expected_modify_index: planned_on.modify_index, ca: Box::new(next) };
    match store.propose(command).await {
        Ok((index, _)) => Ok(Written::At(index)),
        Err(ProposeError::Refused(ApplyError::Stale)) => Ok(Written::Stale),
        Err(error) => Err(unavailable(&error)),
    }
}

fn current(store: &Store) -> Result<Indexed<CaState>, AuthorityError> {
    let missing = || AuthorityError::Unavailable("CA is uninitialized".to_owned());
    StateView::new(&store.current()).ca().ok_or_else(missing)
}

fn contended() -> AuthorityError {
    AuthorityError::Unavailable("the CA configuration is being changed by other requests, try again".to_owned())
}

/// Converts an error of the CA. An error in the configuration is the client's fault, any other one the server's.
fn refused(error: &CaError) -> AuthorityError {
    let text = error.to_string();
    match error {
        CaError::NoActiveRoot | CaError::Sealed(_) | CaError::Internal(_) => AuthorityError::Unavailable(text),
        CaError::UnknownProvider(_)
        | CaError::Config(_)
        | CaError::Material { .. }
        | CaError::Csr(_)
        | CaError::Spiffe(_)
        | CaError::CrossSigning(_)
        | CaError::RootNotValid { .. } => AuthorityError::Invalid(text),
    }
}
