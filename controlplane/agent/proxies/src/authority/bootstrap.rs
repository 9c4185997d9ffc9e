//! Creates the first CA root of a cluster.

use anyhow::Context;
use uuid::Uuid;
use weft_ca::CaKey;
use weft_ca::rotation::{self, PlanInputs};
use weft_ca::seal::{self, Keyring};
use weft_host::now;
use weft_model::ca::{CaConfig, CaState};
use weft_model::{ApplyError, Command};
use weft_names::TrustDomain;
use weft_state::{ProposeError, StateView, Store};

/// Creates the trust domain and the first root, unless the cluster already has them.
///
/// # Errors
/// The configured key or certificate cannot be a root, or the write fails.
pub async fn create_first_root(
    store: &Store,
    cluster_id: Option<Uuid>,
    config: &CaConfig,
    keys: &Keyring,
) -> anyhow::Result<()> {
    if StateView::new(&store.current()).ca().is_some() {
        return Ok(());
    }
    let domain = TrustDomain::of_cluster(&cluster_id.unwrap_or_else(Uuid::new_v4).to_string())?;
    let config = config.clone();
    let first = move || rotation::bootstrap(&domain, &config, &PlanInputs::new(now()), &mut CaKey::generate);
    let ca = weft_tasks::spawn_blocking(first).await?.context("connect")?;
    let ca = seal::state::seal(keys, &CaState::default(), ca)?;
    let command = Command::CaUpdate { expected_modify_index: 0, ca: Box::new(ca) };
    match store.propose(command).await {
        // Another server has already created the trust domain and the first root.
        Ok(_) | Err(ProposeError::Refused(ApplyError::Stale)) => Ok(()),
        Err(error) => Err(error).context("cannot write the first CA root"),
    }
}
